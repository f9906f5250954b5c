/** Rate panels of a built-in and a public dashboard, on a node without data. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { api, button, choose, downloadedRows } from './actions';
import { newSession } from './browser';

test('rates are drawn without gaps at 5-second, 60-second and mixed scrape intervals', async () => {
  const now = Date.now();
  const lines: string[] = [];
  for (const [instance, interval] of Object.entries({ fast: 5, slow: 60 })) {
    const labels = `job="node",instance="${instance}"`;
    for (let second = 0; second <= 1500; second += interval) {
      const time = now - (1500 - second) * 1000;
      lines.push(`node_cpu_seconds_total{${labels},cpu="0",mode="idle"} ${second * 0.75} ${time}\n`);
      lines.push(`node_uname_info{${labels},nodename="${instance}"} 1 ${time}\n`);
    }
  }
  await api('import/prometheus', lines.join(''));
  const file = join(process.env.GRAFANA_DASHBOARDS ?? '', 'node-exporter-full.json');
  await api('dashboards', readFileSync(file, 'utf8'));

  const { page, open, close } = await newSession();
  for (const [view, panel, expected] of [
    ['hosts?var-instance=fast&viewPanel=6', 'CPU usage', [0.25]],
    ['hosts?var-instance=slow&viewPanel=6', 'CPU usage', [0.25]],
    ['hosts?viewPanel=6', 'CPU usage', [0.25, 0.25]],
    ['rYdddlPWk?var-nodename=fast&viewPanel=77', 'CPU Basic', [0.75]],
    ['rYdddlPWk?var-nodename=slow&viewPanel=77', 'CPU Basic', [0.75]],
  ] as const) {
    await open('fleet');
    await open(`dashboards/${view}&from=${now - 900_000}&to=${now}`);
    await page.getByRole('img', { name: /Graph of/ }).waitFor();

    const [, ...rows] = await downloadedRows(page, () => choose(page, panel, 'Download CSV'));
    expect(Date.parse(rows.at(-1)![0]!), view).toBe(now);
    const steps = rows.slice(1, -1).map(([time], index) => Date.parse(time!) - Date.parse(rows[index]![0]!));
    expect(new Set(steps).size, view).toBe(1);
    expect(steps[0]! * rows.length).toBeGreaterThan(850_000);
    for (const [, ...cells] of rows)
      expect(
        cells.map((cell) => +(+cell).toFixed(3)),
        view,
      ).toEqual(expected);
  }

  await button(page, 'Actions for CPU Basic').click();
  const href = await page.getByRole('link', { name: 'What changed?' }).last().getAttribute('href');
  const parameters = new URLSearchParams(href!.split('?')[1]);
  expect(parameters.get('q')).toMatch(/instance="slow",job="node", mode="idle"}\[4m\]/);
  expect(Number(parameters.get('end')) - Number(parameters.get('start'))).toBe(900);

  await button(page, 'Back to dashboard').click();
  await page.getByRole('group', { name: 'CPU Busy' }).getByText('25.0 %').waitFor();
  await close();
});
