/** PromQL range and instant queries. */
import type { Series } from '../charts/series';
import { formatDuration, type TimeRange } from '../time.svelte';
import { ApiError, type ApiResponse, post } from './client';
import { INTERVAL_MIN, scrapeInterval } from './scrape-interval';

export interface QueryResult extends ApiResponse<{ resultType: string; result: Series[] }> {
  /** The query as it was sent, without variables. */
  query: string;
}

export interface Matrix extends QueryResult {
  start: number;
  end: number;
  step: number;
  /** The times of all points. Besides the steps, they may include the end of the time range. */
  times: number[];
}

const TIME_VARIABLE = /\$(?:\{(__\w+)\}|(__\w+))/g;
/** A query that refers to its own range would get another result for a single step. */
const RANGE_REFERENCE = /\b(start|end|range)\s*\(/i;
const STEPS = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 14_400, 28_800, 86_400];

/** Returns a round step that yields at most `points` points. */
export function stepFor({ start, end }: TimeRange, points: number): number {
  const stepMin = (end - start) / Math.max(1, points);
  return STEPS.find((step) => step >= stepMin) ?? Math.ceil(stepMin / 86_400) * 86_400;
}

/**
 * Expands Grafana's built-in variables for the step and time range. Where the window of `$__rate_interval`
 * matters, use `expandQuery`, which measures the scrape interval.
 */
export function expandTimeVariables(
  query: string,
  step: number,
  { start, end }: TimeRange,
  interval = INTERVAL_MIN,
): string {
  const range = Math.round(end - start);
  const values: Record<string, string> = {
    __interval: formatDuration(step),
    __interval_ms: String(step * 1000),
    // A rate needs a window of at least four scrapes, regardless of the step.
    __rate_interval: formatDuration(Math.max(step + interval, 4 * interval)),
    __range: `${range}s`,
    __range_s: String(range),
    __range_ms: String(range * 1000),
    __from: String(Math.round(start * 1000)),
    __to: String(Math.round(end * 1000)),
  };
  return query.replace(
    TIME_VARIABLE,
    (text, braced?: string, plain?: string) => values[braced ?? plain ?? ''] ?? text,
  );
}

/** Returns the longest scrape interval of the series that the query reads over `$__rate_interval`. */
async function intervalOf(query: string, range: TimeRange): Promise<number> {
  if (!/\$\{?__rate_interval/.test(query)) return INTERVAL_MIN;

  const selectors = (await import('../explore/syntax')).rateSelectors(query);
  const intervals = await Promise.all(selectors.map((selector) => scrapeInterval(selector, range)));
  return Math.max(INTERVAL_MIN, ...intervals);
}

/** Expands the built-in variables, with a `$__rate_interval` that suits the data in the range. */
export async function expandQuery(query: string, step: number, range: TimeRange): Promise<string> {
  return expandTimeVariables(query, step, range, await intervalOf(query, range));
}

/** Expands the built-in variables for a rule. Their windows cover at least four scrapes. */
export function expandForRule(query: string): Promise<string> {
  const end = Date.now() / 1000;
  // A rule has no step.
  const withoutStep = query.replace(/\[\s*\$(__interval|\{__interval\})\s*\]/g, () => '[$__rate_interval]');
  return expandQuery(withoutStep, 60, { start: end - 3600, end });
}

/** Corrects the position in an error from the expanded query to the one that the user wrote. */
export function withOriginalPosition(
  message: string,
  query: string,
  expand: (text: string) => string,
): string {
  return message.replace(/(\d+):(\d+)(?=: parse error)/, (_, line: string, column: string) => {
    let shift = 0;
    for (const { 0: variable, index } of query.split('\n')[Number(line) - 1]?.matchAll(TIME_VARIABLE) ?? []) {
      const { length } = expand(variable);
      if (index - shift + length < Number(column)) shift += variable.length - length;
    }
    return `${line}:${Number(column) + shift}`;
  });
}

/** Calls `send` with the expanded query. */
async function withExpansion<T>(
  query: string,
  step: number,
  range: TimeRange,
  send: (expanded: string) => Promise<T>,
): Promise<T> {
  const interval = await intervalOf(query, range);
  const expand = (text: string) => expandTimeVariables(text, step, range, interval);
  try {
    return await send(expand(query));
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    throw new ApiError(error.status, withOriginalPosition(error.message, query, expand));
  }
}

/** The last moment of a range that can have data. */
const lastMoment = ({ start, end }: TimeRange) =>
  Math.floor(Math.min(end * 1000, Math.max(start * 1000, Date.now()))) / 1000;

/**
 * Runs a range query. Its steps are aligned to the Unix epoch, so that a refresh hits the results cache. A second query
 * adds the point at the end of the range.
 */
export function queryRange(
  query: string,
  range: TimeRange,
  step: number,
  signal?: AbortSignal,
): Promise<Matrix> {
  const start = Math.ceil(range.start / step) * step;
  const end = Math.floor(range.end / step) * step;
  const last = lastMoment(range);
  if (end < start || RANGE_REFERENCE.test(query)) return queryEvenSteps(query, range, step, signal);

  return withExpansion(query, step, range, async (query) => {
    const [aligned, latest] = await Promise.all([
      queryAtSteps({ query, start, end, step }, signal),
      last % step ? queryAtSteps({ query, start: last, end: last, step }, signal) : undefined,
    ]);
    return latest ? merge(aligned, latest) : aligned;
  });
}

/** Runs a range query whose steps count back from the end of the range, for results whose points are added up. */
export function queryEvenSteps(
  query: string,
  range: TimeRange,
  step: number,
  signal?: AbortSignal,
  extraParameters = {},
): Promise<Matrix> {
  const end = lastMoment(range);
  const start = end - Math.max(0, Math.floor((end - range.start) / step)) * step;
  return withExpansion(query, step, range, (query) =>
    queryAtSteps({ query, start, end, step, ...extraParameters }, signal),
  );
}

async function queryAtSteps(
  parameters: Pick<Matrix, 'query' | 'start' | 'end' | 'step'>,
  signal?: AbortSignal,
): Promise<Matrix> {
  const { query, start, end, step } = parameters;
  const response = await post<Matrix['data']>('api/v1/query_range', parameters, signal);
  const times = Array.from(
    { length: Math.round((end - start) / step) + 1 },
    (_, index) => start + index * step,
  );
  return { ...response, query, start, end, step, times };
}

/** Adds the points of `more` to those of `matrix`. */
export function merge(matrix: Matrix, more: Matrix): Matrix {
  const keyOf = ({ metric }: Series) => JSON.stringify(metric);
  const join = <T extends [number, unknown]>(points: T[] = [], added: T[] = []) =>
    points.length + added.length ? [...points, ...added].sort(([a], [b]) => a - b) : undefined;

  const all = new Map(matrix.data.result.map((series) => [keyOf(series), series]));
  for (const series of more.data.result) {
    const earlier = all.get(keyOf(series));
    const values = join(earlier?.values, series.values);
    all.set(keyOf(series), { ...series, values, histograms: join(earlier?.histograms, series.histograms) });
  }

  return {
    ...matrix,
    data: { ...matrix.data, result: [...all.values()] },
    times: [...matrix.times, ...more.times].sort((a, b) => a - b),
    warnings: [...new Set([...matrix.warnings, ...more.warnings])],
    isIncomplete: matrix.isIncomplete || more.isIncomplete,
  };
}

export function queryInstant(query: string, range: TimeRange, signal?: AbortSignal): Promise<QueryResult> {
  return withExpansion(query, stepFor(range, 300), range, async (query) => {
    const response = await post<Matrix['data']>('api/v1/query', { query, time: lastMoment(range) }, signal);
    return { ...response, query };
  });
}
