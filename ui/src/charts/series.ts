/** Answers of range queries as columns, which charts draw. */

export type Labels = Record<string, string>;

/** The buckets of a native histogram: which bounds belong to it, from, to, count. */
export type Bucket = [number, string, string, string];

export interface Histogram {
  count: string;
  sum: string;
  buckets?: Bucket[];
}

/** A series of an answer, as Prometheus's API has it. */
export interface Series {
  metric: Labels;
  values?: [number, string][];
  histograms?: [number, Histogram][];
  value?: [number, string];
  histogram?: [number, Histogram];
}

export interface Column {
  name: string;
  labels: Labels;
  values: (number | null)[];
}

export interface Columns {
  /** In seconds. */
  times: number[];
  columns: Column[];
}

/** The value that a text of an answer stands for. */
export function toNumber(text: string): number {
  if (text === '+Inf') return Infinity;
  if (text === '-Inf') return -Infinity;
  return Number(text);
}

/** The name of a series as PromQL writes it. */
export function nameOf(labels: Labels): string {
  const { __name__: metric = '', ...rest } = labels;
  const pairs = Object.entries(rest).map(([name, value]) => `${name}=${JSON.stringify(value)}`);
  return pairs.length || !metric ? `${metric}{${pairs.join(', ')}}` : metric;
}

/** Names without what all series have in common, so that the differences show. */
export function shortNames(all: Labels[], whole: string): string[] {
  const [first] = all;
  if (!first || all.length === 1) return all.map((labels) => nameOf(labels) || whole);
  const names = [...new Set(all.flatMap(Object.keys))];
  const differing = names.filter((name) => all.some((labels) => labels[name] !== first[name]));
  return all.map((labels) =>
    nameOf(
      Object.fromEntries(
        differing.filter((name) => name in labels).map((name) => [name, labels[name] ?? '']),
      ),
    ),
  );
}

/** Puts the values of all series on one grid of steps. */
export function toColumns(
  series: Series[],
  start: number,
  end: number,
  step: number,
  names: string[],
): Columns {
  const count = Math.floor((end - start) / step + 1e-6) + 1;
  const times = Array.from({ length: count }, (_, index) => start + index * step);
  const columns = series.map(({ metric, values = [] }, index) => {
    const column = new Array<number | null>(count).fill(null);
    for (const [time, value] of values) column[Math.round((time - start) / step)] = toNumber(value);
    return { name: names[index] ?? nameOf(metric), labels: metric, values: column };
  });
  return { times, columns };
}

/** Least, mean and largest value, and the last one; not of `NaN`s. */
export function summary(values: (number | null)[]) {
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

/** How many were in which range, step by step. */
export interface Heat {
  times: number[];
  /** The upper bounds of the ranges, from low to high. */
  bounds: number[];
  /** By range, then by step. */
  counts: (number | null)[][];
}

/** The buckets of classic histograms, which count everything up to their bound. Series of the same bound are added up. */
export function heatOfBuckets({ times, columns }: Columns): Heat {
  const sums = new Map<number, (number | null)[]>();
  for (const { labels, values } of columns) {
    const bound = toNumber(labels.le ?? 'NaN');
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

/** The buckets of native histograms. Many of them are joined, as there is no room for hundreds of rows. */
export function heatOfHistograms(series: Series[], start: number, end: number, step: number): Heat {
  const count = Math.floor((end - start) / step + 1e-6) + 1;
  const times = Array.from({ length: count }, (_, index) => start + index * step);
  const cells = new Map<number, (number | null)[]>();
  for (const [time, { buckets = [] }] of series.flatMap(({ histograms = [] }) => histograms)) {
    const at = Math.round((time - start) / step);
    for (const [, , upper, number] of buckets) {
      const bound = toNumber(upper);
      const row = cells.get(bound) ?? times.map(() => null);
      row[at] = (row[at] ?? 0) + toNumber(number);
      cells.set(bound, row);
    }
  }
  let bounds = [...cells.keys()].sort((a, b) => a - b);
  const joined = Math.ceil(bounds.length / 40);
  const groups = bounds.flatMap((_, index) =>
    index % joined === 0 ? [bounds.slice(index, index + joined)] : [],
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

/** Where values have no neighbour. A line does not show these. */
export function alone(values: ArrayLike<number | null | undefined>): number[] {
  const has = (at: number) => typeof values[at] === 'number';
  const places = [];
  for (let at = 0; at < values.length; at++) if (has(at) && !has(at - 1) && !has(at + 1)) places.push(at);
  return places;
}
