/**
 * Hash router. The route is the URL fragment, such as `#/explore?q=up&from=now-1h&tenant=shop`, so every view
 * has a link and the server serves only one HTML page.
 */

import { fromAlertmanager, type Route } from './foreign-links';
import { mayLeave } from './unsaved';

export type QueryParameters = Record<string, string | string[] | undefined>;

/** The parameters that select the data of all pages. Links pass them on. */
const SCOPE_PARAMETERS = ['tenant', 'regions'];

function decodeSegment(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

function parseRoute(hash: string): Route {
  const [, path = '', query = ''] = /^#?\/?([^?]*)\??(.*)$/s.exec(hash) ?? [];
  return { path: path.split('/').map(decodeSegment), query: new URLSearchParams(query) };
}

function formatHash(path: string, query: URLSearchParams): string {
  const text = query.toString();
  return `#/${path}${text ? `?${text}` : ''}`;
}

const formatRoute = ({ path, query }: Route) => formatHash(path.map(encodeURIComponent).join('/'), query);

let current = $state.raw(fromAlertmanager(parseRoute(location.hash)));

export const route = {
  get page() {
    return current.path[0] ?? '';
  },
  get path() {
    return current.path;
  },
  get query() {
    return current.query;
  },
};

const scopeOf = ({ query }: Route) =>
  new URLSearchParams([...query].filter(([name]) => SCOPE_PARAMETERS.includes(name))).toString();
const scope = $derived(scopeOf(current));

/** Adds the current tenant and regions, unless the parameters name a tenant. */
function addScope(query: URLSearchParams): URLSearchParams {
  if (query.get('tenant')) return query;
  for (const [name, value] of new URLSearchParams(scope)) if (!query.get(name)) query.set(name, value);
  return query;
}

/** Shows the route of the address bar, and completes the address. */
export function readLocation(): void {
  const next = fromAlertmanager(parseRoute(location.hash));
  addScope(next.query);

  const isSamePage = next.path.join('/') === current.path.join('/') && scopeOf(next) === scope;
  if (!isSamePage && !mayLeave()) {
    history.pushState(null, '', formatRoute(current));
    return;
  }

  history.replaceState(null, '', formatRoute(next));
  current = next;
}

addEventListener('hashchange', readLocation);

function applyParameters(search: URLSearchParams, query: QueryParameters): URLSearchParams {
  for (const [name, value] of Object.entries(query)) {
    search.delete(name);
    for (const item of Array.isArray(value) ? value : [value]) if (item) search.append(name, item);
  }
  return search;
}

/** Returns the link to a page. It leads to the current tenant, unless `query` has a `tenant`. */
export function link(path: string, query: QueryParameters = {}): string {
  return formatHash(path, addScope(applyParameters(new URLSearchParams(), query)));
}

/** Adds the current tenant to a link such as `#/dashboards/hosts?from=now-1h`. */
export function withTenant(hash: string): string {
  if (!scope || parseRoute(hash).query.get('tenant')) return hash;
  return `${hash}${hash.includes('?') ? '&' : '?'}${scope}`;
}

export function navigate(path: string, query: QueryParameters = {}): void {
  location.hash = link(path, query);
}

/** Returns the link to the current page with some query parameters changed. */
export function linkWith(query: QueryParameters): string {
  return formatRoute({ ...current, query: applyParameters(new URLSearchParams(current.query), query) });
}

/**
 * Updates query parameters of the current page. Adds a browser history entry only if `addsHistory` is set.
 */
export function updateQuery(query: QueryParameters, addsHistory = false): void {
  // Parameters that keep their values must not move, or the route would change.
  const changes = Object.entries(query).filter(
    ([name, value]) =>
      JSON.stringify([value].flat().filter(Boolean)) !== JSON.stringify(current.query.getAll(name)),
  );
  if (!changes.length) return;

  const hash = linkWith(Object.fromEntries(changes));
  history[addsHistory ? 'pushState' : 'replaceState'](null, '', hash);
  current = parseRoute(hash);
}
