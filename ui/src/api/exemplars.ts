/** Fetches the exemplars of a query. */
import type { SeriesExemplars } from '#api';
import type { Exemplar } from '../charts/exemplars';
import { parseValue } from '../charts/series';
import type { TimeRange } from '../time.svelte';
import { post } from './client';
import { expandTimeVariables } from './query';

export async function fetchExemplars(
  expr: string,
  range: TimeRange,
  signal?: AbortSignal,
): Promise<Exemplar[]> {
  try {
    const parameters = { query: expandTimeVariables(expr, 60, range), ...range };
    const { data } = await post<SeriesExemplars[] | null>('api/v1/query_exemplars', parameters, signal);
    return (data ?? []).flatMap(({ seriesLabels, exemplars }) =>
      exemplars.map(({ labels, value, timestamp }) => ({
        time: timestamp,
        value: parseValue(value),
        labels,
        seriesLabels,
      })),
    );
  } catch {
    // Exemplars are optional: the graph is still useful without them.
    return [];
  }
}
