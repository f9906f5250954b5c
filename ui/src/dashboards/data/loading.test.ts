/** Tests of how a panel's data is refreshed and exported. */
import { expect, test, vi } from 'vitest';
import { framesAsCsv } from './csv';
import type { PanelData } from './data';
import { framesOfSeries, tableOfSeries } from './frames';
import { PanelLoader } from './loader.svelte';

test('a slow refresh marks the old data and is not restarted, and a failed one removes the data', async () => {
  vi.useFakeTimers();
  const loader = new PanelLoader();
  const data = {} as PanelData;
  await loader.load(['a'], async () => data);

  const slow = vi.fn(
    () => new Promise<PanelData>((_, reject) => setTimeout(reject, 8000, new Error('down'))),
  );
  void loader.load(['a'], slow);
  await vi.advanceTimersByTimeAsync(5000);
  void loader.load(['a'], slow);
  expect([loader.data, loader.isOutdated, slow.mock.calls.length]).toEqual([data, true, 1]);

  await vi.advanceTimersByTimeAsync(5000);
  expect([loader.data, loader.errorMessage]).toEqual([undefined, 'down']);
  vi.useRealTimers();
});

test('CSV joins series by time, and lists the rows of all tables', () => {
  const series = (job: string, time: number) => ({
    metric: { job },
    values: [[time, '-1']] as [number, string][],
  });
  expect(framesAsCsv(framesOfSeries([series('b', 60), series('=a', 0)], { legendFormat: '{{job}}' }))).toBe(
    "time,b,'=a\n1970-01-01T00:00:00.000Z,,-1\n1970-01-01T00:01:00.000Z,-1,\n",
  );

  const tables = ['A', 'B'].map((refId) => tableOfSeries([series(refId, 0)], { refId }, false));
  expect(framesAsCsv(tables)).toBe(
    'Time,job,Value #A,Value #B\n1970-01-01T00:00:00.000Z,A,-1,\n1970-01-01T00:00:00.000Z,B,,-1\n',
  );
});
