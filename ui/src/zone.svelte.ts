/** The time zone in which times are shown and entered. */

import { route, updateQuery } from './router.svelte';

const STORAGE_KEY = 'saturn.zone';

let stored = $state(localStorage.getItem(STORAGE_KEY) ?? '');
const formats = new Map<string, Intl.DateTimeFormat | undefined>();

/** Returns a format for the numeric fields of a time, or nothing if the zone is unknown. */
function formatOf(timeZone: string): Intl.DateTimeFormat | undefined {
  if (!formats.has(timeZone)) {
    const fields = ['year', 'month', 'day', 'hour', 'minute', 'second'].map((field) => [field, 'numeric']);
    try {
      formats.set(
        timeZone,
        new Intl.DateTimeFormat('en-US', { ...Object.fromEntries(fields), hourCycle: 'h23', timeZone }),
      );
    } catch {
      formats.set(timeZone, undefined);
    }
  }
  return formats.get(timeZone);
}

/** The zone from the URL, or else the one that the user selected. Empty for the browser's zone. */
export function timeZone(): string {
  const zone = route.query.get('tz') ?? stored;
  return zone && formatOf(zone) ? zone : '';
}

export function selectTimeZone(zone: string): void {
  stored = zone;
  localStorage.setItem(STORAGE_KEY, zone);
  updateQuery({ tz: zone });
}

/** Returns a date whose UTC fields are what clocks in the zone show at a time. */
export function wallClock(seconds: number, zone = timeZone()): Date {
  const date = new Date(seconds * 1000);
  const format = zone && !Number.isNaN(date.getTime()) && formatOf(zone);
  if (!format) return new Date(date.getTime() - date.getTimezoneOffset() * 60_000);
  const parts = format.formatToParts(date);
  const field = (name: string) => Number(parts.find(({ type }) => type === name)?.value);
  return new Date(
    Date.UTC(
      field('year'),
      field('month') - 1,
      field('day'),
      field('hour'),
      field('minute'),
      field('second'),
    ),
  );
}

/** Reverses `wallClock`, from the milliseconds of its result to Unix seconds. */
export function fromWallClock(wallMs: number, zone = timeZone()): number {
  const correct = (seconds: number) => seconds - (wallClock(seconds, zone).getTime() - wallMs) / 1000;
  // The second step matters near a change to or from daylight saving time.
  return correct(correct(wallMs / 1000));
}
