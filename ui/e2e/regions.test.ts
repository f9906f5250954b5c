/** End-to-end tests in the standby region `us`, whose peer is `eu`. */
import { expect, test } from 'vitest';
import { newSession } from './browser';

test('queries cover other regions only on request', async () => {
  const { page, open, close } = await newSession();
  await open('explore?q=sum(weight)');
  await page.getByRole('cell', { name: '20', exact: true }).first().waitFor();
  await page.getByRole('button', { name: /operator/ }).click();
  await page.getByLabel('Query all regions').check();
  await page.getByRole('cell', { name: '21', exact: true }).first().waitFor();
  await close();
});

test('a tenant pattern applies to queries, but not to the list of dashboards', async () => {
  const { page, open, close } = await newSession();
  await open(`explore?q=${encodeURIComponent('max(weight{__tenant_id__!=""} * 0 + 77)')}`);
  await page.getByRole('button', { name: /operator/ }).click();
  await page.getByLabel('Also query').fill('~a*, ~b*');
  await page.getByLabel('Also query').blur();
  await page.getByRole('cell', { name: '77', exact: true }).first().waitFor();
  await open('dashboards');
  await page.getByText(/more built-in dashboards/).waitFor();
  await close();
});

test('an operator sees the lag and promotes the standby', async () => {
  const { page, open, close } = await newSession();
  await open('cluster');
  await page.getByRole('row', { name: /eu.*Reachable/ }).waitFor();
  await page.getByRole('row', { name: /replicated standby eu.*Replicating/ }).waitFor();
  await page.getByRole('button', { name: 'Fail over' }).click();
  const dialog = page.getByRole('dialog', { name: 'Promote this region for replicated' });
  await dialog.getByText(/The standby lags by/).waitFor();
  await dialog.getByRole('button', { name: 'Promote', exact: true }).click();
  await page.getByRole('row', { name: /replicated primary eu/ }).waitFor();
  expect(await page.getByRole('button', { name: 'Fail over' }).count()).toBe(0);
  await close();
});
