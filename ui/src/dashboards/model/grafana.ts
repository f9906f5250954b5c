/**
 * Types and parser for Grafana's dashboard JSON.
 *
 * Unsupported properties are preserved and reported, so that a dashboard can be exported back to Grafana.
 */
import { parseJson } from './text';

export type Json = Record<string, unknown>;

export interface Target {
  refId?: string;
  expr?: string;
  legendFormat?: string;
  format?: string;
  instant?: boolean;
  range?: boolean;
  hide?: boolean;
  interval?: string;
  datasource?: unknown;
}

export interface Transformation {
  id: string;
  options?: Json;
  disabled?: boolean;
}

export interface Override {
  matcher: { id: string; options?: unknown };
  properties: { id: string; value?: unknown }[];
}

export interface FieldConfig {
  defaults?: Json;
  overrides?: Override[];
}

export interface GridPos {
  x: number;
  y: number;
  w: number;
  h: number;
}

export interface PanelJson {
  id?: number;
  type?: string;
  title?: string;
  description?: string;
  gridPos?: GridPos;
  targets?: Target[];
  fieldConfig?: FieldConfig;
  options?: Json;
  transformations?: Transformation[];
  datasource?: unknown;
  collapsed?: boolean;
  panels?: PanelJson[];
  repeat?: string | null;
  repeatDirection?: string;
  interval?: string;
  maxDataPoints?: number;
  timeFrom?: string | null;
  timeShift?: string | null;
  [other: string]: unknown;
}

export interface VariableJson {
  name: string;
  type: string;
  label?: string | null;
  query?: unknown;
  definition?: string;
  regex?: string;
  multi?: boolean;
  includeAll?: boolean;
  allValue?: string | null;
  hide?: number;
  sort?: number;
  current?: { value?: unknown; text?: unknown };
  options?: { value?: unknown; text?: unknown }[];
  auto?: boolean;
  [other: string]: unknown;
}

export interface DashboardJson {
  uid?: string;
  title?: string;
  description?: string;
  tags?: string[];
  panels?: PanelJson[];
  templating?: { list?: VariableJson[] };
  annotations?: { list?: Json[] };
  time?: { from?: string; to?: string };
  refresh?: string | boolean;
  links?: Json[];
  [other: string]: unknown;
}

/** A feature that Saturn does not render, or renders differently from Grafana. */
export interface CompatibilityIssue {
  /** Title of the affected panel, variable or annotation. */
  location: string;
  message: string;
}

/** The view that renders a panel. */
export type PanelKind =
  | 'graph'
  | 'stat'
  | 'gauge'
  | 'bars'
  | 'table'
  | 'heatmap'
  | 'histogram'
  | 'text'
  | 'pie'
  | 'states'
  | 'alerts'
  | 'row'
  | 'links'
  | 'unknown';

const KINDS: Record<string, PanelKind> = {
  timeseries: 'graph',
  graph: 'graph',
  trend: 'graph',
  stat: 'stat',
  singlestat: 'stat',
  gauge: 'gauge',
  bargauge: 'bars',
  barchart: 'bars',
  table: 'table',
  'table-old': 'table',
  heatmap: 'heatmap',
  'heatmap-new': 'heatmap',
  histogram: 'histogram',
  text: 'text',
  piechart: 'pie',
  'grafana-piechart-panel': 'pie',
  'state-timeline': 'states',
  'status-history': 'states',
  alertlist: 'alerts',
  dashlist: 'links',
  row: 'row',
};

/** Returns the view for a panel. An unknown type is rendered as a graph if it has queries. */
export function kindOf(panel: PanelJson): PanelKind {
  const kind = KINDS[panel.type ?? ''];
  return kind ?? (panel.targets?.some(({ expr }) => expr) ? 'graph' : 'unknown');
}

export const isKnownType = (panel: PanelJson) => (panel.type ?? '') in KINDS;

export const asList = <T>(value: T[] | null | undefined): T[] => (Array.isArray(value) ? value : []);
export const asObject = (value: unknown): Json =>
  value && typeof value === 'object' && !Array.isArray(value) ? (value as Json) : {};

/**
 * Parses a Grafana regular expression, either `/a.b/i` or a plain pattern. A plain pattern is anchored if
 * `isAnchored` is set.
 */
export function regexOf(pattern: string, isAnchored = true): RegExp {
  const [, inner, flags] = /^\/(.*)\/([gimsuy]*)$/s.exec(pattern) ?? [];
  if (inner !== undefined) return new RegExp(inner, flags?.replace('g', ''));
  return new RegExp(isAnchored ? `^(?:${pattern})$` : pattern);
}

/** Parses a dashboard from an export, a Grafana API response or a Kubernetes-style resource. */
export function parseDashboard(text: string): DashboardJson {
  let json: unknown;
  try {
    json = parseJson(text);
  } catch (error) {
    throw new Error(`Invalid JSON: ${error instanceof Error ? error.message : 'parse error'}`);
  }
  const outer = asObject(json);
  const dashboard = asObject(
    outer.dashboard ??
      (outer.spec && outer.kind === 'Dashboard'
        ? { title: asObject(outer.metadata).name, ...asObject(outer.spec) }
        : outer),
  );
  if (dashboard.elements) return fromResource(dashboard);
  if (!dashboard.title || !(Array.isArray(dashboard.panels) || Array.isArray(dashboard.rows))) {
    throw new Error('Not a Grafana dashboard: expected a JSON object with a title and panels.');
  }
  const { panels, ...rest } = fromRows(dashboard as DashboardJson);
  // Grafana also saves the copies of repeated panels. Drop them, because they are generated again.
  const withoutCopies = (panels: PanelJson[]): PanelJson[] =>
    panels
      .filter(({ repeatPanelId }) => !repeatPanelId)
      .map((panel) => (panel.panels ? { ...panel, panels: withoutCopies(panel.panels) } : panel));
  return { ...rest, panels: withoutCopies(asList(panels)) };
}

/** Converts the layout used before Grafana 5, with rows that are 12 spans wide, to a grid. */
function fromRows(dashboard: DashboardJson): DashboardJson {
  const rows = dashboard.rows as
    | {
        title?: string;
        showTitle?: boolean;
        collapse?: boolean;
        height?: string | number;
        panels?: PanelJson[];
      }[]
    | undefined;
  if (!Array.isArray(rows) || dashboard.panels?.length) return dashboard;
  const panels: PanelJson[] = [];
  let y = 0;
  for (const row of rows) {
    const height = Math.max(3, Math.round((parseInt(String(row.height ?? 250), 10) || 250) / 38));
    if (row.showTitle || row.collapse)
      panels.push({ type: 'row', title: row.title, gridPos: { x: 0, y: y++, w: 24, h: 1 } });
    let x = 0;
    for (const panel of asList(row.panels)) {
      const w = Math.min(24, Math.max(1, Number(panel.span ?? 12) * 2));
      if (x + w > 24) [x, y] = [0, y + height];
      panels.push({ ...panel, gridPos: { x, y, w, h: height } });
      x += w;
    }
    y += height;
  }
  const { rows: _, ...rest } = dashboard;
  return { ...rest, panels };
}

/** Converts Grafana's v2 schema, which stores panels as elements separately from their layout. */
function fromResource(dashboard: Json): DashboardJson {
  const elements = asObject(dashboard.elements);
  const panel = (name: string, gridPos: GridPos): PanelJson => {
    const spec = asObject(asObject(elements[name]).spec);
    const view = asObject(spec.vizConfig);
    const viewSpec = asObject(view.spec);
    const data = asObject(asObject(spec.data).spec);
    const targets = asList(data.queries as Json[]).map((query): Target => {
      const entry = asObject(query.spec);
      const inner = asObject(entry.query ?? entry);
      return { ...asObject(inner.spec), refId: String(entry.refId ?? ''), hide: Boolean(entry.hidden) };
    });
    const transformations = asList(data.transformations as Json[]).map((entry): Transformation => {
      const { id, options } = asObject(entry.spec);
      return {
        id: String(entry.kind === 'Transformation' ? entry.group : (id ?? entry.kind)),
        options: asObject(options),
      };
    });
    return {
      type: String(view.group ?? view.kind ?? ''),
      title: String(spec.title ?? ''),
      description: String(spec.description ?? ''),
      gridPos,
      targets,
      transformations,
      fieldConfig: viewSpec.fieldConfig as FieldConfig,
      options: asObject(viewSpec.options),
    };
  };
  const panels: PanelJson[] = [];
  let bottom = 0;
  const addLayout = (layout: Json): void => {
    const spec = asObject(layout.spec);
    const top = bottom;
    if (layout.kind === 'RowsLayout' || layout.kind === 'TabsLayout') {
      for (const part of asList((spec.rows ?? spec.tabs) as Json[])) {
        const inner = asObject(part.spec);
        panels.push({
          type: 'row',
          title: String(inner.title ?? ''),
          gridPos: { x: 0, y: bottom++, w: 24, h: 1 },
        });
        addLayout(asObject(inner.layout));
      }
      return;
    }
    asList(spec.items as Json[]).forEach((item, index) => {
      const inner = asObject(item.spec);
      const name = String(asObject(inner.element).name ?? '');
      // An automatic layout has no positions.
      const [x, y] = [Number(inner.x ?? (index % 3) * 8), Number(inner.y ?? Math.floor(index / 3) * 8)];
      const gridPos = { x, y: top + y, w: Number(inner.width ?? 8), h: Number(inner.height ?? 8) };
      panels.push(panel(name, gridPos));
      bottom = Math.max(bottom, gridPos.y + gridPos.h);
    });
  };
  addLayout(asObject(dashboard.layout));
  const variables = asList(dashboard.variables as Json[]).map((variable): VariableJson => {
    const spec = asObject(variable.spec);
    const type = String(variable.kind ?? '')
      .replace(/Variable$/, '')
      .toLowerCase();
    const query = asObject(asObject(spec.query).spec).query ?? spec.query ?? spec.definition;
    return { ...spec, name: String(spec.name), type: type === 'text' ? 'textbox' : type, query };
  });
  const times = asObject(dashboard.timeSettings);
  return {
    uid: dashboard.uid as string | undefined,
    title: String(dashboard.title ?? 'Dashboard'),
    description: String(dashboard.description ?? ''),
    tags: asList(dashboard.tags as string[]),
    panels,
    templating: { list: variables },
    time: { from: String(times.from ?? 'now-1h'), to: String(times.to ?? 'now') },
    refresh: String(times.autoRefresh ?? ''),
    schemaVersion: 42,
  };
}

/** Returns all panels, including those in collapsed rows. */
export function allPanels(dashboard: DashboardJson): PanelJson[] {
  return asList(dashboard.panels).flatMap((panel) => [panel, ...asList(panel.panels)]);
}
