import { expect, test } from 'vitest';
import type { MissingRangeReport } from '#api';
import { describeState, worstFirst } from './missing';

const range: MissingRangeReport = {
  shard: 0,
  node: 'a',
  startMs: null,
  endMs: null,
  cause: 'corruption',
  state: 'fetching',
  reason: null,
  windowsLeft: null,
};

test('ranges that need an operator come first, with their reason', () => {
  const ranges: MissingRangeReport[] = [
    { ...range, windowsLeft: 12 },
    { ...range, state: 'waiting', reason: 'cannot copy from b' },
    range,
    { ...range, state: 'no_source', reason: 'no replica is intact' },
  ];
  expect(worstFirst(ranges).map(describeState)).toEqual([
    'no source: no replica is intact',
    'waiting: cannot copy from b',
    'fetching, 12 windows left',
    'fetching',
  ]);
});
