/** Runs a panel's queries and converts the results to frames. */
import { ApiError } from '../../api/client';
import { fetchExemplars } from '../../api/exemplars';
import { type Matrix, queryEvenSteps, queryInstant, queryRange, stepFor } from '../../api/query';
import type { Exemplar } from '../../charts/exemplars';
import type { HeatmapData, Series } from '../../charts/series';
import { heatmapFromBuckets, heatmapFromHistograms, toColumns } from '../../charts/series';
import { parseDuration, parseTime, type TimeRange } from '../../time.svelte';
import { withConfig } from './fields';
import { type Frame, framesOfSeries, tableOfSeries } from './frames';
import { asList, isEnabled, kindOf, otherSourceNotes, type PanelJson, type Target } from '../model/grafana';
import { applyFilters, decodeFilters } from '../model/filters';
import { transform } from './transform';
import { describeWildcard, interpolate, wildcardsOf, type VariableValues } from '../model/variables';

export interface PanelData {
  frames: Frame[];
  heatmap?: HeatmapData;
  exemplars: Exemplar[];
  range: TimeRange;
  /** The queries as they were sent. */
  queries: string[];
  warnings: string[];
  isIncomplete: boolean;
}

const POINTS_MAX = 600;
const SHOWN_QUERY_MAX = 500;

/** Applies a panel's relative time and time shift to the dashboard's time range. */
export function rangeOf(panel: PanelJson, values: VariableValues, { start, end }: TimeRange): TimeRange {
  const from = interpolate(panel.timeFrom ?? '', values, 'raw');
  const own = from ? parseTime(from.startsWith('now') ? from : `now-${from}`, end) : undefined;
  const shift = parseDuration(interpolate(panel.timeShift ?? '', values, 'raw')) ?? 0;
  return { start: (own ?? start) - shift, end: end - shift };
}

/** An extra point at the end would be counted twice in a total, and would make bars narrow. */
function needsEvenSteps({ type, options, fieldConfig, transformations }: PanelJson): boolean {
  return (
    type === 'barchart' ||
    /"(sum|total|count|bars)"/.test(JSON.stringify([options, fieldConfig, transformations]))
  );
}

/** Returns a target's query with the dashboard's variables and ad hoc filters. Built-in variables remain. */
export function queryOf({ expr = '' }: Target, values: VariableValues): Promise<string> {
  const filters = decodeFilters(
    Object.values(values).flatMap(({ json, selected }) => (json.type === 'adhoc' ? selected : [])),
  );
  return applyFilters(interpolate(expr, values), filters);
}

/** The position of a parse error refers to the query with the values of its variables. */
function withQuery(error: unknown, query: string): unknown {
  if (!(error instanceof ApiError) || !error.message.includes('parse error')) return error;
  return new ApiError(error.status, `${error.message}, in ${query.slice(0, SHOWN_QUERY_MAX)}`);
}

export async function loadPanelData(
  panel: PanelJson,
  values: VariableValues,
  dashboardRange: TimeRange,
  width: number,
  signal: AbortSignal,
): Promise<PanelData> {
  const range = rangeOf(panel, values, dashboardRange);
  const kind = kindOf(panel);
  // Tables distinguish value columns by `refId`, so every query needs one.
  const allTargets = asList(panel.targets).map((target, index) => ({
    refId: String.fromCharCode(65 + index),
    ...target,
  }));
  const targets = allTargets.filter(isEnabled);
  const tables = targets.filter(({ format }) => format === 'table');
  const warnings = otherSourceNotes(panel);
  const querySteps = needsEvenSteps(panel) ? queryEvenSteps : queryRange;
  const queries: string[] = [];
  const exemplars: Promise<Exemplar[]>[] = [];
  let [isIncomplete, heatmap]: [boolean, HeatmapData | undefined] = [false, undefined];
  const requests = targets.map(async (target, index): Promise<Frame[]> => {
    const expr = await queryOf(target, values);
    warnings.push(...wildcardsOf(target.expr ?? '', values).map(describeWildcard));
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
    const isInstant = target.instant && !(target.range && kind === 'graph');
    const step = Math.max(stepMin, stepFor(range, points / (target.intervalFactor || 1)));
    if (target.exemplar && kind === 'graph' && !isInstant)
      exemplars.push(fetchExemplars(expr, range, signal));
    const request = isInstant ? queryInstant(expr, range, signal) : querySteps(expr, range, step, signal);
    const response = await request.catch((error: unknown) => {
      throw expr === target.expr ? error : withQuery(error, expr);
    });
    queries[index] = response.query;
    warnings.push(...response.warnings);
    isIncomplete ||= response.isIncomplete;
    const { result, resultType } = response.data;
    const series: Series[] =
      resultType === 'scalar' ? [{ metric: {}, value: result as unknown as [number, string] }] : result;
    if (kind === 'heatmap' && 'step' in response) heatmap ??= toHeatmap(series, response as Matrix);
    return isTable
      ? [tableOfSeries(series, interpolated, tables.length === 1)]
      : framesOfSeries(series, interpolated, isInstant ? undefined : step);
  });
  const frames = (await Promise.all(requests)).flat();
  // Variables may be used in names, patterns and options.
  const expand = <T>(json: T): T =>
    json &&
    JSON.parse(JSON.stringify(json), (key, value) =>
      typeof value === 'string' && key !== 'url' ? interpolate(value, values, 'text') : value,
    );
  const configured = withConfig(transform(frames, expand(panel.transformations)), expand(panel.fieldConfig));
  return {
    frames: configured,
    heatmap,
    exemplars: (await Promise.all(exemplars)).flat(),
    range,
    queries,
    warnings: [...new Set(warnings)],
    isIncomplete,
  };
}

function toHeatmap(series: Series[], { times }: Matrix): HeatmapData {
  if (series.some(({ histograms }) => histograms)) return heatmapFromHistograms(series, times);
  const columns = toColumns(series, times, []);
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
