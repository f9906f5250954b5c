/** Edits an Alertmanager configuration, and keeps its comments. The YAML library is loaded with this module. */

import {
  type Document,
  isMap,
  isSeq,
  parse,
  parseDocument,
  stringify,
  visit,
  type YAMLMap,
  type YAMLSeq,
} from 'yaml';

/** A configuration with its templates, as the API takes it. */
export interface Bundle {
  alertmanager_config: string;
  template_files: Record<string, string>;
}

/** The receiver that a configuration needs before it has a real one. */
const NOBODY = 'nobody';
const INITIAL = `route:
  receiver: ${NOBODY}
  group_by: [alertname]
  group_wait: 5s
receivers:
  - name: ${NOBODY}
`;

export function decodeBundle(text?: string | null): Bundle {
  const { alertmanager_config = INITIAL, template_files } = (text ? parse(text) : {}) as Partial<Bundle>;
  return { alertmanager_config, template_files: template_files ?? {} };
}

export const encodeBundle = (bundle: Bundle): string => stringify(bundle, { lineWidth: 0 });

interface Configuration {
  document: Document;
  route: YAMLMap;
  receivers: YAMLSeq<YAMLMap>;
}

function parseConfiguration(text: string): Configuration {
  // Alertmanager reads YAML 1.1, in which more words need quotes.
  const document = parseDocument(text, { version: '1.1' });
  const [route, receivers] = [document.get('route'), document.get('receivers')];
  if (document.errors.length || !isMap(route) || !isSeq<YAMLMap>(receivers) || !receivers.items.every(isMap))
    throw new Error('This configuration cannot be changed with a form. Use Edit configuration.');
  return { document, route, receivers };
}

function edit(text: string, change: (configuration: Configuration) => void): string {
  const configuration = parseConfiguration(text);
  const { document } = configuration;
  change(configuration);
  // Everything within JSON or other flow style would end up on one line.
  if (isMap(document.contents) && document.contents.flow)
    visit(document, { Collection: (_, node) => void (node.flow = false) });
  return document.toString({ lineWidth: 0, flowCollectionPadding: false });
}

function childrenOf(route: YAMLMap): YAMLMap[] {
  const children = route.get('routes');
  return isSeq(children) ? children.items.filter(isMap) : [];
}

const matchesAll = (route: YAMLMap) => !['matchers', 'match', 'match_re'].some((key) => route.has(key));

/** A route with those above it, the root last. */
type Lineage = [YAMLMap, ...YAMLMap[]];

function lineages(route: YAMLMap, above: YAMLMap[] = []): Lineage[] {
  const own: Lineage = [route, ...above];
  return [own, ...childrenOf(route).flatMap((child) => lineages(child, own))];
}

const receiverOf = (lineage: YAMLMap[]): string =>
  String(lineage.find((route) => route.has('receiver'))?.get('receiver') ?? NOBODY);

/** Such as `alerts with team="db"`. */
function describeAlerts(lineage: Lineage): string {
  const conditions = lineage.toReversed().flatMap((route) => {
    const { matchers, match, match_re } = route.toJSON() as Record<string, object | undefined>;
    const pairs = (labels: object | undefined, operator: string) =>
      Object.entries(labels ?? {}).map(([name, value]) => `${name}${operator}"${value}"`);
    return [...Object.values(matchers ?? []), ...pairs(match, '='), ...pairs(match_re, '=~')];
  });
  if (conditions.length) return `alerts with ${conditions.join(', ')}`;

  const [route, parent] = lineage;
  if (!route.get('continue')) return 'alerts that no other route takes';
  const siblings = parent ? childrenOf(parent) : [];
  const isReachedByAll = siblings
    .slice(0, siblings.indexOf(route))
    .every((earlier) => earlier.get('continue'));
  return isReachedByAll ? 'all alerts' : 'alerts that no earlier route takes';
}

export interface ReceiverDetails {
  /** The alerts of each of its routes. */
  alerts: string[];
  /** Its addresses, without the parts that may be secret. */
  destinations: string[];
}

export function describeReceivers(text: string): Map<string, ReceiverDetails> {
  const { route, receivers } = parseConfiguration(text);
  const routes = lineages(route).filter(([own]) => own.has('receiver'));

  const details = receivers.items.map((receiver): [string, ReceiverDetails] => {
    const { name, ...kinds } = receiver.toJSON() as { name: string } & Record<string, unknown>;
    const integrations = Object.values(kinds).flat() as Record<string, string | undefined>[];
    const destinations = integrations.flatMap((integration) => {
      const { url, api_url, webhook_url, to, channel } = integration ?? {};
      return [URL.parse(url ?? api_url ?? webhook_url ?? '')?.origin, to, channel].flatMap(
        (one) => one || [],
      );
    });
    const alerts = routes.filter((lineage) => receiverOf(lineage) === name).map(describeAlerts);
    return [name, { alerts: [...new Set(alerts)], destinations }];
  });
  return new Map(details);
}

/**
 * Adds a receiver for the alerts that match. Unless `isExclusive` is set, all other receivers keep getting the alerts
 * that they got.
 */
export function addReceiver(
  text: string,
  receiver: { name: string },
  matchers: string[],
  isExclusive = false,
): string {
  return edit(text, ({ document, route, receivers }) => {
    if (receivers.items.some((other) => other.get('name') === receiver.name))
      throw new Error(`A receiver named ${receiver.name} exists already.`);
    const children = childrenOf(route);
    const unused = receivers.items.find(
      (other) => other.get('name') === route.get('receiver') && other.items.length === 1,
    );
    receivers.add(document.createNode(receiver) as YAMLMap);
    if (unused && !matchers.length && !children.length) {
      route.set('receiver', receiver.name);
      if (unused.get('name') === NOBODY)
        receivers.items = receivers.items.filter((other) => other !== unused);
      return;
    }
    // An alert that matches a child route no longer reaches the root's receiver, so the former tree becomes a child.
    const fallback = {
      receiver: route.get('receiver'),
      routes: children.length ? route.get('routes') : undefined,
    };
    const former = unused || children.some(matchesAll) ? children : [fallback];
    const own = {
      receiver: receiver.name,
      matchers: matchers.length ? matchers : undefined,
      continue: isExclusive ? undefined : true,
    };
    route.set('routes', document.createNode([own, ...former]));
  });
}

/** Removes a receiver and its routes. Also returns sentences that say who gets their alerts instead. */
export function removeReceiver(text: string, name: string): { text: string; effects: string[] } {
  const effects = new Set<string>();
  const changed = edit(text, ({ document, route: root, receivers }) => {
    receivers.items = receivers.items.filter((receiver) => receiver.get('name') !== name);
    const named = (wanted: string) => receivers.items.find((receiver) => receiver.get('name') === wanted);

    for (const lineage of lineages(root).filter(([route]) => route.get('receiver') === name)) {
      const [route, parent] = lineage;
      const siblings = parent ? childrenOf(parent) : [];
      const isLeaf = !childrenOf(route).length;
      const isCopy = route.get('continue') && siblings.slice(siblings.indexOf(route) + 1).some(matchesAll);
      const hasNext = isLeaf && siblings.at(-1) !== route;

      if (!parent) {
        root.set('receiver', NOBODY);
        if (!named(NOBODY)) receivers.add(document.createNode({ name: NOBODY }) as YAMLMap);
      } else if (isLeaf)
        (parent.get('routes') as YAMLSeq).items = siblings.filter((other) => other !== route);
      else route.delete('receiver');
      if (isCopy) continue;

      const heir = parent ? receiverOf(lineage.slice(1)) : NOBODY;
      const discards = named(heir)?.items.length === 1;
      const target = `${parent && hasNext ? 'the next route that matches, or else to ' : ''}${discards ? 'nobody' : heir}`;
      effects.add(`The ${describeAlerts(lineage).replace(/^all /, '')} will go to ${target}.`);
    }
  });
  return { text: changed, effects: [...effects] };
}
