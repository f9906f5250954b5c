import { expect, test } from 'vitest';
import { aggregateWithout, countBy, dropMetrics } from './cardinality';

test('names cannot change the query', () => {
  expect(countBy('up', 'job')).toBe('count by (job) ({__name__="up"})');
  expect(countBy('a") or (b', 'http.route')).toBe('count by ("http.route") ({__name__="a\\") or (b"})');
});

test('rules concern only the named metrics, and fit their type', () => {
  expect(dropMetrics(['a.b', 'c|d'])).toContain(String.raw`regex: "a\\.b|c\\|d"`);
  expect(aggregateWithout('hits_total', 'user')).toContain('without: ["user"]\n    outputs: [total]');
  expect(aggregateWithout('queue_length', 'user')).toContain('outputs: [sum]');
});
