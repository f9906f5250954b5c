/** Names everything in a dashboard that is not drawn, or otherwise than in Grafana. */
import { knowsUnit } from '../../charts/units';
import { knowsMatcher } from '../data/fields';
import { annotationsOf, queryOf } from '../data/annotations';
import {
  allPanels,
  asList,
  asObject,
  type BoardJson,
  type Finding,
  isKnownType,
  type PanelJson,
  type VariableJson,
} from './grafana';
import { knowsTransformation } from '../data/transform';

/** Properties that only change details of the look. */
const DETAILS =
  /^(custom\.|color$|links$|description$|displayName$|displayNameFromDS$|filterable$|actions$|noValue$|thresholds$|mappings$|min$|max$|fieldMin|decimals$|unit$|path$|writeable$|nullValueMode$)/;
const VARIABLES = new Set(['query', 'custom', 'constant', 'interval', 'textbox', 'datasource', 'switch']);

/** The kind of server that a panel or a query asks. Variables stand for a Prometheus. */
function sourceOf(source: unknown): string {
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

function ofPanel(panel: PanelJson): string[] {
  const findings: string[] = [];
  const add = (what: string | false | undefined) => what && findings.push(what);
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
    const source = sourceOf(target.datasource) || sourceOf(panel.datasource);
    if (source === 'expression')
      add(`The expression ${target.refId ?? ''} is not computed: write it in PromQL.`);
    else if (source) add(`The query ${target.refId ?? ''} asks ${source}: Saturn answers PromQL only.`);
    else if (!target.expr && !target.hide && panel.type !== 'text')
      add(`The query ${target.refId ?? ''} is empty.`);
  }
  for (const { id, disabled } of asList(panel.transformations))
    add(!disabled && !knowsTransformation(id) && `The transformation ${id} is left out.`);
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
    add(typeof unit === 'string' && !knowsUnit(unit) && `The unit ${unit} is shown by its name.`);
  for (const { matcher, properties } of asList(overrides)) {
    add(!knowsMatcher(matcher.id) && `Settings for fields ${matcher.id} are left out.`);
    for (const { id } of asList(properties)) add(!DETAILS.test(id) && `The setting ${id} is left out.`);
  }
  add(panel.alert !== undefined && 'Its alert is left out: make one from the graph.');
  return findings;
}

function ofVariable({ name, type, datasource }: VariableJson): Finding[] {
  const source = type === 'query' && sourceOf(datasource);
  if (source) return [{ where: `Variable ${name}`, what: `It asks ${source}: Saturn answers PromQL only.` }];
  if (VARIABLES.has(type)) return [];
  const what =
    type === 'adhoc'
      ? 'Filters that are chosen later are left out.'
      : `Variables of the type ${type} are left out.`;
  return [{ where: `Variable ${name}`, what }];
}

export function report(board: BoardJson): Finding[] {
  const panels = allPanels(board).flatMap((panel) =>
    [...new Set(ofPanel(panel))].map((what) => ({ where: panel.title || `Panel ${panel.id ?? ''}`, what })),
  );
  const ofMarks = annotationsOf(board)
    .filter((one) => sourceOf(one.datasource) || !queryOf(one))
    .map(({ name }) => ({
      where: `Annotation ${String(name)}`,
      what: 'It is left out: Saturn finds annotations by PromQL only.',
    }));
  return [...asList(board.templating?.list).flatMap(ofVariable), ...ofMarks, ...panels];
}
