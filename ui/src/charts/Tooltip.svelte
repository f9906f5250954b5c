<!-- Chart tooltip, placed on the side of the cursor that has more space. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  let { left, width, children }: { left: number; width: number; children: Snippet } = $props();
</script>

<div class={{ flipped: left > width / 2 }} style:left="{left}px">{@render children()}</div>

<style>
  div {
    position: absolute;
    z-index: 5;
    top: 10px;
    max-width: min(420px, 80%);
    margin-left: 14px;
    padding: 7px 10px;
    border: 1px solid var(--line);
    border-radius: 8px;
    background: var(--raised);
    box-shadow: var(--shadow);
    font-size: 12px;
    pointer-events: none;
  }
  .flipped {
    transform: translateX(calc(-100% - 28px));
  }
</style>
