import { expect, test } from 'vitest';
import { aggregateWithout, countBy } from './cardinality';

test('names cannot change the query', () => {
  expect(countBy('up', 'job')).toBe('count by (job) ({__name__="up"})');
  expect(countBy('a") or (b', 'http.route')).toBe('count by ("http.route") ({__name__="a\\") or (b"})');
});

test('rules fit the type of their metric', () => {
  expect(aggregateWithout('hits_total', 'user')).toContain('without: ["user"]\n    outputs: [total]');
  expect(aggregateWithout('queue_length', 'user')).toContain('outputs: [sum]');
});
