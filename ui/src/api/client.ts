/** HTTP client for the Saturn API. It adds the session's credential and tenant to every request. */
import type { SearchLine, Success, TraceSpan } from '#api';
import { apiUrl, currentTenant, queryScope, session, showsOwnQueries } from '../session.svelte';
import { checkSession } from '../sign-in.svelte';

/** Response data with its warnings and trace. */
export interface ApiResponse<T> {
  data: T;
  /** Warnings from the server about the data. */
  warnings: string[];
  infos: string[];
  /** Whether samples may be missing because some nodes did not respond. */
  isIncomplete: boolean;
  trace?: TraceSpan;
}

/** A failed request. The status is 0 if the server did not respond. */
export class ApiError extends Error {
  constructor(
    readonly status: number,
    message: string,
  ) {
    super(message);
  }
}

export type Parameters = Record<string, string | number | string[] | undefined>;

function encodeForm(parameters: Parameters): URLSearchParams {
  const form = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) {
    if (value === undefined) continue;
    for (const item of Array.isArray(value) ? value : [value]) form.append(name, String(item));
  }
  return form;
}

/** The endpoints that can read across regions. */
const GLOBAL_PATHS =
  /^api\/v1\/(query|query_range|query_exemplars|series|labels|label\/.+\/values|metadata|changes)(\?|$)/;

/** The other endpoints that queries across tenants need. */
const FEDERATED_PATHS = /^api\/v1\/(explain_query|search\/)/;

/** The other reads that can be incomplete. */
const LISTING_PATHS =
  /^api\/v1\/(search\/.+|rules|alerts(\/history)?|alert\/.+|annotations|slos|dashboards(\/[^/]+)?)$/;

/** Asks for the available data during an outage. Pages show the warning that comes with it. */
function encodeRead(path: string, parameters: Parameters): URLSearchParams {
  const form = encodeForm(parameters);
  if (GLOBAL_PATHS.test(path) || LISTING_PATHS.test(path)) form.set('partial_response', 'true');
  if (GLOBAL_PATHS.test(path) && !showsOwnQueries()) form.set('inspect', 'true');
  return form;
}

/** Sends a request. A response other than 2xx is thrown as an `ApiError`. */
export async function send(path: string, options: RequestInit = {}): Promise<Response> {
  const headers = new Headers(options.headers);
  const isFederated = GLOBAL_PATHS.test(path) || FEDERATED_PATHS.test(path);
  const scope = queryScope();
  const tenants = isFederated ? scope.tenants : currentTenant();
  if (tenants) headers.set('X-Scope-OrgID', tenants);
  if (session.credential) headers.set('Authorization', session.credential);
  const url = apiUrl(path);
  if (scope.isGlobal && GLOBAL_PATHS.test(path)) url.searchParams.set('regions', '*');
  let response: Response;
  try {
    response = await fetch(url, { ...options, headers });
  } catch (error) {
    if (error instanceof DOMException && error.name === 'AbortError') throw error;
    throw new ApiError(0, 'Cannot reach Saturn. Check that the server is running.');
  }
  if (response.ok) return response;
  if (response.status === 401) {
    checkSession();
    throw new ApiError(401, 'Your session has ended. Sign in again.');
  }

  const text = await response.text();
  throw new ApiError(response.status, parseErrorMessage(text) || `${response.status} ${response.statusText}`);
}

function parseErrorMessage(text: string): string {
  try {
    const body: unknown = JSON.parse(text);
    if (typeof body === 'string') return body;
    const { error, message } = body as { error?: string; message?: string };
    return error ?? message ?? text;
  } catch {
    return text.trim();
  }
}

async function parseResponse<T>(response: Response): Promise<ApiResponse<T>> {
  const body = (await response.json()) as Success & { data: T };
  // The server forbids caching of responses in which samples may be missing.
  const isIncomplete = response.headers.get('cache-control') === 'no-store';
  return {
    data: body.data,
    warnings: [...new Set(body.warnings)],
    infos: body.infos ?? [],
    isIncomplete,
    trace: body.trace,
  };
}

/** Sends a GET request and unwraps the Prometheus API envelope. */
export async function get<T>(
  path: string,
  parameters: Parameters = {},
  signal?: AbortSignal,
): Promise<ApiResponse<T>> {
  const query = encodeRead(path, parameters).toString();
  return parseResponse(await send(query ? `${path}?${query}` : path, { signal }));
}

/** Sends a GET request and parses the response as newline-delimited JSON. */
export async function getLines(
  path: string,
  parameters: Parameters,
  signal?: AbortSignal,
): Promise<SearchLine[]> {
  const text = await (await send(`${path}?${encodeRead(path, parameters)}`, { signal })).text();
  return text
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line) as SearchLine);
}

/** Like `get`, but sends the parameters as a form body, so they may be long. */
export async function post<T>(
  path: string,
  parameters: Parameters = {},
  signal?: AbortSignal,
): Promise<ApiResponse<T>> {
  const body = GLOBAL_PATHS.test(path) ? encodeRead(path, parameters) : encodeForm(parameters);
  return parseResponse(await send(path, { method: 'POST', body, signal }));
}

/** Sends a JSON request, for example to the Alertmanager API, and returns the parsed response. */
export async function sendJson<T>(method: string, path: string, body?: unknown): Promise<T> {
  const headers = { 'Content-Type': 'application/json' };
  const response = await send(path, {
    method,
    headers,
    body: body === undefined ? undefined : JSON.stringify(body),
  });
  const text = await response.text();
  return (text ? JSON.parse(text) : undefined) as T;
}

/** Returns the message to display for an error. */
export function describeError(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
