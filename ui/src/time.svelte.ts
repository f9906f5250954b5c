/** The selected time range, and helpers to parse and format times and durations. */
import { untrack } from 'svelte';
import { parseDuration, SECONDS } from './duration';
import { updateQuery, route } from './router.svelte';
import { fromWallClock, wallClock } from './zone.svelte';

export { formatDuration, parseDuration } from './duration';

export interface TimeRange {
  /** Unix time in seconds. */
  start: number;
  end: number;
}

export const DEFAULT_FROM = 'now-1h';

/**
 * Parses `now`, `now-15m`, `now/d`, Unix milliseconds or a date. Returns Unix seconds. As the end of a range,
 * `now/d` is the last moment of the day.
 */
export function parseTime(
  text: string,
  now = Date.now() / 1000,
  edge: 'start' | 'end' = 'start',
): number | undefined {
  const relative = /^now(?:([+-]\d+)([smhdwMy]))?(?:\/([smhdwMy]))?$/.exec(text);
  if (relative) {
    const [, count = 0, unit = 's', rounded] = relative;
    if (!rounded) return now + Number(count) * (SECONDS[unit] ?? 0);

    const start = startOf(rounded, shift(now, Number(count), unit));
    return edge === 'start' ? start : shift(start, 1, rounded) - 0.001;
  }
  if (/^\d{10,}$/.test(text)) return Number(text) / 1000;
  return parseDate(text.trim());
}

/** Accepts only dates that begin with the year, because browsers guess the order and the time zone of any other. */
function parseDate(text: string): number | undefined {
  const parts = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d?)(:\d\d(?::\d\d(?:\.\d+)?)?) ?(Z|[+-]\d\d:\d\d)?)?$/.exec(
    text,
  );
  if (!parts) return undefined;

  const [, day = '', hour = '0', minutes = ':00', offset] = parts;
  const time = Date.parse(`${day}T${hour.padStart(2, '0')}${minutes}${offset ?? 'Z'}`);
  // A browser takes 30 February for a day in March.
  if (Number.isNaN(time) || !new Date(day).toISOString().startsWith(day)) return undefined;
  return offset ? time / 1000 : fromWallClock(time);
}

/** Moves a time by the calendar of the selected time zone, in which days and months differ in length. */
function shift(time: number, count: number, unit: string): number {
  const seconds = count * (SECONDS[unit] ?? 0);
  if ('smh'.includes(unit)) return time + seconds;

  const date = wallClock(time);
  if ('dw'.includes(unit)) return fromWallClock(date.getTime() + seconds * 1000);

  const day = date.getUTCDate();
  date.setUTCMonth(date.getUTCMonth() + (unit === 'y' ? 12 * count : count));
  // A day that the month lacks becomes its last day.
  if (date.getUTCDate() !== day) date.setUTCDate(0);
  return fromWallClock(date.getTime());
}

/** Rounds a time down to the start of its day, month or other unit, in the selected time zone. */
function startOf(unit: string, time: number): number {
  const date = wallClock(time);
  const [year, month, day] = [date.getUTCFullYear(), date.getUTCMonth(), date.getUTCDate()];
  if (unit === 'y') return fromWallClock(Date.UTC(year, 0));
  if (unit === 'M') return fromWallClock(Date.UTC(year, month));
  if (unit === 'w') return fromWallClock(Date.UTC(year, month, day - ((date.getUTCDay() + 6) % 7)));
  if (unit === 'd') return fromWallClock(Date.UTC(year, month, day));
  const seconds = SECONDS[unit] ?? 1;
  return Math.floor(time / seconds) * seconds;
}

let ticks = $state(0);
/** The time of the last refresh or change of the URL, so that every action shows current data. */
const now = $derived.by(() => {
  void [ticks, route.query];
  return Date.now() / 1000;
});

export const time = {
  get from() {
    return route.query.get('from') ?? DEFAULT_FROM;
  },
  get to() {
    return route.query.get('to') ?? 'now';
  },
  /** Refresh interval in seconds, or 0 if automatic refresh is off. */
  get refresh() {
    return parseDuration(route.query.get('refresh') ?? '') ?? 0;
  },
  get range(): TimeRange {
    const start = parseTime(this.from, now) ?? now - 3600;
    const end = parseTime(this.to, now, 'end') ?? now;
    return { start, end: Math.max(end, start + 1) };
  },
  /** The URL parameters that pass the time range on to another page. */
  get parameters(): Record<string, string | undefined> {
    return Object.fromEntries(['from', 'to', 'tz'].map((name) => [name, route.query.get(name) ?? undefined]));
  },
  /** Whether `range` is the range that the URL asks for. */
  get isValid() {
    return (parseTime(this.from, now) ?? NaN) <= (parseTime(this.to, now, 'end') ?? NaN);
  },
};

/** Updates the current time, which moves relative ranges forward. */
export function tick(): void {
  ticks = untrack(() => ticks) + 1;
}

export function setRange(from: string, to: string): void {
  tick();
  updateQuery({ from, to: to === 'now' ? undefined : to }, true);
}

/** Sets the time range to a selection from a graph. */
export function zoom({ start, end }: TimeRange): void {
  setRange(new Date(start * 1000).toISOString(), new Date(end * 1000).toISOString());
}

/** Formats a time as `YYYY-MM-DD hh:mm:ss` in the selected time zone. */
export function localTime(seconds: number, separator = ' '): string {
  const date = wallClock(seconds);
  return Number.isNaN(date.getTime())
    ? String(seconds)
    : date.toISOString().slice(0, -5).replace('T', separator);
}

/** Formats the time elapsed since `time` in its largest unit, such as `5m`. */
export function ago(time: string | number): string {
  // Pages that poll do not move `now`.
  const seconds =
    Math.max(now, Date.now() / 1000) - (typeof time === 'number' ? time : Date.parse(time) / 1000);
  if (seconds < 1) return 'now';
  const unit = ['y', 'd', 'h', 'm', 's'].find((unit) => seconds >= (SECONDS[unit] ?? 1)) ?? 's';
  return `${Math.floor(seconds / (SECONDS[unit] ?? 1))}${unit}`;
}

/** Like `ago`, but for a sentence: `5m ago` or `just now`. */
export function timeAgo(time: string | number): string {
  const elapsed = ago(time);
  return elapsed === 'now' ? 'just now' : `${elapsed} ago`;
}

/** Calls `action` periodically while the page is visible. Returns a function that stops polling. */
export function poll(action: () => unknown, intervalMs: number): () => void {
  const timer = setInterval(() => document.hidden || void action(), intervalMs);
  return () => clearInterval(timer);
}
