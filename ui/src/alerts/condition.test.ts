import { expect, test } from 'vitest';
import { anomalyCondition, joinCondition, splitCondition } from './condition';

test.each([
  ['sum(a) / sum(b)', 'sum(a) / sum(b) > 100'],
  ['sum(a) or vector(0)', '(sum(a) or vector(0)) > 100'],
  ['a unless b > 3', '(a unless b > 3) > 100'],
  ['a # errors', 'a > 100'],
  ['rate(a[$__rate_interval]) > -1e3', 'rate(a[$__rate_interval]) > 100'],
  ['a > bool 3', 'a > bool 3 > 100'],
])('the threshold applies to all of %s', (query, expression) => {
  expect(joinCondition({ ...splitCondition(query), operator: '>', threshold: '100' })).toBe(expression);
});

test('a comparison of the whole query supplies the threshold', () => {
  expect(splitCondition('a / b <= 0.5')).toEqual({ operand: 'a / b', operator: '<=', threshold: '0.5' });
});

test.each(['0,5', '5%', '010 or x', '5m', ''])('the threshold %s is rejected', (threshold) => {
  expect(() => joinCondition({ operand: 'a', operator: '>', threshold })).toThrow('not a number');
});

test.each(['sum(a) / sum(b)', 'sum(a) / sum(b) > 3', 'sum(a) / sum(b) # errors'])(
  'an anomaly rule scores the values of %s',
  (query) => {
    const expression = anomalyCondition(splitCondition(query).operand, { mode: 'recent', deviations: ' 5 ' });
    expect(expression).toBe('anomaly_score(sum(a) / sum(b), "recent", 5) > 1');
  },
);

test.each(['0', '-1', '4,5', '4) or (x', ''])('the tolerance %s is rejected', (deviations) => {
  expect(() => anomalyCondition('a', { mode: 'weekly', deviations })).toThrow('Invalid tolerance');
});
