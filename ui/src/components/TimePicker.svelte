<!-- Picker for the time range and the refresh interval. -->
<script lang="ts">
  import ChevronDown from '@lucide/svelte/icons/chevron-down';
  import ChevronLeft from '@lucide/svelte/icons/chevron-left';
  import ChevronRight from '@lucide/svelte/icons/chevron-right';
  import Clock from '@lucide/svelte/icons/clock';
  import RefreshCw from '@lucide/svelte/icons/refresh-cw';
  import ZoomOut from '@lucide/svelte/icons/zoom-out';
  import { updateQuery, route } from '../router.svelte';
  import { formatDuration, localTime, parseTime, poll, setRange, tick, time, zoom } from '../time.svelte';
  import { selectTimeZone, timeZone } from '../zone.svelte';
  import Menu from './Menu.svelte';
  import TimeField from './TimeField.svelte';

  const QUICK_RANGES: [string, string][] = [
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
  const REFRESH_INTERVALS = ['', '5s', '15s', '1m', '5m'];
  const selectedRefresh = $derived(route.query.get('refresh') ?? '');

  const quickRangeName = $derived(
    QUICK_RANGES.find(([from]) => from === time.from && time.to === 'now')?.[1],
  );
  const rangeLabel = $derived(quickRangeName ? `Last ${quickRangeName}` : rangeText());
  const asInput = (text: string) => (text.startsWith('now') ? text : localTime(parseTime(text) ?? 0));
  let from = $derived(asInput(time.from));
  let to = $derived(asInput(time.to));
  let errorMessage = $state('');

  function rangeText(): string {
    const { start, end } = time.range;
    if (time.to !== 'now') return `${localTime(start)} to ${localTime(end)}`;
    return time.from.startsWith('now') ? `Last ${formatDuration(end - start)}` : `Since ${localTime(start)}`;
  }

  function move(direction: -1 | 1): void {
    const { start, end } = time.range;
    const offset = ((end - start) / 2) * direction;
    zoom({ start: start + offset, end: end + offset });
  }

  function zoomOut(): void {
    const { start, end } = time.range;
    const margin = (end - start) / 2;
    zoom({ start: start - margin, end: Math.min(end + margin, Date.now() / 1000) });
  }

  function applyCustomRange(close: () => void): void {
    const [start, end] = [parseTime(from), parseTime(to || 'now', undefined, 'end')];
    if (start === undefined || end === undefined || start >= end) {
      errorMessage = 'Invalid time range. Use times such as now-2h or 2026-12-24 18:00, with From before To.';
      return;
    }
    errorMessage = '';
    setRange(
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
  {#if !time.isValid}<span class="tag warn" role="status">
      Invalid time range: {time.from} to {time.to}
    </span>{/if}
  <button class="icon" aria-label="Earlier" title="Earlier" onclick={() => move(-1)}>
    <ChevronLeft size={16} />
  </button>
  <Menu label="Time: {rangeLabel}" side="right">
    {#snippet button()}<Clock size={15} />
      {rangeLabel}
      {#if timeZone()}<span class="quiet">{timeZone()}</span>{/if}
      <ChevronDown size={14} />{/snippet}
    {#snippet children(close)}
      <div class="panel">
        <div>
          {#each QUICK_RANGES as [from, name] (from)}
            <button
              class="item"
              aria-pressed={from === time.from && time.to === 'now'}
              onclick={() => {
                setRange(from, 'now');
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
            applyCustomRange(close);
          }}
        >
          <TimeField label="From" bind:text={from} />
          <TimeField label="To" bind:text={to} />
          {#if errorMessage}<p class="error" role="alert">{errorMessage}</p>{/if}
          <button class="primary">Apply</button>
          <label class="field">
            Time zone
            <select value={timeZone()} onchange={(event) => selectTimeZone(event.currentTarget.value)}>
              <option value="">Browser time</option>
              {#each new Set( ['UTC', timeZone() || 'UTC', ...Intl.supportedValuesOf('timeZone')] ) as zone (zone)}<option>
                  {zone}
                </option>{/each}
            </select>
          </label>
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
      aria-label="Refresh interval"
      value={selectedRefresh}
      onchange={(event) => updateQuery({ refresh: event.currentTarget.value })}
    >
      {#each [...new Set([...REFRESH_INTERVALS, selectedRefresh])] as interval (interval)}<option
          value={interval}
        >
          {interval || 'off'}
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
    grid-template-columns: 140px 215px;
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
  .error {
    color: var(--bad);
    font-size: 12.5px;
  }
  @media (max-width: 480px) {
    .panel {
      grid-template-columns: 130px 195px;
    }
  }
</style>
