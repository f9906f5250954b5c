/** Usage and limits by label, and the monthly report, on a node without data. */
import { expect, test } from 'vitest';
import { api, apiData, button, downloadedRows, slowSession, type } from './actions';
import { POLL } from './browser';

const SLO = `
version: prometheus/v1
service: shop
slos: [{name: up, objective: 99, sli: {raw: {error_ratio_query: 'avg_over_time(failing[{{.window}}])'}}}]`;
/** More than the shards allow together, each of which enforces its share of a limit. */
const MORE_SERIES = Array.from({ length: 500 }, (_, n) => `more{team="search",n="${n}"} 1\n`).join('');

test('teams have their own usage and limits, and a month prints', { timeout: 240_000 }, async () => {
  const tenant = (await apiData('/-/whoami')).defaultTenant;
  await api(`admin/tenants/${tenant}`, new URLSearchParams({ set: 'usage_label=team' }));
  const today = new Date();
  const [start, end] = [-1, 0].map((by) => Date.UTC(today.getUTCFullYear(), today.getUTCMonth() + by));
  const lines = ['orders{team="=1+1"} 1', 'orders{team="search",n="1"} 1', 'orders{team="search",n="2"} 1'];
  for (let time = start!; time < (start! + end!) / 2; time += 30_000) lines.push(`failing 0.02 ${time}`);
  await api('import/prometheus', `${lines.join('\n')}\n`);
  await api('slos', SLO);
  await expect
    .poll(async () => (await apiData('usage?by=team')).length, { ...POLL, timeout: 130_000 })
    .toBeGreaterThan(1);

  const { page, open, close, accessibilityViolations } = await slowSession();
  await open('tenants');
  const teams = page.getByRole('region', { name: 'Usage by team' });
  await button(teams, 'Edit the limit of search').click();
  await type(teams.getByLabel('Series limit'), '2');
  await page.keyboard.press('Enter');
  await teams.getByRole('row', { name: /^search 2 2 .* 2 Edit/ }).waitFor();
  await expect(api('import/prometheus', MORE_SERIES)).rejects.toThrow(/series_per_group_max/);
  await api('import/prometheus', 'orders{team="checkout"} 1\n');

  await open('tenants/report');
  await page
    .getByRole('row', { name: /^shop \/ up 99\.0+\s% 98\.0+\s% -100\.0\s% 50\.\d\s% Missed$/ })
    .waitFor();
  await page.getByLabel('Month').selectOption({ index: 0 });
  const rows = await downloadedRows(page, () => button(teams, 'Download CSV').click());
  expect(rows.find((row) => row[3] === "'=1+1")?.slice(4, 6)).toEqual(['1', '1']);
  expect(rows[1]?.[0]).toBe(new Date(end!).toISOString().replace('.000', ''));
  expect(await accessibilityViolations(['light', 'dark'])).toEqual([]);

  await page.setViewportSize({ width: 620, height: 900 });
  await page.emulateMedia({ media: 'print', colorScheme: 'dark' });
  expect(await page.locator(':is(a, button, select):visible').count()).toBe(0);
  expect(await page.locator('th:visible').count()).toBe(16);
  expect(await page.evaluate(() => getComputedStyle(document.body).backgroundColor)).toBe(
    'rgb(255, 255, 255)',
  );
  expect(await page.evaluate(() => document.documentElement.scrollWidth - innerWidth)).toBe(0);
  await close();
});
