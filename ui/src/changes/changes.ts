/** The API of "What changed?". */
import { post } from '../api/client';
import type { TimeRange } from '../time.svelte';

export interface Attribute {
  label: string;
  value: string;
  /** The info metric that has the label, unless the series have it themselves. */
  source?: string;
}

export interface Cause extends Attribute {
  equivalents: Attribute[];
  /** Its fraction of the change. */
  explained: number;
  /** Its fraction of the total. */
  share: number;
  query: string;
  othersQuery: string;
}

export interface Period extends TimeRange {
  mean: number;
}

export interface ChangeReport {
  outcome: 'no_data' | 'unchanged' | 'unexplained' | 'explained';
  query: string;
  /** The other totals of the query that were compared with their past. */
  otherQueries: string[];
  /** The number of the total's series, if it has changed. */
  series: number | null;
  baseline: Period | null;
  change: Period | null;
  /** The Unix time at which the total left the baseline, if it did. */
  onset: number | null;
  causes: Cause[];
  metrics: { name: string; before: number; after: number; query: string }[];
}

export const fetchChanges = (query: string, range: TimeRange, signal: AbortSignal) =>
  post<ChangeReport>('api/v1/changes', { query, ...range }, signal);
