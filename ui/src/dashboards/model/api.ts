/** API calls for the tenant's stored dashboards and the built-in ones. */
import { get, sendJson } from '../../api/client';
import type { DashboardJson } from './grafana';

export interface DashboardSummary {
  uid: string;
  title: string;
  tags: string[];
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

export const listDashboards = async () =>
  (await get<{ dashboards: DashboardSummary[] }>('api/v1/dashboards')).data.dashboards;

export async function fetchDashboard(
  uid: string,
  version?: number,
): Promise<{ dashboard: DashboardJson; version: number }> {
  const { data } = await get<{ dashboard: DashboardJson; version: number }>(path(uid), { version });
  return { dashboard: data.dashboard, version: data.version };
}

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

export const deleteDashboard = (uid: string) => sendJson('DELETE', path(uid));
