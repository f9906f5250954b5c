/** End-to-end tests of dashboards, link templates and the Fleet page, on a node without data. */
import { expect, test } from 'vitest';
import { api, button, choose } from './actions';
import { newSession } from './browser';

/** `make long NAME=hosts` sets the variable. Otherwise there are just more hosts than a variable loads, and than a page lists. */
const IS_FULL_SIZE = Boolean(process.env.SATURN_TEST_FULL_SIZE);
const HOSTS = IS_FULL_SIZE ? 100_000 : 6000;
const AGENTS = IS_FULL_SIZE ? 100_000 : 205;

const stat = (expr: string) => ({
  type: 'stat',
  title: 'Sum',
  gridPos: { x: 0, y: 0, w: 12, h: 5 },
  targets: [{ expr, instant: true }],
});

test('variables cover and search all hosts, and keep a host that has stopped reporting', async () => {
  const hosts = Array.from({ length: HOSTS }, (_, number) => `size{pool="a",host="h${number}"} 1\n`);
  await api('import/prometheus', `${hosts.join('')}size{pool="b",host="other"} 77\n`);
  const query = 'label_values(size{pool="$pool"}, host)';
  const list = [
    { name: 'pool', type: 'query', query: 'label_values(size, pool)' },
    { name: 'host', type: 'query', query, includeAll: true },
  ];
  const panels = [stat('sum(size{pool="$pool", host=~"$host"})')];
  await api('dashboards', { uid: 'many', title: 'Many', schemaVersion: 39, templating: { list }, panels });

  const { page, open, close, accessibilityViolations } = await newSession();
  const shows = (text: string) =>
    page.getByRole('group', { name: 'Sum' }).getByText(text, { exact: true }).waitFor();
  await open('dashboards/many');
  await shows(`${HOSTS / 1000} k`);
  await page.getByText('Variable host has too many values').first().waitFor();
  expect(page.url()).toContain('var-pool=a');

  await button(page, 'host: All').click();
  await page.getByLabel('Filter the options').fill('H999');
  await button(page, 'h999').waitFor();
  expect(await accessibilityViolations(['light', 'dark'])).toEqual([]);
  await button(page, 'h999').click();
  await shows('1');
  expect(await page.getByText('was not found').count()).toBe(0);

  await page.getByRole('combobox', { name: 'pool' }).selectOption('b');
  await shows('77');
  await open('dashboards/many?var-pool=b&var-host=db-1');
  await page.getByText('db-1 was not found in this time range').waitFor();
  await shows('No data');
  await close();
});

test('the built-in dashboard counts and draws all hosts, and selects any one', async () => {
  const now = Date.now();
  for (const minute of [0, 1, 2]) {
    const sample = (_: unknown, number: number) =>
      `node_cpu_seconds_total{job="node",instance="h${number}",mode="idle"} ${45 * minute} ${now - (2 - minute) * 60_000}\n`;
    await api('import/prometheus', Array.from({ length: HOSTS }, sample).join(''));
  }

  const { page, open, close } = await newSession();
  const count = page.getByRole('group', { name: 'Hosts', exact: true });
  await open('dashboards/hosts');
  await count.getByText(`${HOSTS / 1000} k`, { exact: true }).waitFor();
  await page
    .getByRole('img', { name: /Graph of/ })
    .first()
    .waitFor();

  await open(`dashboards/hosts?var-instance=h${HOSTS - 1}`);
  await count.getByText('1', { exact: true }).waitFor();
  await close();
});

test('a draft survives undo and conflicts, and a deleted dashboard is restored', async () => {
  const dashboard = { uid: 'shop', title: 'Shop', schemaVersion: 39, panels: [stat('vector(1)')] };
  await api('dashboards', dashboard);
  // Conflicts are logged as console errors, so the session is not checked for these.
  const { page, open, accessibilityViolations } = await newSession();
  const copiedPanel = page.getByRole('group', { name: 'Sum (copy)' });
  const saveAfter = async (title: string) => {
    await api('dashboards', { ...dashboard, title });
    await button(page, 'Save').click();
  };

  await open('dashboards/shop?edit=yes');
  await choose(page, 'Sum', 'Duplicate');
  await copiedPanel.waitFor();
  await page.keyboard.press('Control+z');
  await copiedPanel.waitFor({ state: 'detached' });
  await button(page, 'Redo').click();
  await saveAfter('Theirs');
  await button(page, 'Save as a copy').waitFor();
  expect(await accessibilityViolations(['light', 'dark'])).toEqual([]);
  await button(page, 'Save as a copy').click();
  await page.getByRole('heading', { name: 'Shop (copy)' }).waitFor();
  await copiedPanel.waitFor();
  expect(await api('dashboards/shop')).toContain('Theirs');

  await open('dashboards/shop?edit=yes');
  await page.getByRole('textbox', { name: 'Title' }).fill('Mine');
  await saveAfter('Theirs again');
  await button(page, 'Overwrite').click();
  await button(page, 'More dashboard actions').click();
  page.once('dialog', (question) => question.accept());
  await button(page, 'Delete …').click();
  await page.getByText('Deleted dashboards').click();
  await page.getByRole('link', { name: 'Mine' }).click();
  await page.getByRole('button', { name: / by /, disabled: false }).first().click();
  await button(page, 'Save').click();
  await page.getByRole('heading', { name: 'Mine', exact: true }).waitFor();

  await open('dashboards/import');
  const buffer = Buffer.from(JSON.stringify(dashboard));
  await page.locator('input[type=file]').setInputFiles({ name: 'shop.json', mimeType: 'text/plain', buffer });
  await button(page, 'Save').click();
  await button(page, 'Save as a copy').click();
  await page.getByRole('link', { name: 'Open' }).waitFor();
  expect(await api('dashboards/shop')).toContain('Mine');

  const templates = (name: string) => `links: [{name: ${name}, url: 'https://wiki.example.com'}]`;
  await open('services/links');
  await page.getByLabel('Link templates (YAML)').fill(templates('Mine'));
  await api('link_templates', templates('Theirs'));
  await button(page, 'Save').click();
  await page.getByLabel('Overwrite this version').check();
  expect(await api('link_templates')).toBe(templates('Theirs'));
  await button(page, 'Save').click();
  await page.getByText('Saved', { exact: true }).waitFor();
  expect(await api('link_templates')).toBe(templates('Mine'));
});

test('the Fleet page is paged and searched, and dates stale hosts', { timeout: 600_000 }, async () => {
  const names = Array.from({ length: AGENTS }, (_, number) => `web-${100_000 + number}`);
  for (let first = 0; first < AGENTS; first += 50) {
    const batch = names.slice(first, first + 50);
    await Promise.all(batch.map((name) => api('agents/heartbeat', { name, intervalMs: 600_000 })));
  }

  const { page, open, accessibilityViolations } = await newSession();
  const hosts = page.getByRole('link', { name: /^web-/ });
  await open('fleet');
  await page.getByRole('link', { name: 'Next page' }).click();
  await page.getByRole('link', { name: 'web-100200' }).waitFor();
  await page.getByText(`of ${AGENTS.toLocaleString('en')} hosts`).waitFor();
  expect(await hosts.allInnerTexts()).toEqual(names.slice(200, 400));

  await page.getByLabel('Filter').fill('B-10001');
  await page.keyboard.press('Enter');
  await page.getByRole('link', { name: 'web-100010' }).waitFor();
  expect(await hosts.allInnerTexts()).toEqual(names.slice(10, 20));
  expect(await accessibilityViolations(['light', 'dark'])).toEqual([]);

  await page.route('**/api/v1/agents?*', (route) => route.abort());
  await page.getByText('The hosts are shown as of').waitFor();
});
