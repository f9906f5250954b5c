/** Tests of value formatting, time parsing and the conversion of query results to chart data. */
import { expect, it } from 'vitest';
import { localTime, parseDuration, parseTime } from '../time.svelte';
import { selectTimeZone } from '../zone.svelte';
import { namedColour } from './colours';
import { isolatedPoints, heatmapFromBuckets, shortNames, summarise, toColumns } from './series';
import { formatValue, inferUnit } from './units';

it('darkens colours that would not show in the light theme', () => {
  expect(['#fff', '#e02f44'].map(namedColour)).toEqual(['rgb(200, 200, 200)', '#e02f44']);
});

it('formats values with their unit', () => {
  const cases: [number, string, string][] = [
    [1536, 'bytes', '1.5 KiB'],
    [1_200_000, 'short', '1.2 M'],
    [0.0312, 's', '31.2 ms'],
    [0.256, 'percentunit', '25.6 %'],
    [5400, 's', '1.5 h'],
    [0, 's', '0 s'],
    [1, 'bool_on_off', 'on'],
    [12, 'widgets', '12 widgets'],
    [Infinity, 's', '∞'],
    [999_999, 'short', '1 M'],
    [-2048, 'bytes', '-2 KiB'],
    [1500, 'decmbytes', '1.5 GB'],
    [0.5, 'GBs', '500 MB/s'],
    [2048, 'kbytes', '2 MiB'],
    [-60, 'dBm', '-60 dBm'],
    [0.02, 'amp', '20 mA'],
    [90_061, 'dtdurations', '1d1h'],
    [3, 'constructor', '3 constructor'],
  ];
  for (const [value, unit, text] of cases) expect(formatValue(value, unit)).toBe(text);
});

it('infers the unit from the metric name', () => {
  expect(inferUnit('process_resident_memory_bytes')).toBe('bytes');
  expect(inferUnit('rate(node_network_receive_bytes_total[5m])')).toBe('binBps');
  expect(inferUnit('histogram_quantile(0.9, sum by (le) (rate(x_seconds_bucket[5m])))')).toBe('s');
  expect(inferUnit('a_bytes / b_bytes')).toBe('bytes');
});

it('parses relative times, dates and durations', () => {
  const now = Date.parse('2026-12-23T12:34:56Z') / 1000;
  expect(parseTime('now-1h', now)).toBe(now - 3600);
  expect(parseTime('2026-12-23T12:00:00Z', now)).toBe(now - 2096);
  expect(parseTime('2026-12-23T13:00:00.000+01:00', now)).toBe(now - 2096);
  expect(parseTime('2026-12-23 9:00')).toBe(parseTime('2026-12-23 09:00'));
  for (const text of ['yesterday', '05.01.2027 22:00', '2027-02-30 10:00', '2027-13-01', '5'])
    expect(parseTime(text, now), text).toBeUndefined();
  expect([parseDuration('1m30s'), parseDuration('1x'), parseDuration('')]).toEqual([
    90,
    undefined,
    undefined,
  ]);
});

it('preserves gaps and omits common labels from series names', () => {
  const metric = (code: string) => ({ __name__: 'x', job: 'a', code });
  const series = [
    {
      metric: metric('200'),
      values: [
        [10, '1'],
        [30, 'NaN'],
      ] as [number, string][],
    },
    { metric: metric('500') },
  ];
  const names = shortNames(
    series.map(({ metric }) => metric),
    'x',
  );
  expect(names).toEqual(['{code="200"}', '{code="500"}']);
  const { times, columns } = toColumns(series, [10, 20, 30], names);
  expect([times, columns[0]?.values]).toEqual([
    [10, 20, 30],
    [1, null, NaN],
  ]);
  expect(summarise(columns[0]?.values ?? [])).toMatchObject({ min: 1, last: 1, count: 1 });
});

it('converts cumulative buckets to per-bucket counts', () => {
  const column = (le: string, values: number[]) => ({ name: le, labels: { le }, values });
  const heatmap = heatmapFromBuckets({
    times: [1, 2],
    columns: [column('+Inf', [9, 4]), column('0.1', [2, 1]), column('1', [7, 1])],
  });
  expect(heatmap).toEqual({
    times: [1, 2],
    bounds: [0.1, 1, Infinity],
    counts: [
      [2, 1],
      [5, 0],
      [2, 3],
    ],
  });
});

it('finds isolated points', () => {
  expect(isolatedPoints([0, null, 1, 2, null, null, 5])).toEqual([0, 6]);
});

it('reads and shows times in the selected time zone', () => {
  const at = (time: string) => Date.parse(time) / 1000;
  selectTimeZone('Europe/Berlin');
  expect([localTime(at('2026-07-01T22:30:00Z')), parseTime('2026-01-01 01:00')]).toEqual([
    '2026-07-02 00:30:00',
    at('2026-01-01T00:00:00Z'),
  ]);
  // Clocks went forward on this day.
  expect(parseTime('now/d', at('2026-03-29T12:00:00Z'))).toBe(at('2026-03-28T23:00:00Z'));
  selectTimeZone('');
});
