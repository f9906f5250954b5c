import { expect, test } from 'vitest';
import { countBy } from './cardinality';

test('names cannot change the query', () => {
  expect(countBy('up', 'job')).toBe('count by (job) ({__name__="up"})');
  expect(countBy('a") or (b', 'http.route')).toBe('count by ("http.route") ({__name__="a\\") or (b"})');
});
