/** Resolves the links of dashboards, panels and values. */

import { route, withTenant } from '../../router.svelte';
import type { Cell, Field, Frame } from '../data/frames';
import { fieldNamed, titleOf } from '../data/frames';
import { asList, type Json } from './grafana';
import { interpolate, type VariableValues } from './variables';

export interface Link {
  title: string;
  href: string;
  tooltip?: string;
  target?: '_blank';
}

function timeParameters(): string {
  return new URLSearchParams(
    [...route.query].filter(([name]) => ['from', 'to', 'tz'].includes(name)),
  ).toString();
}

const variableParameters = (values: VariableValues) =>
  Object.keys(values)
    .map((name) => interpolate(`\${${name}:queryparam}`, values))
    .filter(Boolean)
    .join('&');

/** Returns the query string with which a link passes on the time range and the variables. */
export const parametersOf = ({ keepTime, includeVars }: Json, values: VariableValues): string =>
  [keepTime && timeParameters(), includeVars && variableParameters(values)].filter(Boolean).join('&');

/** Keeps a value in the path of a URL from starting its query, its fragment or another host. */
const escapeInPath = (value: string) => value.replace(/[?#@\\\s]/g, encodeURIComponent);

/** Writes `var-a=$b` as one parameter for each selected value. */
function passVariables(query: string, values: VariableValues): string {
  return query.replace(/(var-\w+)=\$\{?(\w+)\}?(?=&|$)/g, (match, parameter: string, name: string) => {
    const pairs = values[name]?.selected?.map((value) => `${parameter}=${encodeURIComponent(value)}`);
    return pairs?.join('&') ?? match;
  });
}

function expandUrl(template: string, values: VariableValues): string {
  // A variable at the start holds the address itself.
  const [, address = '', path = '', query = ''] =
    /^(\$\w+|\$\{.*?\}|\[\[.*?\]\])?([^?]*)(.*)$/s.exec(template) ?? [];
  return (
    interpolate(address, values, 'raw') +
    interpolate(path, values, 'raw', escapeInPath) +
    interpolate(passVariables(query, values), values, 'percentencode')
  );
}

/** Returns nothing for a link that leads neither to a dashboard nor to a web page. */
export function resolveLink(json: Json, values: VariableValues): Link | undefined {
  const template = String(json.url ?? '')
    .replace(/\$\{?__url_time_range\}?/g, timeParameters)
    .replace(/\$\{?__all_variables\}?/g, () => variableParameters(values));
  const url = expandUrl(template, values);
  const parameters = parametersOf(json, values);
  const full = parameters ? `${url}${url.includes('?') ? '&' : '?'}${parameters}` : url;
  const [, uid, query = ''] = /^\.?\/?(?:\w+\/)?d\/([^/?]+)[^?]*(\?.*)?$/s.exec(full) ?? [];
  if (!uid && !/^https?:\/\//i.test(full)) return undefined;
  return {
    title: json.title ? interpolate(String(json.title), values, 'text') : url,
    href: uid ? withTenant(`#/dashboards/${uid}${query}`) : full,
    tooltip: json.tooltip ? String(json.tooltip) : undefined,
    target: json.targetBlank ? '_blank' : undefined,
  };
}

/** Returns the first data link of a value, with the value, its labels and the cells of its row filled in. */
export function dataLink(
  field: Field,
  value: Cell,
  values: VariableValues,
  row?: { frame: Frame; index: number },
): Link | undefined {
  const [json] = asList(field.config?.links as Json[]);
  if (!json) return undefined;
  const cell = (other?: Field) => other?.values[row?.index ?? 0];
  const lookUp = (name: string): Cell | undefined => {
    const [, label] = /^__field\.labels\.(.+)$/.exec(name) ?? [];
    const [, plain, quoted] = /^__data\.fields(?:\.([^.]+)|\["?(.+?)"?\])/.exec(name) ?? [];
    const [, position] = /^__cell_(\d+)$/.exec(name) ?? [];
    if (label) return field.labels[label];
    if (plain ?? quoted) return cell(row && fieldNamed(row.frame, plain ?? quoted ?? ''));
    if (position) return cell(row?.frame.fields[Number(position)]);
    return /^__(field|series)\.name$/.test(name) ? titleOf(field) : value;
  };
  const url = String(json.url ?? '').replace(
    /\$\{(__(?:value|cell|field|series|data)[^}:]*)(?::\w+)?\}|\$(__cell(?:_\d+)?)\b/g,
    (_, braced?: string, plain?: string) => encodeURIComponent(String(lookUp(braced ?? plain ?? '') ?? '')),
  );
  return resolveLink({ ...json, url }, values);
}
