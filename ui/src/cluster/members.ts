/** Filtering of the cluster's member table. */
import type { MemberReport } from '#api';

/** Returns the members whose name, zone, health or membership contains the text. "cell 3" selects a cell. */
export function filterMembers(members: MemberReport[], filter: string): MemberReport[] {
  const text = filter.trim().toLowerCase();
  return members.filter(
    ({ id, zone, state, standing, cell }) =>
      text === `cell ${cell}` ||
      [id, zone, state, standing].some((value) => value.toLowerCase().includes(text)),
  );
}
