<!-- Time series graph with a legend. Dragging over the graph zooms in. -->
<script lang="ts">
  import uPlot from 'uplot';
  import 'uplot/dist/uPlot.min.css';
  import { localTime, type TimeRange } from '../time.svelte';
  import type { Exemplar, PlotArea } from './exemplars';
  import Exemplars from './Exemplars.svelte';
  import Tooltip from './Tooltip.svelte';
  import Legend, { type LegendOptions } from './Legend.svelte';
  import { stackedValues, seriesStyle, plotOptions, type GraphOptions } from './options';
  import type { Columns } from './series';
  import { formatValue } from './units';

  interface Props {
    data: Columns;
    options?: GraphOptions;
    /** Height in pixels. By default, the graph fills the available space. */
    height?: number;
    legend?: LegendOptions;
    exemplars?: Exemplar[];
    onzoom?: (range: TimeRange) => void;
  }
  let { data, options = {}, height, legend = { kind: 'table' }, exemplars, onzoom }: Props = $props();

  const TOOLTIP_ROWS_MAX = 12;
  /** In a narrower graph, the legend is always below. */
  const BESIDE_WIDTH_MIN = 480;
  /** Maximum distance in pixels between the cursor and an annotation that the tooltip shows. */
  const ANNOTATION_DISTANCE_MAX = 8;

  let container: HTMLDivElement;
  let totalWidth = $state(0);
  let width = $state(0);
  const isBeside = $derived(Boolean(legend.isRight) && totalWidth >= BESIDE_WIDTH_MIN);
  let availableHeight = $state(0);
  /** The series selected in the legend. Their positions may change with each refresh. */
  let selectedKeys = $state.raw(new Set<string>());
  const keyOf = (index: number) => JSON.stringify([data.columns[index]?.name, data.columns[index]?.labels]);
  /** Their indexes. If empty, all series are shown. */
  const selected = $derived(
    new Set(
      selectedKeys.size ? [...data.columns.keys()].filter((index) => selectedKeys.has(keyOf(index))) : [],
    ),
  );
  const isShown = (index: number) =>
    selected.size ? selected.has(index) : !options.columns?.[index]?.isHidden;

  interface Cursor {
    left: number;
    step: number;
    rows: { index: number; value: number; isNearest: boolean }[];
    omitted: number;
    annotations: string[];
  }
  let cursor = $state<Cursor>();
  let area = $state.raw<PlotArea>();

  $effect(() => {
    const size = { width, height: height ?? availableHeight };
    if (width === 0 || size.height === 0) return;
    let startedAt: number | undefined = performance.now();
    const ondraw = (plot: uPlot) => {
      area = plotArea(plot);
      if (startedAt !== undefined) performance.measure('draw a graph', { start: startedAt });
      startedAt = undefined;
    };
    const values = stackedValues(data.columns, options, isShown);
    const chart = new uPlot(
      plotOptions(data, options, size, { isShown, onzoom, oncursor: updateTooltip, ondraw }),
      [data.times, ...values] as uPlot.AlignedData,
      container,
    );
    return () => chart.destroy();
  });

  const plotArea = (plot: uPlot): PlotArea => ({
    left: plot.bbox.left / devicePixelRatio,
    top: plot.bbox.top / devicePixelRatio,
    width: plot.bbox.width / devicePixelRatio,
    height: plot.bbox.height / devicePixelRatio,
    xOf: (time) => plot.valToPos(time, 'x'),
    yOf: (value) => plot.valToPos(value, 'y'),
  });

  /** Updates the tooltip with the values at the cursor. */
  function updateTooltip(plot: uPlot): void {
    const { left = -1, top = 0, idx: step } = plot.cursor;
    const { mode, sort = 'desc', hideZeros } = options.tooltip ?? {};
    if (mode === 'none' || left < 0 || step === null || step === undefined) {
      cursor = undefined;
      return;
    }
    const rows = data.columns.flatMap(({ values }, index) => {
      const value = values[step];
      if (value === null || value === undefined || !isShown(index)) return [];
      if (options.columns?.[index]?.isHiddenInTooltip || (hideZeros && value === 0)) return [];
      const drawn = plot.data[index + 1]?.[step] ?? value;
      const y = plot.valToPos(drawn, options.columns?.[index]?.isRight ? 'right' : 'y');
      return [{ index, value, distance: Math.abs(y - top) }];
    });
    const nearest = rows.reduce(
      (best, row) => (row.distance < best.distance ? row : best),
      rows[0] ?? { index: -1, distance: 0 },
    );
    if (sort !== 'none') rows.sort((a, b) => (sort === 'asc' ? a.value - b.value : b.value - a.value));
    let shown = rows.slice(0, mode === 'single' ? 1 : TOOLTIP_ROWS_MAX);
    const row = rows.find(({ index }) => index === nearest.index);
    if (row && !shown.includes(row)) shown = [...shown.slice(0, -1), row];
    const annotations = (options.annotations ?? []).filter(
      ({ time }) => Math.abs(plot.valToPos(time, 'x') - left) < ANNOTATION_DISTANCE_MAX,
    );
    cursor = {
      left: left + plot.bbox.left / devicePixelRatio,
      step,
      rows: shown.map(({ index, value }) => ({ index, value, isNearest: index === nearest.index })),
      omitted: mode === 'single' ? 0 : rows.length - shown.length,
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
    selectedKeys = new Set([...next].map(keyOf));
  }
</script>

<div class={['graph', { beside: isBeside, filling: height === undefined }]} bind:clientWidth={totalWidth}>
  <div
    class="plot"
    style:flex={height === undefined ? undefined : `0 0 ${height}px`}
    bind:this={container}
    bind:clientWidth={width}
    bind:clientHeight={availableHeight}
    role="img"
    aria-label="Graph of {data.columns.length} series. {legend.kind === 'none'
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
            <b>
              {formatValue(
                value,
                options.columns?.[index]?.unit ?? options.unit,
                options.columns?.[index]?.decimals,
              )}
            </b>
          </div>
        {/each}
        {#if cursor.omitted > 0}<div class="quiet">and {cursor.omitted} more</div>{/if}
      </Tooltip>
    {/if}
  </div>
  {#if exemplars && area}<Exemplars
      {exemplars}
      {area}
      onpress={(event) =>
        container.querySelector('.u-over')?.dispatchEvent(new MouseEvent(event.type, event))}
    />{/if}
  {#if legend.kind !== 'none'}
    <div class="legend" style:width={isBeside && legend.width ? `${legend.width}px` : undefined}>
      <Legend {data} {options} {legend} {isBeside} {selected} onselect={selectSeries} />
    </div>
  {/if}
</div>

<style>
  .graph {
    position: relative;
    display: flex;
    flex-direction: column;
    height: 100%;
    min-width: 0;
  }
  .legend {
    display: flex;
    flex: none;
    max-height: 236px;
    min-width: 0;
  }

  /* The legend never takes most of a panel. */
  .filling .legend {
    max-height: 35%;
  }

  .beside {
    flex-direction: row;
  }

  .beside .legend {
    max-width: 56%;
    max-height: 100%;
  }

  .plot {
    position: relative;
    flex: 1 0 0;
    min-width: 0;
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
