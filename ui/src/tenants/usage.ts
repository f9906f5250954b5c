/** Types and helpers for the tenant usage API. */
import { type ApiResponse, get } from '../api/client';
import type { TimeRange } from '../time.svelte';

interface Rejections {
  requests: number;
  samples: number;
}

export interface Usage {
  tenant: string;
  from: string;
  until: string;
  samples: number;
  queries: number;
  readSamples: number;
  /** Rejections by limit name. */
  refused: Record<string, Rejections>;
  series: number;
  hosts: number;
}

/** Usage is recorded once a minute. */
export const STEP_MIN = 60;

export function fetchUsage(
  path: string,
  { start, end }: TimeRange,
  step: number,
): Promise<ApiResponse<Usage[]>> {
  return get(path, { start, end, step });
}

/** Sums the rejections of all steps by limit. */
export function sumRejections(usage: Pick<Usage, 'refused'>[]): Record<string, Rejections> {
  const sums: Record<string, Rejections> = {};
  for (const [limit, { requests, samples }] of usage.flatMap(({ refused }) => Object.entries(refused))) {
    const sum = (sums[limit] ??= { requests: 0, samples: 0 });
    sum.requests += requests;
    sum.samples += samples;
  }
  return sums;
}

/** Formats the numbers of rejected requests and samples. */
export function formatRejections({ requests, samples }: Rejections): string {
  const parts = [requests && `${requests} requests`, samples && `${samples} samples`];
  return parts.filter(Boolean).join(', ');
}
