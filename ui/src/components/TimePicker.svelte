<!-- Which time the page shows, and how often it is renewed. -->
<script lang="ts">
  import ChevronDown from '@lucide/svelte/icons/chevron-down';
  import ChevronLeft from '@lucide/svelte/icons/chevron-left';
  import ChevronRight from '@lucide/svelte/icons/chevron-right';
  import Clock from '@lucide/svelte/icons/clock';
  import RefreshCw from '@lucide/svelte/icons/refresh-cw';
  import ZoomOut from '@lucide/svelte/icons/zoom-out';
  import { change, place } from '../router.svelte';
  import { durationText, localTime, parseTime, poll, showRange, tick, time, zoom } from '../time.svelte';
  import Menu from './Menu.svelte';

  const QUICK: [string, string][] = [
    ['now-5m', '5 minutes'],
    ['now-15m', '15 minutes'],
    ['now-1h', '1 hour'],
    ['now-3h', '3 hours'],
    ['now-6h', '6 hours'],
    ['now-24h', '24 hours'],
    ['now-7d', '7 days'],
    ['now-30d', '30 days'],
    ['now-1y', '1 year'],
  ];
  const REFRESH = ['', '5s', '15s', '1m', '5m'];
  const chosenRefresh = $derived(place.query.get('refresh') ?? '');

  const named = $derived(QUICK.find(([from]) => from === time.from && time.to === 'now')?.[1]);
  const shown = $derived(named ? `Last ${named}` : rangeText());
  let from = $state('');
  let to = $state('');
  let mistake = $state('');

  function rangeText(): string {
    const { start, end } = time.range;
    if (time.to === 'now') return `Last ${durationText(end - start)}`;
    return `${localTime(start)} to ${localTime(end)}`;
  }

  function move(direction: -1 | 1): void {
    const { start, end } = time.range;
    const by = ((end - start) / 2) * direction;
    zoom({ start: start + by, end: end + by });
  }

  function zoomOut(): void {
    const { start, end } = time.range;
    const more = (end - start) / 2;
    zoom({ start: start - more, end: Math.min(end + more, Date.now() / 1000) });
  }

  function choose(close: () => void): void {
    const [start, end] = [parseTime(from), parseTime(to || 'now')];
    if (start === undefined || end === undefined || start >= end) {
      mistake = 'Expected two times such as now-2h, or 2026-12-24 18:00, the earlier one first.';
      return;
    }
    mistake = '';
    showRange(
      from.startsWith('now') ? from : new Date(start * 1000).toISOString(),
      to.startsWith('now') || !to ? to || 'now' : new Date(end * 1000).toISOString(),
    );
    close();
  }

  $effect(() => {
    if (time.refresh === 0) return;
    return poll(tick, time.refresh * 1000);
  });
</script>

<div class="row picker">
  <button class="icon" aria-label="Earlier" title="Earlier" onclick={() => move(-1)}>
    <ChevronLeft size={16} />
  </button>
  <Menu label="Time: {shown}" side="right">
    {#snippet button()}<Clock size={15} /> {shown} <ChevronDown size={14} />{/snippet}
    {#snippet children(close)}
      <div class="panel">
        <div>
          {#each QUICK as [from, name] (from)}
            <button
              class="item"
              aria-pressed={from === time.from && time.to === 'now'}
              onclick={() => {
                showRange(from, 'now');
                close();
              }}
            >
              Last {name}
            </button>
          {/each}
        </div>
        <form
          class="stack"
          onsubmit={(event) => {
            event.preventDefault();
            choose(close);
          }}
        >
          <label class="field">From <input bind:value={from} placeholder="now-2h" /></label>
          <label class="field">To <input bind:value={to} placeholder="now" /></label>
          {#if mistake}<p class="mistake" role="alert">{mistake}</p>{/if}
          <button class="primary">Show</button>
        </form>
      </div>
    {/snippet}
  </Menu>
  <button class="icon" aria-label="Later" title="Later" disabled={time.to === 'now'} onclick={() => move(1)}>
    <ChevronRight size={16} />
  </button>
  <button class="icon" aria-label="Zoom out" title="Zoom out" onclick={zoomOut}><ZoomOut size={16} /></button>
  <span class="joined">
    <button class="icon" aria-label="Refresh" title="Refresh" onclick={tick}><RefreshCw size={15} /></button>
    <select
      aria-label="Refresh every"
      value={chosenRefresh}
      onchange={(event) => change({ refresh: event.currentTarget.value })}
    >
      {#each [...new Set([...REFRESH, chosenRefresh])] as every (every)}<option value={every}>
          {every || 'off'}
        </option>{/each}
    </select>
  </span>
</div>

<style>
  .picker {
    gap: 4px;
  }
  .panel {
    display: grid;
    grid-template-columns: 150px 200px;
    gap: 12px;
    padding: 4px;
  }
  .joined {
    display: inline-flex;
  }
  .joined button {
    border-radius: 7px 0 0 7px;
  }
  .joined select {
    border-color: var(--line);
    border-left: 0;
    border-radius: 0 7px 7px 0;
  }
  .mistake {
    color: var(--bad);
    font-size: 12.5px;
  }
  @media (max-width: 480px) {
    .panel {
      grid-template-columns: 1fr;
    }
  }
</style>
