/** Tests of annotation queries. */
import { expect, it } from 'vitest';
import { annotationQueries, annotationsFromSeries } from './annotations';

it('creates an annotation where a series becomes non-zero', () => {
  const values = [10, 20, 30, 60, 70].map((time): [number, string] => [time, time === 10 ? '0' : '1']);
  const annotation = { name: 'Restarts', titleFormat: '{{instance}} restarted' };
  expect(annotationsFromSeries([{ metric: { instance: 'a' }, values }], 10, annotation)).toEqual([
    { time: 20, text: 'a restarted' },
    { time: 60, text: 'a restarted' },
  ]);
  expect(
    annotationsFromSeries([{ metric: {}, values: [[10, '1']] }], 10, { name: 'Restarts' })[0]?.text,
  ).toBe('Restarts');
});

it('skips built-in and disabled annotation queries', () => {
  const list = [
    { name: 'a', builtIn: 1 },
    { name: 'b', enable: false },
    { name: 'c', expr: 'up == 0' },
  ];
  expect(annotationQueries({ annotations: { list } }).map(({ name }) => name)).toEqual(['c']);
});
