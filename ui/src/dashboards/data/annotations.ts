/** Runs a dashboard's annotation queries, which find events such as restarts. */
import { fetchAnnotations } from '../../api/annotations';
import { queryRange, stepFor } from '../../api/query';
import type { Annotation } from '../../charts/overlays';
import { type Series, parseValue } from '../../charts/series';
import type { TimeRange } from '../../time.svelte';
import { asList, asObject, type DashboardJson, type Json } from '../model/grafana';
import { interpolate, type VariableValues } from '../model/variables';
import { expandLabels } from './frames';

const POINTS = 300;

type Annotated = Pick<DashboardJson, 'annotations'>;

export const annotationQueries = (dashboard: Annotated): Json[] =>
  asList(dashboard.annotations?.list as Json[]).filter(
    (annotation) =>
      !annotation.builtIn &&
      !annotation.otherSource &&
      annotation.enable !== false &&
      asObject(annotation.datasource).type !== 'grafana',
  );

export const queryOf = (annotation: Json): string =>
  String(annotation.expr ?? asObject(annotation.target).expr ?? '');

/** Creates an annotation at the start of each run of non-zero values. */
export function annotationsFromSeries(series: Series[], step: number, annotation: Json): Annotation[] {
  const text = String(annotation.titleFormat || annotation.textFormat || annotation.name);
  return series.flatMap(({ metric, values = [] }) => {
    const times = values.filter(([, value]) => parseValue(value)).map(([time]) => time);
    return times
      .filter((time, index) => time - (times[index - 1] ?? -Infinity) > step * 1.5)
      .map((time) => ({ time, text: expandLabels(text, metric) }));
  });
}

export async function loadAnnotations(
  dashboard: Annotated,
  values: VariableValues,
  range: TimeRange,
): Promise<Annotation[]> {
  const requests = annotationQueries(dashboard).map(async (annotation) => {
    const query = interpolate(queryOf(annotation), values);
    if (!query) return [];
    try {
      const { data, step } = await queryRange(query, range, stepFor(range, POINTS));
      return annotationsFromSeries(data.result, step, annotation);
    } catch {
      // Annotations are optional: graphs are still useful without them.
      return [];
    }
  });
  return (await Promise.all([fetchAnnotations(range), ...requests])).flat();
}
