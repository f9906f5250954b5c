<!-- How many were in which range over time: the darker, or in the dark the lighter, the more. -->
<script lang="ts">
  import uPlot from 'uplot';
  import 'uplot/dist/uPlot.min.css';
  import { localTime, type Range } from '../time.svelte';
  import AtCursor from './Tooltip.svelte';
  import { heatOf } from './colours';
  import { axis, timeAxis } from './options';
  import type { Heat } from './series';
  import { digits, formatValue } from './units';

  interface Props {
    heat: Heat;
    unit?: string;
    height?: number;
    onzoom?: (range: Range) => void;
  }
  let { heat, unit = '', height, onzoom }: Props = $props();

  let frame: HTMLDivElement;
  let width = $state(0);
  let room = $state(0);
  let cursor = $state<{ left: number; text: string }>();
  const most = $derived(Math.max(0, ...heat.counts.flatMap((row) => row.map((count) => count ?? 0))));
  const bound = (index: number) => (index < 0 ? '0' : formatValue(heat.bounds[index] ?? Infinity, unit));

  function paint(plot: uPlot): void {
    const { ctx, bbox } = plot;
    const step = (heat.times[1] ?? 0) - (heat.times[0] ?? 0);
    const cellWidth = Math.ceil((step * bbox.width) / ((heat.times.at(-1) ?? 1) - (heat.times[0] ?? 0))) || 4;
    ctx.save();
    ctx.beginPath();
    ctx.rect(bbox.left, bbox.top, bbox.width, bbox.height);
    ctx.clip();
    heat.counts.forEach((row, index) => {
      const [top, bottom] = [plot.valToPos(index + 1, 'y', true), plot.valToPos(index, 'y', true)];
      row.forEach((count, at) => {
        if (!count) return;
        ctx.fillStyle = heatOf(count / most);
        const x = plot.valToPos(heat.times[at] ?? 0, 'x', true);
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

  function follow(plot: uPlot): void {
    const { left = -1, top = 0 } = plot.cursor;
    if (left < 0) {
      cursor = undefined;
      return;
    }
    const row = Math.floor(plot.posToVal(top, 'y'));
    const time = plot.posToVal(left, 'x');
    const at = heat.times.findIndex((end) => end >= time);
    const count = heat.counts[row]?.[at] ?? 0;
    const text = `${localTime(heat.times[at] ?? time)}, ${bound(row - 1)} to ${bound(row)}: ${digits(count)}`;
    cursor = { left: left + plot.bbox.left / devicePixelRatio, text };
  }

  $effect(() => {
    const size = { width, height: height ?? room };
    if (width === 0 || size.height === 0) return;
    const rows = heat.bounds.length;
    const rowHeight = size.height / Math.max(1, rows);
    const every = Math.ceil(18 / rowHeight);
    const splits = heat.bounds.map((_, index) => index + 1).filter((index) => index % every === 0);
    const plot = new uPlot(
      {
        ...size,
        padding: [10, 12, 0, 0],
        legend: { show: false },
        cursor: { drag: { x: true, y: false, setScale: false }, points: { show: false } },
        scales: { x: { time: true }, y: { range: [0, rows] } },
        axes: [
          timeAxis(),
          axis({
            splits: () => splits,
            values: (_, at) => at.map((index) => bound(index - 1)),
            size: 72,
            grid: { show: false },
          }),
        ],
        series: [{}, { stroke: 'transparent', points: { show: false } }],
        hooks: {
          drawAxes: [paint],
          setCursor: [follow],
          setSelect: [
            ({ select, posToVal }) => {
              if (select.width < 4) return;
              onzoom?.({ start: posToVal(select.left, 'x'), end: posToVal(select.left + select.width, 'x') });
            },
          ],
        },
      },
      [heat.times, heat.times.map(() => null)] as uPlot.AlignedData,
      frame,
    );
    return () => plot.destroy();
  });
</script>

<div class="heatmap" bind:clientWidth={width}>
  <div
    class="plot"
    style:height={height === undefined ? undefined : `${height}px`}
    bind:this={frame}
    bind:clientHeight={room}
    role="img"
    aria-label="Heatmap of {heat.bounds.length} ranges. The table has its numbers."
  >
    {#if cursor}
      <AtCursor left={cursor.left} {width}><span>{cursor.text}</span></AtCursor>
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
