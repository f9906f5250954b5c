/** Measures graph rendering time. The server must be idle, because it shares the CPU with the browser. */
import { expect, test } from 'vitest';
import { newSession } from './browser';

test('50 series with 1,000 points each are drawn in under 50 ms', async () => {
  const { page, open, close } = await newSession({ width: 2200 });
  await open('explore?from=now-1000s&q=wide');
  await page.getByRole('img', { name: 'Graph of 50 series. Their values are in the table below.' }).waitFor();
  for (let run = 0; run < 8; run += 1) {
    await page.getByRole('button', { name: 'Refresh', exact: true }).click();
    await page.waitForTimeout(250);
  }
  const times = await page.evaluate(() =>
    performance.getEntriesByName('draw a graph').map(({ duration }) => duration),
  );
  console.log(`drawn in ${times.map((time) => time.toFixed(0)).join(', ')} ms`);
  times.sort((a, b) => a - b);
  expect(times[Math.floor(times.length / 2)]).toBeLessThan(50);
  await close();
});
