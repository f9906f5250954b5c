/** Writes names, strings and selectors in PromQL syntax. Names and values may contain any character. */

export interface Matcher {
  name: string;
  operator: '=' | '!=' | '=~' | '!~';
  value: string;
}

/** The words that PromQL does not always read as a metric name. */
const KEYWORDS = new Set(
  `and or unless atan2 sum avg count min max group stddev stdvar topk bottomk count_values quantile limitk
  limit_ratio offset by without on ignoring group_left group_right bool start end step range anchored smoothed
  fill fill_left fill_right inf nan`.split(/\s+/),
);

/** Returns a string literal. JSON's escape sequences are also PromQL's. */
export const quote = (text: string): string => JSON.stringify(text);

/** Returns a label name, with quotes if it needs them. */
export function labelName(name: string): string {
  return /^[a-zA-Z_]\w*$/.test(name) && !/^(inf|nan)$/i.test(name) ? name : quote(name);
}

/** Returns whether a metric name can be written without quotes and braces. */
export function isPlainMetricName(name: string): boolean {
  return /^[a-zA-Z_:][\w:]*$/.test(name) && !KEYWORDS.has(name.toLowerCase());
}

export const matcher = ({ name, operator, value }: Matcher): string =>
  `${labelName(name)}${operator}${quote(value)}`;

/** Returns the matchers for exactly these label values. */
export function equalTo(labels: Record<string, string>): Matcher[] {
  return Object.entries(labels).map(([name, value]) => ({ name, operator: '=', value }));
}

/** Returns a selector, such as `up{job="a"}` or `{"queue.size", job="a"}`. The metric name may be empty. */
export function selector(metric: string, matchers: Matcher[] = []): string {
  const parts = matchers.map(matcher);
  if (isPlainMetricName(metric)) return parts.length ? `${metric}{${parts.join(', ')}}` : metric;
  if (metric) parts.unshift(quote(metric));
  return `{${parts.join(', ')}}`;
}

/** Returns the `by` clause of an aggregation. */
export const grouping = (names: string[]): string => `by (${names.map(labelName).join(', ')})`;

/** Returns a regular expression that matches exactly this text. */
export const escapeRegex = (text: string): string => text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&');
