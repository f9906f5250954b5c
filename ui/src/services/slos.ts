/** The state of service level objectives, as the API reports it. */
import type { SloStatus, SloStatuses } from '#api';
import { get } from '../api/client';
import { formatValue } from '../charts/units';
import { link, type QueryParameters } from '../router.svelte';
import { formatDuration } from '../time.svelte';

export interface SloName {
  service: string;
  name: string;
}

export async function fetchSlos(parameters: Partial<SloName> & { time?: number } = {}): Promise<SloStatus[]> {
  return (await get<SloStatuses>('api/v1/slos', { ...parameters })).data.slos;
}

export const sloPath = ({ service, name }: SloName): string =>
  `${encodeURIComponent(service)}/${encodeURIComponent(name)}`;

export const sloLink = (slo: SloName, query: QueryParameters = {}): string =>
  link(`services/slo/${sloPath(slo)}`, query);

/** Formats a share of good events, with enough digits to compare it with the objective. */
export function formatShare(share: number, { objective }: SloStatus): string {
  const decimals = Math.min(8, Math.max(1, Math.ceil(-Math.log10(1 - objective) - 1e-6)));
  return formatValue(share, 'percentunit', decimals);
}

/** Such as "in 30d". A calendar period is named by its first day. */
export function formatPeriod({ periodSeconds, periodStart, timeZone }: SloStatus): string {
  if (periodStart === null) return `in ${formatDuration(periodSeconds)}`;
  const day = new Date(periodStart * 1000).toLocaleDateString('en', {
    dateStyle: 'medium',
    timeZone: timeZone ?? 'UTC',
  });
  return `since ${day} (${timeZone})`;
}

export const formatBudget = (share: number): string => formatValue(share, 'percentunit', 1);

export const formatBurnRate = (rate: number | null): string =>
  rate === null ? 'No events' : `${formatValue(rate, 'none', 2)}×`;

/** The CSS class of a tag that shows a remaining budget. */
export const budgetClass = (share: number): string => (share <= 0 ? 'bad' : share < 0.25 ? 'warn' : 'good');
