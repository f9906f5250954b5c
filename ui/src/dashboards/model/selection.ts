/** Decides which values of a dashboard's variables are selected. */
import { describeError } from '../../api/client';
import { stepFor } from '../../api/query';
import { formatDuration, parseDuration, type TimeRange } from '../../time.svelte';
import { asStrings, type VariableJson } from './grafana';
import { findOptions, loadOptions, queryText } from './options';
import { ALL, isFixed, referencesOf, textOf, type Variable, type VariableValues } from './variables';

type UrlValues = (name: string) => string[];

/** Returns the wanted values that the type of the variable allows. */
function allowedValues({ json, options }: Variable, wanted: string[]): string[] {
  // Old versions of Grafana write "All".
  const values = wanted.map((value) =>
    value === 'All' && json.includeAll && !options.includes(value) ? ALL : value,
  );
  const allowed = [...new Set(values)].filter((value) => value !== ALL || json.includeAll);
  return json.multi ? allowed : allowed.slice(0, 1);
}

/** Returns the values that are known not to be options. */
async function missingValues(
  { json, options, error, isTruncated }: Variable,
  wanted: string[],
  earlier: VariableValues,
  range: TimeRange,
): Promise<string[]> {
  const unlisted = error ? [] : wanted.filter((value) => value !== ALL && !options.includes(value));
  if (!isTruncated || !unlisted.length) return unlisted;

  const found = await findOptions(json, earlier, range, unlisted);
  return unlisted.filter((value) => !found.includes(value));
}

/**
 * Selects the values of the URL, even those that are not options, unless `dropsMissing` is set. Without any, it
 * selects the saved values that are options, else "All" or the first option.
 */
async function select(
  variable: Variable,
  fromUrl: string[],
  dropsMissing: boolean,
  findMissing: (wanted: string[]) => Promise<string[]>,
): Promise<Pick<Variable, 'selected' | 'missing'>> {
  const { json, options } = variable;
  if (json.type === 'constant' || json.type === 'datasource') return { selected: options };
  if (json.type === 'textbox' || json.type === 'adhoc')
    return { selected: fromUrl.length ? fromUrl : options };

  const linked = allowedValues(variable, fromUrl);
  if (linked.length && !dropsMissing) return { selected: linked, missing: await findMissing(linked) };

  for (const wanted of [linked, allowedValues(variable, asStrings(json.current?.value))]) {
    const missing = await findMissing(wanted);
    const selected = wanted.filter((value) => !missing.includes(value));
    if (selected.length) return { selected };
  }
  return { selected: json.includeAll ? [ALL] : options.slice(0, 1) };
}

/**
 * Resolves the options and selection of all variables in order, since later ones may depend on earlier ones. Those
 * in `reselected` give up the values of the URL that are not options.
 */
export async function resolveVariables(
  list: VariableJson[],
  range: TimeRange,
  fromUrl: UrlValues,
  reselected: string[] = [],
): Promise<VariableValues> {
  const values: VariableValues = {};
  for (const json of list) {
    const variable: Variable = { json, options: [], selected: [] };
    const fail = (error: unknown) => {
      variable.error = describeError(error);
      return [];
    };
    await loadOptions(json, values, range).then((options) => Object.assign(variable, options), fail);

    const findMissing = (wanted: string[]) => missingValues(variable, wanted, values, range).catch(fail);
    Object.assign(
      variable,
      await select(variable, fromUrl(json.name), reselected.includes(json.name), findMissing),
    );

    if (json.type === 'interval') {
      const least = parseDuration(String(json.auto_min ?? '10s')) ?? 0;
      variable.auto = formatDuration(Math.max(least, stepFor(range, Number(json.auto_count) || 30)));
    }
    values[json.name] = variable;
  }
  return values;
}

/** The variables whose options depend on this one, directly or through others. */
function dependentsOf(list: VariableJson[], name: string): string[] {
  const names = [name];
  for (const json of list) {
    const references = referencesOf(`${queryText(json)} ${json.regex ?? ''}`);
    if (references.some((reference) => names.includes(reference))) names.push(json.name);
  }
  return names.filter((other) => other !== name);
}

/**
 * Returns the URL parameters for a user's choice. The variables that depend on it keep their values only if these
 * remain options.
 */
export async function parametersOfChoice(
  list: VariableJson[],
  range: TimeRange,
  fromUrl: UrlValues,
  choice: { name: string; selected: string[] },
): Promise<Record<string, string[]>> {
  const parameters = { [`var-${choice.name}`]: choice.selected };
  const dependents = dependentsOf(list, choice.name).filter((name) =>
    fromUrl(name).some((value) => value !== ALL),
  );
  if (!dependents.length) return parameters;

  const chosen = (name: string) => (name === choice.name ? choice.selected : fromUrl(name));
  const values = await resolveVariables(list, range, chosen, dependents);
  for (const name of dependents) parameters[`var-${name}`] = values[name]?.selected ?? [];
  return parameters;
}

/**
 * Returns the URL parameters for the selections that depend on the data, such as the first host. Without them, a
 * link or a refresh would show another host once this one stops reporting.
 */
export function parametersOfDefaults(values: VariableValues, fromUrl: UrlValues): Record<string, string[]> {
  const isImplicit = (variable: Variable) =>
    variable.json.type === 'query' &&
    !isFixed(variable) &&
    !variable.error &&
    !variable.selected.includes(ALL) &&
    !fromUrl(variable.json.name).length;
  const implicit = Object.values(values).filter(isImplicit);
  return Object.fromEntries(implicit.map(({ json, selected }) => [`var-${json.name}`, selected]));
}

/** Makes the selected values the ones with which the dashboard opens. */
export function withSelection(list: VariableJson[], values: VariableValues = {}): VariableJson[] {
  return list.map((json) => {
    const variable = values[json.name];
    const isSelectable = ['query', 'custom', 'interval', 'textbox'].includes(json.type);
    if (!isSelectable || !variable?.selected.length || variable.error) return json;

    const form = (items: string[]) => (json.multi ? items : items[0]);
    const texts = variable.selected.map((value) => textOf(variable, value));
    return { ...json, current: { value: form(variable.selected), text: form(texts) } };
  });
}
