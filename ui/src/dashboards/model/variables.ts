/** Dashboard variables: interpolates their values into queries and texts. */
import { escapeRegex, quote } from '../../api/promql';
import { regexOf, type VariableJson } from './grafana';

/** The value of the "All" option. */
export const ALL = '$__all';
/** The room for the values of "All" in a query. By default, a whole query may have 16 KiB. */
const LISTED_CHARS_MAX = 14_000;
const REFERENCE = /\$(\w+)|\$\{(\w+)(?:\.[^:}]+)?(?::(\w+))?\}|\[\[(\w+?)(?::(\w+))?\]\]/g;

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
  /** Whether the server has more options than were loaded. */
  isTruncated?: boolean;
  /** Whether options may be missing because some nodes did not respond. */
  isIncomplete?: boolean;
  /** The selected values that are not among the options, such as a host that has stopped reporting. */
  missing?: string[];
}

export type VariableValues = Record<string, Variable>;

/** Escapes a value for a quoted PromQL string. */
const escapeQuoted = (text: string) => quote(text).slice(1, -1);
const escapeQuotedRegex = (text: string) => escapeQuoted(escapeRegex(text));

/** Whether "All" is selected, and stands for the list of the options. */
export const listsAll = ({ json, selected }: Variable) => selected.includes(ALL) && !json.allValue;

/** The names of the variables that a text uses, once for each use. */
export const referencesOf = (text: string): string[] =>
  [...text.matchAll(REFERENCE)].map((match) => match[1] ?? match[2] ?? match[4] ?? '');

/** Returns the mistakes with variables that could make a query's result empty. */
export function variableHints(query: string, values: VariableValues): string[] {
  // Built-in variables begin with two underscores, and references to capture groups with a digit.
  const unknown = referencesOf(query).filter(
    (name) => !/^(__|\d)/.test(name) && !Object.hasOwn(values, name),
  );
  const equalities = [...query.matchAll(/[\w"]\s*=\s*("[^"]*"|'[^']*')/g)].flatMap(([, value = '']) =>
    referencesOf(value),
  );
  const lists = equalities.filter((name) => values[name]?.json?.multi || values[name]?.json?.includeAll);
  return [
    ...unknown.map((name) => `The query uses $${name}, but the dashboard has no such variable.`),
    ...lists.map((name) => `$${name} can have several values, so the query needs =~ instead of = before it.`),
  ];
}

/** The variables whose "All" has too many values to be listed in this query, so that a wildcard replaces them. */
export function wildcardsOf(text: string, values: VariableValues): string[] {
  const sizes = new Map<string, number>();
  for (const name of referencesOf(text)) {
    const variable = Object.hasOwn(values, name) ? values[name] : undefined;
    if (!variable || !listsAll(variable)) continue;
    const size = variable.isTruncated ? Infinity : escapeQuotedRegex(variable.options.join('|')).length;
    // The separators were escaped too, with two characters each.
    sizes.set(name, (sizes.get(name) ?? 0) + size - 2 * variable.options.length);
  }

  const wildcards: string[] = [];
  let room = LISTED_CHARS_MAX;
  for (const [name, size] of [...sizes].sort(([, a], [, b]) => a - b)) {
    room -= size;
    if (room < 0) wildcards.push(name);
  }
  return wildcards;
}

export const describeWildcard = (name: string): string =>
  `Variable ${name} has too many values to list. All matches any value, even one that the variable's query omits.`;

/** A regular expression for all options. It keeps the variable's own one if that only filters. */
function wildcardOf({ json }: Variable, values: VariableValues): string {
  if (!json.regex) return '.+';

  const { source, ignoreCase } = regexOf(interpolate(json.regex, values, 'regex'));
  const hasGroupsOrLookaround = /(?<!\\)\((?!\?:)/.test(source);
  return hasGroupsOrLookaround ? '.+' : `.*(?${ignoreCase ? 'i' : ''}:${source}).*`;
}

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
      return values
        .map((value) => `'${value.replaceAll("'", format === 'sqlstring' ? "''" : "\\'")}'`)
        .join(',');
    case 'percentencode':
      return values.map(encodeURIComponent).join(',');
    default:
      return values.map((value) => variable.texts?.get(value) ?? value).join(' + ');
  }
}

/**
 * Replaces `$name`, `${name:format}` and `[[name]]`. Unknown names are left unchanged. `escape` gets each
 * replacement, and returns what is inserted.
 */
export function interpolate(
  text: string,
  values: VariableValues,
  defaultFormat = 'query',
  escape = (value: string) => value,
): string {
  let wildcards: string[] | undefined;
  return text.replace(
    REFERENCE,
    (
      match,
      plain?: string,
      braced?: string,
      bracedFormat?: string,
      legacy?: string,
      legacyFormat?: string,
    ) => {
      const name = plain ?? braced ?? legacy ?? '';
      const format = bracedFormat ?? legacyFormat ?? defaultFormat;
      const variable = Object.hasOwn(values, name) ? values[name] : undefined;
      if (!variable) return match;

      const isPattern = ['query', 'regex', 'pipe'].includes(format);
      if (!isPattern || !(wildcards ??= wildcardsOf(text, values)).includes(name))
        return escape(formatVariable(variable, format));

      const wildcard = wildcardOf(variable, valuesBefore(name, values));
      return escape(defaultFormat === 'query' ? escapeQuoted(wildcard) : wildcard);
    },
  );
}

/** The variables that the one with this name may use. */
export function valuesBefore(name: string, values: VariableValues): VariableValues {
  return Object.fromEntries(Object.entries(values).slice(0, Object.keys(values).indexOf(name)));
}

export const isFixed = ({ json }: Variable) =>
  json.hide === 2 || json.type === 'constant' || json.type === 'datasource';

/** The display text of an option. */
export const textOf = ({ texts }: Pick<Variable, 'texts'>, value: string): string =>
  value === ALL ? 'All' : (texts?.get(value) ?? value);
