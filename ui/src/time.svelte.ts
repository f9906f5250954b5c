/** The selected time range, and helpers to parse and format times and durations. */
import { updateQuery, route } from './router.svelte';
import { fromWallClock, wallClock } from './zone.svelte';

export interface TimeRange {
  /** Unix time in seconds. */
  start: number;
  end: number;
}

const SECONDS: Record<string, number> = {
  s: 1,
  m: 60,
  h: 3600,
  d: 86_400,
  w: 604_800,
  M: 2_592_000,
  y: 31_536_000,
};
export const DEFAULT_FROM = 'now-1h';

/** Parses `now`, `now-15m`, `now/d`, Unix milliseconds or a date. Returns Unix seconds. */
export function parseTime(text: string, now = Date.now() / 1000): number | undefined {
  const relative = /^now(?:([+-])(\d+)([smhdwMy]))?(?:\/([smhdwMy]))?$/.exec(text);
  if (relative) {
    const [, sign, count, unit, rounded] = relative;
    const moved = now + (sign === '-' ? -1 : 1) * Number(count ?? 0) * (SECONDS[unit ?? 's'] ?? 0);
    return rounded ? startOf(rounded, moved) : moved;
  }
  if (/^\d{10,}$/.test(text)) return Number(text) / 1000;
  const [, day, clock = '00:00'] =
    /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d)?))?$/.exec(text.trim()) ?? [];
  const time = Date.parse(day ? `${day}T${clock}Z` : text);
  if (Number.isNaN(time)) return undefined;
  return day ? fromWallClock(time) : time / 1000;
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

/** Parses a duration such as `1m30s` into seconds. */
export function parseDuration(text: string): number | undefined {
  const parts = [...text.matchAll(/(\d+(?:\.\d+)?)(ms|[smhdwy])/g)];
  if (parts.map((part) => part[0]).join('') !== text || text === '') return undefined;
  const seconds = (unit: string) => (unit === 'ms' ? 0.001 : (SECONDS[unit] ?? 0));
  return parts.reduce((sum, [, count, unit]) => sum + Number(count) * seconds(unit ?? 's'), 0);
}

/** Formats a duration, such as `1h30m`. */
export function formatDuration(seconds: number): string {
  if (seconds < 1) return `${Math.round(seconds * 1000)}ms`;
  let rest = Math.round(seconds);
  let text = '';
  for (const unit of ['d', 'h', 'm', 's']) {
    const size = SECONDS[unit] ?? 1;
    if (rest >= size) text += `${Math.floor(rest / size)}${unit}`;
    rest %= size;
  }
  return text;
}

let now = $state(Date.now() / 1000);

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
    const [start, end] = [parseTime(this.from, now) ?? now - 3600, parseTime(this.to, now) ?? now];
    return { start, end: Math.max(end, start + 1) };
  },
};

/** Updates the current time, which moves relative ranges forward. */
export function tick(): void {
  now = Date.now() / 1000;
}

// Navigating to another page shows current data.
addEventListener('hashchange', tick);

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
  const seconds = now - (typeof time === 'number' ? time : Date.parse(time) / 1000);
  if (seconds < 1) return 'now';
  const unit = ['y', 'd', 'h', 'm', 's'].find((unit) => seconds >= (SECONDS[unit] ?? 1)) ?? 's';
  return `${Math.floor(seconds / (SECONDS[unit] ?? 1))}${unit}`;
}

/** Calls `action` periodically while the page is visible. Returns a function that stops polling. */
export function poll(action: () => unknown, intervalMs: number): () => void {
  const timer = setInterval(() => document.hidden || void action(), intervalMs);
  return () => clearInterval(timer);
}
