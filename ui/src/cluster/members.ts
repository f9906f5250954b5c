/** Filtering of the cluster's member table. */
import type { Member } from './status';

/** Returns the members whose name, zone, health or membership contains the text. "cell 3" selects a cell. */
export function filterMembers(members: Member[], filter: string): Member[] {
  const text = filter.trim().toLowerCase();
  return members.filter(
    ({ id, zone, state, standing, cell }) =>
      text === `cell ${cell}` ||
      [id, zone, state, standing].some((value) => value.toLowerCase().includes(text)),
  );
}
