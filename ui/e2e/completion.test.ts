/** Tests autocompletion. It expects a tenant with a million metric names. */
import { expect, test } from 'vitest';
import { newSession, reportLatency } from './browser';

test('autocompletion loads few of a million metric names', async () => {
  const { page, open, close } = await newSession();
  const responseBytes: Promise<number>[] = [];
  page.on('requestfinished', (request) => {
    if (request.url().includes('/api/v1/'))
      responseBytes.push(request.sizes().then(({ responseBodySize }) => responseBodySize));
  });
  await open('explore');
  await page
    .getByText(/^metric_/)
    .first()
    .waitFor();
  await page.getByRole('textbox', { name: 'PromQL query' }).click();
  const times: number[] = [];
  for (const prefix of ['metric_7777', 'metric_12345', 'metric_999999']) {
    await page.keyboard.press('Control+a');
    await page.keyboard.type(prefix.slice(0, -1));
    const typedAt = Date.now();
    await page.keyboard.type(prefix.slice(-1));
    await page
      .getByRole('option', { name: new RegExp(`^${prefix}`) })
      .first()
      .waitFor();
    times.push(Date.now() - typedAt);
    await page.keyboard.press('Escape');
  }
  reportLatency('an autocompletion', Math.max(...times));
  expect(responseBytes.length).toBeGreaterThan(0);
  expect(Math.max(...(await Promise.all(responseBytes)))).toBeLessThan(20_000);
  await close();
});
