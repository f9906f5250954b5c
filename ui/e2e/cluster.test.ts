/** Who may do what: somebody who only reads, and somebody who runs the cluster. */
import { expect, test } from 'vitest';
import { visit, type Visitor } from './browser';

async function signIn({ page }: Visitor, key: string): Promise<void> {
  await page.getByLabel('API key, or password').fill(key);
  await page.getByRole('button', { name: 'Sign in', exact: true }).click();
  await page.getByRole('link', { name: 'Explore' }).waitFor();
}

test('a key that may only read sees data, and no button that it may not use', async () => {
  const visitor = await visit();
  const { page, open, leave } = visitor;
  await open('');
  await signIn(visitor, 'saturn_00000000_wrong');
  await page.getByText('Saturn does not know this key').waitFor();
  await signIn(visitor, process.env.READ_KEY ?? '');
  await open('explore?q=up');
  await page.getByRole('img', { name: /Graph of/ }).waitFor();
  expect(await page.getByRole('button', { name: 'Make an alert' }).count()).toBe(0);
  await open('alerts/rules');
  await page.getByRole('textbox', { name: 'Filter the rules' }).waitFor();
  expect(await page.getByRole('button', { name: 'New group' }).count()).toBe(0);
  await open('dashboards');
  expect(await page.getByRole('button', { name: 'New', exact: true }).count()).toBe(0);
  await open('tenants');
  expect(await page.getByRole('link', { name: 'Keys' }).count()).toBe(0);
  await open('cluster');
  await page.getByText('Whoever may read all tenants sees the cluster').waitFor();
  await leave();
});

test('a node is drained, after a look at the plan', async () => {
  const visitor = await visit();
  const { page, open, leave } = visitor;
  await open('');
  await signIn(visitor, process.env.ADMIN_KEY ?? '');
  await open('cluster');
  await page.getByRole('button', { name: 'Change node-4' }).click();
  await page.getByRole('button', { name: /^Drain/ }).click();
  const window = page.getByRole('dialog', { name: 'Drain node-4' });
  await window.getByText(/replicas of shards move/).waitFor();
  await window.getByRole('button', { name: 'Drain node-4' }).click();
  await page.getByRole('row', { name: /node-4.*draining.* 0 / }).waitFor({ timeout: 90_000 });
  await leave();
});
