/** PromQL range and instant queries. */
import type { Series } from '../charts/series';
import { formatDuration, type TimeRange } from '../time.svelte';
import { type ApiResponse, post } from './client';
import { INTERVAL_MIN, scrapeInterval } from './scrape-interval';

export interface QueryResult extends ApiResponse<{ resultType: string; result: Series[] }> {
  /** The query as it was sent, without variables. */
  query: string;
}

export interface Matrix extends QueryResult {
  start: number;
  end: number;
  step: number;
}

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
    /\$(?:\{(__\w+)\}|(__\w+))/g,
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

/** Runs a range query. Steps are aligned to the Unix epoch, so that a refresh hits the results cache. */
export async function queryRange(
  query: string,
  range: TimeRange,
  step: number,
  signal?: AbortSignal,
  extraParameters = {},
): Promise<Matrix> {
  const start = Math.ceil(range.start / step) * step;
  const end = Math.max(start, Math.floor(range.end / step) * step);
  const expanded = await expandQuery(query, step, range);
  return queryAtSteps({ query: expanded, start, end, step, ...extraParameters }, signal);
}

/** Runs a range query whose last step is the end of the range, so that it shows what has only just happened. */
export async function queryRangeToEnd(
  query: string,
  range: TimeRange,
  step: number,
  signal?: AbortSignal,
): Promise<Matrix> {
  const end = Math.floor(range.end);
  const start = end - Math.max(0, Math.floor((end - range.start) / step)) * step;
  return queryAtSteps({ query: await expandQuery(query, step, range), start, end, step }, signal);
}

async function queryAtSteps(
  parameters: Pick<Matrix, 'query' | 'start' | 'end' | 'step'>,
  signal?: AbortSignal,
): Promise<Matrix> {
  const { query, start, end, step } = parameters;
  const response = await post<Matrix['data']>('api/v1/query_range', parameters, signal);
  return { ...response, query, start, end, step };
}

export async function queryInstant(
  query: string,
  range: TimeRange,
  signal?: AbortSignal,
): Promise<QueryResult> {
  const parameters = { query: await expandQuery(query, stepFor(range, 300), range), time: range.end };
  const response = await post<Matrix['data']>('api/v1/query', parameters, signal);
  return { ...response, query: parameters.query };
}
