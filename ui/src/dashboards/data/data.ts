/** Runs a panel's queries and converts the results to frames. */
import { type Matrix, queryInstant, queryRange, stepFor } from '../../api/query';
import type { HeatmapData, Series } from '../../charts/series';
import { heatmapFromBuckets, heatmapFromHistograms, toColumns } from '../../charts/series';
import { parseDuration, type TimeRange } from '../../time.svelte';
import { withConfig } from './fields';
import { type Frame, framesOfSeries, tableOfSeries } from './frames';
import { asList, asObject, kindOf, type PanelJson, type Target } from '../model/grafana';
import { transform } from './transform';
import { interpolate, type VariableValues } from '../model/variables';

export interface PanelData {
  frames: Frame[];
  heatmap?: HeatmapData;
  range: TimeRange;
  warnings: string[];
  isIncomplete: boolean;
}

const POINTS_MAX = 600;

/** Applies a panel's relative time and time shift to the dashboard's time range. */
export function rangeOf(panel: PanelJson, { start, end }: TimeRange): TimeRange {
  const relativeSeconds = parseDuration((panel.timeFrom ?? '').replace(/^now-/, ''));
  const shift = parseDuration(panel.timeShift ?? '') ?? 0;
  return { start: (relativeSeconds ? end - relativeSeconds : start) - shift, end: end - shift };
}

const isEnabled = (target: Target) => Boolean(target.expr) && !target.hide;

export async function loadPanelData(
  panel: PanelJson,
  values: VariableValues,
  dashboardRange: TimeRange,
  width: number,
  signal: AbortSignal,
): Promise<PanelData> {
  const range = rangeOf(panel, dashboardRange);
  const kind = kindOf(panel);
  // Tables distinguish value columns by `refId`, so every query needs one.
  const allTargets = asList(panel.targets).map((target, index) => ({
    refId: String.fromCharCode(65 + index),
    ...target,
  }));
  const targets = allTargets.filter(isEnabled);
  const tables = targets.filter(({ format }) => format === 'table');
  const warnings: string[] = [];
  let [isIncomplete, heatmap]: [boolean, HeatmapData | undefined] = [false, undefined];
  const requests = targets.map(async (target): Promise<Frame[]> => {
    const expr = interpolate(target.expr ?? '', values);
    const interpolated = {
      ...target,
      expr,
      legendFormat: target.legendFormat && interpolate(target.legendFormat, values, 'text'),
    };
    const stepMin =
      parseDuration(
        interpolate(target.interval || panel.interval || '', values, 'raw').replace(/^[<>]/, ''),
      ) ?? 0;
    const points = Math.min(POINTS_MAX, panel.maxDataPoints || POINTS_MAX, Math.max(30, width / 2));
    const isTable = target.format === 'table';
    const isInstant = target.instant || (kind === 'table' && target.range !== true);
    const response = isInstant
      ? await queryInstant(expr, range, signal)
      : await queryRange(expr, range, Math.max(stepMin, stepFor(range, points)), signal);
    warnings.push(...response.warnings);
    isIncomplete ||= response.isIncomplete;
    const { result, resultType } = response.data;
    const series: Series[] =
      resultType === 'scalar' ? [{ metric: {}, value: result as unknown as [number, string] }] : result;
    if (kind === 'heatmap' && 'step' in response) heatmap ??= toHeatmap(series, response as Matrix);
    return isTable
      ? [tableOfSeries(series, interpolated, tables.length === 1)]
      : framesOfSeries(series, interpolated);
  });
  const frames = (await Promise.all(requests)).flat();
  const configured = withConfig(
    transform(withDisplayNames(frames, panel), panel.transformations),
    panel.fieldConfig,
  );
  return { frames: configured, heatmap, range, warnings: [...new Set(warnings)], isIncomplete };
}

/** Applies a configured display name first, so that transformations can refer to it. */
const withDisplayNames = (frames: Frame[], panel: PanelJson) =>
  asObject(panel.fieldConfig?.defaults).displayName ? withConfig(frames, panel.fieldConfig) : frames;

function toHeatmap(
  series: Series[],
  { start, end, step }: { start: number; end: number; step: number },
): HeatmapData {
  if (series.some(({ histograms }) => histograms)) return heatmapFromHistograms(series, start, end, step);
  const columns = toColumns(series, start, end, step, []);
  if (series.every(({ metric }) => 'le' in metric)) return heatmapFromBuckets(columns);
  return heatmapFromValues(
    columns.times,
    columns.columns.map(({ values }) => values),
  );
}

const BUCKET_COUNT = 20;

/** Builds a heatmap by counting the values of each step in buckets of equal width. */
export function heatmapFromValues(times: number[], columns: (number | null)[][]): HeatmapData {
  const all = columns.flat().filter((value): value is number => value !== null && Number.isFinite(value));
  const [low, high] = [
    all.reduce((a, b) => Math.min(a, b), Infinity),
    all.reduce((a, b) => Math.max(a, b), -Infinity),
  ];
  if (!all.length) return { times, bounds: [], counts: [] };
  const size = (high - low) / BUCKET_COUNT || 1;
  const bounds = Array.from({ length: BUCKET_COUNT }, (_, index) => low + (index + 1) * size);
  const counts = bounds.map(() => times.map((): number | null => 0));
  for (const values of columns) {
    values.forEach((value, step) => {
      if (value === null || !Number.isFinite(value)) return;
      const row = counts[Math.min(BUCKET_COUNT - 1, Math.floor((value - low) / size))];
      if (row) row[step] = (row[step] ?? 0) + 1;
    });
  }
  return { times, bounds, counts };
}
