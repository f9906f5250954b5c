/** End-to-end test of the Tenants page: rejections, keys, query costs, the audit log and conflicting edits. */
import { expect, test } from 'vitest';
import { BASE_URL, newSession } from './browser';

const ADMIN_KEY = process.env.ADMIN_KEY ?? '';

function post(path: string, key: string, body: string | Record<string, string>): Promise<Response> {
  return fetch(`${BASE_URL}t/shop/api/v1/${path}`, {
    method: 'POST',
    headers: { Authorization: `Bearer ${key}` },
    body: typeof body === 'string' ? body : new URLSearchParams(body),
  });
}

async function createWriter(name: string, expires: string): Promise<string> {
  const response = await post('admin/keys', ADMIN_KEY, { name, expires, scope: 'write', tenant: 'shop' });
  return ((await response.json()) as { data: { key: string } }).data.key;
}

test('an operator finds rejected samples, and a conflict keeps the draft', { timeout: 300_000 }, async () => {
  const [expired, expiring] = [
    await createWriter('Old agent', '1ms'),
    await createWriter('Prometheus', '3d'),
  ];
  await post('admin/tenants/shop', ADMIN_KEY, { set: 'labels_per_series_max=2' });
  expect((await post('import/prometheus', expired, 'orders 1\n')).status).toBe(401);
  expect((await post('import/prometheus', expiring, 'orders{a="1",b="2"} 1\n')).status).toBe(400);
  await post('query', ADMIN_KEY, { query: 'sum(orders)' });

  const { page, open, accessibilityViolations } = await newSession({ width: 390 });
  async function expectUsable(): Promise<void> {
    expect(await accessibilityViolations(['light', 'dark'])).toEqual([]);
    expect(await page.evaluate(() => document.documentElement.scrollWidth - innerWidth)).toBe(0);
  }
  await open('tenants?tenant=shop');
  await page.getByLabel('API key or password').fill(ADMIN_KEY);
  await page.getByRole('button', { name: 'Sign in', exact: true }).click();

  await page.locator('main').getByRole('link', { name: 'Where are my samples?' }).click();
  await page.getByRole('article').filter({ hasText: 'labels_per_series_max' }).getByText('b="2"').waitFor();
  await expectUsable();
  const denied = page.getByRole('article').filter({ hasText: /key_expired.*Old agent/s });
  await denied.getByRole('link', { name: 'Open API keys' }).click();
  await page.getByRole('row', { name: /Prometheus.*expires in 3 days/ }).waitFor();
  await expectUsable();

  await open('tenants/queries?tenant=shop&scope=tenant&sort=count');
  await page.getByRole('group', { name: 'Most expensive queries' }).getByText('sum(orders)').waitFor();
  await expectUsable();

  await open('tenants/limits?tenant=shop');
  await page.getByRole('button', { name: 'Edit series_max' }).click();
  const field = page.getByRole('textbox', { name: 'series_max' });
  await field.fill('700');
  await post('admin/tenants/shop', ADMIN_KEY, { set: 'series_max=500' });
  await field.press('Enter');
  await page.getByText('someone else has changed this to 500').waitFor();
  expect(await field.inputValue()).toBe('700');
  await field.press('Enter');
  await page.getByRole('row', { name: /\bseries_max .* 700 / }).waitFor();
  await field.waitFor({ state: 'detached' });

  await open('tenants/cost?tenant=shop');
  await page.getByRole('button', { name: 'Edit ingest settings' }).click();
  const editor = page.getByLabel('Relabeling and aggregation rules');
  const rule = (label: string) => `metric_relabel_configs: [{action: labeldrop, regex: ${label}}]`;
  await editor.fill(rule('mine'));
  await post('admin/ingest/shop', ADMIN_KEY, { text: rule('theirs') });
  await page.getByRole('button', { name: 'Save' }).click();
  await page.getByRole('group', { name: 'Stored version' }).getByText('theirs').waitFor();
  expect(await editor.inputValue()).toBe(rule('mine'));
  await page.getByLabel('Overwrite this version').check();
  await page.getByRole('button', { name: 'Save' }).click();
  await editor.waitFor({ state: 'detached' });

  await page.getByRole('link', { name: 'Audit log' }).click();
  await page.getByLabel('Any text').fill('series_max=700');
  await page.getByRole('search').getByRole('button', { name: 'Search' }).click();
  await page.waitForURL(/text=series_max/);
  await page.reload();
  const statuses = page.getByRole('group', { name: 'Audit entries' }).locator('.tag');
  await expect.poll(() => statuses.allInnerTexts(), { timeout: 60_000 }).toEqual(['200', '409']);
  await expectUsable();
});
