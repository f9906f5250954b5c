import { expect, test, vi } from 'vitest';
import { toColumns } from '../charts/series';
import { queryRange, withOriginalPosition } from './query';

vi.mock('./client', () => ({
  ApiError: class extends Error {},
  /** `old` has a sample at every step, and `new` only after 125 s. */
  async post(_: string, { start, end, step }: { start: number; end: number; step: number }) {
    const times = Array.from({ length: (end - start) / step + 1 }, (_, index) => start + index * step);
    const series = (name: string, from: number) => ({
      metric: { name },
      values: times.filter((time) => time >= from).map((time) => [time, String(time)]),
    });
    const result = [series('old', 0), series('new', 125)].filter(({ values }) => values.length);
    return { data: { result }, warnings: [] };
  },
}));

async function columns(query: string, start: number, end: number) {
  const { data, times } = await queryRange(query, { start, end }, 60);
  return toColumns(data.result, times, []).columns.map(({ values }) => values);
}

test('a range query has aligned steps, and ends at the end of its range', async () => {
  expect(await columns('x', 10, 130.5)).toEqual([
    [60, 120, 130.5],
    [null, null, 130.5],
  ]);
  expect(await columns('x', 10, 120)).toEqual([[60, 120]]);
  expect(await columns('x', 70, 100)).toEqual([[100]]);
  expect(await columns('x - x @ start()', 10, 100)).toEqual([[40, 100]]);
});

test('an error has its position in the query as written', () => {
  const query = 'rate(x[$__rate_interval]) +* y[$__range]';
  const at = (column: number) => withOriginalPosition(`1:${column}: parse error`, query, () => '1m');
  expect([at(6), at('rate(x[1m]) +*'.length)]).toEqual([
    '1:6: parse error',
    `1:${query.indexOf('*') + 1}: parse error`,
  ]);
});
