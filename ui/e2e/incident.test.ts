/** Follows the link of a real notification in a new browser, and uses the forms of the Alerts pages. */
import type { Page } from 'playwright-core';
import { expect, test } from 'vitest';
import { BASE_URL, newSession } from './browser';

const { LINK = '', KEY = '', CAUSE = '' } = process.env;

async function signIn(page: Page, url: string): Promise<void> {
  await page.goto(url);
  await page.getByLabel('API key or password').fill(KEY);
  await page.getByRole('button', { name: 'Sign in', exact: true }).click();
}

const api = (path: string, options: RequestInit = {}) =>
  fetch(BASE_URL + path, {
    ...options,
    headers: { Authorization: `Bearer ${KEY}`, 'X-Scope-OrgID': 'payments' },
  });
const isTooWide = (page: Page) => page.evaluate(() => document.documentElement.scrollWidth > innerWidth);

test.each([1280, 375])('a notification leads to the cause and a silence, at a width of %d', async (width) => {
  const { page, close, accessibilityViolations } = await newSession({ width });
  await signIn(page, LINK);
  await page.getByRole('heading', { name: /HighErrorRate/ }).waitFor();
  await page.getByText(/% of the requests to the shop fail/).waitFor();
  await page.getByText('threshold (>)').waitFor();
  expect(await page.getByRole('region', { name: 'Rule' }).getByText('value', { exact: true }).count()).toBe(
    1,
  );
  await page.getByText(/Last delivered .* to hook/).waitFor();
  expect(await page.getByRole('link', { name: 'Runbook', exact: true }).getAttribute('href')).toBe(
    'https://wiki.example.com/errors',
  );
  expect(await accessibilityViolations(['light', 'dark'])).toEqual([]);
  expect(await isTooWide(page)).toBe(false);

  await page.getByRole('link', { name: 'What changed?' }).click();
  await page
    .getByRole('article', { name: `1. ${CAUSE}` })
    .getByText('all others')
    .waitFor();
  await page.getByRole('article', { name: 'database_connections' }).locator('canvas').waitFor();
  expect(await accessibilityViolations(['light', 'dark'])).toEqual([]);
  expect(await isTooWide(page)).toBe(false);

  await page.getByRole('link', { name: 'Back to the alert' }).click();
  await page.getByRole('button', { name: 'Silence' }).click();
  const dialog = page.getByRole('dialog');
  await dialog.getByText('Matches 1 firing alert').waitFor();
  await dialog.getByLabel('Comment').fill('Draining the node');
  expect(await accessibilityViolations(['light'])).toEqual([]);
  await dialog.getByRole('button', { name: 'Silence' }).click();
  await page.getByText(/Silenced by .*Draining the node/).waitFor();

  await page.getByRole('button', { name: 'Edit' }).click();
  await dialog.getByLabel('End', { exact: true }).fill('2100-01-01 12:00');
  await dialog.getByRole('button', { name: 'Save' }).click();
  await page.getByText(/until 2100-01-01 12:00/).waitFor();
  await page.getByRole('button', { name: 'Expire' }).click();
  await page.getByText(/Silenced by/).waitFor({ state: 'detached' });
  await close();
});

test('forms store what was entered, and an editor keeps its draft on a conflict', async () => {
  const { page, open } = await newSession();
  const filter = '{env="prod", alertname!="Watchdog", instance=~"db-.*"}';
  await signIn(page, `${BASE_URL}#/silences/new?tenant=payments&filter=${encodeURIComponent(filter)}`);
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('Start', { exact: true }).fill('now+1d');
  await dialog.getByLabel('Comment').fill('Maintenance');
  await dialog.getByLabel('Comment').press('Enter');
  await page
    .getByRole('row', { name: 'pending env="prod", alertname!="Watchdog", instance=~"db-.*"' })
    .waitFor();

  const group = (alert: string) => `name: api\nrules: [{alert: ${alert}, expr: up == 0}]\n`;
  const stored = async () => (await api('config/v1/rules/shop/api')).text();
  await open('alerts/rules');
  await page.getByRole('button', { name: 'Edit' }).click();
  const editor = page.getByLabel('Rule group (YAML)');
  await expect.poll(() => editor.inputValue()).toContain('HighErrorRate');
  await api('config/v1/rules/shop', { method: 'POST', body: group('Theirs') });
  await editor.fill(group('Mine'));
  await dialog.getByRole('button', { name: 'Save' }).click();
  await dialog.getByText('alert: Theirs').waitFor();
  expect(await stored()).toContain('Theirs');
  await dialog.getByLabel('Overwrite this version').check();
  await dialog.getByRole('button', { name: 'Save' }).click();
  await expect.poll(stored).toContain('Mine');

  await page.getByRole('button', { name: 'Edit' }).click();
  await expect.poll(() => editor.inputValue()).toContain('Mine');
  await editor.fill(group('Mine').replace('api', 'renamed'));
  page.once('dialog', (question) => question.accept());
  await dialog.getByRole('button', { name: 'Save' }).click();
  await dialog.waitFor({ state: 'detached' });
  expect((await api('config/v1/rules/shop/api')).status).toBe(404);
  expect(await (await api('config/v1/rules/shop/renamed')).text()).toContain('Mine');
  await page.context().close();
});
