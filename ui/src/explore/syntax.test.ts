/** Tests the analysis of queries, and the CSV export. */
import { expect, it } from 'vitest';
import { asCsv } from './share';
import { addMatchers, explain, type Expression, metricNames } from './syntax';

const QUERY =
  'sum by (job) (rate(errors{code="5{x}"}[$__rate_interval] offset 1h)) / on (job) (up{} > 0) or {a="b"} or total';

it('adds matchers to every selector and to nothing else', () => {
  expect(addMatchers(QUERY, 'x="y"')).toBe(
    'sum by (job) (rate(errors{x="y", code="5{x}"}[$__rate_interval] offset 1h)) / on (job) (up{x="y"} > 0) or {x="y", a="b"} or total{x="y"}',
  );
  expect(metricNames(QUERY).map(({ name }) => name)).toEqual(['errors', 'up', 'total']);
});

it('explains a query as a tree', () => {
  const flatten = ({ text, isCountable, children }: Expression): unknown[] => [
    [text, isCountable],
    ...children.flatMap(flatten),
  ];
  const tree = explain('sum by (job) (rate(a[5m])) > (1)')!;
  expect(flatten(tree).slice(1)).toEqual([
    ['sum by (job) (rate(a[5m]))', true],
    ['rate(a[5m])', true],
    ['a[5m]', false],
    ['a', true],
    ['1', false],
  ]);
  expect(tree.children[0]?.description).toBe('Aggregates with sum, in groups by (job).');
});

it('exports no CSV cell that a spreadsheet takes for a formula', () => {
  const columns = ['=1+1', '@a,b', '-x', '\t=1', 'up'].map((name, index) => ({
    name,
    labels: {},
    values: [index ? -1 : -Infinity],
  }));
  expect(asCsv({ times: [0], columns })).toBe(
    `time,'=1+1,"'@a,b",'-x,'\t=1,up\n1970-01-01T00:00:00.000Z,'-Infinity,-1,-1,-1,-1\n`,
  );
});
