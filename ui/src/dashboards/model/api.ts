/** The dashboards that the server keeps for the tenant, and those that it has for all. */
import { get, sendJson } from '../../api/client';
import type { BoardJson } from './grafana';

export interface Entry {
  uid: string;
  title: string;
  tags: string[];
  /** 0: it comes with Saturn, and nobody has changed it. */
  version: number;
  time?: string;
  by?: string;
  /** The series without which it shows nothing. */
  needs?: string;
}

export interface Version {
  version: number;
  time: string;
  by: string;
  isDeleted: boolean;
}

const path = (uid: string) => `api/v1/dashboards/${encodeURIComponent(uid)}`;

export const list = async () => (await get<{ dashboards: Entry[] }>('api/v1/dashboards')).data.dashboards;

export async function open(uid: string, version?: number): Promise<{ board: BoardJson; version: number }> {
  const { data } = await get<{ dashboard: BoardJson; version: number }>(path(uid), { version });
  return { board: data.dashboard, version: data.version };
}

export const versions = async (uid: string) =>
  (await get<{ versions: Version[] }>(`${path(uid)}/versions`)).data.versions;

/** `basedOn`: refused if somebody else has changed the dashboard since this version. */
export async function save(board: BoardJson, basedOn?: number): Promise<{ uid: string; version: number }> {
  const query = basedOn === undefined ? '' : `?version=${basedOn}`;
  return (
    await sendJson<{ data: { uid: string; version: number } }>('POST', `api/v1/dashboards${query}`, board)
  ).data;
}

export const remove = (uid: string) => sendJson('DELETE', path(uid));
