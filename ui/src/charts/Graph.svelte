<!-- Time series graph with a legend. Dragging over the graph zooms in. -->
<script lang="ts">
  import uPlot from 'uplot';
  import 'uplot/dist/uPlot.min.css';
  import { localTime, type TimeRange } from '../time.svelte';
  import Tooltip from './Tooltip.svelte';
  import Legend from './Legend.svelte';
  import { stackedValues, seriesStyle, plotOptions, type GraphOptions } from './options';
  import type { Columns } from './series';
  import { formatValue } from './units';

  interface Props {
    data: Columns;
    options?: GraphOptions;
    /** Height in pixels. By default, the graph fills the available space. */
    height?: number;
    legend?: 'table' | 'list' | 'none';
    onzoom?: (range: TimeRange) => void;
  }
  let { data, options = {}, height, legend = 'table', onzoom }: Props = $props();

  const TOOLTIP_ROWS_MAX = 12;
  /** Maximum distance in pixels between the cursor and an annotation that the tooltip shows. */
  const ANNOTATION_DISTANCE_MAX = 8;

  let container: HTMLDivElement;
  let width = $state(0);
  let availableHeight = $state(0);
  /** Indexes of the series selected in the legend. If empty, all series are shown. */
  let selected = $state<Set<number>>(new Set());
  const isShown = (index: number) => selected.size === 0 || selected.has(index);

  interface Cursor {
    left: number;
    step: number;
    rows: { index: number; value: number; isNearest: boolean }[];
    omitted: number;
    annotations: string[];
  }
  let cursor = $state<Cursor>();

  $effect(() => {
    const size = { width, height: height ?? availableHeight };
    if (width === 0 || size.height === 0) return;
    let startedAt: number | undefined = performance.now();
    const ondraw = () => {
      if (startedAt !== undefined) performance.measure('draw a graph', { start: startedAt });
      startedAt = undefined;
    };
    const values = stackedValues(data.columns, options, isShown);
    const chart = new uPlot(
      plotOptions(data, options, size, { onzoom, oncursor: updateTooltip, ondraw }),
      [data.times, ...values] as uPlot.AlignedData,
      container,
    );
    data.columns.forEach((_, index) => {
      if (!isShown(index)) chart.setSeries(index + 1, { show: false });
    });
    return () => chart.destroy();
  });

  /** Updates the tooltip with the values at the cursor, largest first. */
  function updateTooltip(plot: uPlot): void {
    const { left = -1, top = 0, idx: step } = plot.cursor;
    if (left < 0 || step === null || step === undefined) {
      cursor = undefined;
      return;
    }
    const rows = data.columns.flatMap(({ values }, index) => {
      const value = values[step];
      if (value === null || value === undefined || !isShown(index)) return [];
      const drawn = plot.data[index + 1]?.[step] ?? value;
      const y = plot.valToPos(drawn, options.columns?.[index]?.isRight ? 'right' : 'y');
      return [{ index, value, distance: Math.abs(y - top) }];
    });
    const nearest = rows.reduce(
      (best, row) => (row.distance < best.distance ? row : best),
      rows[0] ?? { index: -1, distance: 0 },
    );
    rows.sort((a, b) => b.value - a.value);
    let shown = rows.slice(0, TOOLTIP_ROWS_MAX);
    const row = rows.find(({ index }) => index === nearest.index);
    if (row && !shown.includes(row)) shown = [...shown.slice(0, -1), row];
    const annotations = (options.annotations ?? []).filter(
      ({ time }) => Math.abs(plot.valToPos(time, 'x') - left) < ANNOTATION_DISTANCE_MAX,
    );
    cursor = {
      left: left + plot.bbox.left / devicePixelRatio,
      step,
      rows: shown.map(({ index, value }) => ({ index, value, isNearest: index === nearest.index })),
      omitted: rows.length - shown.length,
      annotations: annotations.map(({ time, text }) => `${localTime(time)} ${text}`),
    };
  }

  /**
   * Shows only the given series, or all series if it was the only one. `isAdditive` toggles it in the
   * selection.
   */
  function selectSeries(index: number, isAdditive: boolean): void {
    const next = new Set(isAdditive ? selected : []);
    if (selected.has(index) && (isAdditive || selected.size === 1)) next.delete(index);
    else next.add(index);
    selected = next;
  }
</script>

<div class="graph" bind:clientWidth={width}>
  <div
    class="plot"
    style:flex={height === undefined ? undefined : `0 0 ${height}px`}
    bind:this={container}
    bind:clientHeight={availableHeight}
    role="img"
    aria-label="Graph of {data.columns.length} series. {legend === 'none'
      ? ''
      : 'Their values are in the table below.'}"
  >
    {#if cursor}
      <Tooltip left={cursor.left} {width}>
        <div class="quiet">{localTime(data.times[cursor.step] ?? 0)}</div>
        {#each cursor.annotations as annotation (annotation)}<div class="annotation">{annotation}</div>{/each}
        {#each cursor.rows as { index, value, isNearest } (index)}
          <div class={['value', { nearest: isNearest }]}>
            <i style:background={seriesStyle(options, index).colour}></i>
            <span>{data.columns[index]?.name}</span>
            <b>{formatValue(value, options.columns?.[index]?.unit ?? options.unit, options.decimals)}</b>
          </div>
        {/each}
        {#if cursor.omitted > 0}<div class="quiet">and {cursor.omitted} more</div>{/if}
      </Tooltip>
    {/if}
  </div>
  {#if legend !== 'none'}
    <Legend {data} {options} kind={legend} {selected} onselect={selectSeries} />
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
  .annotation {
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
