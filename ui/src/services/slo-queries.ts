/** The queries of an SLO's graphs. The last point of each is the figure that the API reports. */
import type { SloStatus } from '#api';
import { type Matrix, merge, queryEvenSteps, queryRange, stepFor } from '../api/query';
import { formatDuration, type TimeRange } from '../time.svelte';

const BURN_RATE_SECONDS = 3600;
const POINTS = { burnRate: 400, burnRateMax: 5000, rollingBudget: 100, calendarBudget: 24 };

function burnRateQuery({ errorRatioQuery, objective, state }: SloStatus, window: string): string {
  const ratio = errorRatioQuery.replaceAll('$window', window);
  // Requests in flight can make a valid ratio slightly negative.
  return `${state === 'invalid_data' ? `(${ratio})` : `clamp_min(${ratio}, 0)`} / (1 - ${objective})`;
}

const budgetQuery = (slo: SloStatus, window: string) => `1 - ${burnRateQuery(slo, window)}`;

/** A step above the window would skip incidents. */
export function queryBurnRate(slo: SloStatus, range: TimeRange, signal: AbortSignal): Promise<Matrix> {
  const step = Math.max(
    Math.min(stepFor(range, POINTS.burnRate), BURN_RATE_SECONDS),
    stepFor(range, POINTS.burnRateMax),
  );
  return queryRange(burnRateQuery(slo, formatDuration(BURN_RATE_SECONDS)), range, step, signal);
}

/** Each point reads up to a whole period, so there are fewer. With a calendar, each has its own window and query. */
export async function queryBudget(slo: SloStatus, range: TimeRange, signal: AbortSignal): Promise<Matrix> {
  const { periodStart, periodSeconds } = slo;
  if (periodStart === null)
    return queryRange(
      budgetQuery(slo, formatDuration(periodSeconds)),
      range,
      stepFor(range, POINTS.rollingBudget),
      signal,
    );

  const end = Math.max(periodStart + 1, Math.min(range.end, Date.now() / 1000));
  const step = (end - Math.max(range.start, periodStart)) / POINTS.calendarBudget;
  const points = Array.from({ length: POINTS.calendarBudget }, (_, index) => {
    const time = end - index * step;
    const query = budgetQuery(slo, `${Math.ceil((time - periodStart) * 1000)}ms`);
    return queryEvenSteps(query, { start: time, end: time }, 1, signal);
  });
  return (await Promise.all(points)).reduce(merge);
}
