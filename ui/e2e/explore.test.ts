/** End-to-end tests of the Explore page. */
import { expect, test } from 'vitest';
import { newSession } from './browser';
import { startProxy } from './servers';

test('a user graphs a query, zooms in and shares the link', async () => {
  const { page, open, close } = await newSession();
  await open('');
  await page.getByRole('link', { name: 'Explore' }).click();
  const editor = page.getByRole('textbox', { name: 'PromQL query' });
  await editor.click();
  // Until the editor has loaded, a plain text area replaces it and does not close brackets.
  await page.locator('.cm-content').click();
  await page.keyboard.type('rate(http_requests_t');
  // The list also has `http_requests_total:total` once the demo has stored its first aggregate.
  const completions = page.locator('.cm-tooltip-autocomplete:not(.cm-tooltip-autocomplete-disabled)');
  await completions.getByRole('option').first().getByText('http_requests_total', { exact: true }).waitFor();
  await page.keyboard.press('Tab');
  await page.keyboard.type('[1m]');
  await page.keyboard.press('Control+Enter');
  const graph = page.getByRole('img', { name: /Graph of \d+ series/ });
  await graph.waitFor();
  expect(new URL(page.url()).hash).toContain('q=rate%28http_requests_total%5B1m%5D%29');

  const box = (await graph.boundingBox())!;
  const [left, middle] = [box.x + box.width * 0.4, box.y + box.height / 2];
  await page.mouse.move(left, middle);
  await page.mouse.down();
  await page.mouse.move(left + box.width * 0.3, middle, { steps: 5 });
  const rangeResponse = page.waitForResponse(/query_range/);
  await page.mouse.up();
  await page.waitForURL(/from=20\d\d-/);
  await rangeResponse;
  await page.locator('.loading').waitFor({ state: 'detached' });

  const [shared, values] = [page.url(), await page.getByRole('group', { name: 'Series values' }).innerText()];
  await page.goto('about:blank');
  await page.goto(shared);
  await graph.waitFor();
  await page.locator('.loading').waitFor({ state: 'detached' });
  expect(await page.getByRole('group', { name: 'Series values' }).innerText()).toBe(values);
  await close();
});

test('text typed while the editor loads is preserved', async () => {
  const { page, open, close } = await newSession();
  let releaseEditor = () => {};
  const typed = new Promise<void>((resolve) => (releaseEditor = resolve));
  await page.route(/editor.*\.js/, async (route) => {
    await typed;
    await route.continue();
  });
  await open('explore');
  const editor = page.getByRole('textbox', { name: 'PromQL query' });
  await editor.click();
  await page.keyboard.type('sum(http_requests_to');
  releaseEditor();
  await page.locator('.cm-content').waitFor();
  await page.keyboard.type('tal)');
  await page.keyboard.press('Control+Enter');
  await page.getByRole('img', { name: 'Graph of 1 series' }).waitFor();
  expect(await editor.innerText()).toBe('sum(http_requests_total)');
  await close();
});

test('a query is shown as a heatmap, a table and statistics', async () => {
  const { page, open, close } = await newSession();
  await open('explore?q=sum by (le) (rate(http_request_duration_seconds_bucket[1m]))');
  await page.getByRole('button', { name: 'Heatmap' }).click();
  await page.getByRole('img', { name: /Heatmap of \d+ buckets/ }).waitFor();
  await page.getByRole('button', { name: 'Table' }).click();
  await page.getByRole('cell', { name: '{le="+Inf"}' }).waitFor();
  await page.getByRole('button', { name: 'Query stats' }).click();
  await page.getByText('Query trace').waitFor();
  await close();
});

test('an invalid query shows the parse error', async () => {
  const { page, open } = await newSession();
  await open('explore?q=sum(up');
  expect(await page.getByRole('alert').innerText()).toMatch(/parse error/);
});

test('a keyboard user finds a metric and graphs it', async () => {
  const { page, open, close } = await newSession();
  await open('');
  await page.keyboard.press('Control+k');
  await page.keyboard.type('http_requests_total');
  await page
    .getByRole('option', { name: /http_requests_total/ })
    .first()
    .waitFor();
  await page.keyboard.press('Enter');
  await page.getByRole('img', { name: /Graph of/ }).waitFor();
  await page.getByRole('main').focus();
  await page.keyboard.press('Tab');
  // The first control on the page moves the time range back.
  await page.keyboard.press('Enter');
  await page.waitForURL(/from=20\d\d-/);
  await page.getByRole('main').focus();
  await page.keyboard.press('g');
  await page.keyboard.press('c');
  await page.getByRole('heading', { name: 'Cluster' }).waitFor();
  await page.keyboard.press('?');
  await page.getByRole('dialog', { name: 'Keyboard shortcuts' }).waitFor();
  await page.keyboard.press('Escape');
  await close();
});

test('the web UI works behind a proxy with a path prefix', async () => {
  const proxy = await startProxy('/metrics-of/us');
  const { page } = await newSession();
  const failedUrls: string[] = [];
  page.on('response', (response) => response.status() >= 400 && failedUrls.push(response.url()));
  const address = `${proxy.url}/metrics-of/us/`;
  await page.goto(`${address}graph?g0.expr=up&g0.range_input=15m`);
  await page.getByRole('img', { name: /Graph of \d+ series/ }).waitFor();
  expect(page.url()).toBe(`${address}#/explore?q=up&from=now-15m&tenant=demo`);
  expect(failedUrls).toEqual([]);
});

test('a user sets the step, the time zone and a date, and has a query explained and corrected', async () => {
  const { page, open, close } = await newSession();
  await open('explore?q=sum(rate(http_reqeusts_total[5m]))');
  await page.getByRole('button', { name: 'http_requests_total', exact: true }).click();
  await page.getByRole('img', { name: 'Graph of 1 series' }).waitFor();
  const stepped = page.waitForRequest((request) => /step=420(&|$)/.test(request.postData() ?? ''));
  await page.getByLabel('Step').fill('7m');
  await page.getByLabel('Step').press('Enter');
  await stepped;

  await page.getByRole('button', { name: 'Explain' }).click();
  const tree = page.getByRole('list', { name: 'Query tree' });
  await tree.getByRole('link', { name: 'http_requests_total[5m]', exact: true }).waitFor();
  await tree.getByText('1 series', { exact: true }).waitFor();

  await page.getByRole('button', { name: /^Time:/ }).click();
  await page.getByLabel('Time zone').selectOption('Asia/Tokyo');
  await page.getByLabel('Calendar for From').fill('2020-01-02T09:00');
  await page.getByRole('button', { name: 'Apply' }).click();
  await page.waitForURL(/from=2020-01-02T00%3A00/);

  await open('tenants/queries');
  await page.getByRole('group', { name: 'Recent queries' }).getByRole('link').first().waitFor();
  await close();
});
