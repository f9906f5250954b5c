/** End-to-end tests of SLOs, links to traces and logs, the service map and cost recommendations in the demo. */
import type { Page } from 'playwright-core';
import { expect, test } from 'vitest';
import { BASE_URL, newSession } from './browser';

async function follow(page: Page, name: string) {
  const [opened] = await Promise.all([
    page.context().waitForEvent('page'),
    page.getByRole('dialog').getByRole('link', { name }).click(),
  ]);
  await opened.waitForLoadState();
  return { url: new URL(opened.url()), text: await opened.locator('body').innerText() };
}

test('an alert leads to its SLO, an exemplar and its trace', { timeout: 180_000 }, async () => {
  const { page, open, close, accessibilityViolations } = await newSession();
  await open('alerts');
  const alert = page.getByRole('row', { name: /ErrorBudgetBurn.*availability/ }).first();
  await alert.getByRole('link', { name: 'SLO' }).click({ timeout: 120_000 });
  await page.getByRole('heading', { name: 'SLOs / checkout / availability' }).waitFor();
  await page
    .getByRole('definition')
    .filter({ hasText: /^9\d\.\d+\s%$/ })
    .first()
    .waitFor();
  await page.getByRole('region', { name: 'Error budget left' }).getByRole('img').waitFor();
  await page
    .getByRole('region', { name: 'Burn rate' })
    .getByRole('button', { name: /^Exemplar/ })
    .last()
    .click();
  const labels = page.getByRole('dialog', { name: /^Exemplar/ });
  expect(await labels.innerText()).toMatch(/code\s*500/);
  const [id] = /[0-9a-f]{32}/.exec(await labels.innerText())!;
  const trace = await follow(page, 'Trace');
  expect(trace.url.href).toBe(`${BASE_URL}demo/trace/${id}`);
  expect(trace.text).toContain(`Trace ${id}`);
  expect(await accessibilityViolations(['light'])).toEqual([]);
  await close();
});

test('a series links to its logs in the time range, with escaped values', async () => {
  const { page, open, close } = await newSession();
  const query = encodeURIComponent('label_replace(vector(1), "service", "a&b=c #d", "", "")');
  await open(`explore?view=table&q=${query}&from=1767225600000&to=1767229200000`);
  await page.getByRole('button', { name: /^Links/ }).click();
  const { searchParams } = (await follow(page, 'Logs')).url;
  expect(searchParams.get('service')).toBe('a&b=c #d');
  expect(['from', 'to'].map((name) => Date.parse(searchParams.get(name)!))).toEqual([
    1767225600000, 1767229200000,
  ]);
  await close();
});

test('graphs in Explore show exemplars, and the service map shows calls', async () => {
  const { page, open, close } = await newSession();
  await open('explore?q=sum(rate(http_requests_total[5m]))');
  await page
    .getByRole('button', { name: /^Exemplar/ })
    .first()
    .waitFor();
  await open('services/map');
  await page
    .getByRole('img', { name: /^Map of \d+ services/ })
    .getByText('payment')
    .last()
    .waitFor();
  await page.getByRole('row', { name: /^checkout payment [\d.]+\/s [\d.]+\s% [\d.]+\sm?s$/ }).waitFor();
  await close();
});

test('a drag that begins on an exemplar zooms', async () => {
  const { page, open, close } = await newSession();
  await open('explore?q=sum(rate(http_requests_total[5m]))');
  await page
    .getByRole('button', { name: /^Exemplar/ })
    .last()
    .hover();
  await page.mouse.down();
  const { x, y, width } = (await page.getByRole('img', { name: /Graph of/ }).boundingBox())!;
  await page.mouse.move(x + width * 0.3, y + 100, { steps: 8 });
  await page.mouse.up();
  await page.waitForURL(/from=20\d\d-/);
  expect(await page.getByRole('dialog').count()).toBe(0);
  await close();
});

test('an SLO is created and deleted', async () => {
  const { page, open, close } = await newSession();
  await open('services');
  await page.getByRole('button', { name: 'New SLO' }).click();
  await page.getByRole('button', { name: 'Save' }).click();
  await page.getByRole('link', { name: 'api / availability' }).click();
  await page.getByRole('button', { name: 'Edit' }).click();
  await expect.poll(() => page.getByLabel('Definition').inputValue()).toContain('objective: 99.9');
  page.once('dialog', (dialog) => dialog.accept());
  await page.getByRole('button', { name: 'Delete' }).click();
  await page.getByRole('link', { name: 'checkout / availability' }).waitFor();
  expect(await page.getByRole('link', { name: 'api / availability' }).count()).toBe(0);
  await close();
});

test('a recommendation is applied after its preview, but not after an outdated one', async () => {
  const path = /admin\/recommendations/;
  const { page, open, close } = await newSession({ expectedError: /status of 409 .*admin\/recommendations/ });
  const apply = async () => {
    const [response] = await Promise.all([
      page.waitForResponse((one) => path.test(one.url()) && /confirm=/.test(one.request().postData() ?? '')),
      page.getByRole('button', { name: 'Apply' }).click(),
    ]);
    return response;
  };

  await open('tenants/cost');
  const row = page.getByRole('row', { name: /Aggregate / }).first();
  const metric = (await row.getByRole('cell').first().innerText()).trim();
  await row.getByRole('checkbox').check();
  await page.getByRole('button', { name: 'Preview 1 selected' }).click();
  await page.getByLabel('New ingest settings').getByText(metric).waitFor();

  await page.route(
    path,
    (route) =>
      route.continue({
        postData: route
          .request()
          .postData()
          ?.replace(/confirm=\w+/, 'confirm=0'),
      }),
    { times: 1 },
  );
  expect((await apply()).status()).toBe(409);

  // The demo's history has a longer interval than its scrapes, so the recommended interval changes twice in its first
  // minutes. That outdates a preview too.
  for (let attempt = 0; attempt < 5; attempt += 1) {
    await page.getByText(/Nothing was applied: .*changed since the preview/).waitFor();
    if ((await apply()).ok()) break;
  }
  await page.getByRole('row', { name: new RegExp(`${metric}.*retained`) }).waitFor();
  await close();
});

test('the home page leads to dashboards with data, and that of services shows the shop', async () => {
  const { page, open, close } = await newSession();
  await open('');
  const dashboards = page.getByRole('region', { name: 'Dashboards' });
  await dashboards.getByRole('link', { name: 'Hosts', exact: true }).waitFor();
  expect(await dashboards.innerText()).not.toContain('Kubernetes / Workloads');
  await page.getByRole('link', { name: 'Open the dashboard' }).click();
  await page.getByText('checkout', { exact: true }).first().waitFor();
  expect(await page.getByLabel('Request metric').inputValue()).toBe('http_requests_total');
  await close();
});
