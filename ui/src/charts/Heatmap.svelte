<!-- Heatmap of bucket counts over time. Higher counts are darker, or lighter in the dark theme. -->
<script lang="ts">
  import uPlot from 'uplot';
  import 'uplot/dist/uPlot.min.css';
  import { localTime, type TimeRange } from '../time.svelte';
  import Tooltip from './Tooltip.svelte';
  import { heatmapColour } from './colours';
  import { axis, timeAxis, zoneOption } from './options';
  import type { HeatmapData } from './series';
  import { formatNumber, formatValue } from './units';

  interface Props {
    heatmap: HeatmapData;
    unit?: string;
    height?: number;
    onzoom?: (range: TimeRange) => void;
  }
  let { heatmap, unit = '', height, onzoom }: Props = $props();

  let container: HTMLDivElement;
  let width = $state(0);
  let availableHeight = $state(0);
  let cursor = $state<{ left: number; text: string }>();
  const countMax = $derived(Math.max(0, ...heatmap.counts.flatMap((row) => row.map((count) => count ?? 0))));
  const formatBound = (index: number) =>
    index < 0 ? '0' : formatValue(heatmap.bounds[index] ?? Infinity, unit);

  function paint(plot: uPlot): void {
    const { ctx, bbox } = plot;
    const step = (heatmap.times[1] ?? 0) - (heatmap.times[0] ?? 0);
    const cellWidth =
      Math.ceil((step * bbox.width) / ((heatmap.times.at(-1) ?? 1) - (heatmap.times[0] ?? 0))) || 4;
    ctx.save();
    ctx.beginPath();
    ctx.rect(bbox.left, bbox.top, bbox.width, bbox.height);
    ctx.clip();
    heatmap.counts.forEach((row, index) => {
      const [top, bottom] = [plot.valToPos(index + 1, 'y', true), plot.valToPos(index, 'y', true)];
      row.forEach((count, at) => {
        if (!count) return;
        ctx.fillStyle = heatmapColour(count / countMax);
        const x = plot.valToPos(heatmap.times[at] ?? 0, 'x', true);
        ctx.fillRect(
          Math.round(x - cellWidth),
          Math.round(top) + 1,
          cellWidth,
          Math.max(1, Math.round(bottom - top) - 1),
        );
      });
    });
    ctx.restore();
  }

  function updateTooltip(plot: uPlot): void {
    const { left = -1, top = 0 } = plot.cursor;
    if (left < 0) {
      cursor = undefined;
      return;
    }
    const row = Math.floor(plot.posToVal(top, 'y'));
    const time = plot.posToVal(left, 'x');
    const at = heatmap.times.findIndex((end) => end >= time);
    const count = heatmap.counts[row]?.[at] ?? 0;
    const text = `${localTime(heatmap.times[at] ?? time)}, ${formatBound(row - 1)} to ${formatBound(row)}: ${formatNumber(count)}`;
    cursor = { left: left + plot.bbox.left / devicePixelRatio, text };
  }

  $effect(() => {
    const size = { width, height: height ?? availableHeight };
    if (width === 0 || size.height === 0) return;
    const rows = heatmap.bounds.length;
    const rowHeight = size.height / Math.max(1, rows);
    const tickInterval = Math.ceil(18 / rowHeight);
    const splits = heatmap.bounds.map((_, index) => index + 1).filter((index) => index % tickInterval === 0);
    const plot = new uPlot(
      {
        ...size,
        ...zoneOption(),
        padding: [10, 12, 0, 0],
        legend: { show: false },
        cursor: { drag: { x: true, y: false, setScale: false }, points: { show: false } },
        scales: { x: { time: true }, y: { range: [0, rows] } },
        axes: [
          timeAxis(),
          axis({
            splits: () => splits,
            values: (_, at) => at.map((index) => formatBound(index - 1)),
            size: 72,
            grid: { show: false },
          }),
        ],
        series: [{}, { stroke: 'transparent', points: { show: false } }],
        hooks: {
          drawAxes: [paint],
          setCursor: [updateTooltip],
          setSelect: [
            ({ select, posToVal }) => {
              if (select.width < 4) return;
              onzoom?.({ start: posToVal(select.left, 'x'), end: posToVal(select.left + select.width, 'x') });
            },
          ],
        },
      },
      [heatmap.times, heatmap.times.map(() => null)] as uPlot.AlignedData,
      container,
    );
    return () => plot.destroy();
  });
</script>

<div class="heatmap" bind:clientWidth={width}>
  <div
    class="plot"
    style:height={height === undefined ? undefined : `${height}px`}
    bind:this={container}
    bind:clientHeight={availableHeight}
    role="img"
    aria-label="Heatmap of {heatmap.bounds.length} buckets. The table view lists the values."
  >
    {#if cursor}
      <Tooltip left={cursor.left} {width}><span>{cursor.text}</span></Tooltip>
    {/if}
  </div>
</div>

<style>
  .heatmap,
  .plot {
    height: 100%;
  }
  .plot {
    position: relative;
  }
  .plot :global(.uplot) {
    position: absolute;
  }
  span {
    white-space: nowrap;
  }
</style>
