/** Display options of a graph, and their translation to uPlot options. */
import uPlot from 'uplot';
import type { TimeRange } from '../time.svelte';
import { colourOf, dashOf, canvasColours } from './colours';
import { isolatedPoints, type Column, type Columns } from './series';
import { formatValue } from './units';

export interface SeriesStyle {
  colour?: string;
  dash?: number[];
  width?: number;
  /** Opacity of the area below the line, from 0 to 1. */
  fill?: number;
  unit?: string;
  /** Whether the series uses the right axis. */
  isRight?: boolean;
  /** Stack group. Series in the same group are stacked. */
  stack?: string;
  shape?: 'line' | 'bars' | 'steps' | 'points';
  isHiddenInLegend?: boolean;
}

/** An event that is marked on a graph, such as a deployment. */
export interface Annotation {
  time: number;
  text: string;
}

export interface Threshold {
  value: number;
  colour: string;
}

export interface GraphOptions {
  /** Time range of the x axis, which may extend beyond the data. */
  range?: TimeRange;
  unit?: string;
  decimals?: number;
  min?: number;
  max?: number;
  isLog?: boolean;
  columns?: SeriesStyle[];
  thresholds?: Threshold[];
  annotations?: Annotation[];
  /** Whether samples may be missing. */
  isIncomplete?: boolean;
  /** Graphs with the same key share their cursor. */
  sync?: string;
}

const pad = (number: number) => String(number).padStart(2, '0');

/** Formats time axis labels in 24-hour format, as briefly as the tick spacing allows. */
function formatTimeTicks(_: uPlot, times: number[], __: number, ___: number, distance: number): string[] {
  return times.map((time) => {
    const date = new Date(time * 1000);
    const day = `${pad(date.getMonth() + 1)}-${pad(date.getDate())}`;
    const clock = `${pad(date.getHours())}:${pad(date.getMinutes())}`;
    const isMidnight = clock === '00:00' && date.getSeconds() === 0;
    if (distance >= 86_400 || (isMidnight && times.length > 1)) return day;
    return distance < 60 ? `${clock}:${pad(date.getSeconds())}` : clock;
  });
}

export function seriesStyle(options: GraphOptions, index: number): SeriesStyle & { colour: string } {
  const style = options.columns?.[index] ?? {};
  return {
    ...style,
    colour: style.colour ?? colourOf(index),
    dash: style.dash ?? (style.colour ? undefined : dashOf(index)),
  };
}

/**
 * Returns the values to plot, accumulated within each stack. Positive and negative series stack separately.
 */
export function stackedValues(
  columns: Column[],
  options: GraphOptions,
  isShown: (index: number) => boolean,
): (number | null)[][] {
  const sums = new Map<string, number[]>();
  return columns.map(({ values }, index) => {
    const stack = options.columns?.[index]?.stack;
    if (!stack || !isShown(index)) return values;
    const isNegative = values.some((value) => value !== null && value < 0);
    const key = `${stack} ${isNegative}`;
    const sum = sums.get(key) ?? new Array<number>(values.length).fill(0);
    sums.set(key, sum);
    return values.map((value, step) => {
      if (value === null || Number.isNaN(value)) return null;
      return (sum[step] = (sum[step] ?? 0) + value);
    });
  });
}

/** Returns the bands between the lines of each stack, so that their fills do not overlap. */
function bands(options: GraphOptions, count: number): uPlot.Band[] {
  const last = new Map<string, number>();
  const bands: uPlot.Band[] = [];
  for (let index = 0; index < count; index += 1) {
    const stack = options.columns?.[index]?.stack;
    if (!stack) continue;
    const below = last.get(stack);
    if (below !== undefined) bands.push({ series: [index + 1, below + 1] });
    last.set(stack, index);
  }
  return bands;
}

function pathsOf(shape: SeriesStyle['shape']): uPlot.Series.PathBuilder | undefined {
  if (shape === 'bars') return uPlot.paths.bars?.({ size: [0.8, 60] });
  if (shape === 'steps') return uPlot.paths.stepped?.({ align: 1 });
  return shape === 'points' ? () => null : undefined;
}

/** Selects the points that get a dot: all of them, or only isolated points, which a line does not show. */
const pointFilter: uPlot.Series.Points.Filter = (plot, column, areAllShown) =>
  areAllShown ? null : isolatedPoints(plot.data[column] ?? []);

/** Draws thresholds, annotations, and hatching if samples may be missing. */
function drawOverlays(plot: uPlot, options: GraphOptions): void {
  const { ctx, bbox } = plot;
  const colours = canvasColours();
  ctx.save();
  ctx.beginPath();
  ctx.rect(bbox.left, bbox.top, bbox.width, bbox.height);
  ctx.clip();
  ctx.lineWidth = devicePixelRatio * 1.5;
  for (const { value, colour } of options.thresholds ?? []) {
    const y = plot.valToPos(value, 'y', true);
    ctx.strokeStyle = colour;
    ctx.setLineDash([8, 6]);
    drawLine(ctx, bbox.left, y, bbox.left + bbox.width, y);
  }
  ctx.strokeStyle = ctx.fillStyle = colours.annotation;
  ctx.setLineDash([3, 3]);
  for (const { time } of options.annotations ?? []) {
    const x = plot.valToPos(time, 'x', true);
    drawLine(ctx, x, bbox.top, x, bbox.top + bbox.height);
    const size = 5 * devicePixelRatio;
    ctx.beginPath();
    ctx.moveTo(x - size, bbox.top);
    ctx.lineTo(x + size, bbox.top);
    ctx.lineTo(x, bbox.top + size * 1.4);
    ctx.fill();
  }
  if (options.isIncomplete) {
    ctx.strokeStyle = colours.warn;
    ctx.setLineDash([]);
    ctx.globalAlpha = 0.16;
    for (let x = -bbox.height; x < bbox.width; x += 14 * devicePixelRatio) {
      drawLine(ctx, bbox.left + x, bbox.top + bbox.height, bbox.left + x + bbox.height, bbox.top);
    }
  }
  ctx.restore();
}

function drawLine(ctx: CanvasRenderingContext2D, x1: number, y1: number, x2: number, y2: number): void {
  ctx.beginPath();
  ctx.moveTo(x1, y1);
  ctx.lineTo(x2, y2);
  ctx.stroke();
}

export interface PlotCallbacks {
  onzoom?: (range: TimeRange) => void;
  oncursor: (plot: uPlot) => void;
  ondraw: () => void;
}

export function axis(overrides: uPlot.Axis): uPlot.Axis {
  const { text, grid } = canvasColours();
  const lines = { stroke: grid, width: 1 };
  return {
    stroke: text,
    font: '11px system-ui, sans-serif',
    grid: lines,
    ticks: { ...lines, size: 4 },
    ...overrides,
  };
}

export const timeAxis = (): uPlot.Axis => axis({ values: formatTimeTicks, space: 64, size: 28 });

/** Returns the width needed for the longest axis label. */
function axisSize(plot: uPlot, labels: string[] | null): number {
  const longest = (labels ?? []).reduce((all, text) => (text && text.length > all.length ? text : all), '');
  plot.ctx.font = `${11 * devicePixelRatio}px system-ui, sans-serif`;
  return Math.ceil(plot.ctx.measureText(longest).width / devicePixelRatio) + 16;
}

/** Builds the uPlot options for a graph. */
export function plotOptions(
  data: Columns,
  options: GraphOptions,
  size: { width: number; height: number },
  callbacks: PlotCallbacks,
): uPlot.Options {
  const styles = data.columns.map((_, index) => seriesStyle(options, index));
  const valueAxis = (scale: string, unit: string | undefined, side: 1 | 3) =>
    axis({
      scale,
      side,
      size: axisSize,
      grid: { show: side === 3, stroke: canvasColours().grid, width: 1 },
      values: (_, values) =>
        values.map((value) => (value === null ? '' : formatValue(value, unit, options.decimals))),
    });
  const right = styles.find((style) => style.isRight);
  const range: uPlot.Range.Function = (_, min, max) => {
    let [low, high] = [options.min ?? min, options.max ?? max];
    if (low === null || high === null) return [0, 1];
    if (low === high) [low, high] = low === 0 ? [0, 1] : [Math.min(0, low * 1.5), Math.max(0, high * 1.5)];
    // Start the axis at zero if the data comes close to it.
    if (options.min === undefined && low > 0 && low < high * 0.6) low = 0;
    const padding = (high - low) * 0.06;
    return [options.min ?? (low === 0 ? 0 : low - padding), options.max ?? high + padding];
  };
  const scale: uPlot.Scale = options.isLog ? { distr: 3 } : { range };
  return {
    ...size,
    padding: [10, right ? 0 : 12, 0, 0],
    legend: { show: false },
    cursor: {
      drag: { x: true, y: false, setScale: false },
      points: { size: 7 },
      sync: options.sync ? { key: options.sync } : undefined,
    },
    select: { show: true, left: 0, top: 0, width: 0, height: 0 },
    scales: {
      x: {
        time: true,
        range: () => [
          options.range?.start ?? data.times[0] ?? 0,
          options.range?.end ?? data.times.at(-1) ?? 1,
        ],
      },
      y: scale,
      right: scale,
    },
    axes: [
      timeAxis(),
      valueAxis('y', options.unit, 3),
      ...(right ? [valueAxis('right', right.unit, 1)] : []),
    ],
    bands: bands(options, data.columns.length),
    series: [
      {},
      ...styles.map(({ colour, dash, width, fill, isRight, shape }, index) => ({
        label: data.columns[index]?.name,
        scale: isRight ? 'right' : 'y',
        stroke: colour,
        width: width ?? 1.6,
        dash,
        fill: fill
          ? colour +
            Math.round(Math.min(1, fill) * 255)
              .toString(16)
              .padStart(2, '0')
          : undefined,
        paths: pathsOf(shape),
        points: {
          show: shape === 'points' ? true : undefined,
          filter: shape === 'bars' ? undefined : pointFilter,
          size: 5,
          fill: colour,
        },
      })),
    ],
    hooks: {
      draw: [(plot) => drawOverlays(plot, options), callbacks.ondraw],
      setCursor: [callbacks.oncursor],
      setSelect: [
        (plot) => {
          const { left, width } = plot.select;
          if (width < 4) return;
          callbacks.onzoom?.({ start: plot.posToVal(left, 'x'), end: plot.posToVal(left + width, 'x') });
          plot.setSelect({ left: 0, top: 0, width: 0, height: 0 }, false);
        },
      ],
    },
  };
}
