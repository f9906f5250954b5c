/** End-to-end test of the Fleet page. It expects twenty agents that have rolled back a bad configuration. */
import { expect, test } from 'vitest';
import { newSession } from './browser';

test('the Fleet page shows why a rollout stopped and filters by host', async () => {
  const { page, open, close, accessibilityViolations } = await newSession();
  await open('fleet');
  await page
    .getByText(/rollout of web@2 stopped because of host-\d+: job web has 0 targets up.*refused/)
    .waitFor();
  expect(await page.getByRole('link', { name: /^host-/ }).count()).toBe(20);
  expect(await accessibilityViolations(['light', 'dark'])).toEqual([]);
  if (process.env.PICTURES) await page.screenshot({ path: `${process.env.PICTURES}/rollout.png` });
  await page.getByLabel('Filter').fill('host-07');
  await page.keyboard.press('Enter');
  await page.getByRole('link', { name: 'host-06' }).waitFor({ state: 'detached' });
  await page.getByRole('link', { name: 'host-07' }).waitFor();
  await close();
});
