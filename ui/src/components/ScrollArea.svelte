<!-- Container for wide content that scrolls horizontally, also by keyboard. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  let { label, isCard = false, children }: { label: string; isCard?: boolean; children: Snippet } = $props();
</script>

<!-- svelte-ignore a11y_no_noninteractive_tabindex (scrollable regions must be reachable by keyboard) -->
<div class={['scroll', { card: isCard }]} role="group" aria-label={label} tabindex="0">
  {@render children()}
</div>
