/** Data frames: query results as tables of fields, which transformations and panels consume. */
import { seriesName, type Labels, type Series, shortNames, parseValue } from '../../charts/series';
import type { Json, Target } from '../model/grafana';

export type Cell = number | string | null;

export interface Field {
  name: string;
  kind: 'time' | 'number' | 'text';
  values: Cell[];
  labels: Labels;
  /** Display name for legends and column headers. */
  display?: string;
  /** Field configuration, set by `withConfig`. */
  config?: Json;
  /** The least and the greatest number of the panel's fields, and the field's position, set by `withConfig`. */
  extent?: { min: number; max: number };
  index?: number;
}

export interface Frame {
  refId: string;
  fields: Field[];
  /** The step of a range query, in seconds. */
  step?: number;
}

export const titleOf = (field: Field) =>
  (field.config?.displayName as string | undefined) || field.display || field.name;
export const lengthOf = (frame: Frame) => frame.fields[0]?.values.length ?? 0;
export const fieldNamed = (frame: Frame, name: string) =>
  frame.fields.find((field) => field.name === name || titleOf(field) === name);

const timeField = (values: Cell[]): Field => ({ name: 'Time', kind: 'time', values, labels: {} });

/** Replaces `{{label}}` placeholders with label values. */
export const expandLabels = (text: string, labels: Labels) =>
  text.replace(/\{\{\s*(.+?)\s*\}\}/g, (_, label: string) => labels[label] ?? '');

/** Returns the legend name of each series. */
function legendNames(series: Series[], target: Target): string[] {
  const format = target.legendFormat;
  const labels = [...new Set(series.flatMap(({ metric }) => Object.keys(metric)))];
  if (format === '__auto' && labels.length === 1) return series.map(({ metric }) => metric[labels[0]!] ?? '');
  if (!format || format === '__auto')
    return shortNames(
      series.map(({ metric }) => metric),
      target.expr ?? '',
    );
  return series.map(
    ({ metric }) => expandLabels(format, metric) || (labels.length ? '' : (target.expr ?? '')),
  );
}

/** Converts series to one frame each, as graphs expect. */
export function framesOfSeries(series: Series[], target: Target, step?: number): Frame[] {
  const names = legendNames(series, target);
  return series.map(({ metric, values, value }, index) => {
    const samples = values ?? (value ? [value] : []);
    const times = samples.map(([time]) => time);
    const numbers = samples.map(([, text]) => parseValue(text));
    const field: Field = {
      name: 'Value',
      kind: 'number',
      values: numbers,
      labels: metric,
      display: names[index] === '{}' ? 'Value' : names[index] || seriesName(metric),
    };
    return { refId: target.refId ?? 'A', fields: [timeField(times), field], step };
  });
}

/**
 * Converts series to one frame with a row for each sample and a column for each label. `isOnly` means that
 * the panel has no other table query.
 */
export function tableOfSeries(series: Series[], target: Target, isOnly: boolean): Frame {
  const refId = target.refId ?? 'A';
  const labels = [...new Set(series.flatMap(({ metric }) => Object.keys(metric)))].sort();
  const columns = new Map(labels.map((label) => [label, [] as Cell[]]));
  const [times, values]: [Cell[], Cell[]] = [[], []];
  for (const item of series) {
    for (const [time, text] of item.values ?? (item.value ? [item.value] : [])) {
      times.push(time);
      values.push(parseValue(text));
      for (const [label, column] of columns) column.push(item.metric[label] ?? '');
    }
  }
  const labelFields = [...columns].map(([name, values]): Field => ({
    name,
    kind: 'text',
    values,
    labels: {},
  }));
  const value: Field = { name: isOnly ? 'Value' : `Value #${refId}`, kind: 'number', values, labels: {} };
  return { refId, fields: [timeField(times), ...labelFields, value] };
}

const numbersOf = (values: Cell[]) =>
  values.filter((value): value is number => typeof value === 'number' && !Number.isNaN(value));

const quantile = (values: number[], share: number) => {
  const sorted = values.toSorted((a, b) => a - b);
  return sorted[Math.round((sorted.length - 1) * share)] ?? null;
};

type Reducer = (values: Cell[]) => Cell;
const sum = (values: number[]) => values.reduce((a, b) => a + b, 0);
const mean: Reducer = (values) => {
  const numbers = numbersOf(values);
  return numbers.length ? sum(numbers) / numbers.length : null;
};
const variance: Reducer = (values) => {
  const [numbers, average] = [numbersOf(values), mean(values)];
  return typeof average === 'number'
    ? sum(numbers.map((value) => (value - average) ** 2)) / numbers.length
    : null;
};
const bounds = (values: Cell[]) => {
  const numbers = numbersOf(values);
  return numbers.length
    ? [numbers.reduce((a, b) => Math.min(a, b)), numbers.reduce((a, b) => Math.max(a, b))]
    : [null, null];
};

/** Functions that reduce a field to one value, by their Grafana names. */
export const REDUCERS: Record<string, Reducer> = {
  lastNotNull: (values) => values.findLast((value) => value !== null && !Number.isNaN(value)) ?? null,
  last: (values) => values.at(-1) ?? null,
  firstNotNull: (values) => values.find((value) => value !== null && !Number.isNaN(value)) ?? null,
  first: (values) => values[0] ?? null,
  min: (values) => bounds(values)[0] ?? null,
  max: (values) => bounds(values)[1] ?? null,
  mean,
  avg: mean,
  current: (values) => values.findLast((value) => value !== null) ?? null,
  sum: (values) => (numbersOf(values).length ? sum(numbersOf(values)) : null),
  total: (values) => (numbersOf(values).length ? sum(numbersOf(values)) : null),
  count: (values) => values.length,
  range: (values) => {
    const [low, high] = bounds(values);
    return typeof low === 'number' && typeof high === 'number' ? high - low : null;
  },
  diff: (values) => {
    const numbers = numbersOf(values);
    return numbers.length ? (numbers.at(-1) ?? 0) - (numbers[0] ?? 0) : null;
  },
  delta: (values) =>
    numbersOf(values).reduce(
      (all, value, index, numbers) => all + Math.max(0, index ? value - (numbers[index - 1] ?? 0) : 0),
      0,
    ),
  median: (values) => quantile(numbersOf(values), 0.5),
  variance,
  stdDev: (values) => {
    const result = variance(values);
    return typeof result === 'number' ? Math.sqrt(result) : null;
  },
  distinctCount: (values) => new Set(values).size,
  changeCount: (values) => values.filter((value, index) => index > 0 && value !== values[index - 1]).length,
  uniqueValues: (values) => [...new Set(values)].join(', '),
  allIsNull: (values) => Number(values.every((value) => value === null)),
  allIsZero: (values) => Number(values.every((value) => !value)),
  allValues: (values) => values.join(', '),
};
for (let percent = 1; percent < 100; percent += 1)
  REDUCERS[`p${percent}`] = (values) => quantile(numbersOf(values), percent / 100);

export const reduce = (values: Cell[], name = 'lastNotNull'): Cell =>
  (REDUCERS[name] ?? REDUCERS.lastNotNull!)(values);

const REDUCER_TITLES: Record<string, string> = {
  lastNotNull: 'Last *',
  firstNotNull: 'First *',
  sum: 'Total',
  stdDev: 'StdDev',
};

/** Returns the title that Grafana gives a reducer. Overrides and sort orders refer to it. */
export const reducerTitle = (name: string): string =>
  REDUCER_TITLES[name] ?? name.charAt(0).toUpperCase() + name.slice(1);
