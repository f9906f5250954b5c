/** End-to-end tests of the guided tour of `saturn demo` and of the alerting pages. */
import { expect, test } from 'vitest';
import { newSession } from './browser';

test(
  'an alert fires and is explained, acknowledged and silenced while a node stops',
  { timeout: 240_000 },
  async () => {
    const { page, open } = await newSession();
    await open('');
    await page.getByRole('heading', { name: 'Demo: a web shop monitored by three nodes' }).waitFor();
    const slow = page.getByRole('button', { name: 'Slow down payments' });
    await slow.or(page.getByRole('button', { name: 'Fix payments' })).waitFor();
    if (await slow.isVisible()) await slow.click();
    await page.getByRole('button', { name: 'Fix payments' }).waitFor({ timeout: 90_000 });
    await page.getByRole('log').getByText('CheckoutsFail').first().waitFor({ timeout: 90_000 });

    await page.getByRole('button', { name: 'Stop demo-1' }).click();
    await page.getByText(/restarts in \d+ s/).waitFor();
    // The demo's URL keeps working, and query results stay complete.
    for (let attempt = 0; attempt < 5; attempt += 1) {
      await page.waitForTimeout(1000);
      expect(await page.getByText('query results are complete').count()).toBeGreaterThan(0);
    }

    await page.getByRole('link', { name: 'View alerts' }).click();
    const row = page.getByRole('row', { name: /firing.*CheckoutsFail/ });
    await row.waitFor();
    // The explanation runs two queries for each evaluation in the time range.
    await open('alerts?from=now-5m');
    // The explanation must appear even if the alert list behind the dialog refreshes while it loads.
    let explanations = 0;
    await page.route(/alerts\/why/, async (route) => {
      explanations += 1;
      await page.waitForResponse(/api\/v1\/rules/, { timeout: 60_000 });
      await route.continue();
    });
    await row.getByRole('button', { name: 'Explain' }).click();
    await page
      .getByRole('dialog')
      .getByText(/is > 0.05|> 0.05/)
      .first()
      .waitFor({ timeout: 60_000 });
    expect(explanations).toBe(1);
    await page.keyboard.press('Escape');
    await row.getByRole('button', { name: 'Acknowledge' }).click();
    await page.getByLabel('Your name').fill('Ada');
    await page.getByRole('dialog').getByRole('button', { name: 'Acknowledge' }).click();
    await page.getByRole('row', { name: /Ada.*CheckoutsFail/ }).waitFor();
    await row.getByRole('button', { name: 'Silence' }).click();
    const dialog = page.getByRole('dialog', { name: 'Silence' });
    await dialog.getByText('Matches 1 firing alert').waitFor();
    await dialog.getByLabel('Comment').fill('We know');
    await dialog.getByRole('button', { name: 'Silence' }).click();
    await page.getByRole('row', { name: /silenced.*CheckoutsFail/ }).waitFor();
    await open('alerts/silences');
    await page
      .getByRole('row', { name: /active.*We know/ })
      .getByRole('button', { name: 'Expire' })
      .click();
    await page.getByRole('row', { name: /expired.*We know/ }).waitFor();
    await open('alerts/history');
    await page
      .getByRole('row', { name: /acknowledged.*CheckoutsFail.*Ada/ })
      .first()
      .waitFor();
  },
);

test('an alert is created from a graph after a preview of the last week', async () => {
  const { page, open, close } = await newSession();
  await open('explore?q=sum by (service) (rate(http_requests_total[1m]))&from=now-3h');
  await page.getByRole('button', { name: 'Create alert rule' }).click();
  const dialog = page.getByRole('dialog', { name: 'Create alert rule' });
  await dialog.getByLabel('Threshold').fill('1');
  await dialog.getByText(/It would have fired \d+ times/).waitFor();
  await dialog.getByLabel('Name', { exact: true }).fill('Busy');
  await dialog.getByRole('button', { name: 'Create rule' }).click();
  const group = page.locator('section', { has: page.getByRole('heading', { name: 'alerts / Busy' }) });
  await group.getByRole('button', { name: 'Edit' }).click();
  const text = page.getByLabel('Rule group (YAML)');
  await expect.poll(() => text.inputValue()).toContain('alert: Busy');
  await text.fill((await text.inputValue()).replace('alert: Busy', 'alert: VeryBusy'));
  await page.getByRole('button', { name: 'Save' }).click();
  await group.getByText('VeryBusy').waitFor();
  await close();
});

test('an anomaly rule is created after a preview of the last week', async () => {
  const { page, open, close } = await newSession();
  await open('explore?q=sum(rate(http_requests_total[5m]))');
  await page.getByRole('button', { name: 'Create alert rule' }).click();
  const dialog = page.getByRole('dialog', { name: 'Create alert rule' });
  await dialog.getByLabel('Type').selectOption('Anomaly');
  await dialog.getByText(/It would (not )?have fired/).waitFor();
  await dialog.getByLabel('Baseline').selectOption('Last day');
  await dialog.getByLabel('Tolerance').fill('0.5');
  await dialog.getByText('"recent", 0.5) > 1').waitFor();
  await dialog.getByText(/It would have fired/).waitFor();

  await dialog.getByLabel('Name', { exact: true }).fill('UnusualTraffic');
  const saved = page.waitForRequest('**/config/v1/rules/alerts');
  await dialog.getByRole('button', { name: 'Create rule' }).click();
  expect((await saved).postDataJSON()).toMatchObject({
    rules: [{ expr: 'anomaly_score(sum(rate(http_requests_total[5m])), "recent", 0.5) > 1', for: '10m' }],
  });
  await page.getByRole('heading', { name: 'alerts / UnusualTraffic' }).waitFor();
  await close();
});

test('a receiver is tested and a recording rule is backfilled', async () => {
  const { page, open, close } = await newSession();
  await open('alerts/routes');
  await page.getByRole('button', { name: 'Send a test notification to inbox' }).click();
  await page.getByText('webhook: delivered').waitFor();
  await open('alerts/rules');
  await page.getByRole('button', { name: 'New group' }).click();
  await page
    .getByLabel('Rule group (YAML)')
    .fill('{name: past, interval: 1m, rules: [{record: "demo:one", expr: vector(1)}]}');
  await page.getByRole('button', { name: 'Save' }).click();
  await page
    .getByRole('row', { name: /demo:one/ })
    .getByRole('button', { name: 'Backfill' })
    .click();
  await page.getByLabel('Duration until now').fill('1h');
  await page.getByRole('button', { name: 'Start backfill' }).click();
  await page.getByText(/Stored (59|60) samples/).waitFor();
  await close();
});
