<!-- Container for a table. It scrolls horizontally, also by keyboard. On small screens, rows become cards. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  import { asCards } from './cards';

  let { label, isCard = false, children }: { label: string; isCard?: boolean; children: Snippet } = $props();
</script>

<!-- svelte-ignore a11y_no_noninteractive_tabindex (scrollable regions must be reachable by keyboard) -->
<div class={['scroll', { card: isCard }]} role="group" aria-label={label} tabindex="0" {@attach asCards}>
  {@render children()}
</div>
