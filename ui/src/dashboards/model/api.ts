/** API calls for the tenant's stored dashboards and the built-in ones. */
import type {
  CheckedDashboard,
  DashboardList,
  DashboardSummary,
  DashboardVersion,
  DashboardVersions,
  SavedDashboard,
} from '#api';
import { ApiError, get, send, sendJson } from '../../api/client';
import type { DashboardJson, PanelJson } from './grafana';
import type { VariableValues } from './variables';

const path = (uid: string) => `api/v1/dashboards/${encodeURIComponent(uid)}`;

/** Returns the dashboards in the order of their titles. */
export async function listDashboards(): Promise<DashboardSummary[]> {
  const { dashboards } = (await get<DashboardList>('api/v1/dashboards')).data;
  const named = dashboards.map((one) => ({ ...one, title: one.title.trim() || one.uid }));
  return named.sort((a, b) => a.title.localeCompare(b.title, 'en', { numeric: true }));
}

/** Returns the deleted dashboards, the most recent first. */
export const listDeletedDashboards = async (): Promise<DashboardSummary[]> =>
  (await get<DashboardList>('api/v1/dashboards', { deleted: 'true' })).data.dashboards;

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

export const checkFile = (file: Blob) => postFile<CheckedDashboard>('api/v1/check_dashboard', file);

/** Converts a panel like one of an imported dashboard that has these variables. */
export async function convertPanel(panel: PanelJson, values: VariableValues): Promise<PanelJson> {
  const list = Object.values(values).map(({ json }) => json);
  const file = new Blob([
    JSON.stringify({ ...newDashboard('Panel'), templating: { list }, panels: [panel] }),
  ]);
  const { dashboard } = await postFile<{ dashboard?: DashboardJson }>(
    'api/v1/check_dashboard?convert=true',
    file,
  );
  return { ...(dashboard?.panels?.[0] ?? panel), id: panel.id };
}

/** Stores a file. `basedOn` is as for `saveDashboard`. */
export const importFile = (file: Blob, basedOn: number) =>
  postFile<SavedDashboard>(`api/v1/dashboards?version=${basedOn}`, file);

/** Stores a file under a new uid. */
export const importCopy = (file: Blob) => postFile<SavedDashboard>('api/v1/dashboards?copy=true', file);

export const fetchVersions = async (uid: string) =>
  (await get<DashboardVersions>(`${path(uid)}/versions`)).data.versions;

/**
 * Saves a dashboard. The server rejects it if another version than `basedOn` is stored. With 0, it rejects it if
 * any is.
 */
export async function saveDashboard(
  dashboard: DashboardJson,
  basedOn = 0,
): Promise<{ uid: string; version: number }> {
  const url = `api/v1/dashboards?version=${basedOn}`;
  return (await sendJson<{ data: SavedDashboard }>('POST', url, dashboard)).data;
}

/** Saves a dashboard under a new uid. */
export const saveCopy = (dashboard: DashboardJson) => importCopy(new Blob([JSON.stringify(dashboard)]));

/** Returns the version that someone else has saved or deleted since `basedOn`, if that caused the error. Else throws it. */
export async function conflictOf(error: unknown, uid: string, basedOn: number): Promise<DashboardVersion> {
  if (!(error instanceof ApiError) || error.status !== 409) throw error;

  const [current] = await fetchVersions(uid);
  if (!current || (current.isDeleted && !basedOn) || current.version === basedOn) throw error;
  return current;
}

export const newDashboard = (title: string): DashboardJson => ({
  title,
  tags: [],
  panels: [],
  time: { from: 'now-1h', to: 'now' },
  schemaVersion: 39,
});

export const deleteDashboard = (uid: string) => sendJson('DELETE', path(uid));
