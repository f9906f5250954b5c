/** Converts frames to graph columns, and their field configuration to graph options. */
import type { SeriesStyle, GraphOptions, Threshold } from '../../charts/options';
import type { Columns } from '../../charts/series';
import { namedColour } from '../../charts/colours';
import { customOf, fixedColour } from './fields';
import { type Field, type Frame, titleOf } from './frames';
import { asList, asObject, type PanelJson } from '../model/grafana';

const SHAPES: Record<string, SeriesStyle['shape']> = { bars: 'bars', points: 'points', line: 'line' };

function styleOf(field: Field): SeriesStyle {
  const {
    fillOpacity,
    lineWidth,
    stacking,
    drawStyle,
    lineInterpolation,
    axisPlacement,
    lineStyle,
    hideFrom,
  } = customOf(field);
  const { mode, group } = asObject(stacking);
  const style = asObject(lineStyle);
  const isBars = drawStyle === 'bars';
  return {
    colour: fixedColour(field),
    fill: Number(fillOpacity ?? (isBars ? 60 : 0)) / 100,
    width: lineWidth === undefined ? undefined : Number(lineWidth),
    stack: mode === 'normal' || mode === 'percent' ? String(group ?? 'A') : undefined,
    shape: String(lineInterpolation ?? '').startsWith('step') ? 'steps' : SHAPES[String(drawStyle)],
    dash: style.fill === 'dash' ? asList(style.dash as number[]) : style.fill === 'dot' ? [2, 4] : undefined,
    isRight: axisPlacement === 'right',
    unit: field.config?.unit as string | undefined,
    isHiddenInLegend: Boolean(asObject(hideFrom).legend),
  };
}

/**
 * Builds the graph data. Queries may have different steps, so the time axis is the union of all timestamps.
 */
export function graphOf(frames: Frame[], panel: PanelJson): { data: Columns; options: GraphOptions } {
  const sources = frames.flatMap(({ fields }) => {
    const time = fields.find(({ kind }) => kind === 'time');
    const shown = fields.filter(
      (field) => field.kind === 'number' && !asObject(customOf(field).hideFrom).viz,
    );
    return time ? shown.map((field) => ({ field, times: time.values as number[] })) : [];
  });
  const times = [...new Set(sources.flatMap(({ times }) => times))].sort((a, b) => a - b);
  const rowOf = new Map(times.map((time, row) => [time, row]));
  const columns = sources.map(({ field, times: fieldTimes }) => {
    const sign = customOf(field).transform === 'negative-Y' ? -1 : 1;
    const values = new Array<number | null>(times.length).fill(null);
    fieldTimes.forEach((time, row) => {
      const value = field.values[row];
      if (typeof value === 'number') values[rowOf.get(time) ?? 0] = value * sign;
    });
    return { name: titleOf(field), labels: field.labels, values };
  });
  const defaults = asObject(panel.fieldConfig?.defaults);
  const { thresholdsStyle, stacking, scaleDistribution } = asObject(defaults.custom);
  if (asObject(stacking).mode === 'percent') toPercent(columns.map(({ values }) => values));
  const asNumber = (value: unknown) => (typeof value === 'number' ? value : undefined);
  const options: GraphOptions = {
    unit: asObject(stacking).mode === 'percent' ? 'percent' : (defaults.unit as string | undefined),
    decimals: asNumber(defaults.decimals),
    min: asNumber(defaults.min),
    max: asNumber(defaults.max),
    isLog: asObject(scaleDistribution).type === 'log',
    columns: sources.map(({ field }) => styleOf(field)),
    thresholds:
      asObject(thresholdsStyle).mode && asObject(thresholdsStyle).mode !== 'off'
        ? thresholdsOf(defaults)
        : [],
  };
  return { data: { times, columns }, options };
}

function thresholdsOf(defaults: Record<string, unknown>): Threshold[] {
  const steps = asList(asObject(defaults.thresholds).steps as { color: string; value: number | null }[]);
  return steps.flatMap(({ color, value }) =>
    typeof value === 'number' ? [{ value, colour: namedColour(color) }] : [],
  );
}

/** Replaces each value with its percentage of the step's total. */
function toPercent(columns: (number | null)[][]): void {
  const steps = columns[0]?.length ?? 0;
  for (let step = 0; step < steps; step += 1) {
    const sum = columns.reduce((all, values) => all + Math.abs(values[step] ?? 0), 0);
    for (const values of columns) {
      const value = values[step];
      if (value !== null && value !== undefined) values[step] = sum ? (value / sum) * 100 : 0;
    }
  }
}
