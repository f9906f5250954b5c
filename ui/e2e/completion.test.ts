/** Measures autocompletion latency. It expects a tenant with a million metric names. */
import { expect, test } from 'vitest';
import { newSession } from './browser';

test('autocompletion stays fast with a million metric names', async () => {
  const { page, open, close } = await newSession();
  const startedAt = Date.now();
  await open('explore');
  await page
    .getByText(/^metric_/)
    .first()
    .waitFor();
  const loadMs = Date.now() - startedAt;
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
  console.log(`the page loaded in ${loadMs} ms; completions after ${times.join(', ')} ms`);
  expect(Math.max(...times)).toBeLessThan(1500);
  await close();
});
