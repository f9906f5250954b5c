import { expect, test } from 'vitest';
import type { MemberReport } from '#api';
import { filterMembers } from './members';

test('members are filtered by name, zone, health and cell', () => {
  const members = Array.from({ length: 99 }, (_, index) => ({
    id: `node-${index}`,
    zone: `Zone-${index % 3}`,
    cell: 1 + Math.floor(index / 3),
    state: index === 7 ? 'down' : 'alive',
    standing: 'active',
  })) as MemberReport[];
  const counts = ['', 'node-98', ' zone-1 ', 'down', 'cell 3'].map(
    (text) => filterMembers(members, text).length,
  );
  expect(counts).toEqual([99, 1, 33, 1, 3]);
});
