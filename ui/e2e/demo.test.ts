/** What `saturn demo` shows a newcomer. */
import { expect, test } from 'vitest';
import { visit } from './browser';

test(
  'something goes wrong in the shop, people hear of it, and a node dies meanwhile',
  { timeout: 240_000 },
  async () => {
    const { page, open } = await visit();
    await open('');
    await page.getByRole('heading', { name: 'A small shop, watched by three nodes' }).waitFor();
    const slow = page.getByRole('button', { name: 'Make payments slow' });
    await slow.or(page.getByRole('button', { name: 'Repair the payments' })).waitFor();
    if (await slow.isVisible()) await slow.click();
    await page.getByRole('button', { name: 'Repair the payments' }).waitFor({ timeout: 90_000 });
    await page.getByRole('log').getByText('CheckoutsFail').first().waitFor({ timeout: 90_000 });

    await page.getByRole('button', { name: 'Stop demo-1' }).click();
    await page.getByText(/starts again in \d+ s/).waitFor();
    // The address stays, and so do the answers.
    for (let look = 0; look < 5; look += 1) {
      await page.waitForTimeout(1000);
      expect(await page.getByText('answers are complete').count()).toBeGreaterThan(0);
    }

    await page.getByRole('link', { name: 'See who is told' }).click();
    const line = page.getByRole('row', { name: /firing.*CheckoutsFail/ });
    await line.waitFor();
    // The explanation runs two queries for each evaluation in the time range.
    await open('alerts?from=now-5m');
    // The explanation arrives even if it takes until the list behind it has been renewed.
    let explanations = 0;
    await page.route(/alerts\/why/, async (route) => {
      explanations += 1;
      await page.waitForResponse(/api\/v1\/rules/, { timeout: 60_000 });
      await route.continue();
    });
    await line.getByRole('button', { name: 'Why?' }).click();
    await page
      .getByRole('dialog')
      .getByText(/is > 0.05|> 0.05/)
      .first()
      .waitFor({ timeout: 60_000 });
    expect(explanations).toBe(1);
    await page.keyboard.press('Escape');
    await line.getByRole('button', { name: 'Acknowledge' }).click();
    await page.getByLabel('Your name').fill('Ada');
    await page.getByRole('dialog').getByRole('button', { name: 'Acknowledge' }).click();
    await page.getByRole('row', { name: /Ada.*CheckoutsFail/ }).waitFor();
    await line.getByRole('button', { name: 'Silence' }).click();
    const window = page.getByRole('dialog', { name: 'Silence' });
    await window.getByText('1 alert that fires now is meant').waitFor();
    await window.getByLabel('Why').fill('We know');
    await window.getByRole('button', { name: 'Silence' }).click();
    await page.getByRole('row', { name: /silenced.*CheckoutsFail/ }).waitFor();
    await open('alerts/silences');
    await page
      .getByRole('row', { name: /active.*We know/ })
      .getByRole('button', { name: 'End' })
      .click();
    await page.getByRole('row', { name: /expired.*We know/ }).waitFor();
    await open('alerts/history');
    await page
      .getByRole('row', { name: /acknowledged.*CheckoutsFail.*Ada/ })
      .first()
      .waitFor();
  },
);

test('an alert is made from a graph, after a look at last week', async () => {
  const { page, open, leave } = await visit();
  await open('explore?q=sum by (service) (rate(http_requests_total[1m]))&from=now-3h');
  await page.getByRole('button', { name: 'Make an alert' }).click();
  const window = page.getByRole('dialog', { name: 'Make an alert' });
  await window.getByLabel('the limit').fill('1');
  await window.getByText(/It would have fired \d+ times/).waitFor();
  await window.getByLabel('Name', { exact: true }).fill('Busy');
  await window.getByRole('button', { name: 'Make the alert' }).click();
  const group = page.locator('section', { has: page.getByRole('heading', { name: 'alerts / Busy' }) });
  await group.getByRole('button', { name: 'Change' }).click();
  const text = page.getByLabel('Rules, as in a rule file');
  await expect.poll(() => text.inputValue()).toContain('alert: Busy');
  await text.fill((await text.inputValue()).replace('alert: Busy', 'alert: VeryBusy'));
  await page.getByRole('button', { name: 'Save' }).click();
  await group.getByText('VeryBusy').waitFor();
  await leave();
});
