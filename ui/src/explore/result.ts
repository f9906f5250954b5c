/** Runs the queries of a panel, and converts their results to the lines of a graph and to CSV. */
import { type Matrix, queryInstant, queryRange, type QueryResult } from '../api/query';
import { columnsAsCsv, csvTime, toCsv } from '../charts/csv';
import type { GraphOptions } from '../charts/options';
import { type Columns, parseValue, type Series, seriesName, shortNames, toColumns } from '../charts/series';
import { inferUnit } from '../charts/units';
import type { TimeRange } from '../time.svelte';

export interface Query {
  /** Tells overlaid queries apart, such as `A`. Empty for a single query. */
  label: string;
  text: string;
}

/** The outcome of one query. A failed one has no series. */
export interface Outcome extends Query {
  series: Series[];
  response?: QueryResult | Matrix;
  error?: unknown;
}

/** Runs a range query, or an instant query if there is no step. */
export async function run(
  query: Query,
  range: TimeRange,
  step: number | undefined,
  signal: AbortSignal,
): Promise<Outcome> {
  try {
    const response = step
      ? await queryRange(query.text, range, step, signal)
      : await queryInstant(query.text, range, signal);
    const { resultType, result } = response.data;
    const hasSeries = resultType === 'vector' || resultType === 'matrix';
    const series = hasSeries ? result : [{ metric: {}, value: result as unknown as [number, string] }];
    return { ...query, series, response };
  } catch (error) {
    return { ...query, series: [], error };
  }
}

export const prefixed = ({ label }: Query, text: string): string => (label ? `${label}: ${text}` : text);

/** Returns the first response of a range query. All queries of a panel have the same steps. */
export function gridOf(outcomes: Outcome[]): Matrix | undefined {
  return outcomes.flatMap(({ response }) => (response && 'step' in response ? response : []))[0];
}

/** Returns at most `linesMax` lines for each query. Queries with another unit than the first use the right axis. */
export function toGraph(outcomes: Outcome[], linesMax: number): { data: Columns; options: GraphOptions } {
  const lines = outcomes.flatMap((outcome) => {
    const shown = outcome.series.filter(({ values }) => values).slice(0, linesMax);
    const labels = shown.map(({ metric }) => metric);
    const names = shortNames(labels, outcome.text).map((name) => (name === '{}' ? outcome.text : name));
    const unit = inferUnit(outcome.text);
    return shown.map((series, index) => ({ series, name: prefixed(outcome, names[index]!), unit }));
  });

  const units = [...new Set(lines.map(({ unit }) => unit))];
  const [left, ...others] = units;
  const series = lines.map(({ series }) => series);
  const names = lines.map(({ name, unit }) => (unit === left ? name : `${name} (right axis)`));
  return {
    data: toColumns(series, gridOf(outcomes)?.times ?? [], names),
    options: {
      unit: left,
      right: others.length ? { unit: others.length === 1 ? others[0] : '' } : undefined,
      columns: lines.map(({ unit }) => ({ unit, isRight: unit !== left })),
      isIncomplete: outcomes.some(({ response }) => response?.isIncomplete),
    },
  };
}

interface FloatSeries extends Series {
  /** The part of a native histogram that the values are, such as `count`. Empty for other series. */
  part: string;
  values: [number, string][];
}

/** Splits a native histogram into its count, its sum and its buckets. */
function floatsOf({ metric, value, values, histogram, histograms }: Series): FloatSeries[] {
  const parts = new Map<string, [number, string][]>();
  const add = (part: string, point: [number, string]) => {
    if (!parts.has(part)) parts.set(part, []);
    parts.get(part)?.push(point);
  };

  for (const point of values ?? (value ? [value] : [])) add('', point);
  for (const [time, { count, sum, buckets = [] }] of histograms ?? (histogram ? [histogram] : [])) {
    add('count', [time, count]);
    add('sum', [time, sum]);
    for (const [, lower, upper, number] of buckets) add(`bucket ${lower} to ${upper}`, [time, number]);
  }
  return [...parts].map(([part, values]) => ({ metric, part, values }));
}

/** Returns all series: those of range queries as columns, and those of instant queries as rows. */
export function asCsv(outcomes: Outcome[]): string {
  const all = outcomes.flatMap((outcome) =>
    outcome.series.flatMap(floatsOf).map((series) => ({
      ...series,
      name: prefixed(
        outcome,
        `${Object.keys(series.metric).length ? seriesName(series.metric) : outcome.text} ${series.part}`.trimEnd(),
      ),
    })),
  );

  const grid = gridOf(outcomes);
  if (grid) {
    const names = all.map(({ name }) => name);
    return columnsAsCsv(toColumns(all, grid.times, names));
  }

  // A query may also return a string.
  const cell = (text: string) => (Number.isNaN(parseValue(text)) ? text : parseValue(text));
  const rows = all.flatMap(({ name, values }) =>
    values.map(([time, text]) => [csvTime(time), name, cell(text)]),
  );
  return toCsv([['time', 'series', 'value'], ...rows]);
}
