/** Types and API calls for alerts, silences and rules. */
import { get, send, sendJson } from '../api/client';
import { equalTo, selector } from '../api/promql';
import type { Labels } from '../charts/series';
import { session } from '../session.svelte';
import { formatMatcher, type Matcher } from './matchers';

/** An alert in the format of the Alertmanager API. */
export interface Alert {
  fingerprint: string;
  labels: Labels;
  annotations: Labels;
  startsAt: string;
  generatorURL: string;
  receivers: { name: string }[];
  status: { state: string; silencedBy: string[]; inhibitedBy: string[]; mutedBy: string[] };
}

export interface Silence {
  id: string;
  matchers: Matcher[];
  startsAt: string;
  endsAt: string;
  updatedAt: string;
  createdBy: string;
  comment: string;
  status: { state: 'active' | 'pending' | 'expired' };
}

/** An alert as reported by its rule. It may still be pending. */
export interface ActiveAlert {
  labels: Labels;
  annotations: Labels;
  state: string;
  activeAt: string;
}

export interface Rule {
  type: 'alerting' | 'recording';
  name: string;
  query: string;
  state?: 'inactive' | 'pending' | 'firing';
  duration?: number;
  labels: Labels;
  annotations?: Labels;
  alerts?: ActiveAlert[];
  health: string;
  lastError?: string;
  evaluationTime: number;
  lastEvaluation: string;
}

export interface RuleGroup {
  name: string;
  file: string;
  interval: number;
  rules: Rule[];
  shadow?: boolean;
  externalLabels?: Labels;
  inputFilter?: string;
  alertRelabelConfigs?: unknown[];
}

export interface HistoryEvent {
  time: string;
  event: string;
  labels: Labels;
  /** The matchers of a silence, unless all are equalities. */
  matchers?: string[];
  by: string;
  detail: string;
}

/** An integration of a receiver whose notifications fail. */
export interface Failure {
  receiver: string;
  integration: string;
  since: string;
  error: string;
  /** The fingerprints of the alerts that it has not received. */
  alerts: string[];
}

export interface Acknowledgement {
  fingerprint: string;
  by: string;
  comment: string;
  until: string;
}

export type AlertState = 'pending' | 'firing' | 'silenced' | 'inhibited' | 'muted' | 'resolved';

/** A part of a rule's expression. */
export interface Condition {
  query: string;
  operator: string | null;
  threshold: string | null;
}

/** Everything about one alert. */
export interface AlertDetails {
  fingerprint: string;
  labels: Labels;
  annotations: Labels;
  state: AlertState;
  activeAt: string | null;
  resolvedAt: string | null;
  value: string | null;
  generatorURL: string | null;
  receivers: string[] | null;
  silences: Silence[];
  acknowledgement: Acknowledgement | null;
  failures: Failure[];
  rule: (RuleName & { query: string; duration: number; shadow: boolean; lastError: string | null }) | null;
  graph: {
    conditions: Condition[];
    series: Labels;
    /** The labels of the series whose values the rule's templates have changed. */
    unknownLabels: string[];
    changesQuery: string;
  } | null;
  lastDelivery: HistoryEvent | null;
  events: HistoryEvent[];
  isHistoryTruncated: boolean;
}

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
export function fetchAlerts(matchers: Matcher[] = []): Promise<Alert[]> {
  const filters = new URLSearchParams(matchers.map((matcher) => ['filter', formatMatcher(matcher)]));
  return sendJson<Alert[]>('GET', matchers.length ? `api/v2/alerts?${filters}` : 'api/v2/alerts');
}

export const fetchAlert = (fingerprint: string, start?: string) =>
  get<AlertDetails>(`api/v1/alert/${encodeURIComponent(fingerprint)}`, { start });
export const fetchSilences = () => sendJson<Silence[]>('GET', 'api/v2/silences');
export const fetchActiveAlerts = () => get<{ alerts: ActiveAlert[] }>('api/v1/alerts');
export const fetchRuleGroups = () => get<{ groups: RuleGroup[] }>('api/v1/rules');
export const fetchNotificationStatus = () =>
  get<{ failures: Failure[]; acknowledgements: Acknowledgement[] }>('api/v1/alerts/notifications');

/** Creates a silence, or replaces `previous` if nobody has changed that. */
export function saveSilence(
  fields: Pick<Silence, 'matchers' | 'startsAt' | 'endsAt' | 'comment'>,
  previous?: Silence,
): Promise<unknown> {
  const createdBy = session.caller?.name || previous?.createdBy || '';
  const body = JSON.stringify({ ...fields, createdBy, id: previous?.id });
  const condition: Record<string, string> = previous ? { 'If-Match': `"${previous.updatedAt}"` } : {};
  return send('api/v2/silences', {
    method: 'POST',
    body,
    headers: { 'Content-Type': 'application/json', ...condition },
  });
}

export const expireSilence = (id: string) => sendJson('DELETE', `api/v2/silence/${id}`);

export const selectorOf = (labels: Labels) => selector('', equalTo(labels));
