/** Formats cost recommendations. */
import type { RecommendationsReport } from '#api';
import { formatValue } from '../charts/units';

export function describeSaving({ series, recommendations }: RecommendationsReport): string {
  const saved = recommendations.reduce((sum, { savedSeries }) => sum + savedSeries, 0);
  const share = formatValue(saved / Math.max(1, series), 'percentunit', 0);
  return `${saved.toLocaleString('en')} of ${series.toLocaleString('en')} active series (${share})`;
}
