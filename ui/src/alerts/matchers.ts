/** Parses and formats Alertmanager's matchers. Input is either read completely, or rejected. */
import type { SilenceMatcher } from '#api';
import { labelName, quote } from '../api/promql';
import type { Labels } from '../charts/series';

const QUOTED = /"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|`[^`]*`/s.source;
/** Text without quotes must not contain anything that could begin another matcher or a string. */
const BARE_NAME = /[^\s,{}=!~"'`“”„‘’]+/.source;
const BARE_VALUE = /(?!~)[^\s,{}="'`“”„‘’]+/.source;
const MATCHER = new RegExp(
  `(${QUOTED}|${BARE_NAME})\\s*(=~|!~|!=|=)\\s*(${QUOTED}|${BARE_VALUE})(?:[\\s,]+|$)`,
  'sy',
);
const ESCAPES: Record<string, string> = { n: '\n', '\\': '\\', '"': '"', "'": "'" };

/** As in Alertmanager, a backslash before any other character stays, so that `"10\.0"` works in a regex. */
function unquote(text: string): string {
  if (text.startsWith('`')) return text.slice(1, -1);
  if (!/^["']/.test(text)) return text;
  return text.slice(1, -1).replace(/\\(.)/gs, (sequence, letter: string) => ESCAPES[letter] ?? sequence);
}

/** Parses text such as `env=prod, instance=~"db-.*"`, with or without braces. Throws if any part is invalid. */
export function parseMatchers(input: string): SilenceMatcher[] {
  const text = (/^\{(.*)\}$/s.exec(input.trim())?.[1] ?? input).trim();
  const matchers: SilenceMatcher[] = [];
  for (let position = 0; position < text.length; position = MATCHER.lastIndex) {
    MATCHER.lastIndex = position;
    const [, name, operator, value] = MATCHER.exec(text) ?? [];
    if (!name || !operator || !value)
      throw new Error(
        `Cannot read ${text.slice(position)}. Write matchers such as env=prod, team!="data base" or instance=~"db-.*".`,
      );
    const kind = { isRegex: operator.endsWith('~'), isEqual: operator.startsWith('=') };
    matchers.push({ name: unquote(name), value: unquote(value), ...kind });
  }
  return matchers;
}

/** Parses the labels of an alert, such as `severity=critical team="data base"`. */
export function parseLabels(input: string): Labels {
  const labels = new Map<string, string>();
  for (const matcher of parseMatchers(input)) {
    if (matcher.isRegex || !matcher.isEqual)
      throw new Error(`${formatMatcher(matcher)} is not a label. Write labels as name=value.`);
    if (labels.has(matcher.name)) throw new Error(`Duplicate label name ${quote(matcher.name)}.`);
    labels.set(matcher.name, matcher.value);
  }
  return Object.fromEntries(labels);
}

export function formatMatcher({ name, value, isRegex, isEqual }: SilenceMatcher): string {
  const operator = isRegex ? (isEqual ? '=~' : '!~') : isEqual ? '=' : '!=';
  const escaped = value.replace(/["\\]/g, '\\$&').replaceAll('\n', '\\n');
  return `${labelName(name)}${operator}"${escaped}"`;
}

export const formatMatchers = (matchers: SilenceMatcher[]): string => matchers.map(formatMatcher).join(', ');

/** Returns the matchers for exactly these label values. */
export function matchersOf(labels: Labels): SilenceMatcher[] {
  return Object.entries(labels).map(([name, value]) => ({ name, value, isRegex: false, isEqual: true }));
}
