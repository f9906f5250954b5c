/** Selects and places the exemplars that a graph shows. */
import type { Labels } from './series';

export interface Exemplar {
  /** Unix time in seconds. */
  time: number;
  value: number;
  labels: Labels;
  seriesLabels: Labels;
}

/** The plotting area in CSS pixels, with conversions to positions within it. */
export interface PlotArea {
  left: number;
  top: number;
  width: number;
  height: number;
  xOf: (time: number) => number;
  yOf: (value: number) => number;
}

export interface Marker {
  exemplar: Exemplar;
  x: number;
  y: number;
}

/** Size in pixels of a marker's click target. Targets never overlap. */
export const MARKER_SIZE = 24;
const MARKERS_MAX = 100;

/** Prefers large values, which are usually the slow requests. A value beyond the axis is shown at its end. */
export function placeExemplars(exemplars: Exemplar[], area: PlotArea): Marker[] {
  const markers: Marker[] = [];
  for (const exemplar of [...exemplars].sort((a, b) => b.value - a.value || b.time - a.time)) {
    const [inside, position] = [area.xOf(exemplar.time), area.yOf(exemplar.value)];
    if (!(inside >= 0 && inside <= area.width)) continue;
    const x = area.left + inside;
    const y =
      area.top + (Number.isNaN(position) ? area.height : Math.min(area.height, Math.max(0, position)));
    if (markers.some((other) => Math.abs(other.x - x) <= MARKER_SIZE && Math.abs(other.y - y) <= MARKER_SIZE))
      continue;
    if (markers.push({ exemplar, x, y }) === MARKERS_MAX) break;
  }
  return markers.sort((a, b) => a.x - b.x);
}
