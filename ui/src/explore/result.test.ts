/** Tests the export and the overlay of results, and the queries that are offered for metrics. */
import { parser } from '@prometheus-io/lezer-promql';
import { expect, it } from 'vitest';
import { equalTo } from '../api/promql';
import { expandTimeVariables, type Matrix } from '../api/query';
import { toCsv } from '../charts/csv';
import type { Series } from '../charts/series';
import { describeMetric, overview, suggestedQueries } from './metrics';
import { asCsv, toGraph } from './result';

const EPOCH = '1970-01-01T00:00:00.000Z';
const response = { step: 60, times: [0] } as Matrix;
const hosts = (count: number): Series[] =>
  Array.from({ length: count }, (_, host) => ({ metric: { host: `${host}` }, values: [[0, '1']] }));

it('exports no CSV cell that a spreadsheet takes for a formula', () => {
  expect(toCsv([['=1+1', '@a,b', '-x', '\t=1', 'a"b', -Infinity, -1, null]])).toBe(
    `'=1+1,"'@a,b",'-x,'\t=1,"a""b",-Infinity,-1,\n`,
  );
});

it('exports all series, also those of tables and native histograms', () => {
  const graph = asCsv([{ label: '', text: 'up', series: hosts(600), response }]);
  expect(graph.split('\n')[1]?.split(',')).toHaveLength(601);

  const series: Series[] = [
    { metric: { __name__: 'a' }, value: [0, '-2'] },
    { metric: { __name__: 'h' }, histogram: [0, { count: '3', sum: '4', buckets: [[0, '1', '2', '3']] }] },
  ];
  expect(asCsv([{ label: 'B', text: 'x', series }]).split('\n')).toEqual([
    'time,series,value',
    ...['a,-2', 'h count,3', 'h sum,4', 'h bucket 1 to 2,3'].map((row) => `${EPOCH},B: ${row}`),
    '',
  ]);
});

it('overlays queries, with an axis for a second unit', () => {
  const { data, options } = toGraph(
    [
      { label: 'A', text: 'used_bytes', series: hosts(3), response },
      { label: 'B', text: 'sum(lag_seconds)', series: [{ metric: {}, values: [[0, '2']] }], response },
    ],
    2,
  );
  expect(data.columns.map(({ name }) => name)).toEqual([
    'A: {host="0"}',
    'A: {host="1"}',
    'B: sum(lag_seconds) (right axis)',
  ]);
  expect(options.columns?.map(({ isRight }) => isRight)).toEqual([false, false, true]);
  expect([options.unit, options.right?.unit]).toEqual(['bytes', 's']);
});

it('offers valid queries for any name', () => {
  for (const name of ['up', 'queue.size', 'http.requests_total', 'größe "x"\\_bucket', 'sum', 'NaN', '2xx']) {
    const metric = describeMetric(name, {});
    const offered = [...suggestedQueries(metric), overview(metric, equalTo({ 'k8s.pod': 'a"\n' }), ['a.b'])];
    for (const { query } of offered) {
      const tree = parser.parse(expandTimeVariables(query, 60, { start: 0, end: 60 })).toString();
      expect(tree, query).not.toContain('⚠');
      expect(tree, query).toContain('VectorSelector');
    }
  }
});

it('graphs counters as rates and histograms as quantiles', () => {
  const metadata = {
    threads_count: [{ type: 'gauge', help: '', unit: '' }],
    lag: [{ type: 'histogram', help: '', unit: '' }],
  };
  const queryOf = (name: string) => overview(describeMetric(name, metadata), [], ['job']).query;
  expect(['threads_count', 'lag_count', 'lag_bucket', 'lag'].map(queryOf)).toEqual([
    'avg by (job) (threads_count)',
    'sum by (job) (rate(lag_count[$__rate_interval]))',
    'histogram_quantile(0.99, sum by (le, job) (rate(lag_bucket[$__rate_interval])))',
    'histogram_quantile(0.99, sum by (job) (rate(lag[$__rate_interval])))',
  ]);
});
