import { expect, test } from 'vitest';
import { placeExemplars, type PlotArea } from './exemplars';

const AREA: PlotArea = {
  left: 50,
  top: 10,
  width: 400,
  height: 100,
  xOf: (time) => time,
  yOf: (value) => 100 - value,
};
const place = (points: [number, number][]) =>
  placeExemplars(
    points.map(([time, value]) => ({ time, value, labels: {}, seriesLabels: {} })),
    AREA,
  ).map(({ x, y }) => `${x},${y}`);

test('the largest of overlapping exemplars is shown', () => {
  // prettier-ignore
  expect(place([[10, 5], [20, 9], [20, 80], [200, 1]])).toEqual(['70,30', '70,101', '250,109']);
});

test('values beyond the axis are shown at its ends, and other times are omitted', () => {
  // prettier-ignore
  expect(place([[0, 1e9], [100, -5], [200, NaN], [-1, 5], [401, 5]])).toEqual(['50,10', '150,110', '250,110']);
});
