/** End-to-end tests of links, signing in, rate windows and Explore, on a node that requires credentials. */
import { readFileSync, writeFileSync } from 'node:fs';
import type { Page } from 'playwright-core';
import { beforeAll, expect, test, vi } from 'vitest';
import { answer } from './actions';
import { ACTION_TIMEOUT_MS, BASE_URL, newSession } from './browser';
import { startProvider, startProxy } from './servers';

const { ADMIN_KEY = '', SHOP_KEY = '', WEB_CONFIG = '' } = process.env;
const HOUR = 3600;
const NOW = Math.floor(Date.now() / 1000);

/** Returns samples every `interval` seconds, from `first` to `last` seconds ago. They grow by 10 a second. */
function counter(series: string, interval: number, first = 2 * HOUR, last = -120): string[] {
  const ages = Array.from({ length: (first - last) / interval + 1 }, (_, index) => first - index * interval);
  return ages.map((age) => `${series} ${10 * (first - age)} ${(NOW - age) * 1000}`);
}

async function write(tenant: string, lines: string[]): Promise<void> {
  const response = await fetch(`${BASE_URL}t/${tenant}/api/v1/import/prometheus`, {
    method: 'POST',
    headers: { Authorization: `Bearer ${ADMIN_KEY}` },
    body: `${lines.join('\n')}\n`,
  });
  expect(response.ok, await response.text()).toBe(true);
}

async function signIn(page: Page, key: string): Promise<void> {
  await page.getByLabel('API key or password').fill(key);
  await page.getByRole('button', { name: 'Sign in', exact: true }).click();
  await page.getByRole('heading', { name: 'Sign in' }).waitFor({ state: 'detached' });
}

const showsValue = (page: Page, name: string) =>
  page.getByRole('cell', { name, exact: true }).first().waitFor();

beforeAll(async () => {
  await write('payments', [`queue_length 901 ${(NOW - 60) * 1000}`]);
  await write('shop', [
    `queue_length 7 ${(NOW - 60) * 1000}`,
    ...counter('requests_total{job="fast",pod="a"}', 5),
    ...counter('requests_total{job="slow",pod="b"}', 60),
    // A series that has just started has as few samples as a slow one.
    ...counter('requests_total{job="fast",pod="new"}', 5, 30),
    ...counter('retired_total', 120, 2 * HOUR, HOUR),
    ...counter('backups_total', HOUR, 2 * HOUR, 0),
  ]);

  // Patterns cover a new tenant only after a few seconds.
  const headers = { Authorization: `Bearer ${ADMIN_KEY}`, 'X-Scope-OrgID': '~*' };
  const tenants = async () =>
    (await fetch(`${BASE_URL}api/v1/label/__tenant_id__/values`, { headers })).text();
  await vi.waitUntil(async () => (await tenants()).includes('"payments"'), { timeout: ACTION_TIMEOUT_MS });
});

test('a link keeps its tenant through signing in, in new tabs, and after the session has ended', async () => {
  const { page, accessibilityViolations } = await newSession({ width: 390 });
  const context = page.context();
  await page.goto(`${BASE_URL}graph?g0.expr=queue_length&g0.tab=1&tenant=payments`);
  await signIn(page, SHOP_KEY);
  await page.getByRole('alert').getByText('payments').waitFor();
  expect(await accessibilityViolations(['light', 'dark'])).toEqual([]);

  await page.getByRole('button', { name: 'Use another account' }).click();
  await signIn(page, ADMIN_KEY);
  await showsValue(page, '901');
  await page.getByText('Tenant payments').waitFor();
  expect(await page.getByRole('link', { name: 'Alerts' }).getAttribute('href')).toBe(
    '#/alerts?tenant=payments',
  );

  // An administrator does not land in the empty default tenant.
  const other = await context.newPage();
  await other.goto(BASE_URL);
  await other.waitForURL(/tenant=(shop|payments)/);
  await other.getByText('Send more metrics').click();
  await other.getByText('credentials_file').waitFor();
  await other.goto(`${BASE_URL}#/explore?q=queue_length&tenant=shop`);
  await showsValue(other, '7');
  await other.close();

  const url = page.url();
  await page.route('**/*', (route) =>
    route.continue({
      headers: { ...route.request().headers(), authorization: 'Bearer saturn_00000000_expired' },
    }),
  );
  await page.getByRole('button', { name: 'Run' }).click();
  await page.getByRole('main').getByText('Your session has ended. Sign in again to continue.').waitFor();
  await page.unrouteAll();
  await signIn(page, ADMIN_KEY);
  await showsValue(page, '901');
  expect(page.url()).toBe(url);

  // The browser drops its session cookies when it closes.
  expect(JSON.stringify(await context.storageState())).not.toContain(ADMIN_KEY);
  expect((await context.cookies()).map(({ expires }) => expires)).toEqual([-1]);
  await context.clearCookies();
  await page.reload();
  await page.getByRole('heading', { name: 'Sign in' }).waitFor();
  await context.close();
});

test('rate windows follow the data, and Explore overlays, exports and browses it', async () => {
  const { page, open, close, accessibilityViolations } = await newSession();
  const queries: string[] = [];
  page.on('request', (request) =>
    queries.push(new URLSearchParams(request.postData() ?? '').get('query') ?? ''),
  );
  const probes = () => queries.filter((query) => query.includes('"probe"')).length;
  const changes = (label: string) => page.getByRole('link', { name: `${label}What changed?` });
  const linkedQuery = async (label: string) =>
    new URLSearchParams((await changes(label).getAttribute('href'))?.split('?')[1]).get('q');

  await open('explore?q=queue_length&tenant=shop');
  await signIn(page, SHOP_KEY);
  await showsValue(page, '7');
  expect(probes()).toBe(0);

  const rates = ['requests_total{job="fast"}', 'requests_total', 'backups_total'].map(
    (selector, index) => `q${index ? index + 1 : ''}=rate(${selector}[$__rate_interval])`,
  );
  await open(`explore?${rates.join('&')}&overlay=1`);
  await page.getByRole('img', { name: /^Graph of 6 series/ }).waitFor();
  expect(await Promise.all(['A: ', 'B: ', 'C: '].map(linkedQuery))).toEqual([
    'rate(requests_total{job="fast"}[1m])',
    'rate(requests_total[4m])',
    'rate(backups_total[4h])',
  ]);
  expect(probes()).toBe(1);
  expect(await accessibilityViolations(['light', 'dark'])).toEqual([]);

  await page.getByRole('button', { name: 'Share' }).click();
  const [file] = await Promise.all([
    page.waitForEvent('download'),
    page.getByText('Download as CSV').click(),
  ]);
  const [header = '', ...rows] = readFileSync(await file.path(), 'utf8')
    .trim()
    .split('\n');
  const slow = header.split('","').findIndex((name) => name.includes('slow')) + 1;
  expect(new Set(rows.map((row) => Math.round(Number(row.split(',')[slow]))))).toEqual(new Set([10]));

  await open('explore?q=rate( retired_total[$__rate_interval])&from=now-2h');
  await page.getByRole('img', { name: /^Graph of 1 series/ }).waitFor();
  await page.getByRole('button', { name: 'Format' }).click();
  await page.waitForURL(/q=rate%28retired_total%5B%24__rate_interval/);
  expect(await linkedQuery('')).toBe('rate(retired_total[8m])');

  // Run uses the present time, and a failure does not leave the old result.
  await open('explore?q=queue_length&view=table');
  await showsValue(page, '7');
  await write('shop', [`queue_length 8 ${Date.now()}`]);
  await page.getByRole('button', { name: 'Run' }).click();
  await showsValue(page, '8');
  await page.route('**/query', (route) => route.fulfill({ body: 'no JSON' }), { times: 1 });
  await page.getByRole('button', { name: 'Run' }).click();
  await page.getByRole('alert').waitFor();
  expect(await page.getByRole('cell').count()).toBe(0);

  await page.getByRole('link', { name: 'Browse metrics' }).click();
  await page.getByLabel('Metric name').fill('REQ total');
  await page.getByRole('heading', { name: '1 to 1 of 1 metrics' }).waitFor();
  await page.getByRole('link', { name: 'requests_total', exact: true }).click();
  await page
    .getByRole('article', { name: 'by pod' })
    .getByRole('img', { name: /of 3 series/ })
    .waitFor();
  expect(await accessibilityViolations(['light', 'dark'])).toEqual([]);
  await page.getByRole('link', { name: 'by job', exact: true }).click();
  await page.getByRole('link', { name: 'fast', exact: true }).click();
  await page.getByRole('button', { name: 'Remove filter job="fast"' }).waitFor();
  await page
    .getByRole('article', { name: 'by pod' })
    .getByRole('img', { name: /of 2 series/ })
    .waitFor();
  await close();
});

test('an analysis and a new rule cover the same tenants as the graph', async () => {
  const { page, open } = await newSession();
  await page.goto(`${BASE_URL}#/explore?q=queue_length&tenant=shop|payments`);
  await signIn(page, ADMIN_KEY);
  await page.getByRole('button', { name: 'Create alert rule' }).click();
  await page.getByLabel('Threshold').fill('5');
  await page.getByLabel('Name', { exact: true }).fill('Queue');
  const saved = page.waitForRequest('**/config/v1/rules/alerts');
  await page.getByRole('button', { name: 'Create rule' }).click();
  expect((await saved).postData()).toContain('"source_tenants":["shop","payments"]');
  // Neither tenant may read the other in a rule, so the dialog still holds its input.
  await page.getByRole('dialog').getByRole('alert').waitFor();

  const analysis = page.waitForRequest('**/api/v1/changes');
  await answer(page, true, () => open('changes?q=queue_length&tenant=shop|payments'));
  expect((await analysis).headers()['x-scope-orgid']).toBe('shop|payments');
  await page.context().close();
});

test('single sign-on returns each tab to its page below a path prefix, and renews the session', async () => {
  const [provider, proxy] = await Promise.all([startProvider(), startProxy('/saturn')]);
  const base = `${proxy.url}/saturn`;
  const roles = [{ role: 'reader', tenants: ['shop', 'payments'], groups: ['sre'] }];
  writeFileSync(
    WEB_CONFIG,
    JSON.stringify({ roles, sign_in: { issuer: provider.url, client_id: 'saturn', url: base } }),
  );
  const status = async () => (await fetch(`${base}/-/sign-in`, { redirect: 'manual' })).status;
  await expect.poll(status, { timeout: ACTION_TIMEOUT_MS, interval: 250 }).toBe(303);

  const { page } = await newSession();
  const context = page.context();
  const long = await context.newPage();
  const urls = [
    `${base}/#/explore?q=queue_length&tenant=payments`,
    `${base}/#/explore?q=vector%2855%29&tenant=shop&var-pod=${'x'.repeat(5000)}`,
  ];
  for (const [index, tab] of [page, long].entries()) {
    await tab.goto(urls[index]!);
    await tab.getByRole('link', { name: 'Sign in with SSO' }).click();
    await tab.getByRole('link', { name: 'Continue' }).waitFor();
  }
  for (const [index, tab] of [page, long].entries()) {
    await tab.getByRole('link', { name: 'Continue' }).click();
    await showsValue(tab, ['901', '55'][index]!);
    expect(tab.url()).toBe(urls[index]);
  }
  await long.close();

  async function expireSession(): Promise<void> {
    await context.clearCookies({ name: 'saturn_session' });
    await Promise.all([page.waitForEvent('load'), page.getByRole('button', { name: 'Run' }).click()]);
  }
  provider.hasSession = true;
  await expireSession();
  await showsValue(page, '901');

  provider.hasSession = false;
  await expireSession();
  await page.getByRole('heading', { name: 'Sign in' }).waitFor();
  expect(page.url()).toBe(urls[0]);

  // Signing out is not undone by a renewal.
  provider.hasSession = true;
  await page.getByRole('link', { name: 'Sign in with SSO' }).click();
  await page.getByRole('button', { name: /person ann/ }).click();
  await Promise.all([page.waitForEvent('load'), page.getByRole('button', { name: 'Sign out' }).click()]);
  await page.getByRole('heading', { name: 'Sign in' }).waitFor();
  expect(await context.cookies()).toEqual([]);
  await context.close();
});
