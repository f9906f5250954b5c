import { afterEach, expect, test, vi } from 'vitest';
import { postWithConsent } from './expiry';

afterEach(() => vi.unstubAllGlobals());

const { posted } = vi.hoisted(() => ({ posted: [] as object[] }));

vi.mock('../api/client', () => {
  class ApiError extends Error {}
  async function post(_: string, change: { confirm?: string }) {
    posted.push(change);
    if (!change.confirm) throw new ApiError('samples would expire (err-saturn-samples-would-expire)');
    return { data: 'saved' };
  }
  return { ApiError, post };
});

test('a change that deletes samples is repeated only with consent', async () => {
  const change = { set: 'retention=2d' };
  vi.stubGlobal('confirm', () => false);
  expect(await postWithConsent('path', change)).toBeUndefined();

  vi.stubGlobal('confirm', () => true);
  expect(await postWithConsent('path', change)).toBe('saved');
  expect(posted).toEqual([change, change, { ...change, confirm: 'true' }]);
});
