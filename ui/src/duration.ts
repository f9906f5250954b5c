/** Parses and formats durations. */

/** The length of each unit. */
export const SECONDS: Record<string, number> = {
  s: 1,
  m: 60,
  h: 3600,
  d: 86_400,
  w: 604_800,
  M: 2_592_000,
  y: 31_536_000,
};

/** Parses a duration such as `1m30s` into seconds. */
export function parseDuration(text: string): number | undefined {
  const parts = [...text.matchAll(/(\d+(?:\.\d+)?)(ms|[smhdwy])/g)];
  if (parts.map((part) => part[0]).join('') !== text || text === '') return undefined;
  const seconds = (unit: string) => (unit === 'ms' ? 0.001 : (SECONDS[unit] ?? 0));
  return parts.reduce((sum, [, count, unit]) => sum + Number(count) * seconds(unit ?? 's'), 0);
}

/** Parses a duration that a user has entered into seconds, as `saturnctl` does. Throws if it is invalid. */
export function readDuration(input: string, { allowsZero = false } = {}): number {
  const text = input.trim();
  const isValid = /^(\d+y)?(\d+w)?(\d+d)?(\d+h)?(\d+m)?(\d+s)?(\d+ms)?$/.test(text);
  const seconds = text === '0' ? 0 : isValid ? parseDuration(text) : undefined;
  if (seconds === undefined || (seconds === 0 && !allowsZero))
    throw new Error('Enter a duration such as 30s, 5m, 1h30m or 7d.');
  return seconds;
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
