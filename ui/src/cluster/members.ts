/** The texts and the filter of the cluster's member table. */
import type { MemberReport } from '#api';

export const membershipOf = ({ standing, isDrained }: MemberReport): string =>
  isDrained ? 'drained' : standing;

/** Returns the members whose name, zone, health or membership contains the text. "cell 3" selects a cell. */
export function filterMembers(members: MemberReport[], filter: string): MemberReport[] {
  const text = filter.trim().toLowerCase();
  return members.filter(
    (member) =>
      text === `cell ${member.cell}` ||
      [member.id, member.zone, member.state, membershipOf(member)].some((value) =>
        value.toLowerCase().includes(text),
      ),
  );
}
