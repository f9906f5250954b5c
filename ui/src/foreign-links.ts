/** Translates links to the web UIs of Prometheus and Alertmanager, which notifications and runbooks contain. */
import { parseDuration } from './duration';

export interface Route {
  /** Path segments. The first one names the page. */
  path: string[];
  query: URLSearchParams;
}

/** Redirects `#/silences/new?filter=…` and `#/silences/ID`. */
export function fromAlertmanager(route: Route): Route {
  if (route.path[0] !== 'silences') return route;

  const query = new URLSearchParams(route.query);
  if (route.path[1] === 'new') {
    query.set('new', query.get('filter') || '{}');
    query.delete('filter');
  }
  return { path: ['alerts', 'silences'], query };
}

/** Prometheus writes times in UTC, without a zone. */
function parseEnd(text: string): number {
  return Date.parse(/^\d{4}-\d\d-\d\d[T ][\d:.]+$/.test(text) ? `${text.replace(' ', 'T')}Z` : text);
}

function timeRange(search: URLSearchParams): Record<string, string> {
  const text = search.get('g0.range_input') ?? '';
  const seconds = parseDuration(text);
  const end = parseEnd(search.get('g0.end_input') ?? '');
  if (!Number.isNaN(end)) {
    const start = end - (seconds ?? 3600) * 1000;
    return { from: new Date(start).toISOString(), to: new Date(end).toISOString() };
  }

  if (!seconds) return {};
  return { from: /^\d+[smhdwy]$/.test(text) ? `now-${text}` : `now-${Math.ceil(seconds)}s` };
}

/** Returns the route in Explore for a link such as `/graph?g0.expr=up&tenant=shop`. */
export function fromPrometheus(search: URLSearchParams): string {
  const query = new URLSearchParams();
  for (let index = 0; search.has(`g${index}.expr`); index++)
    query.set(index ? `q${index + 1}` : 'q', search.get(`g${index}.expr`) ?? '');

  for (const [name, value] of Object.entries(timeRange(search))) query.set(name, value);
  for (const [name, value] of search) if (name === 'tenant' || name === 'regions') query.set(name, value);
  return `#/explore?${query}`;
}
