/** Loads and searches the options of dashboard variables. */
import { get, post } from '../../api/client';
import { escapeRegex, matcher } from '../../api/promql';
import { expandQuery } from '../../api/query';
import { seriesName, type Series } from '../../charts/series';
import type { TimeRange } from '../../time.svelte';
import { encodeFilter, type Filter } from './filters';
import { asList, asObject, asStrings, describeOtherSource, regexOf, type VariableJson } from './grafana';
import { interpolate, type Variable, type VariableValues } from './variables';

/** Further options are found by searching on the server. */
const OPTIONS_MAX = 5000;

export type Options = Pick<Variable, 'options' | 'texts' | 'isTruncated' | 'isIncomplete'>;

/** Returns a variable's query, which Grafana stores as a string or inside an object. */
export function queryText(json: VariableJson): string {
  if (typeof json.query === 'string') return json.query;
  const { query } = asObject(json.query);
  return typeof query === 'string' ? query : (json.definition ?? '');
}

/** Parses a variable query, such as `label_values(up, job)`. */
export function parseVariableQuery(
  text: string,
): { kind: 'values' | 'metrics' | 'names' | 'result'; selector?: string; label?: string } | undefined {
  const values = /^label_values\(\s*(?:(.+),)?\s*([\w$.{}[\]:]+)\s*\)\s*$/s.exec(text);
  if (values) return { kind: 'values', selector: values[1]?.trim(), label: values[2] };
  const other = /^(metrics|label_names|query_result)\(\s*(.*?)\s*\)\s*$/s.exec(text);
  if (!other) return text.trim() ? { kind: 'result', selector: text } : undefined;
  const kinds = { metrics: 'metrics', label_names: 'names', query_result: 'result' } as const;
  return { kind: kinds[other[1] as keyof typeof kinds], selector: other[2] };
}

/** Runs a variable's query. Of label values and metric names, it returns only those that match `pattern`. */
async function runQuery(text: string, range: TimeRange, pattern?: string): Promise<Options> {
  const parsed = parseVariableQuery(text.trim());
  if (!parsed) return { options: [] };

  if (parsed.kind === 'result') {
    const query = await expandQuery(parsed.selector ?? '', 60, range);
    const response = await post<{ result: Series[] }>('api/v1/query', { query, time: range.end });
    const options = response.data.result.map(
      ({ metric, value }) => `${seriesName(metric)} ${value?.[1] ?? ''} ${(value?.[0] ?? 0) * 1000}`,
    );
    return { options, isIncomplete: response.isIncomplete };
  }

  const { kind, label = '__name__' } = parsed;
  let selector = parsed.selector || undefined;
  if (kind === 'metrics') selector = `{${matcher({ name: label, operator: '=~', value: selector ?? '.+' })}}`;
  if (pattern && kind !== 'names') {
    const { addMatchers } = await import('../../explore/syntax');
    const added = matcher({ name: label, operator: '=~', value: pattern });
    selector = selector ? addMatchers(selector, added) : `{${added}}`;
  }

  const path = kind === 'names' ? 'api/v1/labels' : `api/v1/label/${encodeURIComponent(label)}/values`;
  const parameters = { 'match[]': selector, start: range.start, end: range.end, limit: OPTIONS_MAX + 1 };
  const { data, isIncomplete } = await get<string[]>(path, parameters);
  return { options: data.slice(0, OPTIONS_MAX), isTruncated: data.length > OPTIONS_MAX, isIncomplete };
}

/**
 * Keeps the options that match the regular expression, reduced to its capture group if it has one. A group named
 * `text` is added to `texts`.
 */
export function filterOptions(options: string[], regex = '', texts = new Map<string, string>()): string[] {
  const pattern = regexOf(regex || '/^/');
  const matches = options.flatMap((option) => {
    const match = pattern.exec(option);
    if (!match) return [];
    const value = match.groups?.value ?? match[1] ?? option;
    if (match.groups?.text) texts.set(value, match.groups.text);
    return [value];
  });
  return [...new Set(matches)];
}

/** Sorts options by Grafana's numeric sort code. */
function sortOptions(options: string[], order = 0): string[] {
  if (order === 0) return options;
  const number = (text: string) => Number(/\d+(\.\d+)?/.exec(text)?.[0] ?? -1);
  const compare = [
    (a: string, b: string) => (a < b ? -1 : a > b ? 1 : 0),
    (a: string, b: string) => number(a) - number(b),
    (a: string, b: string) => a.toLowerCase().localeCompare(b.toLowerCase()),
    (a: string, b: string) => a.localeCompare(b, 'en', { numeric: true }),
  ][Math.floor((order - 1) / 2)];
  const all = options.toSorted(compare);
  return order % 2 === 0 ? all.reverse() : all;
}

/** Parses the options of a custom variable. `a, b : c` has the values `a` and `c`, and `b` is the text of `c`. */
function customOptions(list: string, texts: Map<string, string>): string[] {
  const values = list.split(/(?<!\\),/).map((option) => {
    const [text = '', value = text] = option
      .replace(/\\,/g, ',')
      .trim()
      .split(/\s+:\s+/);
    texts.set(value, text);
    return value;
  });
  return [...new Set(values)].filter(Boolean);
}

async function queriedOptions(
  json: VariableJson,
  values: VariableValues,
  range: TimeRange,
  pattern?: string,
): Promise<Options> {
  if (json.otherSource) throw new Error(describeOtherSource(json.otherSource));

  const found = await runQuery(interpolate(queryText(json), values), range, pattern);
  const texts = new Map<string, string>();
  const matching = filterOptions(found.options, interpolate(json.regex ?? '', values, 'regex'), texts);
  return { ...found, options: sortOptions(matching, json.sort), texts };
}

function listedOptions(json: VariableJson, values: VariableValues, texts: Map<string, string>): string[] {
  switch (json.type) {
    case 'custom':
      return customOptions(queryText(json), texts);
    case 'interval':
      return [...(json.auto ? ['auto'] : []), ...customOptions(queryText(json), texts)];
    case 'constant':
      return [interpolate(queryText(json), values, 'raw')];
    case 'textbox':
      return [asStrings(json.current?.value)[0] ?? queryText(json)];
    case 'datasource':
      return ['Saturn'];
    case 'adhoc':
      return asList(json.filters as Filter[]).map(encodeFilter);
    default:
      return asList(json.options).map(({ value }) => String(value));
  }
}

/** Loads the options of a variable. `values` are the variables before it. */
export async function loadOptions(
  json: VariableJson,
  values: VariableValues,
  range: TimeRange,
): Promise<Options> {
  if (json.type === 'query') return queriedOptions(json, values, range);

  const texts = new Map<string, string>();
  return { options: listedOptions(json, values, texts), texts };
}

/** Asks the server for the options of a query variable that contain a text, ignoring case. */
export function searchOptions(
  json: VariableJson,
  values: VariableValues,
  range: TimeRange,
  text: string,
): Promise<Options> {
  return queriedOptions(json, values, range, `.*(?i:${escapeRegex(text)}).*`);
}

/** Asks the server which of these values are options of a query variable. */
export async function findOptions(
  json: VariableJson,
  values: VariableValues,
  range: TimeRange,
  wanted: string[],
): Promise<string[]> {
  const exact = wanted.map(escapeRegex).join('|');
  // The variable's regular expression may take a part of each value.
  const { options } = await queriedOptions(json, values, range, json.regex ? `.*(${exact}).*` : exact);
  return wanted.filter((value) => options.includes(value));
}
