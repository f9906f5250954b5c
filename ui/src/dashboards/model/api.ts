/** API calls for the tenant's stored dashboards and the built-in ones. */
import { get, send, sendJson } from '../../api/client';
import type { DashboardJson } from './grafana';

export interface DashboardSummary {
  uid: string;
  title: string;
  tags: string[];
  folder?: string;
  /** 0 for a built-in dashboard that has not been modified. */
  version: number;
  time?: string;
  by?: string;
  /** Selector for the series that the dashboard needs in order to show data. */
  needs?: string;
}

export interface DashboardVersion {
  version: number;
  time: string;
  by: string;
  isDeleted: boolean;
}

const path = (uid: string) => `api/v1/dashboards/${encodeURIComponent(uid)}`;

/** The import report of a dashboard file. */
export interface ImportReport {
  uid: string | null;
  panels: number;
  issues: { message: string; locations: string[]; count: number }[];
}

/** Returns the dashboards in the order of their titles. */
export async function listDashboards(): Promise<DashboardSummary[]> {
  const { dashboards } = (await get<{ dashboards: DashboardSummary[] }>('api/v1/dashboards')).data;
  return dashboards.sort((a, b) => a.title.localeCompare(b.title, 'en', { numeric: true }));
}

/** Groups the dashboards into the tenant's own, built-in ones that have data, and built-in ones that do not. */
export async function fetchDashboardGroups(): Promise<
  Record<'own' | 'ready' | 'others', DashboardSummary[]>
> {
  const entries = await listDashboards();
  const builtIn = entries.filter(({ version }) => version === 0);
  const hasData = await Promise.all(
    builtIn.map(
      async ({ needs }) =>
        (await get<unknown[]>('api/v1/series', { 'match[]': needs, limit: 1 })).data.length > 0,
    ),
  );
  return {
    own: entries.filter(({ version }) => version > 0),
    ready: builtIn.filter((_, index) => hasData[index]),
    others: builtIn.filter((_, index) => !hasData[index]),
  };
}

export interface StoredDashboard {
  dashboard: DashboardJson;
  version: number;
}

/** Fetches a dashboard in the schema that the web UI renders. */
export const fetchDashboard = async (uid: string, version?: number): Promise<StoredDashboard> =>
  (await get<StoredDashboard>(path(uid), { version, convert: 'true' })).data;

/** Fetches a dashboard as it was saved. */
export const fetchOriginal = async (uid: string): Promise<unknown> =>
  (await get<{ dashboard: unknown }>(path(uid))).data.dashboard;

async function postFile<T>(path: string, body: Blob): Promise<T> {
  return ((await (await send(path, { method: 'POST', body })).json()) as { data: T }).data;
}

export const checkFile = (file: Blob) =>
  postFile<ImportReport & { title: string }>('api/v1/check_dashboard', file);

export const importFile = (file: Blob) => postFile<ImportReport & { uid: string }>('api/v1/dashboards', file);

export const fetchVersions = async (uid: string) =>
  (await get<{ versions: DashboardVersion[] }>(`${path(uid)}/versions`)).data.versions;

/** Saves a dashboard. The server rejects it if the dashboard has changed since version `basedOn`. */
export async function saveDashboard(
  dashboard: DashboardJson,
  basedOn?: number,
): Promise<{ uid: string; version: number }> {
  const query = basedOn === undefined ? '' : `?version=${basedOn}`;
  return (
    await sendJson<{ data: { uid: string; version: number } }>('POST', `api/v1/dashboards${query}`, dashboard)
  ).data;
}

export const newDashboard = (title: string): DashboardJson => ({
  title,
  tags: [],
  panels: [],
  time: { from: 'now-1h', to: 'now' },
  schemaVersion: 39,
});

export const deleteDashboard = (uid: string) => sendJson('DELETE', path(uid));
