/** Builds the queries that the Cardinality tab links to, and the rules that it suggests. */
import { grouping, quote, selector } from '../api/promql';

const COUNTER_NAME = /_(total|count|sum|bucket)$/;

/** The query that counts a metric's series by a label. */
export function countBy(metric: string, label: string): string {
  return `count ${grouping([label])} ({__name__=${quote(metric)}})`;
}

/** The ingest settings that replace a metric with its sum over a label. A JSON string is also valid YAML. */
export function aggregateWithout(metric: string, label: string): string {
  return `aggregation:
  - match: ${JSON.stringify(selector(metric))}
    without: [${JSON.stringify(label)}]
    outputs: [${COUNTER_NAME.test(metric) ? 'total' : 'sum'}]
    keep_input: false
    keep_metric_names: true`;
}
