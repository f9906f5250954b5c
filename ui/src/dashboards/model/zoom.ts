/** The view of one panel at full size. As in Grafana, the URL parameter `viewPanel` has the panel's id. */
import type { QueryParameters } from '../../router.svelte';
import type { PanelJson } from './grafana';
import { expandRows, type LayoutItem } from './layout';
import type { VariableValues } from './variables';

/** The parameters that show a panel. For a repeated one, `view-NAME` has the value of its copy. */
export function zoomParameters(item: LayoutItem, values: VariableValues): QueryParameters {
  const repeated = Object.entries(item.values).filter(([name, variable]) => variable !== values[name]);
  const copy = Object.fromEntries(repeated.map(([name, { selected }]) => [`view-${name}`, selected]));
  return { viewPanel: String(item.panel.id), ...copy };
}

/** The parameters that return to the whole dashboard. */
export function unzoomParameters(query: URLSearchParams): QueryParameters {
  const names = [...query.keys()].filter((name) => name === 'viewPanel' || name.startsWith('view-'));
  return Object.fromEntries(names.map((name) => [name, undefined]));
}

export function findPanel(panels: PanelJson[], id: string): PanelJson | undefined {
  const wanted = id.replace(/^panel-/, '');
  return expandRows(panels).find((panel) => String(panel.id) === wanted && panel.type !== 'row');
}

/** Narrows the variables to the values of one copy of a repeated panel. */
export function zoomedValues(values: VariableValues, query: URLSearchParams): VariableValues {
  const narrowed = Object.entries(values).filter(([name]) => query.has(`view-${name}`));
  if (!narrowed.length) return values;

  const copy = narrowed.map(([name, variable]) => [
    name,
    { ...variable, selected: query.getAll(`view-${name}`) },
  ]);
  return { ...values, ...Object.fromEntries(copy) };
}
