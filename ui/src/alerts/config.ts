/** Edits an Alertmanager configuration, and keeps its comments. The YAML library is loaded with this module. */

import {
  type Document,
  isMap,
  isSeq,
  parse,
  parseDocument,
  stringify,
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

function edit(
  text: string,
  change: (document: Document, route: YAMLMap, receivers: YAMLSeq<YAMLMap>) => void,
): string {
  // Alertmanager reads YAML 1.1, in which more words need quotes.
  const document = parseDocument(text, { version: '1.1' });
  const [route, receivers] = [document.get('route'), document.get('receivers')];
  if (document.errors.length || !isMap(route) || !isSeq<YAMLMap>(receivers) || !receivers.items.every(isMap))
    throw new Error('This configuration cannot be changed with a form. Use Edit configuration.');
  change(document, route, receivers);
  return document.toString({ lineWidth: 0, flowCollectionPadding: false });
}

function childrenOf(route: YAMLMap): YAMLMap[] {
  const children = route.get('routes');
  return isSeq(children) ? children.items.filter(isMap) : [];
}

const allRoutes = (route: YAMLMap): YAMLMap[] => [route, ...childrenOf(route).flatMap(allRoutes)];
const matchesAll = (route: YAMLMap) => !['matchers', 'match', 'match_re'].some((key) => route.has(key));

/** Adds a receiver for the alerts that match. All other receivers keep getting the alerts that they got. */
export function addReceiver(text: string, receiver: { name: string }, matchers: string[]): string {
  return edit(text, (document, route, receivers) => {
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
    const own = { receiver: receiver.name, matchers: matchers.length ? matchers : undefined, continue: true };
    route.set('routes', document.createNode([own, ...former]));
  });
}

/** Removes a receiver. Alerts that were routed to it are then sent to nobody. */
export function removeReceiver(text: string, name: string): string {
  return edit(text, (document, route, receivers) => {
    receivers.items = receivers.items.filter((receiver) => receiver.get('name') !== name);
    const top = route.get('routes');
    const isOwn = (child: unknown) =>
      isMap(child) && child.get('receiver') === name && child.get('continue') && !child.has('routes');
    if (isSeq(top)) top.items = top.items.filter((child) => !isOwn(child));
    const users = allRoutes(route).filter((other) => other.get('receiver') === name);
    users.forEach((other) => other.set('receiver', NOBODY));
    if (users.length && !receivers.items.some((receiver) => receiver.get('name') === NOBODY))
      receivers.add(document.createNode({ name: NOBODY }) as YAMLMap);
  });
}
