/** Finds the period of an alert that a link refers to. An alert may have fired again since. */
import type { AlertDetails } from '#api';

/** Unix times. An incident without an end still lasts. */
export interface Incident {
  start: number;
  end?: number;
}

const seconds = (time: string) => Math.floor(Date.parse(time) / 1000);

/** Returns the incident that began last before `time`. Without a time, that is the latest one. */
export function incidentAt(
  { activeAt, resolvedAt, events }: Pick<AlertDetails, 'activeAt' | 'resolvedAt' | 'events'>,
  time = Infinity,
): Incident | undefined {
  if (!activeAt) return undefined;
  const latest = { start: seconds(activeAt), end: resolvedAt ? seconds(resolvedAt) : undefined };
  if (time >= latest.start) return latest;

  let start: number | undefined;
  let ended: Incident | undefined;
  for (const { event, time: at } of [...events].reverse()) {
    if (start === undefined && seconds(at) > time) break;
    if (event === 'pending' || event === 'firing') start ??= seconds(at);
    else if (start !== undefined && (event === 'resolved' || event === 'cleared')) {
      ended = { start, end: seconds(at) };
      start = undefined;
    }
  }
  // The history may not reach back to the incident.
  return ended ?? { start: time, end: latest.start };
}
