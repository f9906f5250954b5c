/**
 * Where the visitor is: what follows `#` in the address, such as `#/explore?g0=up&from=now-1h`. So each state has a link, and the
 * server needs to know of one page only.
 */

export type Query = Record<string, string | string[] | undefined>;

interface Place {
  /** The first part of the path names the page. */
  path: string[];
  query: URLSearchParams;
}

function read(): Place {
  const [path = '', query = ''] = location.hash.replace(/^#\/?/, '').split('?', 2);
  return { path: path.split('/').map(decodeURIComponent), query: new URLSearchParams(query) };
}

let current = $state.raw(read());

export const place = {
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

addEventListener('hashchange', () => (current = read()));

function set(search: URLSearchParams, query: Query): void {
  for (const [name, value] of Object.entries(query)) {
    search.delete(name);
    for (const one of Array.isArray(value) ? value : [value]) if (one) search.append(name, one);
  }
}

/** The link to a page. */
export function link(path: string, query: Query = {}): string {
  const search = new URLSearchParams();
  set(search, query);
  const text = search.toString();
  return `#/${path}${text ? `?${text}` : ''}`;
}

export function go(path: string, query: Query = {}): void {
  location.hash = link(path, query);
}

/** Changes parameters of this page. The browser's button for going back skips this, unless it is a step of its own. */
export function change(query: Query, isStep = false): void {
  const search = new URLSearchParams(current.query);
  set(search, query);
  const text = search.toString();
  const hash = `#/${current.path.map(encodeURIComponent).join('/')}${text ? `?${text}` : ''}`;
  if (hash === location.hash) return;
  history[isStep ? 'pushState' : 'replaceState'](null, '', hash);
  current = read();
}

/** Prometheus's links, such as `/graph?g0.expr=up`, lead to the same question here. */
export function followPrometheusLink(): void {
  const query = new URLSearchParams(location.search);
  const expression = query.get('g0.expr');
  if (expression === null) return;
  const range = query.get('g0.range_input');
  const target = link('explore', { q: expression, from: range ? `now-${range}` : undefined });
  history.replaceState(null, '', new URL(`.${target}`, new URL('.', location.href)));
  current = read();
}
