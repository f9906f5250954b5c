/** PromQL range and instant queries. */
import type { Series } from '../charts/series';
import { formatDuration, type TimeRange } from '../time.svelte';
import { type ApiResponse, post } from './client';

export interface Matrix extends ApiResponse<{ resultType: string; result: Series[] }> {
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

/** Expands Grafana's built-in variables for the step and time range, such as `$__rate_interval`. */
export function expandTimeVariables(query: string, step: number, { start, end }: TimeRange): string {
  const range = Math.round(end - start);
  const values: Record<string, string> = {
    __interval: formatDuration(step),
    __interval_ms: String(step * 1000),
    // A rate needs a window of at least four scrapes, regardless of the step.
    __rate_interval: formatDuration(Math.max(step + 15, 60)),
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

/** Runs a range query. Steps are aligned to the Unix epoch, so that a refresh hits the results cache. */
export async function queryRange(
  query: string,
  range: TimeRange,
  step: number,
  signal?: AbortSignal,
  extraParameters = {},
): Promise<Matrix> {
  const [start, end] = [Math.ceil(range.start / step) * step, Math.floor(range.end / step) * step];
  const parameters = {
    query: expandTimeVariables(query, step, range),
    start,
    end: Math.max(start, end),
    step,
    ...extraParameters,
  };
  const response = await post<Matrix['data']>('api/v1/query_range', parameters, signal);
  return { ...response, start, end: Math.max(start, end), step };
}

export function queryInstant(
  query: string,
  range: TimeRange,
  signal?: AbortSignal,
): Promise<ApiResponse<Matrix['data']>> {
  const expanded = expandTimeVariables(query, stepFor(range, 300), range);
  return post('api/v1/query', { query: expanded, time: range.end }, signal);
}
