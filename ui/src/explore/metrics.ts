/** The types of metrics, and the queries that suit them. */
import type { MetadataEntry } from '#api';
import { get } from '../api/client';
import { grouping, type Matcher, selector } from '../api/promql';

export type MetricKind = 'counter' | 'gauge' | 'buckets' | 'histogram' | 'summary' | 'info';

export interface Metric {
  name: string;
  kind: MetricKind;
  metadata?: MetadataEntry;
}

export type MetadataByName = Record<string, MetadataEntry[] | undefined>;

const METADATA_MAX = 5000;

/** Metadata is optional: without it, the suffix of a name decides. */
export function fetchMetadata(): Promise<MetadataByName> {
  return get<MetadataByName>('api/v1/metadata', { limit: METADATA_MAX, limit_per_metric: 1 }).then(
    ({ data }) => data,
    () => ({}),
  );
}

export function describeMetric(name: string, all: MetadataByName): Metric {
  const own = all[name]?.[0];
  const metadata = own ?? all[name.replace(/_(bucket|count|sum|total)$/, '')]?.[0];
  return { name, kind: kindOf(name, own?.type), metadata };
}

function kindOf(name: string, type?: string): MetricKind {
  if (name.endsWith('_info')) return 'info';
  if (type === 'gauge') return 'gauge';
  if (name.endsWith('_bucket')) return 'buckets';
  if (type === 'counter' || /_(total|count|sum)$/.test(name)) return 'counter';
  return type === 'histogram' || type === 'summary' ? type : 'gauge';
}

const rate = (series: string) => `rate(${series}[$__rate_interval])`;
const aggregate = (operator: string, by: string[], inner: string) =>
  by.length ? `${operator} ${grouping(by)} (${inner})` : `${operator}(${inner})`;

export interface Overview {
  /** What the query calculates, such as `rate`. */
  title: string;
  query: string;
}

/** Returns a query that sums a metric up in one line, or in one line for each value of the labels `by`. */
export function overview(
  { name, kind }: Metric,
  matchers: Matcher[] = [],
  by: string[] = [],
  quantile = 0.99,
): Overview {
  const series = selector(name, matchers);
  switch (kind) {
    case 'counter':
      return { title: 'sum of rates', query: aggregate('sum', by, rate(series)) };
    case 'buckets':
    case 'histogram': {
      const buckets = aggregate('sum', kind === 'buckets' ? ['le', ...by] : by, rate(series));
      return { title: `p${quantile * 100}`, query: `histogram_quantile(${quantile}, ${buckets})` };
    }
    case 'summary':
      return { title: 'highest quantiles', query: aggregate('max', ['quantile', ...by], series) };
    case 'info':
      return { title: 'count', query: aggregate('count', by, series) };
    case 'gauge':
      return { title: 'average', query: aggregate('avg', by, series) };
  }
}

/** Returns the queries that the metric finder offers. */
export function suggestedQueries(metric: Metric): Overview[] {
  const series = selector(metric.name);
  switch (metric.kind) {
    case 'counter':
      return [{ title: 'rate', query: rate(series) }, overview(metric)];
    case 'buckets':
    case 'histogram': {
      const by = metric.kind === 'buckets' ? ['le'] : [];
      return [overview(metric), { title: 'heatmap', query: aggregate('sum', by, rate(series)) }];
    }
    default:
      return [
        { title: 'value', query: series },
        { title: 'sum', query: `sum(${series})` },
      ];
  }
}
