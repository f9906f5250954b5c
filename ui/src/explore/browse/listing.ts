/** The label filters of the metric browser, and the names and values that match them. */
import { get } from '../../api/client';
import { escapeRegex, type Matcher, selector } from '../../api/promql';
import { route } from '../../router.svelte';
import type { TimeRange } from '../../time.svelte';

/** A listing has at most this many entries. */
export const LISTED_MAX = 1000;

const FILTER_PREFIX = 'label.';

export interface Listing {
  names: string[];
  isTruncated: boolean;
  warnings: string[];
}

/** The URL holds the filter `job="api"` as `label.job=api`. */
export const filterParameter = (label: string): string => FILTER_PREFIX + label;

export function currentFilters(): Matcher[] {
  const filters = [...route.query].filter(([name]) => name.startsWith(FILTER_PREFIX));
  return filters.map(([name, value]) => ({ name: name.slice(FILTER_PREFIX.length), operator: '=', value }));
}

/** Returns matchers for the metric names that contain every word of the text. */
export function nameMatchers(text: string): Matcher[] {
  const words = text.split(/\s+/).filter(Boolean);
  return words.map((word) => ({ name: '__name__', operator: '=~', value: `(?i).*${escapeRegex(word)}.*` }));
}

/** Lists the values of a label, or the label names if there is no label. */
export async function list(
  label: string | undefined,
  metric: string,
  matchers: Matcher[],
  { start, end }: TimeRange,
): Promise<Listing> {
  const path = label ? `api/v1/label/${encodeURIComponent(label)}/values` : 'api/v1/labels';
  const match = metric || matchers.length ? selector(metric, matchers) : undefined;
  const { data, warnings } = await get<string[]>(path, {
    'match[]': match,
    start,
    end,
    limit: LISTED_MAX + 1,
  });

  const isTruncated = data.length > LISTED_MAX;
  return {
    names: data.slice(0, LISTED_MAX).sort((a, b) => a.localeCompare(b, 'en', { numeric: true })),
    isTruncated,
    warnings: warnings.filter((warning) => !isTruncated || !warning.includes('truncated')),
  };
}
