/** Types and API calls for alerts, silences and rules. */
import { get, sendJson } from '../api/client';
import type { Labels } from '../charts/series';
import { session } from '../session.svelte';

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

export interface Matcher {
  name: string;
  value: string;
  isRegex: boolean;
  isEqual: boolean;
}

export interface Silence {
  id: string;
  matchers: Matcher[];
  startsAt: string;
  endsAt: string;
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
  by: string;
  detail: string;
}

export const fetchAlerts = () => sendJson<Alert[]>('GET', 'api/v2/alerts');
export const fetchSilences = () => sendJson<Silence[]>('GET', 'api/v2/silences');
export const fetchActiveAlerts = () => get<{ alerts: ActiveAlert[] }>('api/v1/alerts');
export const fetchRuleGroups = () => get<{ groups: RuleGroup[] }>('api/v1/rules');

export function createSilence(matchers: Matcher[], seconds: number, comment: string): Promise<unknown> {
  const [start, end] = [new Date(), new Date(Date.now() + seconds * 1000)];
  const createdBy = session.caller?.name ?? '';
  return sendJson('POST', 'api/v2/silences', { matchers, startsAt: start, endsAt: end, createdBy, comment });
}

/** Returns whether the labels satisfy all matchers of a silence. */
export function matchesAll(labels: Labels, matchers: Matcher[]): boolean {
  return matchers.every(({ name, value, isRegex, isEqual }) => {
    const actual = labels[name] ?? '';
    const matches = isRegex ? new RegExp(`^(?:${value})$`).test(actual) : actual === value;
    return matches === isEqual;
  });
}

/** Formats a matcher in PromQL syntax. */
export function formatMatcher({ name, value, isRegex, isEqual }: Matcher): string {
  return `${name}${isEqual ? '=' : '!'}${isRegex ? '~' : isEqual ? '' : '='}${JSON.stringify(value)}`;
}

export const selectorOf = (labels: Labels) =>
  `{${Object.entries(labels)
    .map(([name, value]) => `${name}=${JSON.stringify(value)}`)
    .join(',')}}`;

/** Returns whether two label sets are equal. */
export function labelsEqual(a: Labels, b: Labels): boolean {
  const names = Object.keys(a);
  return names.length === Object.keys(b).length && names.every((name) => a[name] === b[name]);
}
