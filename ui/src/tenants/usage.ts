/** Fetches and formats the usage of tenants. */
import type { RejectedCount, UsageReport } from '#api';
import { type ApiResponse, get } from '../api/client';
import type { TimeRange } from '../time.svelte';

/** Usage is recorded once a minute. */
export const STEP_MIN = 60;

export function fetchUsage(
  path: string,
  { start, end }: TimeRange,
  step: number,
  by?: string,
): Promise<ApiResponse<UsageReport[]>> {
  return get(path, { start, end, step, by });
}

/** The current tenant's usage in a whole range: in one row, or in one for each value of a label. */
export function fetchTotals(range: TimeRange, by?: string): Promise<ApiResponse<UsageReport[]>> {
  return fetchUsage('api/v1/usage', range, Math.max(STEP_MIN, Math.ceil(range.end - range.start)), by);
}

/** Sums the rejections of all steps by limit. */
export function sumRejections(usage: Pick<UsageReport, 'refused'>[]): Record<string, RejectedCount> {
  const sums: Record<string, RejectedCount> = {};
  for (const [limit, { requests, samples }] of usage.flatMap(({ refused }) => Object.entries(refused))) {
    const sum = (sums[limit] ??= { requests: 0, samples: 0 });
    sum.requests += requests;
    sum.samples += samples;
  }
  return sums;
}

/** Formats the numbers of rejected requests and samples. */
export function formatRejections({ requests, samples }: RejectedCount): string {
  const parts = [requests && `${requests} requests`, samples && `${samples} samples`];
  return parts.filter(Boolean).join(', ');
}
