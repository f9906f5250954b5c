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
      'This is a Grafana library panel. Export the dashboard with its library panels.',
  );
  add(
    !isKnownType(panel) &&
      panel.type !== undefined &&
      (targets.some(({ expr }) => expr)
        ? `Panel type ${panel.type} is not supported and is shown as a graph.`
        : `Panel type ${panel.type} is not supported.`),
  );
  for (const target of targets) {
    const source = unsupportedSource(target.datasource) || unsupportedSource(panel.datasource);
    if (source === 'expression')
      add(`Grafana expression ${target.refId ?? ''} is not supported. Rewrite it in PromQL.`);
    else if (source) add(`Query ${target.refId ?? ''} uses ${source}. Only PromQL is supported.`);
    else if (!target.expr && !target.hide && panel.type !== 'text')
      add(`Query ${target.refId ?? ''} is empty.`);
  }
  for (const { id, disabled } of asList(panel.transformations))
    add(!disabled && !isSupportedTransformation(id) && `Transformation ${id} is not supported.`);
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
    add(
      typeof unit === 'string' &&
        !isSupportedUnit(unit) &&
        `Unit ${unit} is not supported and is shown as a suffix.`,
    );
  for (const { matcher, properties } of asList(overrides)) {
    add(!isSupportedMatcher(matcher.id) && `Override matcher ${matcher.id} is not supported.`);
    for (const { id } of asList(properties))
      add(!DISPLAY_PROPERTIES.test(id) && `Override property ${id} is not supported.`);
  }
  add(panel.alert !== undefined && 'Panel alerts are not imported. Create an alert rule from the graph.');
  return messages;
}

function variableIssues({ name, type, datasource }: VariableJson): CompatibilityIssue[] {
  const source = type === 'query' && unsupportedSource(datasource);
  if (source)
    return [
      { location: `Variable ${name}`, message: `The variable uses ${source}. Only PromQL is supported.` },
    ];
  if (SUPPORTED_VARIABLE_TYPES.has(type)) return [];
  const message =
    type === 'adhoc' ? 'Ad hoc filters are not supported.' : `Variable type ${type} is not supported.`;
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
      message: 'Only PromQL annotation queries are supported.',
    }));
  return [...asList(dashboard.templating?.list).flatMap(variableIssues), ...annotationIssues, ...panels];
}
