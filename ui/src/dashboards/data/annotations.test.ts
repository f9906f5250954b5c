import { expect, it } from 'vitest';
import { annotationsOf, marksOf } from './annotations';

it('marks where something begins', () => {
  const values = [10, 20, 30, 60, 70].map((time): [number, string] => [time, time === 10 ? '0' : '1']);
  const annotation = { name: 'Restarts', titleFormat: '{{instance}} restarted' };
  expect(marksOf([{ metric: { instance: 'a' }, values }], 10, annotation)).toEqual([
    { time: 20, text: 'a restarted' },
    { time: 60, text: 'a restarted' },
  ]);
  expect(marksOf([{ metric: {}, values: [[10, '1']] }], 10, { name: 'Restarts' })[0]?.text).toBe('Restarts');
});

it('leaves out what is switched off', () => {
  const list = [
    { name: 'a', builtIn: 1 },
    { name: 'b', enable: false },
    { name: 'c', expr: 'up == 0' },
  ];
  expect(annotationsOf({ annotations: { list } }).map(({ name }) => name)).toEqual(['c']);
});
