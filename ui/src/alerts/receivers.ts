/** API calls for receivers and the Alertmanager configuration. */

import type { ConfigVersion, ConfigVersions, Receivers, TestResult } from '#api';
import { get, send } from '../api/client';
import { type Tagged, writeIf } from '../api/conditional';

export const fetchReceivers = async (): Promise<Receivers> =>
  (await get<Receivers>('api/v1/alerts/receivers')).data;

export const notifiesAnyone = ({ receivers, hasExternalAlertmanagers }: Receivers): boolean =>
  hasExternalAlertmanagers || receivers.some(({ integrations, isRouted }) => isRouted && integrations.length);

/** Returns the versions, the current one first. */
export const fetchConfigVersions = async (): Promise<ConfigVersion[]> =>
  (await get<ConfigVersions>('api/v1/alerting/versions')).data.versions;

const upload = (path: string, body: string) =>
  send(path, { method: 'POST', body, headers: { 'Content-Type': 'application/yaml' } });

/** Validates an upload without storing it. With `receiver`, it also sends a test notification. */
export async function checkConfig(
  text: string,
  receiver?: string,
): Promise<{ warnings: string[]; results: TestResult[] }> {
  const response = await upload(
    `api/v1/alerts/check${receiver ? `?receiver=${encodeURIComponent(receiver)}` : ''}`,
    text,
  );
  return ((await response.json()) as { data: { warnings: string[]; results: TestResult[] } }).data;
}

const CONFIG_PATH = 'am/api/v1/alerts';

/** Returns the configuration. Its text is empty if the tenant has none. */
export async function fetchConfig(): Promise<Tagged> {
  const [current] = await fetchConfigVersions();
  return { text: current?.text ?? '', tag: current?.etag ?? undefined };
}

/** Replaces the configuration with this tag. */
export const saveConfig = ({ text, tag }: Tagged): Promise<unknown> => writeIf(CONFIG_PATH, tag, text);
