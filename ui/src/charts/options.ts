/** Display options of a graph, and their translation to uPlot options. */
import uPlot from 'uplot';
import { localTime, type TimeRange } from '../time.svelte';
import { timeZone } from '../zone.svelte';
import { colourOf, dashOf, canvasColours, withOpacity } from './colours';
import { drawOverlays, type Overlays } from './overlays';
import { isolatedPoints, type Column, type Columns } from './series';
import { formatValue, tickDistances } from './units';

export interface SeriesStyle {
  colour?: string;
  dash?: number[];
  width?: number;
  /** Opacity of the area below the line, from 0 to 1. */
  fill?: number;
  /** Whether that area fades towards the bottom. */
  isGradient?: boolean;
  unit?: string;
  decimals?: number;
  /** Whether the series uses the right axis. */
  isRight?: boolean;
  /** Whether it is drawn below zero, although its values are positive. */
  isMirrored?: boolean;
  /** Stack group. Series in the same group are stacked. */
  stack?: string;
  shape?: 'line' | 'smooth' | 'stepBefore' | 'stepAfter' | 'bars' | 'points';
  /** Whether all points get a dot. By default, they do if there are few. */
  hasPoints?: boolean;
  pointSize?: number;
  spansGaps?: boolean;
  isHidden?: boolean;
  isHiddenInLegend?: boolean;
  isHiddenInTooltip?: boolean;
}

export interface AxisOptions {
  unit?: string;
  decimals?: number;
  min?: number;
  max?: number;
  /** Values that the axis includes, even if the data does not reach them. */
  softMin?: number;
  softMax?: number;
  isCentered?: boolean;
  isLog?: boolean;
  isHidden?: boolean;
  label?: string;
}

/** The inherited axis options are those of the left axis. */
export interface GraphOptions extends AxisOptions, Overlays {
  /** Time range of the x axis, which may extend beyond the data. */
  range?: TimeRange;
  right?: AxisOptions;
  columns?: SeriesStyle[];
  /** By default, the tooltip lists all series, the largest first. */
  tooltip?: { mode?: string; sort?: string; hideZeros?: boolean };
  /** Graphs with the same key share their cursor. */
  sync?: string;
}

/** Formats time axis labels in 24-hour format, as briefly as the tick spacing allows. */
function formatTimeTicks(_: uPlot, times: number[], __: number, ___: number, distance: number): string[] {
  return times.map((time) => {
    const [day = '', clock = ''] = localTime(time).slice(5).split(' ');
    if (distance >= 86_400 || (clock === '00:00:00' && times.length > 1)) return day;
    return distance < 60 ? clock : clock.slice(0, 5);
  });
}

/** The option that places the ticks of a time axis in the selected time zone. */
export function zoneOption(): Pick<uPlot.Options, 'tzDate'> {
  const zone = timeZone();
  return zone ? { tzDate: (time) => uPlot.tzDate(new Date(time * 1000), zone) } : {};
}

export function seriesStyle(options: GraphOptions, index: number): SeriesStyle & { colour: string } {
  const style = options.columns?.[index] ?? {};
  return {
    ...style,
    colour: style.colour ?? colourOf(index),
    dash: style.dash ?? (style.colour ? undefined : dashOf(index)),
  };
}

/** Identifies the stack of a series. Positive and negative series stack separately, and so do the axes. */
function stackOf(
  { values }: Column,
  style: SeriesStyle = {},
): { key: string; isNegative: boolean } | undefined {
  if (!style.stack) return undefined;
  const isNegative = values.some((value) => value !== null && value < 0) !== Boolean(style.isMirrored);
  return { key: `${style.stack} ${isNegative} ${style.isRight}`, isNegative };
}

const hasInfinity = (values: (number | null)[]) => values.includes(Infinity) || values.includes(-Infinity);

/** Returns the values to plot, accumulated within each stack. */
export function stackedValues(
  columns: Column[],
  options: GraphOptions,
  isShown: (index: number) => boolean,
): (number | null)[][] {
  const sums = new Map<string, number[]>();
  return columns.map((column, index) => {
    const style = options.columns?.[index];
    const sign = style?.isMirrored ? -1 : 1;
    const values =
      sign === 1 && !column.values.includes(NaN) && !hasInfinity(column.values)
        ? column.values
        : column.values.map((value) => (value !== null && Number.isFinite(value) ? sign * value : null));
    const stack = isShown(index) && stackOf(column, style);
    if (!stack) return values;
    const sum = sums.get(stack.key) ?? new Array<number>(values.length).fill(0);
    sums.set(stack.key, sum);
    return values.map((value, step) => (value === null ? null : (sum[step] = (sum[step] ?? 0) + value)));
  });
}

/** Returns the bands between the lines of each stack, so that their fills do not overlap. */
function bands(columns: Column[], options: GraphOptions, isShown: (index: number) => boolean): uPlot.Band[] {
  const last = new Map<string, number>();
  return columns.flatMap((column, index): uPlot.Band[] => {
    const stack = isShown(index) && stackOf(column, options.columns?.[index]);
    if (!stack) return [];
    const inner = last.get(stack.key);
    last.set(stack.key, index);
    return inner === undefined ? [] : [{ series: [index + 1, inner + 1], dir: stack.isNegative ? 1 : -1 }];
  });
}

function pathsOf(shape: SeriesStyle['shape']): uPlot.Series.PathBuilder | undefined {
  if (shape === 'bars') return uPlot.paths.bars?.({ size: [0.8, 60] });
  if (shape === 'smooth') return uPlot.paths.spline?.();
  if (shape?.startsWith('step')) return uPlot.paths.stepped?.({ align: shape === 'stepBefore' ? -1 : 1 });
  return shape === 'points' ? () => null : undefined;
}

function fillOf({
  colour,
  fill,
  isGradient,
  isMirrored,
}: SeriesStyle & { colour: string }): uPlot.Series.Fill | undefined {
  if (!fill || !isGradient) return fill ? withOpacity(colour, fill) : undefined;
  return ({ ctx, bbox }) => {
    const gradient = ctx.createLinearGradient(0, bbox.top, 0, bbox.top + bbox.height);
    gradient.addColorStop(Number(Boolean(isMirrored)), withOpacity(colour, fill));
    gradient.addColorStop(Number(!isMirrored), withOpacity(colour, 0));
    return gradient;
  };
}

/** Selects the points that get a dot: all of them, or only isolated points, which a line does not show. */
const pointFilter: uPlot.Series.Points.Filter = (plot, column, areAllShown) =>
  areAllShown ? null : isolatedPoints(plot.data[column] ?? []);

export interface PlotCallbacks {
  isShown: (index: number) => boolean;
  onzoom?: (range: TimeRange) => void;
  oncursor: (plot: uPlot) => void;
  ondraw: (plot: uPlot) => void;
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

function valueAxis(scale: 'y' | 'right', { unit, decimals, label, isHidden }: AxisOptions): uPlot.Axis {
  const format = (values: (number | null)[], digits?: number) =>
    values.map((value) => (value === null ? '' : formatValue(value, unit, digits)));
  const incrs = tickDistances(unit);
  return axis({
    scale,
    show: !isHidden,
    side: scale === 'y' ? 3 : 1,
    size: axisSize,
    space: 24,
    ...(incrs && { incrs }),
    label: label || undefined,
    labelSize: 14,
    labelFont: '11px system-ui, sans-serif',
    grid: { show: scale === 'y', stroke: canvasColours().grid, width: 1 },
    // More digits are used if labels would repeat.
    values: (_, values) => {
      const isDistinct = (labels: string[]) => labels.every((text, at) => !text || text !== labels[at - 1]);
      const candidates = [decimals, undefined, 2, 3, 4].map((digits) => format(values, digits));
      return candidates.find(isDistinct) ?? candidates[0]!;
    },
  });
}

function valueScale({ min, max, softMin, softMax, isCentered, isLog }: AxisOptions): uPlot.Scale {
  const range: uPlot.Range.Function = (_, least, most) => {
    if ((min ?? least) === null || (max ?? most) === null) return [0, 1];
    let [low, high] = [min ?? Math.min(least, softMin ?? least), max ?? Math.max(most, softMax ?? most)];
    if (isCentered) [low, high] = [-Math.max(-low, high), Math.max(-low, high)];
    // Rounding errors must not look like a change.
    const isFlat = high - low <= Math.abs(high) * 1e-12;
    if (isFlat) [low, high] = low === 0 ? [0, 1] : [Math.min(0, low * 1.5), Math.max(0, low * 1.5)];
    // Start the axis at zero if the data comes close to it.
    if (min === undefined && low > 0 && low < high * 0.6) low = 0;
    const padding = (high - low) * 0.06;
    return [min ?? (low === 0 ? 0 : low - padding), max ?? (high === softMax ? high : high + padding)];
  };
  return isLog ? { distr: 3 } : { range };
}

/** Builds the uPlot options for a graph. */
export function plotOptions(
  data: Columns,
  options: GraphOptions,
  size: { width: number; height: number },
  callbacks: PlotCallbacks,
): uPlot.Options {
  const styles = data.columns.map((_, index) => seriesStyle(options, index));
  const { right } = options;
  return {
    ...size,
    ...zoneOption(),
    padding: [10, right && !right.isHidden ? 0 : 16, 0, options.isHidden ? 16 : 0],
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
      y: valueScale(options),
      right: valueScale(right ?? {}),
    },
    axes: [timeAxis(), valueAxis('y', options), ...(right ? [valueAxis('right', right)] : [])],
    bands: bands(data.columns, options, callbacks.isShown),
    series: [
      {},
      ...styles.map((style, index) => ({
        label: data.columns[index]?.name,
        show: callbacks.isShown(index),
        scale: style.isRight ? 'right' : 'y',
        stroke: style.colour,
        width: style.width ?? 1.6,
        dash: style.dash,
        fill: fillOf(style),
        spanGaps: style.spansGaps,
        paths: pathsOf(style.shape),
        points: {
          ...((style.shape === 'points' || style.hasPoints !== undefined) && {
            show: style.shape === 'points' || style.hasPoints,
          }),
          filter: style.shape === 'bars' ? undefined : pointFilter,
          size: style.pointSize ?? 5,
          fill: style.colour,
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
