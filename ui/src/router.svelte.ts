/**
 * Hash router. The route is the URL fragment, such as `#/explore?q=up&from=now-1h`, so every view has a link
 * and the server serves only one HTML page.
 */

import { mayLeave } from './unsaved';

export type QueryParameters = Record<string, string | string[] | undefined>;

interface Route {
  /** Path segments. The first one names the page. */
  path: string[];
  query: URLSearchParams;
}

function parseRoute(): Route {
  const [path = '', query = ''] = location.hash.replace(/^#\/?/, '').split('?', 2);
  return { path: path.split('/').map(decodeURIComponent), query: new URLSearchParams(query) };
}

let current = $state.raw(parseRoute());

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

addEventListener('hashchange', ({ oldURL }) => {
  const next = parseRoute();
  if (next.path.join('/') === current.path.join('/') || mayLeave()) current = next;
  else history.pushState(null, '', oldURL);
});

function applyParameters(search: URLSearchParams, query: QueryParameters): void {
  for (const [name, value] of Object.entries(query)) {
    search.delete(name);
    for (const item of Array.isArray(value) ? value : [value]) if (item) search.append(name, item);
  }
}

/** Returns the link to a page. */
export function link(path: string, query: QueryParameters = {}): string {
  const search = new URLSearchParams();
  applyParameters(search, query);
  const text = search.toString();
  return `#/${path}${text ? `?${text}` : ''}`;
}

export function navigate(path: string, query: QueryParameters = {}): void {
  location.hash = link(path, query);
}

/**
 * Updates query parameters of the current page. Adds a browser history entry only if `addsHistory` is set.
 */
export function updateQuery(query: QueryParameters, addsHistory = false): void {
  const search = new URLSearchParams(current.query);
  applyParameters(search, query);
  const text = search.toString();
  const hash = `#/${current.path.map(encodeURIComponent).join('/')}${text ? `?${text}` : ''}`;
  if (hash === location.hash) return;
  history[addsHistory ? 'pushState' : 'replaceState'](null, '', hash);
  current = parseRoute();
}

/** Redirects Prometheus links, such as `/graph?g0.expr=up`, to the same query in Explore. */
export function followPrometheusLink(): void {
  const query = new URLSearchParams(location.search);
  const expression = query.get('g0.expr');
  if (expression === null) return;
  const range = query.get('g0.range_input');
  const target = link('explore', { q: expression, from: range ? `now-${range}` : undefined });
  history.replaceState(null, '', new URL(`.${target}`, new URL('.', location.href)));
  current = parseRoute();
}
