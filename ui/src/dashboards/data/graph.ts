/** Frames as the columns of a graph, with the look that their fields ask for. */
import type { ColumnLook, Look, Threshold } from '../../charts/options';
import type { Columns } from '../../charts/series';
import { namedColour } from '../../charts/colours';
import { customOf, fixedColour } from './fields';
import { type Field, type Frame, titleOf } from './frames';
import { asList, asObject, type PanelJson } from '../model/grafana';

const SHAPES: Record<string, ColumnLook['shape']> = { bars: 'bars', points: 'points', line: 'line' };

function lookOf(field: Field): ColumnLook {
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

/** Series of queries with other steps have other times: all of them are on one axis. */
export function graphOf(frames: Frame[], panel: PanelJson): { data: Columns; look: Look } {
  const sources = frames.flatMap(({ fields }) => {
    const time = fields.find(({ kind }) => kind === 'time');
    const shown = fields.filter(
      (field) => field.kind === 'number' && !asObject(customOf(field).hideFrom).viz,
    );
    return time ? shown.map((field) => ({ field, times: time.values as number[] })) : [];
  });
  const times = [...new Set(sources.flatMap(({ times }) => times))].sort((a, b) => a - b);
  const rowOf = new Map(times.map((time, row) => [time, row]));
  const columns = sources.map(({ field, times: own }) => {
    const sign = customOf(field).transform === 'negative-Y' ? -1 : 1;
    const values = new Array<number | null>(times.length).fill(null);
    own.forEach((time, row) => {
      const value = field.values[row];
      if (typeof value === 'number') values[rowOf.get(time) ?? 0] = value * sign;
    });
    return { name: titleOf(field), labels: field.labels, values };
  });
  const defaults = asObject(panel.fieldConfig?.defaults);
  const { thresholdsStyle, stacking, scaleDistribution } = asObject(defaults.custom);
  if (asObject(stacking).mode === 'percent') toPercent(columns.map(({ values }) => values));
  const number = (value: unknown) => (typeof value === 'number' ? value : undefined);
  const look: Look = {
    unit: asObject(stacking).mode === 'percent' ? 'percent' : (defaults.unit as string | undefined),
    decimals: number(defaults.decimals),
    min: number(defaults.min),
    max: number(defaults.max),
    isLog: asObject(scaleDistribution).type === 'log',
    columns: sources.map(({ field }) => lookOf(field)),
    thresholds:
      asObject(thresholdsStyle).mode && asObject(thresholdsStyle).mode !== 'off'
        ? thresholdsOf(defaults)
        : [],
  };
  return { data: { times, columns }, look };
}

function thresholdsOf(defaults: Record<string, unknown>): Threshold[] {
  const steps = asList(asObject(defaults.thresholds).steps as { color: string; value: number | null }[]);
  return steps.flatMap(({ color, value }) =>
    typeof value === 'number' ? [{ value, colour: namedColour(color) }] : [],
  );
}

/** Each value as its part of the sum of its step. */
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
