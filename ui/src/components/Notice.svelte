<!-- Banner for an error, a warning or information. -->
<script lang="ts">
  import CircleAlert from '@lucide/svelte/icons/circle-alert';
  import Info from '@lucide/svelte/icons/info';
  import TriangleAlert from '@lucide/svelte/icons/triangle-alert';
  import type { Snippet } from 'svelte';

  let { kind = 'info', children }: { kind?: 'info' | 'warn' | 'bad' | 'good'; children: Snippet } = $props();
  const Icon = $derived({ info: Info, good: Info, warn: TriangleAlert, bad: CircleAlert }[kind]);
</script>

<div class="notice {kind}" role={kind === 'bad' ? 'alert' : 'status'}>
  <span><Icon size={16} /></span>
  <div>{@render children()}</div>
</div>

<style>
  .notice {
    display: flex;
    gap: 9px;
    padding: 9px 12px;
    border-radius: 8px;
    background: var(--accent-ground);
    overflow-wrap: anywhere;
  }
  .notice > div {
    min-width: 0;
  }
  span {
    flex: none;
    height: 20px;
    padding-top: 2px;
  }
  .good {
    background: var(--good-ground);
  }
  .warn {
    background: var(--warn-ground);
  }
  .bad {
    background: var(--bad-ground);
    white-space: pre-line;
  }
</style>
