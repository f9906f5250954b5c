/** Tests the bounds of calendar months. */
import { expect, test } from 'vitest';
import { monthRange, recentMonths } from './month';

const seconds = (time: string) => Date.parse(time) / 1000;
const NOW = seconds('2026-10-31T23:30:00Z');

test('a month follows its time zone, and ends now at the latest', () => {
  expect(monthRange('2026-10', NOW, 'Europe/Berlin')).toEqual({
    start: seconds('2026-09-30T22:00:00Z'),
    end: seconds('2026-10-31T23:00:00Z'),
  });
  expect(monthRange('2026-10', NOW, 'UTC')).toEqual({ start: seconds('2026-10-01T00:00:00Z'), end: NOW });
  expect(monthRange('2026-11', NOW, 'UTC')).toBeUndefined();
  expect(monthRange('2026-13', NOW, 'UTC')).toBeUndefined();
  expect(recentMonths(12, NOW, 'Europe/Berlin').filter((_, at) => at % 11 === 0)).toEqual([
    '2026-11',
    '2025-12',
  ]);
});
