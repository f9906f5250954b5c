import { createServer, request } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, test } from 'vitest';
import { URL_BASE, visit } from './browser';

test('from the first visit to a graph, a closer look, and a link to it', async () => {
  const { page, open, leave } = await visit();
  await open('');
  await page.getByRole('link', { name: 'Explore' }).click();
  const editor = page.getByRole('textbox', { name: 'PromQL query' });
  await editor.click();
  // Until the editor has loaded, a plain field stands in for it, which closes no brackets.
  await page.locator('.cm-content').click();
  await page.keyboard.type('rate(http_requests_t');
  await page.getByRole('option', { name: /^http_requests_total/ }).waitFor();
  // The editor ignores Enter while its list is out of date, and for 75 ms after it opens.
  await page.locator('.cm-tooltip-autocomplete:not(.cm-tooltip-autocomplete-disabled)').waitFor();
  await page.waitForTimeout(200);
  await page.keyboard.press('Enter');
  await page.keyboard.type('[1m]');
  await page.keyboard.press('Control+Enter');
  const graph = page.getByRole('img', { name: /Graph of \d+ series/ });
  await graph.waitFor();
  expect(new URL(page.url()).hash).toContain('q=rate%28http_requests_total%5B1m%5D%29');

  const frame = (await graph.boundingBox())!;
  const [left, middle] = [frame.x + frame.width * 0.4, frame.y + frame.height / 2];
  await page.mouse.move(left, middle);
  await page.mouse.down();
  await page.mouse.move(left + frame.width * 0.3, middle, { steps: 5 });
  const answered = page.waitForResponse(/query_range/);
  await page.mouse.up();
  await page.waitForURL(/from=20\d\d-/);
  await answered;
  await page.getByText('…').waitFor({ state: 'detached' });

  const [shared, values] = [
    page.url(),
    await page.getByRole('group', { name: 'Values of the series' }).innerText(),
  ];
  await page.goto('about:blank');
  await page.goto(shared);
  await graph.waitFor();
  await page.getByText('…').waitFor({ state: 'detached' });
  expect(await page.getByRole('group', { name: 'Values of the series' }).innerText()).toBe(values);
  await leave();
});

test('what is typed while the editor loads stays', async () => {
  const { page, open, leave } = await visit();
  let arrive = () => {};
  const typed = new Promise<void>((resolve) => (arrive = resolve));
  await page.route(/editor.*\.js/, async (route) => {
    await typed;
    await route.continue();
  });
  await open('explore');
  const editor = page.getByRole('textbox', { name: 'PromQL query' });
  await editor.click();
  await page.keyboard.type('sum(http_requests_to');
  arrive();
  await page.locator('.cm-content').waitFor();
  await page.keyboard.type('tal)');
  await page.keyboard.press('Control+Enter');
  await page.getByRole('img', { name: 'Graph of 1 series' }).waitFor();
  expect(await editor.innerText()).toBe('sum(http_requests_total)');
  await leave();
});

test('what a query read, a heatmap and a table', async () => {
  const { page, open, leave } = await visit();
  await open('explore?q=sum by (le) (rate(http_request_duration_seconds_bucket[1m]))');
  await page.getByRole('button', { name: 'Heatmap' }).click();
  await page.getByRole('img', { name: /Heatmap of \d+ ranges/ }).waitFor();
  await page.getByRole('button', { name: 'Table' }).click();
  await page.getByRole('cell', { name: '{le="+Inf"}' }).waitFor();
  await page.getByRole('button', { name: 'What it read' }).click();
  await page.getByText('Where the time went').waitFor();
  await leave();
});

test('a mistake in a query is explained', async () => {
  const { page, open } = await visit();
  await open('explore?q=sum(up');
  expect(await page.getByRole('alert').innerText()).toMatch(/parse error/);
});

test('a visitor without a mouse finds a metric and its graph', async () => {
  const { page, open, leave } = await visit();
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
  // The first thing on the page goes back in time.
  await page.keyboard.press('Enter');
  await page.waitForURL(/from=20\d\d-/);
  await page.getByRole('main').focus();
  await page.keyboard.press('g');
  await page.keyboard.press('c');
  await page.getByRole('heading', { name: 'Cluster' }).waitFor();
  await page.keyboard.press('?');
  await page.getByRole('dialog', { name: 'Keys' }).waitFor();
  await page.keyboard.press('Escape');
  await leave();
});

test('the pages work below a path of a proxy', async () => {
  const proxy = createServer((asked, answer) => {
    const path = asked.url?.replace(/^\/metrics-of\/us\//, '/') ?? '/';
    const passed = request(
      new URL(path, URL_BASE),
      { method: asked.method, headers: asked.headers },
      (found) => {
        answer.writeHead(found.statusCode ?? 500, found.headers);
        found.pipe(answer);
      },
    );
    asked.pipe(passed);
  });
  await new Promise<void>((resolve) => proxy.listen(0, '127.0.0.1', resolve));
  const { page } = await visit();
  const refused: string[] = [];
  page.on('response', (response) => response.status() >= 400 && refused.push(response.url()));
  const address = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}/metrics-of/us/`;
  await page.goto(`${address}graph?g0.expr=up&g0.range_input=15m`);
  await page.getByRole('img', { name: /Graph of \d+ series/ }).waitFor();
  expect(page.url()).toBe(`${address}#/explore?q=up&from=now-15m`);
  expect(refused).toEqual([]);
  proxy.close();
});
