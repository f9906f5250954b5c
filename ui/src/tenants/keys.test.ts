import { expect, test } from 'vitest';
import { expiryWarning } from './keys';

test('a key has a warning from 14 days before it expires', () => {
  const warning = (hours: number) =>
    expiryWarning({ expires: new Date(hours * 3_600_000).toISOString() }, 0)?.text;
  expect([-1, 0.5, 72, 15 * 24].map(warning)).toEqual([
    'expired',
    'expires in 30 minutes',
    'expires in 3 days',
    undefined,
  ]);
  expect(expiryWarning({ expires: null })).toBeUndefined();
});
