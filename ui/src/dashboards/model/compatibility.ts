/** Lists the features of a dashboard that Saturn does not render, or renders differently from Grafana. */
import { isSupportedUnit } from '../../charts/units';
import { isSupportedMatcher } from '../data/fields';
import { annotationQueries, queryOf } from '../data/annotations';
import {
  allPanels,
  asList,
  asObject,
  type DashboardJson,
  type CompatibilityIssue,
  isKnownType,
  type PanelJson,
  type VariableJson,
} from './grafana';
import { isSupportedTransformation } from '../data/transform';

/** Override properties that are not reported, because they only affect details of the display. */
const DISPLAY_PROPERTIES =
  /^(custom\.|color$|links$|description$|displayName$|displayNameFromDS$|filterable$|actions$|noValue$|thresholds$|mappings$|min$|max$|fieldMin|decimals$|unit$|path$|writeable$|nullValueMode$)/;
const SUPPORTED_VARIABLE_TYPES = new Set([
  'query',
  'custom',
  'constant',
  'interval',
  'textbox',
  'datasource',
  'switch',
]);

/** Returns the type of an unsupported data source, or an empty string. Variables count as Prometheus. */
function unsupportedSource(source: unknown): string {
  const { type, uid } = asObject(source);
  if (typeof source === 'string')
    return /loki|influx|elastic|graphite|postgres|mysql|tempo/i.exec(source)?.[0] ?? '';
  if (uid === '__expr__' || type === '__expr__') return 'expression';
  return typeof type === 'string' &&
    !['prometheus', 'datasource', 'grafana', ''].includes(type) &&
    !type.includes('prometheus')
    ? type
    : '';
}

function panelIssues(panel: PanelJson): string[] {
  const messages: string[] = [];
  const add = (message: string | false | undefined) => message && messages.push(message);
  const { libraryPanel } = panel;
  const targets = asList(panel.targets);
  add(
    libraryPanel !== undefined &&
      !panel.type &&
      'It is in Grafana’s library. Export the dashboard with its library panels.',
  );
  add(
    !isKnownType(panel) &&
      panel.type !== undefined &&
      (targets.some(({ expr }) => expr)
        ? `Saturn has no panel of the type ${panel.type}: it shows a graph instead.`
        : `Saturn has no panel of the type ${panel.type}.`),
  );
  for (const target of targets) {
    const source = unsupportedSource(target.datasource) || unsupportedSource(panel.datasource);
    if (source === 'expression')
      add(`The expression ${target.refId ?? ''} is not computed: write it in PromQL.`);
    else if (source) add(`The query ${target.refId ?? ''} asks ${source}: Saturn answers PromQL only.`);
    else if (!target.expr && !target.hide && panel.type !== 'text')
      add(`The query ${target.refId ?? ''} is empty.`);
  }
  for (const { id, disabled } of asList(panel.transformations))
    add(!disabled && !isSupportedTransformation(id) && `The transformation ${id} is left out.`);
  const { defaults, overrides } = panel.fieldConfig ?? {};
  const units = [
    asObject(defaults).unit,
    ...asList(overrides).flatMap(({ properties }) =>
      asList(properties)
        .filter(({ id }) => id === 'unit')
        .map(({ value }) => value),
    ),
  ];
  for (const unit of units)
    add(typeof unit === 'string' && !isSupportedUnit(unit) && `The unit ${unit} is shown by its name.`);
  for (const { matcher, properties } of asList(overrides)) {
    add(!isSupportedMatcher(matcher.id) && `Settings for fields ${matcher.id} are left out.`);
    for (const { id } of asList(properties))
      add(!DISPLAY_PROPERTIES.test(id) && `The setting ${id} is left out.`);
  }
  add(panel.alert !== undefined && 'Its alert is left out: make one from the graph.');
  return messages;
}

function variableIssues({ name, type, datasource }: VariableJson): CompatibilityIssue[] {
  const source = type === 'query' && unsupportedSource(datasource);
  if (source)
    return [{ location: `Variable ${name}`, message: `It asks ${source}: Saturn answers PromQL only.` }];
  if (SUPPORTED_VARIABLE_TYPES.has(type)) return [];
  const message =
    type === 'adhoc'
      ? 'Filters that are chosen later are left out.'
      : `Variables of the type ${type} are left out.`;
  return [{ location: `Variable ${name}`, message }];
}

export function checkCompatibility(dashboard: DashboardJson): CompatibilityIssue[] {
  const panels = allPanels(dashboard).flatMap((panel) =>
    [...new Set(panelIssues(panel))].map((message) => ({
      location: panel.title || `Panel ${panel.id ?? ''}`,
      message,
    })),
  );
  const annotationIssues = annotationQueries(dashboard)
    .filter((annotation) => unsupportedSource(annotation.datasource) || !queryOf(annotation))
    .map(({ name }) => ({
      location: `Annotation ${String(name)}`,
      message: 'It is left out: Saturn finds annotations by PromQL only.',
    }));
  return [...asList(dashboard.templating?.list).flatMap(variableIssues), ...annotationIssues, ...panels];
}
