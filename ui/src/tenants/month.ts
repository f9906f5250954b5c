/** The calendar months of reports, which are named like `2026-12`. */
import type { TimeRange } from '../time.svelte';
import { fromWallClock, wallClock } from '../zone.svelte';

/** The current month in a zone, and those before it. */
export function recentMonths(count: number, now: number, zone: string): string[] {
  const today = wallClock(now, zone);
  const first = (back: number) => new Date(Date.UTC(today.getUTCFullYear(), today.getUTCMonth() - back));
  return Array.from({ length: count }, (_, back) => first(back).toISOString().slice(0, 7));
}

/** The current month ends now. Returns nothing for an invalid month, or one that has not begun. */
export function monthRange(month: string, now: number, zone: string): TimeRange | undefined {
  const first = new Date(`${month}-01T00:00:00Z`);
  const start = fromWallClock(first.getTime(), zone);
  const end = fromWallClock(Date.UTC(first.getUTCFullYear(), first.getUTCMonth() + 1), zone);
  return start < now ? { start, end: Math.min(end, now) } : undefined;
}

export const formatMonth = (month: string): string =>
  new Date(`${month}-01T00:00:00Z`).toLocaleDateString('en', {
    month: 'long',
    year: 'numeric',
    timeZone: 'UTC',
  });
