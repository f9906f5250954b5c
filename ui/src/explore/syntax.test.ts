/** Tests the analysis of queries. */
import { expect, it } from 'vitest';
import {
  addMatchers,
  checkSyntax,
  explain,
  type Expression,
  metricNames,
  rateSelectors,
  renameMetric,
} from './syntax';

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

it('finds the selectors whose window depends on the scrape interval', () => {
  const query =
    'rate({"a.b"}[${__rate_interval}]) / rate(c[5m]) + max_over_time((d + e{f="g"})[$__rate_interval:])';
  expect(rateSelectors(query)).toEqual(['{"a.b"}', 'd', 'e{f="g"}']);
  expect(rateSelectors(QUERY)).toEqual(['errors{code="5{x}"}']);
});

it('renames a metric, with quotes where the name needs them', () => {
  const rename = (query: string, name: string) => renameMetric(query, metricNames(query)[0]!.from, name);
  expect(rename('sum(a{b="c"})', 'x')).toBe('sum(x{b="c"})');
  expect(rename('sum(a{b="c"})', 'x.y')).toBe('sum({"x.y", b="c"})');
  expect(rename('rate(a{}[5m])', 'x.y')).toBe('rate({"x.y"}[5m])');
  expect(rename('{"a.b", c="d"}', 'x.y')).toBe('{"x.y", c="d"}');
});

it('underlines the first syntax error, also beside variables and macros', () => {
  const marked = (query: string) => {
    const { error } = checkSyntax(query);
    return error && query.slice(error.from, error.to);
  };
  expect(['sum(up) +* 3', 'rate(x{a="$b"}[$__rate_interval]) +* 3 / $c', 'sum(up'].map(marked)).toEqual([
    '*',
    '*',
    'p',
  ]);
  const valid = ['sum by ($by) (x{$filter} offset $d)', 'anomaly_score(x[${r}:]) > 1', 'x $operator 3', ''];
  expect(valid.flatMap((query) => marked(query) ?? [])).toEqual([]);
});
