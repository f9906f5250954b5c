/** Measures how often the series of a selector have samples, which decides the window that `rate` needs. */
import type { Series } from '../charts/series';
import { queryScope } from '../session.svelte';
import type { TimeRange } from '../time.svelte';
import { post } from './client';

/** Shorter intervals count as this one, in seconds. */
export const INTERVAL_MIN = 15;
/** Prometheus's default applies if the interval cannot be measured. */
const INTERVAL_ASSUMED = 60;
/** The length of a probe in seconds. It finds intervals of up to PromQL's lookback of five minutes. */
const PROBE_SECONDS = 300;
/** Longer intervals are taken from the raw samples of a few series. */
const SPARSE = { seconds: 3 * 3600, series: 5 };
const PROBE_TIMEOUT = '3s';
/** The panels of a dashboard ask within this time, and share a request. */
const BATCH_DELAY_MS = 20;
const BATCH_SELECTORS_MAX = 12;
const CACHE_ENTRIES_MAX = 2000;
/** A selector without samples is measured again sooner, because they may be about to arrive. */
const LIFETIME_MS = { measured: 600_000, assumed: 60_000 };

interface Batch {
  selectors: string[];
  /** The intervals by position in `selectors`. */
  intervals: Promise<Map<number, number>>;
}

const cache = new Map<string, { interval: Promise<number>; expires: number }>();
const openBatches = new Map<string, Batch>();

async function evaluate(query: string, scope: string, range: TimeRange, limit?: number): Promise<Series[]> {
  if (scope !== scopeOf(range)) throw new Error('another tenant was selected');

  const parameters = { query, time: range.end, limit, timeout: PROBE_TIMEOUT, inspect: 'true' };
  return (await post<{ result: Series[] }>('api/v1/query', parameters)).data.result;
}

/** The times at which the probes end: at the end, in the middle and at the start of the range. */
function probeTimes({ start, end }: TimeRange): number[] {
  const first = start + PROBE_SECONDS;
  const times = end - first < PROBE_SECONDS ? [end] : [end, (first + end) / 2, first];
  return times.map(Math.floor);
}

/**
 * Returns a query for the longest interval among the series. That of a series is the median distance between
 * its samples. Unlike a count of samples, it is also right for a series that starts, ends or misses a scrape.
 */
function probe(selector: string, time: number): string {
  const distance = `idelta(timestamp(${selector})[${2 * INTERVAL_MIN}s:${INTERVAL_MIN}s]) > 0`;
  return `max(quantile_over_time(0.5, (${distance})[${PROBE_SECONDS}s:${INTERVAL_MIN}s] @ ${time}))`;
}

async function runProbes(selectors: string[], scope: string, range: TimeRange): Promise<Map<number, number>> {
  const probes = selectors.flatMap((selector, position) =>
    probeTimes(range).map(
      (time) => `label_replace(${probe(selector, time)}, "probe", "${position} ${time}", "", "")`,
    ),
  );

  const intervals = new Map<number, number>();
  for (const { metric, value } of await evaluate(probes.join(' or '), scope, range)) {
    const position = parseInt(metric.probe ?? '');
    intervals.set(position, Math.max(intervals.get(position) ?? 0, Number(value?.[1])));
  }
  return intervals;
}

function openBatch(scope: string, range: TimeRange): Batch {
  const selectors: string[] = [];
  const intervals = new Promise((resolve) => setTimeout(resolve, BATCH_DELAY_MS)).then(() => {
    if (openBatches.get(scope)?.selectors === selectors) openBatches.delete(scope);
    return runProbes(selectors, scope, range);
  });
  openBatches.set(scope, { selectors, intervals });
  return { selectors, intervals };
}

function medianDistance({ values, histograms }: Series): number {
  const times = (values ?? histograms ?? []).map(([time]) => time);
  const distances = times.slice(1).map((time, index) => time - times[index]!);
  return distances.sort((a, b) => a - b)[Math.floor((distances.length - 1) / 2)] ?? 0;
}

/** Returns the interval, or 0 if no series has two samples. */
async function measure(selector: string, scope: string, range: TimeRange): Promise<number> {
  const open = openBatches.get(scope);
  const batch = open && open.selectors.length < BATCH_SELECTORS_MAX ? open : openBatch(scope, range);
  const position = batch.selectors.push(selector) - 1;
  const interval = (await batch.intervals).get(position);
  if (interval) return interval;

  const sparse = await evaluate(`${selector}[${SPARSE.seconds}s]`, scope, range, SPARSE.series);
  return Math.max(0, ...sparse.map(medianDistance));
}

/** Identifies the tenants and, roughly, the time range, so that a refresh needs no new probe. */
function scopeOf({ start, end }: TimeRange): string {
  const precision = Math.max(2 * PROBE_SECONDS, 2 ** Math.floor(Math.log2((end - start) / 4)));
  const { tenants, isGlobal } = queryScope();
  return [tenants, isGlobal, Math.floor(start / precision), Math.floor(end / precision)].join(' ');
}

/** Returns the longest scrape interval of the selector's series in the range, in seconds. It never fails. */
export function scrapeInterval(selector: string, { start, end }: TimeRange): Promise<number> {
  const last = Math.min(end, Date.now() / 1000);
  const range = { start: Math.min(start, last - 1), end: last };
  const scope = scopeOf(range);
  const key = `${scope} ${selector}`;
  const cached = cache.get(key);
  if (cached && cached.expires > Date.now()) return cached.interval;

  const measured = measure(selector, scope, range).catch(() => 0);
  const entry = {
    expires: Date.now() + LIFETIME_MS.assumed,
    interval: measured.then((seconds): number => {
      if (!seconds) return INTERVAL_ASSUMED;
      entry.expires = Date.now() + LIFETIME_MS.measured;
      // Rounding removes the jitter of scrapes.
      return Math.max(INTERVAL_MIN, Math.round(seconds / 5) * 5);
    }),
  };

  cache.delete(key);
  cache.set(key, entry);
  if (cache.size > CACHE_ENTRIES_MAX) cache.delete(cache.keys().next().value!);
  return entry.interval;
}
