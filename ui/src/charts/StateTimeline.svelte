<!-- Timeline of states, with one row for each series. -->
<script lang="ts" module>
  export interface StateSpan {
    start: number;
    end: number;
    /** A theme colour or any other CSS colour. */
    colour: string;
    text: string;
  }
  export interface TimelineRow {
    name: string;
    spans: StateSpan[];
  }

  /** Merges consecutive steps that have the same state into spans. */
  export function spansOf(
    times: number[],
    values: (number | null)[],
    state: (value: number) => { colour: string; text: string } | undefined,
  ): StateSpan[] {
    const step = (times[1] ?? 0) - (times[0] ?? 0);
    const spans: StateSpan[] = [];
    values.forEach((value, index) => {
      const current = value === null ? undefined : state(value);
      const start = times[index] ?? 0;
      const last = spans.at(-1);
      if (!current) return;
      const end = Math.min(start + step, times[index + 1] ?? Infinity);
      if (last && last.text === current.text && last.end >= start - step / 2) last.end = end;
      // A state that has begun at the end of the range must still be visible.
      else spans.push({ start: index === times.length - 1 ? start - step / 2 : start, end, ...current });
    });
    return spans;
  }
</script>

<script lang="ts">
  import { formatDuration, localTime, type TimeRange } from '../time.svelte';

  let { rows, range }: { rows: TimelineRow[]; range: TimeRange } = $props();
  const percentOf = (time: number) =>
    Math.min(100, Math.max(0, ((time - range.start) / (range.end - range.start)) * 100));
  let width = $state(0);
  const ticks = $derived(
    (width < 420 ? [0, 1] : [0, 0.25, 0.5, 0.75, 1]).map((fraction) =>
      localTime(range.start + fraction * (range.end - range.start)).slice(5, 16),
    ),
  );
</script>

<div class="timeline">
  {#each rows as { name, spans }, index (index)}
    <div class="name" title={name}>{name}</div>
    <ul class="bar" aria-label={name}>
      {#each spans as { start, end, colour, text } (start)}
        {const description = $derived(`${text}: ${localTime(start)}, for ${formatDuration(end - start)}`)}
        <li
          title={description}
          style:left="{percentOf(start)}%"
          style:width="{Math.max(0.3, percentOf(end) - percentOf(start))}%"
          style:background={colour}
        >
          <span class="hidden">{description}</span>
        </li>
      {/each}
    </ul>
  {/each}
  <div></div>
  <div class="ticks quiet" bind:clientWidth={width}>
    {#each ticks as tick, index (index)}<span>{tick}</span>{/each}
  </div>
</div>

<style>
  .timeline {
    display: grid;
    grid-template-columns: fit-content(40%) minmax(0, 1fr);
    gap: 4px 10px;
    align-items: center;
    font-size: 12.5px;
  }
  .name {
    max-width: 34ch;
    overflow: hidden;
    text-overflow: ellipsis;
    white-space: nowrap;
  }
  .bar {
    position: relative;
    height: 18px;
    margin: 0;
    padding: 0;
    border-radius: 4px;
    background: var(--hover);
    overflow: hidden;
    list-style: none;
  }
  li {
    position: absolute;
    top: 0;
    bottom: 0;
  }
  .ticks {
    display: flex;
    justify-content: space-between;
    font-size: 11px;
  }
</style>
