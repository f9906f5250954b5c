import { expect, test } from 'vitest';
import { describeState, worstFirst } from './missing';
import type { MissingRange } from './status';

test('ranges that need an operator come first, with their reason', () => {
  const ranges = [
    { state: 'fetching', windowsLeft: 12 },
    { state: 'waiting', reason: 'cannot copy from b' },
    { state: 'fetching', windowsLeft: null },
    { state: 'no_source', reason: 'no replica is intact' },
  ] as MissingRange[];
  expect(worstFirst(ranges).map(describeState)).toEqual([
    'no source: no replica is intact',
    'waiting: cannot copy from b',
    'fetching, 12 windows left',
    'fetching',
  ]);
});
