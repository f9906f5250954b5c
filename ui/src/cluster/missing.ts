/** Ordering and descriptions of missing ranges. */
import type { MissingRangeReport } from '#api';

const SEVERITY: Record<MissingRangeReport['state'], number> = { fetching: 0, waiting: 1, no_source: 2 };

/** Puts the ranges that need an operator first, and keeps the order otherwise. */
export function worstFirst(ranges: MissingRangeReport[]): MissingRangeReport[] {
  return ranges.toSorted((a, b) => SEVERITY[b.state] - SEVERITY[a.state]);
}

/** The state of a range, with its progress or its reason. */
export function describeState({ state, reason, windowsLeft }: MissingRangeReport): string {
  if (state !== 'fetching') return `${state.replace('_', ' ')}: ${reason ?? ''}`;
  if (!windowsLeft) return 'fetching';
  return `fetching, ${windowsLeft} ${windowsLeft === 1 ? 'window' : 'windows'} left`;
}
