/** How a graph is drawn, beyond its data. */
import uPlot from 'uplot';
import type { Range } from '../time.svelte';
import { colourOf, dashOf, inks } from './colours';
import { alone, type Column, type Columns } from './series';
import { formatValue } from './units';

export interface ColumnLook {
  colour?: string;
  dash?: number[];
  width?: number;
  /** How opaque the area below the line is, from 0 to 1. */
  fill?: number;
  unit?: string;
  /** Whether it has the axis on the right. */
  isRight?: boolean;
  /** Columns of the same stack are put on top of each other. */
  stack?: string;
  shape?: 'line' | 'bars' | 'steps' | 'points';
  isHiddenInLegend?: boolean;
}

/** Something that happened, and explains a graph. */
export interface Mark {
  time: number;
  text: string;
}

export interface Threshold {
  value: number;
  colour: string;
}

export interface Look {
  /** What the graph shows, also where it has no data. */
  range?: Range;
  unit?: string;
  decimals?: number;
  min?: number;
  max?: number;
  isLog?: boolean;
  columns?: ColumnLook[];
  thresholds?: Threshold[];
  marks?: Mark[];
  /** Whether samples may be missing. */
  isIncomplete?: boolean;
  /** Graphs with the same name share their cursor. */
  sync?: string;
}

const pad = (number: number) => String(number).padStart(2, '0');

/** Times below a graph: as short as their distance allows, with 24 hours. */
function timeTexts(_: uPlot, times: number[], __: number, ___: number, distance: number): string[] {
  return times.map((time) => {
    const date = new Date(time * 1000);
    const day = `${pad(date.getMonth() + 1)}-${pad(date.getDate())}`;
    const clock = `${pad(date.getHours())}:${pad(date.getMinutes())}`;
    const isMidnight = clock === '00:00' && date.getSeconds() === 0;
    if (distance >= 86_400 || (isMidnight && times.length > 1)) return day;
    return distance < 60 ? `${clock}:${pad(date.getSeconds())}` : clock;
  });
}

export function lookOf(look: Look, index: number): ColumnLook & { colour: string } {
  const own = look.columns?.[index] ?? {};
  return {
    ...own,
    colour: own.colour ?? colourOf(index),
    dash: own.dash ?? (own.colour ? undefined : dashOf(index)),
  };
}

/** The values that are drawn: those of stacks are added up. A stack has positive and negative values apart. */
export function drawnValues(
  columns: Column[],
  look: Look,
  isShown: (index: number) => boolean,
): (number | null)[][] {
  const sums = new Map<string, number[]>();
  return columns.map(({ values }, index) => {
    const stack = look.columns?.[index]?.stack;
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

/** The areas between the lines of a stack, so that they do not cover each other. */
function bands(look: Look, count: number): uPlot.Band[] {
  const last = new Map<string, number>();
  const bands: uPlot.Band[] = [];
  for (let index = 0; index < count; index += 1) {
    const stack = look.columns?.[index]?.stack;
    if (!stack) continue;
    const below = last.get(stack);
    if (below !== undefined) bands.push({ series: [index + 1, below + 1] });
    last.set(stack, index);
  }
  return bands;
}

function pathsOf(shape: ColumnLook['shape']): uPlot.Series.PathBuilder | undefined {
  if (shape === 'bars') return uPlot.paths.bars?.({ size: [0.8, 60] });
  if (shape === 'steps') return uPlot.paths.stepped?.({ align: 1 });
  return shape === 'points' ? () => null : undefined;
}

/** Which values get a dot: all, or those that would be invisible without. */
const dots: uPlot.Series.Points.Filter = (plot, column, areAllShown) =>
  areAllShown ? null : alone(plot.data[column] ?? []);

/** Lines across, lines for what happened, and stripes where samples may be missing. */
function drawMarks(plot: uPlot, look: Look): void {
  const { ctx, bbox } = plot;
  const ink = inks();
  ctx.save();
  ctx.beginPath();
  ctx.rect(bbox.left, bbox.top, bbox.width, bbox.height);
  ctx.clip();
  ctx.lineWidth = devicePixelRatio * 1.5;
  for (const { value, colour } of look.thresholds ?? []) {
    const y = plot.valToPos(value, 'y', true);
    ctx.strokeStyle = colour;
    ctx.setLineDash([8, 6]);
    line(ctx, bbox.left, y, bbox.left + bbox.width, y);
  }
  ctx.strokeStyle = ctx.fillStyle = ink.mark;
  ctx.setLineDash([3, 3]);
  for (const { time } of look.marks ?? []) {
    const x = plot.valToPos(time, 'x', true);
    line(ctx, x, bbox.top, x, bbox.top + bbox.height);
    const size = 5 * devicePixelRatio;
    ctx.beginPath();
    ctx.moveTo(x - size, bbox.top);
    ctx.lineTo(x + size, bbox.top);
    ctx.lineTo(x, bbox.top + size * 1.4);
    ctx.fill();
  }
  if (look.isIncomplete) {
    ctx.strokeStyle = ink.warn;
    ctx.setLineDash([]);
    ctx.globalAlpha = 0.16;
    for (let x = -bbox.height; x < bbox.width; x += 14 * devicePixelRatio) {
      line(ctx, bbox.left + x, bbox.top + bbox.height, bbox.left + x + bbox.height, bbox.top);
    }
  }
  ctx.restore();
}

function line(ctx: CanvasRenderingContext2D, x1: number, y1: number, x2: number, y2: number): void {
  ctx.beginPath();
  ctx.moveTo(x1, y1);
  ctx.lineTo(x2, y2);
  ctx.stroke();
}

export interface Events {
  onzoom?: (range: Range) => void;
  oncursor: (plot: uPlot) => void;
  ondraw: () => void;
}

export function axis(more: uPlot.Axis): uPlot.Axis {
  const { text, grid } = inks();
  const lines = { stroke: grid, width: 1 };
  return {
    stroke: text,
    font: '11px system-ui, sans-serif',
    grid: lines,
    ticks: { ...lines, size: 4 },
    ...more,
  };
}

export const timeAxis = (): uPlot.Axis => axis({ values: timeTexts, space: 64, size: 28 });

/** Room for the longest text of an axis. */
function axisSize(plot: uPlot, texts: string[] | null): number {
  const longest = (texts ?? []).reduce((all, text) => (text && text.length > all.length ? text : all), '');
  plot.ctx.font = `${11 * devicePixelRatio}px system-ui, sans-serif`;
  return Math.ceil(plot.ctx.measureText(longest).width / devicePixelRatio) + 16;
}

/** What uPlot needs to know. */
export function plotOptions(
  data: Columns,
  look: Look,
  size: { width: number; height: number },
  events: Events,
): uPlot.Options {
  const looks = data.columns.map((_, index) => lookOf(look, index));
  const valueAxis = (scale: string, unit: string | undefined, side: 1 | 3) =>
    axis({
      scale,
      side,
      size: axisSize,
      grid: { show: side === 3, stroke: inks().grid, width: 1 },
      values: (_, values) =>
        values.map((value) => (value === null ? '' : formatValue(value, unit, look.decimals))),
    });
  const right = looks.find((one) => one.isRight);
  const range: uPlot.Range.Function = (_, min, max) => {
    let [low, high] = [look.min ?? min, look.max ?? max];
    if (low === null || high === null) return [0, 1];
    if (low === high) [low, high] = low === 0 ? [0, 1] : [Math.min(0, low * 1.5), Math.max(0, high * 1.5)];
    // Lines near zero are seen from there.
    if (look.min === undefined && low > 0 && low < high * 0.6) low = 0;
    const air = (high - low) * 0.06;
    return [look.min ?? (low === 0 ? 0 : low - air), look.max ?? high + air];
  };
  const scale: uPlot.Scale = look.isLog ? { distr: 3 } : { range };
  return {
    ...size,
    padding: [10, right ? 0 : 12, 0, 0],
    legend: { show: false },
    cursor: {
      drag: { x: true, y: false, setScale: false },
      points: { size: 7 },
      sync: look.sync ? { key: look.sync } : undefined,
    },
    select: { show: true, left: 0, top: 0, width: 0, height: 0 },
    scales: {
      x: {
        time: true,
        range: () => [look.range?.start ?? data.times[0] ?? 0, look.range?.end ?? data.times.at(-1) ?? 1],
      },
      y: scale,
      right: scale,
    },
    axes: [timeAxis(), valueAxis('y', look.unit, 3), ...(right ? [valueAxis('right', right.unit, 1)] : [])],
    bands: bands(look, data.columns.length),
    series: [
      {},
      ...looks.map(({ colour, dash, width, fill, isRight, shape }, index) => ({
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
          filter: shape === 'bars' ? undefined : dots,
          size: 5,
          fill: colour,
        },
      })),
    ],
    hooks: {
      draw: [(plot) => drawMarks(plot, look), events.ondraw],
      setCursor: [events.oncursor],
      setSelect: [
        (plot) => {
          const { left, width } = plot.select;
          if (width < 4) return;
          events.onzoom?.({ start: plot.posToVal(left, 'x'), end: plot.posToVal(left + width, 'x') });
          plot.setSelect({ left: 0, top: 0, width: 0, height: 0 }, false);
        },
      ],
    },
  };
}
