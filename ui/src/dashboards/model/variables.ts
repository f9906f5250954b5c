/** Dashboard variables: resolves their options and interpolates them into queries. */
import { describeError, get, post } from '../../api/client';
import { expandTimeVariables, stepFor } from '../../api/query';
import { seriesName, type Series } from '../../charts/series';
import { formatDuration, parseDuration, type TimeRange } from '../../time.svelte';
import { encodeFilter, type Filter } from './filters';
import { asList, asObject, escapeRegex, regexOf, type VariableJson } from './grafana';

/** The value of the "All" option. */
export const ALL = '$__all';
const OPTIONS_MAX = 5000;

export interface Variable {
  json: VariableJson;
  options: string[];
  selected: string[];
  /** The display texts of the options that have one. */
  texts?: Map<string, string>;
  /** The duration that the option `auto` of an interval variable stands for. */
  auto?: string;
  /** The reason why the options could not be loaded. */
  error?: string;
}

export type VariableValues = Record<string, Variable>;

/** Escapes a value for a quoted PromQL string. */
const escapeQuoted = (text: string) => text.replace(/\\/g, '\\\\').replace(/"/g, '\\"');
const escapeQuotedRegex = (text: string) => escapeRegex(text).replace(/\\/g, '\\\\').replace(/"/g, '\\"');

/** Formats a variable's value. The format `query` escapes it for a quoted PromQL string. */
function formatVariable(variable: Variable, format: string): string {
  const { json, options, selected } = variable;
  const isAll = selected.includes(ALL);
  if (format === 'queryparam')
    return selected.map((value) => `var-${json.name}=${encodeURIComponent(value)}`).join('&');
  if (isAll && format === 'text') return 'All';
  if (isAll && json.allValue) return json.allValue;
  const listed = isAll ? options : selected;
  const values = listed.map((value) => (value === 'auto' && variable.auto) || value);
  const [first = ''] = values;
  switch (format) {
    case 'query': {
      if (!json.multi && !json.includeAll)
        return json.type === 'query' || json.type === 'custom' ? escapeQuoted(first) : first;
      return values.length === 1 ? escapeQuotedRegex(first) : `(${values.map(escapeQuotedRegex).join('|')})`;
    }
    case 'regex':
      return values.length === 1 ? escapeRegex(first) : `(${values.map(escapeRegex).join('|')})`;
    case 'pipe':
      return values.join('|');
    case 'raw':
    case 'csv':
      return values.join(',');
    case 'glob':
      return values.length === 1 ? first : `{${values.join(',')}}`;
    case 'json':
      return JSON.stringify(values.length === 1 ? first : values);
    case 'doublequote':
      return values.map((value) => JSON.stringify(value)).join(',');
    case 'singlequote':
    case 'sqlstring':
      return values.map((value) => `'${value}'`).join(',');
    case 'percentencode':
      return values.map(encodeURIComponent).join(',');
    default:
      return values.map((value) => variable.texts?.get(value) ?? value).join(' + ');
  }
}

/** Replaces `$name`, `${name:format}` and `[[name]]`. Unknown names are left unchanged. */
export function interpolate(text: string, values: VariableValues, format = 'query'): string {
  return text.replace(
    /\$(\w+)|\$\{(\w+)(?:\.[^:}]+)?(?::(\w+))?\}|\[\[(\w+?)(?::(\w+))?\]\]/g,
    (
      match,
      plain?: string,
      braced?: string,
      bracedFormat?: string,
      legacy?: string,
      legacyFormat?: string,
    ) => {
      const variable = values[plain ?? braced ?? legacy ?? ''];
      return variable ? formatVariable(variable, bracedFormat ?? legacyFormat ?? format) : match;
    },
  );
}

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

async function optionsOfQuery(
  json: VariableJson,
  values: VariableValues,
  range: TimeRange,
): Promise<string[]> {
  const parsed = parseVariableQuery(interpolate(queryText(json), values).trim());
  if (!parsed) return [];
  const { kind, selector, label } = parsed;
  const bounds = { start: range.start, end: range.end, limit: OPTIONS_MAX };
  if (kind === 'values') {
    const match = selector ? { 'match[]': selector } : {};
    return (
      await get<string[]>(`api/v1/label/${encodeURIComponent(label ?? '')}/values`, { ...match, ...bounds })
    ).data;
  }
  if (kind === 'metrics') {
    const match = `{__name__=~${JSON.stringify(selector || '.+')}}`;
    return (await get<string[]>('api/v1/label/__name__/values', { 'match[]': match, ...bounds })).data;
  }
  if (kind === 'names')
    return (await get<string[]>('api/v1/labels', { 'match[]': selector || undefined, ...bounds })).data;
  const query = expandTimeVariables(selector ?? '', 60, range);
  const { data } = await post<{ result: Series[] }>('api/v1/query', { query, time: range.end });
  return data.result.map(
    ({ metric, value }) => `${seriesName(metric)} ${value?.[1] ?? ''} ${(value?.[0] ?? 0) * 1000}`,
  );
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

async function optionsOf(
  json: VariableJson,
  values: VariableValues,
  range: TimeRange,
  texts: Map<string, string>,
): Promise<string[]> {
  switch (json.type) {
    case 'query': {
      const all = await optionsOfQuery(json, values, range);
      return sortOptions(
        filterOptions(all, interpolate(json.regex ?? '', values, 'regex'), texts),
        json.sort,
      );
    }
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

const asStrings = (value: unknown): string[] =>
  (Array.isArray(value) ? value : value === undefined || value === null ? [] : [value]).map(String);

/** Selects the valid values from the URL, else those saved in the JSON, else "All" or the first option. */
function selectValues(json: VariableJson, options: string[], fromUrl: string[]): string[] {
  if (json.type === 'textbox' || json.type === 'adhoc') return fromUrl.length ? fromUrl : options;
  const isValid = (value: string) => options.includes(value) || (value === ALL && json.includeAll);
  for (const values of [fromUrl, asStrings(json.current?.value)]) {
    const valid = values.filter(isValid);
    if (valid.length) return json.multi ? valid : valid.slice(0, 1);
  }
  return json.includeAll ? [ALL] : options.slice(0, 1);
}

/**
 * Resolves the options and selection of all variables in order, since later ones may depend on earlier ones.
 */
export async function resolveVariables(
  list: VariableJson[],
  range: TimeRange,
  fromUrl: (name: string) => string[],
): Promise<VariableValues> {
  const values: VariableValues = {};
  for (const json of list) {
    const variable: Variable = { json, options: [], selected: [], texts: new Map() };
    try {
      variable.options = await optionsOf(json, values, range, variable.texts!);
    } catch (error) {
      variable.error = describeError(error);
    }
    variable.selected = selectValues(json, variable.options, fromUrl(json.name));
    if (json.type === 'interval') {
      const least = parseDuration(String(json.auto_min ?? '10s')) ?? 0;
      variable.auto = formatDuration(Math.max(least, stepFor(range, Number(json.auto_count) || 30)));
    }
    values[json.name] = variable;
  }
  return values;
}

export const isFixed = ({ json }: Variable) =>
  json.hide === 2 || json.type === 'constant' || json.type === 'datasource';
