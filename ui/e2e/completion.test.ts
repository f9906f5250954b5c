/** A tenant with a million metric names. */
import { expect, test } from 'vitest';
import { visit } from './browser';

test('names are completed at once, however many there are', async () => {
  const { page, open, leave } = await visit();
  const began = Date.now();
  await open('explore');
  await page
    .getByText(/^metric_/)
    .first()
    .waitFor();
  const opened = Date.now() - began;
  await page.getByRole('textbox', { name: 'PromQL query' }).click();
  const times: number[] = [];
  for (const part of ['metric_7777', 'metric_12345', 'metric_999999']) {
    await page.keyboard.press('Control+a');
    await page.keyboard.type(part.slice(0, -1));
    const typed = Date.now();
    await page.keyboard.type(part.slice(-1));
    await page
      .getByRole('option', { name: new RegExp(`^${part}`) })
      .first()
      .waitFor();
    times.push(Date.now() - typed);
    await page.keyboard.press('Escape');
  }
  console.log(`the page was there after ${opened} ms; completions after ${times.join(', ')} ms`);
  expect(Math.max(...times)).toBeLessThan(1500);
  await leave();
});
