/** Converts frames to graph columns, and their field configuration to graph options. */

import type { LegendOptions } from '../../charts/Legend.svelte';
import type { AxisOptions, SeriesStyle, GraphOptions } from '../../charts/options';
import type { Columns } from '../../charts/series';
import { colourOfValue, customOf, thresholdsOf } from './fields';
import { type Field, type Frame, reduce, reducerTitle, titleOf } from './frames';
import { asList, asNumber, asObject, atPath, type PanelJson } from '../model/grafana';

type Values = (number | null)[];

/** A series with the times and the step of its query. */
interface Source {
  field: Field;
  times: number[];
  step?: number;
}

const unitOf = (field: Field) => String(field.config?.unit ?? '');
const isPercentStack = (field: Field) => atPath(customOf(field), 'stacking.mode') === 'percent';

function styleOf(field: Field, isRight: boolean): SeriesStyle {
  const custom = customOf(field);
  const [stacking, line, hideFrom] = [
    asObject(custom.stacking),
    asObject(custom.lineStyle),
    asObject(custom.hideFrom),
  ];
  const { mode = 'palette-classic', seriesBy } = asObject(field.config?.color);
  const isLine = custom.drawStyle !== 'bars' && custom.drawStyle !== 'points';
  const dash = asList(line.dash as number[]);
  return {
    // Without a colour, the graph also varies the dashes once its colours repeat.
    colour:
      mode === 'palette-classic' ? undefined : colourOfValue(reduce(field.values, String(seriesBy)), field),
    fill: custom.drawStyle === 'points' ? 0 : Number(custom.fillOpacity ?? (isLine ? 0 : 60)) / 100,
    isGradient: custom.gradientMode === 'opacity',
    width: asNumber(custom.lineWidth),
    stack:
      stacking.mode === 'normal' || stacking.mode === 'percent' ? String(stacking.group ?? 'A') : undefined,
    shape: (isLine ? custom.lineInterpolation : custom.drawStyle) as SeriesStyle['shape'],
    dash: line.fill === 'dash' ? (dash.length ? dash : [10, 10]) : line.fill === 'dot' ? [2, 4] : undefined,
    hasPoints: { always: true, never: false }[String(custom.showPoints)],
    pointSize: asNumber(custom.pointSize),
    spansGaps: Boolean(custom.spanNulls),
    isRight,
    isMirrored: custom.transform === 'negative-Y',
    unit: unitOf(field),
    decimals: asNumber(field.config?.decimals),
    isHidden: Boolean(hideFrom.viz),
    isHiddenInLegend: Boolean(hideFrom.legend),
    isHiddenInTooltip: Boolean(hideFrom.tooltip),
  };
}

function axisOf(field: Field): AxisOptions {
  const [{ min, max, decimals } = {}, custom] = [field.config, customOf(field)];
  const scale = isPercentStack(field)
    ? { unit: 'percent', min: 0, max: 100 }
    : { unit: unitOf(field), min: asNumber(min), max: asNumber(max) };
  return {
    ...scale,
    decimals: asNumber(decimals),
    softMin: asNumber(custom.axisSoftMin),
    softMax: asNumber(custom.axisSoftMax),
    isCentered: Boolean(custom.axisCenteredZero),
    isLog: atPath(custom, 'scaleDistribution.type') === 'log',
    isHidden: custom.axisPlacement === 'hidden',
    label: String(custom.axisLabel ?? ''),
  };
}

/** Returns all timestamps, and one more in each gap, so that lines break there. */
function timesOf(sources: Source[]): number[] {
  const all = new Set<number>();
  for (const { times, step } of sources)
    times.forEach((time, row) => {
      all.add(time);
      if (step && (times[row + 1] ?? time) - time > step * 1.5) all.add(time + step);
    });
  return [...all].sort((a, b) => a - b);
}

/** Aligns a series to `all`. Queries may have different steps, so it interpolates between adjacent samples. */
function align({ field, times, step = 0 }: Source, all: number[]): Values {
  const gap = field.config?.nullValueMode === 'null as zero' ? 0 : null;
  let row = 0;
  return all.map((time) => {
    while ((times[row] ?? Infinity) < time) row += 1;
    const [before, after] = [asNumber(field.values[row - 1]), asNumber(field.values[row])];
    const [from = -Infinity, to = Infinity] = [times[row - 1], times[row]];
    if (to === time) return after ?? gap;
    if (before === undefined || after === undefined || to - from > step * 1.5) return gap;
    return before + ((after - before) * (time - from)) / (to - from);
  });
}

/** Replaces each value with its percentage of the step's total. */
function toPercent(columns: Values[]): void {
  columns[0]?.forEach((_, step) => {
    const sum = columns.reduce((all, values) => all + Math.abs(values[step] || 0), 0);
    for (const values of columns) if (values[step]) values[step] = (values[step] / sum) * 100;
  });
}

function legendOf(panel: PanelJson, fields: Field[]): LegendOptions {
  const { showLegend, displayMode, placement, width, calcs, sortBy, sortDesc } = asObject(
    panel.options?.legend,
  );
  return {
    kind:
      showLegend === false || displayMode === 'hidden' ? 'none' : displayMode === 'table' ? 'table' : 'list',
    isRight: placement === 'right',
    width: asNumber(width),
    summaries: asList(calcs as string[]).map((name) => ({
      title: reducerTitle(name).replace(' *', ''),
      values: fields.map(({ values }) => asNumber(reduce(values, name))),
    })),
    sortBy: sortBy ? String(sortBy).replace(' *', '') : undefined,
    isDescending: Boolean(sortDesc),
  };
}

export function graphOf(
  frames: Frame[],
  panel: PanelJson,
): { data: Columns; options: GraphOptions; legend: LegendOptions } {
  const sources = frames.flatMap(({ fields, step }): Source[] => {
    const times = fields.find(({ kind }) => kind === 'time')?.values as number[] | undefined;
    return times
      ? fields.filter(({ kind }) => kind === 'number').map((field) => ({ field, times, step }))
      : [];
  });
  const [times, fields] = [timesOf(sources), sources.map(({ field }) => field)];
  const columns = sources.map((source) => ({
    name: titleOf(source.field),
    labels: source.field.labels,
    values: align(source, times),
  }));
  toPercent(columns.filter((_, index) => isPercentStack(fields[index]!)).map(({ values }) => values));
  // As in Grafana, a series with another unit gets the other axis.
  const left = fields.find((field) => customOf(field).axisPlacement !== 'right');
  const isRight = (field: Field) =>
    customOf(field).axisPlacement === 'right' || unitOf(field) !== unitOf(left ?? field);
  const right = fields.find(isRight);
  const thresholdStyle = String((left && atPath(customOf(left), 'thresholdsStyle.mode')) ?? 'off');
  const { mode = 'multi', sort = 'desc', hideZeros } = asObject(panel.options?.tooltip);
  const options: GraphOptions = {
    ...(left ? axisOf(left) : { isHidden: true }),
    right: right && axisOf(right),
    columns: fields.map((field) => styleOf(field, isRight(field))),
    thresholds: left && thresholdStyle !== 'off' ? thresholdsOf(left) : [],
    thresholdStyle,
    tooltip: { mode: String(mode), sort: String(sort), hideZeros: Boolean(hideZeros) },
  };
  return { data: { times, columns }, options, legend: legendOf(panel, fields) };
}
