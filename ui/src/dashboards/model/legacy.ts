/** Migrates panels from old Grafana versions to the current options and field configuration. */
import { asList, asObject, type FieldConfig, type Json, type Override, type PanelJson } from './grafana';

const REDUCERS: Record<string, string> = {
  current: 'lastNotNull',
  avg: 'mean',
  total: 'sum',
  min: 'min',
  max: 'max',
  first: 'firstNotNull',
};

/** Converts legacy thresholds, such as `60,80` with three colours. */
function thresholdsOf(thresholds: unknown, colours: unknown): Json | undefined {
  const limits = String(thresholds ?? '')
    .split(',')
    .map(Number)
    .filter((limit) => !Number.isNaN(limit) && thresholds);
  const names = asList(colours as string[]);
  if (!limits.length) return undefined;
  return {
    mode: 'absolute',
    steps: [null, ...limits].map((value, index) => ({ value, color: names[index] ?? 'green' })),
  };
}

/** Converts the value and range mappings of a singlestat panel. */
function mappingsOf(panel: PanelJson): Json[] {
  const values = asList(panel.valueMaps as Json[]).map(({ value, text }) => ({
    type: 'value',
    options: { [String(value)]: { text } },
  }));
  const ranges = asList(panel.rangeMaps as Json[]).map(({ from, to, text }) => ({
    type: 'range',
    options: { from, to, result: { text } },
  }));
  return panel.mappingType === 2 ? ranges : values;
}

/** Converts the column styles of a legacy table to overrides. */
function columnsOf(styles: Json[]): Override[] {
  return styles.map(({ pattern, alias, type, unit, decimals }) => {
    const text = String(pattern ?? '');
    const isRegex = /[*+()[\]|/\\]/.test(text);
    const properties: Override['properties'] = [];
    if (alias) properties.push({ id: 'displayName', value: alias });
    if (type === 'hidden') properties.push({ id: 'custom.hidden', value: true });
    if (type === 'number') properties.push({ id: 'unit', value: unit }, { id: 'decimals', value: decimals });
    return { matcher: { id: isRegex ? 'byRegexp' : 'byName', options: text }, properties };
  });
}

export function migratePanel(panel: PanelJson): PanelJson {
  if (panel.fieldConfig?.defaults?.unit !== undefined) return panel;
  if (panel.type === 'singlestat') {
    const defaults = {
      unit: panel.format,
      decimals: panel.decimals ?? undefined,
      thresholds: thresholdsOf(panel.thresholds, panel.colors),
      mappings: mappingsOf(panel),
    };
    const options = {
      reduceOptions: { calcs: [REDUCERS[String(panel.valueName)] ?? 'lastNotNull'] },
      colorMode: panel.colorBackground ? 'background' : 'value',
      graphMode: asObject(panel.sparkline).show ? 'area' : 'none',
    };
    return { ...panel, fieldConfig: { defaults }, options };
  }
  if (panel.type?.startsWith('table') && Array.isArray(panel.styles)) {
    return { ...panel, fieldConfig: { defaults: {}, overrides: columnsOf(panel.styles as Json[]) } };
  }
  if (panel.type !== 'graph') return panel;
  const [left, right] = asList(panel.yaxes as Json[]);
  const stacking = panel.stack ? { mode: panel.percentage ? 'percent' : 'normal', group: 'A' } : undefined;
  const shape = panel.bars ? 'bars' : 'line';
  const custom = {
    fillOpacity: Number(panel.fill ?? 1) * 10,
    lineWidth: panel.linewidth ?? 1,
    stacking,
    drawStyle: shape,
  };
  const asNumber = (value: unknown) =>
    value === null || value === undefined || value === '' ? undefined : Number(value);
  const defaults = { unit: left?.format, min: asNumber(left?.min), max: asNumber(left?.max), custom };
  const overrides = asList(panel.seriesOverrides as Json[]).map((override) => {
    const properties = [];
    if (override.yaxis === 2)
      properties.push({ id: 'custom.axisPlacement', value: 'right' }, { id: 'unit', value: right?.format });
    if (override.transform === 'negative-Y') properties.push({ id: 'custom.transform', value: 'negative-Y' });
    if (override.color)
      properties.push({ id: 'color', value: { mode: 'fixed', fixedColor: override.color } });
    if (override.stack === false) properties.push({ id: 'custom.stacking', value: { mode: 'none' } });
    if (override.fill !== undefined)
      properties.push({ id: 'custom.fillOpacity', value: Number(override.fill) * 10 });
    const alias = String(override.alias ?? '');
    return { matcher: { id: alias.startsWith('/') ? 'byRegexp' : 'byName', options: alias }, properties };
  });
  const legend = asObject(panel.legend);
  const options = {
    legend: { showLegend: legend.show !== false, displayMode: legend.alignAsTable ? 'table' : 'list' },
  };
  return { ...panel, fieldConfig: { defaults, overrides } as FieldConfig, options };
}
