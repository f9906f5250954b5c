/** End-to-end tests of access control: a read-only user, and an operator who drains a node. */
import { expect, test } from 'vitest';
import { api, apiData } from './actions';
import { newSession, POLL, type BrowserSession } from './browser';

async function signIn({ page }: BrowserSession, key: string): Promise<void> {
  await page.getByLabel('API key or password').fill(key);
  await page.getByRole('button', { name: 'Sign in', exact: true }).click();
  if (!key.endsWith('_wrong'))
    await page.getByRole('heading', { name: 'Sign in' }).waitFor({ state: 'detached' });
}

test('a read-only key shows data and hides the controls that need other scopes', async () => {
  const session = await newSession();
  const { page, open, close } = session;
  await open('');
  await signIn(session, 'saturn_00000000_wrong');
  await page.getByText('Invalid API key').waitFor();
  await signIn(session, process.env.READ_KEY ?? '');
  await open('explore?q=up');
  await page.getByRole('img', { name: /Graph of/ }).waitFor();
  expect(await page.getByRole('button', { name: 'Create alert rule' }).count()).toBe(0);
  await open('alerts/rules');
  await page.getByRole('textbox', { name: 'Filter the rules' }).waitFor();
  expect(await page.getByRole('button', { name: 'New group' }).count()).toBe(0);
  await open('dashboards');
  expect(await page.getByRole('button', { name: 'New', exact: true }).count()).toBe(0);
  await open('tenants');
  expect(await page.getByRole('link', { name: 'API keys' }).count()).toBe(0);
  await open('cluster');
  await page.getByText('Viewing the cluster requires read access to all tenants').waitFor();
  await close();
});

test('the Cluster page follows a drain as the ring does', { timeout: 300_000 }, async () => {
  const session = await newSession({ hasLatency: true });
  const { page, open, close } = session;
  await open('');
  await signIn(session, process.env.ADMIN_KEY ?? '');
  await open('cluster');
  // The drain begins, but no shard moves yet.
  await api('admin/ring/pause', undefined, 'POST');
  await page.getByRole('button', { name: 'Actions for node-4' }).click();
  await page.getByRole('button', { name: /^Drain/ }).click();
  const dialog = page.getByRole('dialog', { name: 'Drain node-4' });
  expect(await dialog.getByText(/shard replicas will move/).innerText()).not.toMatch(/\b0 ?(B|ms)/);
  await dialog.getByRole('button', { name: 'Drain node-4' }).dblclick();

  const row = page.getByRole('region', { name: 'Nodes' }).getByRole('row', { name: /^node-4/ });
  const shardsOnNode = async (): Promise<number> =>
    (await apiData('status/shards')).filter(({ slots }: { slots: string[] }) => slots.includes('node-4'))
      .length;
  await row.getByText('draining', { exact: true }).waitFor();
  await page.getByRole('region', { name: 'Changes' }).getByText('node-4 started draining').waitFor();
  expect(await shardsOnNode()).toBeGreaterThan(0);
  expect(await page.locator('main').innerText()).not.toMatch(/\bdrained\b/);

  await api('admin/ring/resume', undefined, 'POST');
  const saysDrained = async () => /\bdrained\b/.test(await row.innerText());
  await expect.poll(saysDrained, { ...POLL, timeout: 200_000 }).toBe(true);
  expect(await shardsOnNode()).toBe(0);
  expect(await page.getByRole('img', { name: /^Ring of/ }).textContent()).toContain(', drained');
  await expect.poll(() => page.locator('main .notice').allInnerTexts(), POLL).toEqual([]);
  await close();
});

test('an admin blocks and unblocks a query', async () => {
  const session = await newSession();
  const { page, open, close } = session;
  await open('');
  await signIn(session, process.env.ADMIN_KEY ?? '');
  await open('tenants/limits');
  await page.getByLabel('Query to block').fill('count( retired_total )');
  await page.getByLabel('Reason', { exact: true }).fill('it is retired');
  await page.getByRole('button', { name: 'Block query' }).click();
  const row = page.getByRole('row', { name: /count\(retired_total\) exact it is retired/ });
  await row.getByRole('button', { name: 'Unblock' }).click();
  await row.waitFor({ state: 'detached' });
  await close();
});
