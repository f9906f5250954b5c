/** Cost recommendations, as the API reports them. */
import { formatValue } from '../charts/units';

export interface Recommendation {
  metric: string;
  /** `null` if the metric is dropped. */
  aggregation: { grouping: string; labels: string[] } | null;
  series: number;
  savedSeries: number;
  readers: string[];
}

export interface Report {
  /** The tenant's active series. */
  series: number;
  /** Since when queries are recorded. */
  since: string | null;
  recommendations: Recommendation[];
}

export function describeSaving({ series, recommendations }: Report): string {
  const saved = recommendations.reduce((sum, { savedSeries }) => sum + savedSeries, 0);
  const share = formatValue(saved / Math.max(1, series), 'percentunit', 0);
  return `${saved.toLocaleString('en')} of ${series.toLocaleString('en')} active series (${share})`;
}
