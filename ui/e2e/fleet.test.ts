/** Twenty agents have returned from a wrong configuration. */
import { expect, test } from 'vitest';
import { visit } from './browser';

test('the page of the fleet says why a rollout stopped, and finds a host', async () => {
  const { page, open, leave, barriers } = await visit();
  await open('fleet');
  await page
    .getByText(/rollout of web@2 stopped because of host-\d+: job web has 0 targets up.*refused/)
    .waitFor();
  expect(await page.getByRole('link', { name: /^host-/ }).count()).toBe(20);
  expect(await barriers(['light', 'dark'])).toEqual([]);
  if (process.env.PICTURES) await page.screenshot({ path: `${process.env.PICTURES}/rollout.png` });
  await page.getByLabel('Filter').fill('host-07');
  await page.keyboard.press('Enter');
  await page.getByRole('link', { name: 'host-06' }).waitFor({ state: 'detached' });
  await page.getByRole('link', { name: 'host-07' }).waitFor();
  await leave();
});
