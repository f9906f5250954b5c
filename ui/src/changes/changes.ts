/** The API of "What changed?". */
import type { ChangeReport } from '#api';
import { post } from '../api/client';
import type { TimeRange } from '../time.svelte';

export const fetchChanges = (query: string, range: TimeRange, signal: AbortSignal) =>
  post<ChangeReport>('api/v1/changes', { query, ...range }, signal);
