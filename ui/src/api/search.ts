/** Searches metric names, label names and label values on the server, since there may be a million. */
import { get, getLines, type Parameters } from './client';
import { selector } from './promql';

type SearchTarget = 'metric_names' | 'label_names' | 'label_values';
const RESULTS_MAX = 100;
/** Restricts a search to substring matches, which the server finds without scanning all names. */
const SUBSTRING_ONLY = { fuzz_threshold: 100 };
const LOOKBACK_SECONDS = 3600;

async function requestMatches(
  target: SearchTarget,
  text: string,
  parameters: Parameters,
  signal?: AbortSignal,
): Promise<string[]> {
  const lines = await getLines(
    `api/v1/search/${target}`,
    { 'search[]': text, limit: RESULTS_MAX, sort_by: 'score', ...parameters },
    signal,
  );
  const results = lines.flatMap((line) => ('results' in line ? line.results : []));
  return results.map(({ name, value }) => name ?? value ?? '');
}

/** Returns an arbitrary selection of names from the last hour. */
async function listRecent(
  target: SearchTarget,
  { label, ...parameters }: Parameters,
  signal?: AbortSignal,
): Promise<string[]> {
  const name = target === 'metric_names' ? '__name__' : String(label);
  const path = target === 'label_names' ? 'api/v1/labels' : `api/v1/label/${encodeURIComponent(name)}/values`;
  const start = Math.floor(Date.now() / 1000) - LOOKBACK_SECONDS;
  return (await get<string[]>(path, { ...parameters, start, limit: RESULTS_MAX }, signal)).data;
}

/** Returns the best matches first. Falls back to fuzzy matching if no name contains `text`. */
export async function search(
  target: SearchTarget,
  text: string,
  parameters: Parameters = {},
  signal?: AbortSignal,
): Promise<string[]> {
  if (!text) return listRecent(target, parameters, signal);
  const matches = await requestMatches(target, text, { ...parameters, ...SUBSTRING_ONLY }, signal);
  return matches.length
    ? matches
    : requestMatches(target, text, { ...parameters, case_sensitive: 'false' }, signal);
}

/** Returns the metric names that are the most similar to `name`, or only `name` if it exists. */
export async function similarMetrics(name: string): Promise<string[]> {
  const exact = await get<string[]>('api/v1/label/__name__/values', {
    'match[]': selector(name),
  });
  if (exact.data.length) return exact.data;
  return requestMatches('metric_names', name, {
    fuzz_alg: 'jarowinkler',
    fuzz_threshold: 85,
    case_sensitive: 'false',
    limit: 3,
  });
}
