/** Tests that graphs and stats end at the end of their range, and agree with the figures beside them. */
import type { Locator } from 'playwright-core';
import { expect, test } from 'vitest';
import { api, apiData, button, downloadedRows, slowSession } from './actions';
import { POLL } from './browser';

test('a sample that was just pushed is shown in every range', async () => {
  const panel = (title: string, calcs: string[]) => ({
    type: 'stat',
    title,
    targets: [{ expr: 'my_widgets' }],
    options: { reduceOptions: { calcs } },
  });
  await api('dashboards', { uid: 'new', title: 'New', panels: [panel('Last', []), panel('Total', ['sum'])] });
  const { page, open, close } = await slowSession();
  await open('');
  const [, sample, url] = /curl --data-binary '(.*)' '(.*)'/.exec(
    await page.getByText(/^curl /).innerText(),
  )!;
  expect((await fetch(url!, { method: 'POST', body: sample })).status).toBe(204);

  for (const from of ['now-5m', 'now-24h', 'now-7d', 'now/d&to=now/d']) {
    await open(`explore?q=my_widgets&from=${from}`);
    await page.getByRole('cell', { name: '42', exact: true }).first().waitFor();
    await open(`dashboards/new?from=${from}`);
    await page.getByRole('group', { name: 'Last' }).getByText('42', { exact: true }).waitFor();
  }
  await open('dashboards/new?from=now-30d');
  await page.getByRole('group', { name: 'Total' }).getByText('42', { exact: true }).waitFor();

  await open('explore?q=sum(my_widgets) / -0&from=now-7d');
  await page.getByText(/1 series in/).waitFor();
  await button(page, 'Share').click();
  const rows = await downloadedRows(page, () => button(page, 'Download as CSV').click());
  expect([rows[0]![1], rows.at(-1)![1]]).toEqual(['sum(my_widgets) / -0', '-Infinity']);
  await close();
});

const SLI = `error_query: 'sum(rate(hits_total{code="500"}[{{.window}}]))', total_query: 'sum(rate(hits_total[{{.window}}]))'`;
const ROLLING = `{version: prometheus/v1, service: shop, slos: [{name: rolling, objective: 99, sli: {events: {${SLI}}},
  alerting: {page_alert: {disable: true}, ticket_alert: {disable: true}}}]}`;
const source = (query: string) => ({ metricSource: { type: 'Prometheus', spec: { query } } });
const CALENDAR = {
  apiVersion: 'openslo/v1',
  kind: 'SLO',
  metadata: { name: 'monthly' },
  spec: {
    service: 'shop',
    budgetingMethod: 'Occurrences',
    indicator: {
      metadata: { name: 'hits' },
      spec: {
        ratioMetric: { counter: true, bad: source('hits_total{code="500"}'), total: source('hits_total') },
      },
    },
    timeWindow: [
      {
        duration: '1M',
        isRolling: false,
        calendar: { startTime: '2020-01-01 00:00:00', timeZone: 'Europe/Berlin' },
      },
    ],
    objectives: [{ target: 0.99 }],
  },
};

const numberIn = async (element: Locator) => parseFloat((await element.innerText()).replace('−', '-'));

test('the last point of each SLO graph is its figure', { timeout: 300_000 }, async () => {
  // Three hours without errors, and then an incident that no aligned step has seen.
  const now = Date.now();
  const lines = Array.from({ length: 181 }, (_, minute) => {
    const time = now - (180 - minute) * 60_000;
    return `hits_total{code="200"} ${minute * 100} ${time}\nhits_total{code="500"} ${Math.max(0, minute - 170) * 40} ${time}\n`;
  });
  await api('import/prometheus', lines.join(''));
  await api('slos', ROLLING);
  await api('slos', CALENDAR);
  const backfilled = async () =>
    (await apiData('slos')).slos.map((slo: { backfilled: number }) => slo.backfilled);
  await expect.poll(backfilled, { ...POLL, timeout: 200_000 }).toEqual([1, 1]);

  const { page, open, close } = await slowSession();
  for (const name of ['rolling', 'monthly']) {
    await open('fleet');
    await open(`services/slo/shop/${name}?from=now-30d`);
    const graphs = { 'Error budget left': 0.1, 'Burn rate (1h)': 0.01 };
    for (const [title, precision] of Object.entries(graphs)) {
      const figure = await numberIn(
        page.locator('dl div').filter({ hasText: title }).getByRole('definition'),
      );
      const legend = page.getByRole('region', { name: title }).getByRole('table');
      await legend.waitFor();
      const column = (await legend.getByRole('columnheader').allInnerTexts()).findIndex((text) =>
        /Last/.test(text),
      );
      const last = await numberIn(legend.getByRole('row').last().locator('td, th').nth(column));
      // The legend has three significant digits.
      expect(Math.abs(last - figure), `${name}, ${title}: ${last} and ${figure}`).toBeLessThanOrEqual(
        Math.max(precision, Math.abs(figure) * 0.005),
      );
      expect([0, 100]).not.toContain(figure);
    }
  }
  await page
    .getByText(/since \w+ 1, \d+ \(Europe\/Berlin\)/)
    .first()
    .waitFor();
  await close();
});
