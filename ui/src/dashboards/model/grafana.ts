/**
 * Types of Grafana's dashboard JSON, as the server converts it. `services/dashboards/supported-options.txt` lists the options
 * that the web UI renders, and the import report relies on that list.
 */
import { escapeRegex } from '../../api/promql';

export type Json = Record<string, unknown>;

export interface Target {
  refId?: string;
  expr?: string;
  legendFormat?: string;
  format?: string;
  instant?: boolean;
  range?: boolean;
  exemplar?: boolean;
  hide?: boolean;
  interval?: string;
  intervalFactor?: number;
  datasource?: unknown;
  /** The server sets it to the type of a data source that does not use PromQL. */
  otherSource?: string;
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
  /** Saturn's addition. Grafana keeps the folder outside of the JSON. */
  folder?: string;
  panels?: PanelJson[];
  templating?: { list?: VariableJson[] };
  annotations?: { list?: Json[] };
  time?: { from?: string; to?: string };
  refresh?: string | boolean;
  links?: Json[];
  [other: string]: unknown;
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
  stat: 'stat',
  gauge: 'gauge',
  bargauge: 'bars',
  barchart: 'bars',
  table: 'table',
  heatmap: 'heatmap',
  histogram: 'histogram',
  text: 'text',
  piechart: 'pie',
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

/** Whether a query is run. */
export const isEnabled = ({ expr, hide, otherSource }: Target): boolean =>
  Boolean(expr) && !hide && !otherSource;

export const describeOtherSource = (kind: unknown): string =>
  `Queries for ${kind} are not supported, only PromQL.`;

/** Says which queries of a panel are not run, because they belong to other data sources. */
export function otherSourceNotes({ targets }: PanelJson): string[] {
  const kinds = asList(targets).flatMap(({ otherSource, hide }) => (!hide && otherSource) || []);
  return [...new Set(kinds)].map(describeOtherSource);
}

export const isKnownType = (panel: PanelJson) => (panel.type ?? '') in KINDS;

export const asList = <T>(value: T[] | null | undefined): T[] => (Array.isArray(value) ? value : []);
export const asObject = (value: unknown): Json =>
  value && typeof value === 'object' && !Array.isArray(value) ? (value as Json) : {};

export const asNumber = (value: unknown): number | undefined =>
  typeof value === 'number' ? value : undefined;

export const asStrings = (value: unknown): string[] =>
  (Array.isArray(value) ? value : value === undefined || value === null ? [] : [value]).map(String);

/**
 * Parses a Grafana regular expression, either `/a.b/i` or a plain pattern. A plain pattern is anchored if
 * `isAnchored` is set. An invalid one matches only its own text.
 */
export function regexOf(pattern: string, isAnchored = true): RegExp {
  const [, inner, flags] = /^\/(.*)\/([gimsuy]*)$/s.exec(pattern) ?? [];
  try {
    if (inner !== undefined) return new RegExp(inner, flags?.replace('g', ''));
    return new RegExp(isAnchored ? `^(?:${pattern})$` : pattern);
  } catch {
    return new RegExp(`^${escapeRegex(pattern)}$`);
  }
}

/** Returns a copy of `json` with the value set at a dotted path, such as `custom.transform`. */
export function withPath<T extends Json>(json: T, path: string, value: unknown): T {
  const [head = '', ...rest] = path.split('.');
  return { ...json, [head]: rest.length ? withPath(asObject(json[head]), rest.join('.'), value) : value };
}

/** Returns the value at a dotted path. */
export const atPath = (json: unknown, path: string): unknown =>
  path.split('.').reduce((value, key) => asObject(value)[key], json);
