/** API calls for alerts, silences and rules. */
import type {
  AlertDetails,
  AlertsResponse,
  GettableAlert,
  GettableSilence,
  NotificationReport,
  RulesResponse,
  SilenceMatcher,
} from '#api';
import { get, send, sendJson } from '../api/client';
import { equalTo, selector } from '../api/promql';
import type { Labels } from '../charts/series';
import { session } from '../session.svelte';
import { formatMatcher } from './matchers';

export type AlertState = AlertDetails['state'];

/** Identifies a rule. A group may have several of the same name. */
export interface RuleName {
  namespace: string;
  group: string;
  index: number;
  name: string;
}

export const STATE_CLASSES: Partial<Record<string, string>> = {
  firing: 'bad',
  pending: 'warn',
  resolved: 'good',
};

/** Returns the firing alerts that satisfy all matchers. */
export function fetchAlerts(matchers: SilenceMatcher[] = []): Promise<GettableAlert[]> {
  const filters = new URLSearchParams(matchers.map((matcher) => ['filter', formatMatcher(matcher)]));
  return sendJson<GettableAlert[]>('GET', matchers.length ? `api/v2/alerts?${filters}` : 'api/v2/alerts');
}

export const fetchAlert = (fingerprint: string, start?: string) =>
  get<AlertDetails>(`api/v1/alert/${encodeURIComponent(fingerprint)}`, { start });
export const fetchSilences = () => sendJson<GettableSilence[]>('GET', 'api/v2/silences');
export const fetchActiveAlerts = () => get<AlertsResponse>('api/v1/alerts');
export const fetchRuleGroups = () => get<RulesResponse>('api/v1/rules');
export const fetchNotificationStatus = () => get<NotificationReport>('api/v1/alerts/notifications');

/** Creates a silence, or replaces `previous` if nobody has changed that. */
export function saveSilence(
  fields: Pick<GettableSilence, 'matchers' | 'startsAt' | 'endsAt' | 'comment'>,
  newId: string,
  previous?: GettableSilence,
): Promise<unknown> {
  const createdBy = session.caller?.name || previous?.createdBy || '';
  const body = JSON.stringify({ ...fields, createdBy, id: previous?.id });
  const condition: Record<string, string> = previous ? { 'If-Match': `"${previous.updatedAt}"` } : {};
  return send(`api/v2/silences?new_id=${newId}`, {
    method: 'POST',
    body,
    headers: { 'Content-Type': 'application/json', ...condition },
  });
}

export const expireSilence = (id: string) => sendJson('DELETE', `api/v2/silence/${id}`);

export const selectorOf = (labels: Labels) => selector('', equalTo(labels));
