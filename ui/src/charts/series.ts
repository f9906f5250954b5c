/** Converts range query results to the columns and heatmaps that charts draw. */
import type { InstantSeries, RangeSeries } from '#api';

export type Labels = Record<string, string>;

/** A series of a query result, in the format of the Prometheus API. */
export type Series = RangeSeries & InstantSeries;

export interface Column {
  name: string;
  labels: Labels;
  values: (number | null)[];
}

export interface Columns {
  /** Timestamps in seconds. */
  times: number[];
  columns: Column[];
}

/** Parses a sample value from the API. */
export function parseValue(text: string): number {
  if (text === '+Inf') return Infinity;
  if (text === '-Inf') return -Infinity;
  return Number(text);
}

/** Formats a label set in PromQL syntax. */
export function seriesName(labels: Labels): string {
  const { __name__: metric = '', ...rest } = labels;
  const pairs = Object.entries(rest).map(([name, value]) => `${name}=${JSON.stringify(value)}`);
  return pairs.length || !metric ? `${metric}{${pairs.join(', ')}}` : metric;
}

/** Returns series names without the labels that all series share. */
export function shortNames(all: Labels[], fallback: string): string[] {
  const [first] = all;
  if (!first || all.length === 1) return all.map((labels) => seriesName(labels) || fallback);
  const names = [...new Set(all.flatMap(Object.keys))];
  const differing = names.filter((name) => all.some((labels) => labels[name] !== first[name]));
  return all.map((labels) =>
    seriesName(
      Object.fromEntries(
        differing.filter((name) => name in labels).map((name) => [name, labels[name] ?? '']),
      ),
    ),
  );
}

/** Returns a function that finds the index of a point's time. The API rounds times to milliseconds. */
function stepFinder(times: number[]): (time: number) => number {
  const steps = new Map(times.map((time, step) => [Math.round(time * 1000), step]));
  const nearest = (time: number) => times.findLastIndex((other, step) => !step || other - time < 0.002);
  return (time) => steps.get(Math.round(time * 1000)) ?? nearest(time);
}

/** Aligns the values of all series to the times of their query. */
export function toColumns(series: Series[], times: number[], names: string[]): Columns {
  const count = times.length;
  const stepOf = stepFinder(times);
  const columns = series.map(({ metric, values = [] }, index) => {
    // An array that has held `null` allocates each of its numbers, so only columns with gaps start with it.
    const isComplete = values.length === count;
    const column = isComplete
      ? values.map((point) => parseValue(point[1]))
      : new Array<number | null>(count).fill(null);
    if (!isComplete) for (const [time, value] of values) column[stepOf(time)] = parseValue(value);
    return { name: names[index] ?? seriesName(metric), labels: metric, values: column };
  });
  return { times, columns };
}

/** Returns the minimum, maximum, sum, count, mean and last value, ignoring gaps and `NaN`. */
export function summarise(values: (number | null)[]) {
  let [min, max, sum, count] = [Infinity, -Infinity, 0, 0];
  let last: number | null = null;
  for (const value of values) {
    if (value === null || Number.isNaN(value)) continue;
    if (value < min) min = value;
    if (value > max) max = value;
    sum += value;
    count += 1;
    last = value;
  }
  return count ? { min, max, sum, count, mean: sum / count, last } : undefined;
}

/** Counts for each bucket and step. */
export interface HeatmapData {
  times: number[];
  /** Upper bounds of the buckets, in ascending order. */
  bounds: number[];
  /** Indexed by bucket, then by step. */
  counts: (number | null)[][];
}

/** Builds a heatmap from cumulative classic histogram buckets. Series with the same bound are summed. */
export function heatmapFromBuckets({ times, columns }: Columns): HeatmapData {
  const sums = new Map<number, (number | null)[]>();
  for (const { labels, values } of columns) {
    const bound = parseValue(labels.le ?? 'NaN');
    if (Number.isNaN(bound)) continue;
    const sum = sums.get(bound) ?? times.map(() => null);
    values.forEach((value, step) => {
      if (value !== null) sum[step] = (sum[step] ?? 0) + value;
    });
    sums.set(bound, sum);
  }
  const bounds = [...sums.keys()].sort((a, b) => a - b);
  const counts = bounds.map((bound, index) => {
    const below = sums.get(bounds[index - 1] ?? NaN);
    return (sums.get(bound) ?? []).map((sum, step) =>
      sum === null ? null : Math.max(0, sum - (below?.[step] ?? 0)),
    );
  });
  return { times, bounds, counts };
}

/** Builds a heatmap from native histograms. Adjacent buckets are merged to give at most 40 rows. */
export function heatmapFromHistograms(series: Series[], times: number[]): HeatmapData {
  const stepOf = stepFinder(times);
  const cells = new Map<number, (number | null)[]>();
  for (const [time, { buckets = [] }] of series.flatMap(({ histograms = [] }) => histograms)) {
    const at = stepOf(time);
    for (const [, , upper, number] of buckets) {
      const bound = parseValue(upper);
      const row = cells.get(bound) ?? times.map(() => null);
      row[at] = (row[at] ?? 0) + parseValue(number);
      cells.set(bound, row);
    }
  }
  let bounds = [...cells.keys()].sort((a, b) => a - b);
  const bucketsPerRow = Math.ceil(bounds.length / 40);
  const groups = bounds.flatMap((_, index) =>
    index % bucketsPerRow === 0 ? [bounds.slice(index, index + bucketsPerRow)] : [],
  );
  const counts = groups.map((group) =>
    times.map((_, step) => {
      const values = group.map((bound) => cells.get(bound)?.[step] ?? null).filter((value) => value !== null);
      return values.length ? values.reduce((a, b) => a + b) : null;
    }),
  );
  bounds = groups.map((group) => group.at(-1) ?? 0);
  return { times, bounds, counts };
}

/** Returns the indexes of values that have no neighbour, which a line does not show. */
export function isolatedPoints(values: ArrayLike<number | null | undefined>): number[] {
  const indexes = [];
  let run = 0;
  for (let at = 0; at < values.length; at++) {
    if (typeof values[at] === 'number') {
      run += 1;
    } else {
      if (run === 1) indexes.push(at - 1);
      run = 0;
    }
  }
  if (run === 1) indexes.push(values.length - 1);
  return indexes;
}
