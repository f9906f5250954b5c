/** Marks that a dashboard's own queries find, such as restarts. */
import { marksWithin } from '../../api/annotations';
import { queryRange, stepFor } from '../../api/query';
import type { Mark } from '../../charts/options';
import { type Series, toNumber } from '../../charts/series';
import type { Range } from '../../time.svelte';
import { asList, asObject, type BoardJson, type Json } from '../model/grafana';
import { interpolate, type Values } from '../model/variables';
import { withLabels } from './frames';

const POINTS = 300;

type Annotated = Pick<BoardJson, 'annotations'>;

export const annotationsOf = (board: Annotated): Json[] =>
  asList(board.annotations?.list as Json[]).filter(
    (one) => !one.builtIn && one.enable !== false && asObject(one.datasource).type !== 'grafana',
  );

export const queryOf = (annotation: Json): string =>
  String(annotation.expr ?? asObject(annotation.target).expr ?? '');

/** A mark where a series begins to have a value other than zero. */
export function marksOf(series: Series[], step: number, annotation: Json): Mark[] {
  const text = String(annotation.titleFormat || annotation.textFormat || annotation.name);
  return series.flatMap(({ metric, values = [] }) => {
    const times = values.filter(([, value]) => toNumber(value)).map(([time]) => time);
    return times
      .filter((time, index) => time - (times[index - 1] ?? -Infinity) > step * 1.5)
      .map((time) => ({ time, text: withLabels(text, metric) }));
  });
}

export async function marksFor(board: Annotated, values: Values, range: Range): Promise<Mark[]> {
  const asked = annotationsOf(board).map(async (annotation) => {
    const query = interpolate(queryOf(annotation), values);
    if (!query) return [];
    try {
      const { data, step } = await queryRange(query, range, stepFor(range, POINTS));
      return marksOf(data.result, step, annotation);
    } catch {
      // Graphs are worth showing without them.
      return [];
    }
  });
  return (await Promise.all([marksWithin(range), ...asked])).flat();
}
