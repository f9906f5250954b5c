/** Tests how often a large graph is drawn, and measures how long that takes. */
import { expect, test } from 'vitest';
import { ACTION_TIMEOUT_MS, newSession, reportLatency } from './browser';

const REFRESHES = 8;

test('50 series with 1,000 points each are drawn once for each refresh', async () => {
  const { page, open, close } = await newSession({ width: 2200 });
  const drawTimes = () =>
    page.evaluate(() => performance.getEntriesByName('draw a graph').map(({ duration }) => duration));
  const draws = async () => (await drawTimes()).length;
  const refresh = async () => {
    const before = await draws();
    await page.getByRole('button', { name: 'Refresh', exact: true }).click();
    await expect.poll(draws, { timeout: ACTION_TIMEOUT_MS, interval: 250 }).toBeGreaterThan(before);
  };
  await open('explore?from=now-1000s&q=wide');
  await page.getByRole('img', { name: 'Graph of 50 series. Their values are in the table below.' }).waitFor();
  await refresh();

  const initialDraws = await draws();
  for (let run = 0; run < REFRESHES; run += 1) await refresh();

  const times = (await drawTimes()).sort((a, b) => a - b);
  // A late change of the layout may add one.
  expect(times.length - initialDraws).toBeLessThanOrEqual(REFRESHES + 1);
  reportLatency('drawing a graph', times[Math.floor(times.length / 2)]!);
  await close();
});
