<!-- Lines over time, with a legend that is a table of their values. A drag over the graph zooms in. -->
<script lang="ts">
  import uPlot from 'uplot';
  import 'uplot/dist/uPlot.min.css';
  import { localTime, type Range } from '../time.svelte';
  import AtCursor from './Tooltip.svelte';
  import Legend from './Legend.svelte';
  import { drawnValues, lookOf, plotOptions, type Look } from './options';
  import type { Columns } from './series';
  import { formatValue } from './units';

  interface Props {
    data: Columns;
    look?: Look;
    /** In pixels; without, it takes the room that there is. */
    height?: number;
    legend?: 'table' | 'list' | 'none';
    onzoom?: (range: Range) => void;
  }
  let { data, look = {}, height, legend = 'table', onzoom }: Props = $props();

  const SHOWN_AT_CURSOR = 12;
  /** How near the cursor must be to what happened, in pixels. */
  const NEAR = 8;

  let frame: HTMLDivElement;
  let width = $state(0);
  let room = $state(0);
  /** The columns that the visitor wants to see; none: all of them. */
  let chosen = $state<Set<number>>(new Set());
  const isShown = (index: number) => chosen.size === 0 || chosen.has(index);

  interface Cursor {
    left: number;
    step: number;
    rows: { index: number; value: number; isNearest: boolean }[];
    more: number;
    marks: string[];
  }
  let cursor = $state<Cursor>();

  $effect(() => {
    const size = { width, height: height ?? room };
    if (width === 0 || size.height === 0) return;
    let began: number | undefined = performance.now();
    const ondraw = () => {
      if (began !== undefined) performance.measure('draw a graph', { start: began });
      began = undefined;
    };
    const values = drawnValues(data.columns, look, isShown);
    const made = new uPlot(
      plotOptions(data, look, size, { onzoom, oncursor: follow, ondraw }),
      [data.times, ...values] as uPlot.AlignedData,
      frame,
    );
    data.columns.forEach((_, index) => {
      if (!isShown(index)) made.setSeries(index + 1, { show: false });
    });
    return () => made.destroy();
  });

  /** Lists the values at the cursor, the largest first. */
  function follow(plot: uPlot): void {
    const { left = -1, top = 0, idx: step } = plot.cursor;
    if (left < 0 || step === null || step === undefined) {
      cursor = undefined;
      return;
    }
    const rows = data.columns.flatMap(({ values }, index) => {
      const value = values[step];
      if (value === null || value === undefined || !isShown(index)) return [];
      const drawn = plot.data[index + 1]?.[step] ?? value;
      const y = plot.valToPos(drawn, look.columns?.[index]?.isRight ? 'right' : 'y');
      return [{ index, value, distance: Math.abs(y - top) }];
    });
    const nearest = rows.reduce(
      (best, row) => (row.distance < best.distance ? row : best),
      rows[0] ?? { index: -1, distance: 0 },
    );
    rows.sort((a, b) => b.value - a.value);
    let shown = rows.slice(0, SHOWN_AT_CURSOR);
    const row = rows.find(({ index }) => index === nearest.index);
    if (row && !shown.includes(row)) shown = [...shown.slice(0, -1), row];
    const marks = (look.marks ?? []).filter(({ time }) => Math.abs(plot.valToPos(time, 'x') - left) < NEAR);
    cursor = {
      left: left + plot.bbox.left / devicePixelRatio,
      step,
      rows: shown.map(({ index, value }) => ({ index, value, isNearest: index === nearest.index })),
      more: rows.length - shown.length,
      marks: marks.map(({ time, text }) => `${localTime(time)} ${text}`),
    };
  }

  /** Shows only one column, or all again. With a key held down, one more. */
  function choose(index: number, isMore: boolean): void {
    const next = new Set(isMore ? chosen : []);
    if (chosen.has(index) && (isMore || chosen.size === 1)) next.delete(index);
    else next.add(index);
    chosen = next;
  }
</script>

<div class="graph" bind:clientWidth={width}>
  <div
    class="plot"
    style:flex={height === undefined ? undefined : `0 0 ${height}px`}
    bind:this={frame}
    bind:clientHeight={room}
    role="img"
    aria-label="Graph of {data.columns.length} series. {legend === 'none'
      ? ''
      : 'Their values are in the table below.'}"
  >
    {#if cursor}
      <AtCursor left={cursor.left} {width}>
        <div class="quiet">{localTime(data.times[cursor.step] ?? 0)}</div>
        {#each cursor.marks as mark (mark)}<div class="mark">{mark}</div>{/each}
        {#each cursor.rows as { index, value, isNearest } (index)}
          <div class={['value', { nearest: isNearest }]}>
            <i style:background={lookOf(look, index).colour}></i>
            <span>{data.columns[index]?.name}</span>
            <b>{formatValue(value, look.columns?.[index]?.unit ?? look.unit, look.decimals)}</b>
          </div>
        {/each}
        {#if cursor.more > 0}<div class="quiet">and {cursor.more} more</div>{/if}
      </AtCursor>
    {/if}
  </div>
  {#if legend !== 'none'}
    <Legend {data} {look} kind={legend} {chosen} onchoose={choose} />
  {/if}
</div>

<style>
  .graph {
    display: flex;
    flex-direction: column;
    height: 100%;
    min-width: 0;
  }
  .plot {
    position: relative;
    flex: 1 0 60px;
    min-height: 0;
  }
  .plot :global(.uplot) {
    position: absolute;
  }
  .value {
    display: flex;
    align-items: center;
    gap: 6px;
  }
  .value span {
    flex: 1;
    overflow: hidden;
    text-overflow: ellipsis;
    white-space: nowrap;
  }
  .value b {
    font-weight: 500;
    white-space: nowrap;
    font-variant-numeric: tabular-nums;
  }
  .nearest {
    font-weight: 700;
  }
  .nearest b {
    font-weight: 700;
  }
  .mark {
    color: var(--warn);
  }
  i {
    flex: none;
    width: 10px;
    height: 3px;
    border-radius: 2px;
  }
  .plot :global(.u-select) {
    background: color-mix(in srgb, var(--accent) 18%, transparent);
  }
  .plot :global(.u-cursor-x),
  .plot :global(.u-cursor-y) {
    border-color: var(--strong-line);
  }
</style>
