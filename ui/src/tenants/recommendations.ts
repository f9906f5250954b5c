/** Formats cost recommendations. */
import type { Recommendation, RecommendationsReport } from '#api';
import { formatValue } from '../charts/units';

const sumOf = (all: Recommendation[]) => all.reduce((sum, { savedSeries }) => sum + savedSeries, 0);

/** The input of an aggregation stays active while it is retained, so it counts as saved only with `dropsInput`. */
export function describeSaving(
  { series, recommendations }: RecommendationsReport,
  dropsInput = false,
): string {
  const retained = dropsInput ? 0 : sumOf(recommendations.filter(({ aggregation }) => aggregation));
  const saved = sumOf(recommendations) - retained;
  const share = formatValue(saved / Math.max(1, series), 'percentunit', 0);
  const text = `This saves ${saved.toLocaleString('en')} of ${series.toLocaleString('en')} active series (${share}).`;
  if (!retained) return text;
  return `${text} Aggregations remove ${retained.toLocaleString('en')} more from queries, which are saved only if their input is dropped at once.`;
}
