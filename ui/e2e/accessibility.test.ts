/** Each page, for everybody, on a large and on a small screen. */
import { mkdirSync } from 'node:fs';
import { expect, test } from 'vitest';
import { visit } from './browser';

const PAGES: [string, string][] = [
  ['home', ''],
  ['explore', 'explore'],
  ['graph', 'explore?q=sum by (service) (rate(http_requests_total[1m]))'],
  ['table', 'explore?q=up&view=table'],
  ['cost', 'explore?q=up&view=cost'],
  ['alerts', 'alerts'],
  ['dashboard', 'dashboards/services?from=now-15m'],
  ['rules', 'alerts/rules'],
  ['silences', 'alerts/silences'],
  ['history', 'alerts/history'],
  ['routes', 'alerts/routes'],
  ['dashboards', 'dashboards'],
  ['import', 'dashboards/import'],
  ['cluster', 'cluster'],
  ['fleet', 'fleet'],
  ['usage', 'tenants'],
  ['series', 'tenants/series'],
  ['tenants', 'tenants/all'],
  ['limits', 'tenants/limits'],
  ['keys', 'tenants/keys'],
];
/** Where pictures go, if somebody wants to look at them. */
const PICTURES = process.env.PICTURES;

for (const width of [1280, 390]) {
  test(`pages can be used by everybody, ${width} pixels wide`, { timeout: 300_000 }, async () => {
    const { page, open, leave, barriers } = await visit({ width });
    const found: string[] = [];
    if (PICTURES) mkdirSync(PICTURES, { recursive: true });
    for (const [name, hash] of PAGES) {
      await open(hash);
      await page.waitForLoadState('networkidle');
      for (const barrier of await barriers(width > 800 ? ['light', 'dark'] : ['light']))
        found.push(`${name}: ${barrier}`);
      const overflow = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
      if (overflow > 0) found.push(`${name} is ${overflow} pixels wider than the screen`);
      if (!PICTURES) continue;
      for (const colorScheme of ['light', 'dark'] as const) {
        await page.emulateMedia({ colorScheme });
        await page.waitForTimeout(150);
        await page.screenshot({ path: `${PICTURES}/${name}-${width}-${colorScheme}.png` });
      }
      await page.emulateMedia({ colorScheme: 'light' });
    }
    expect(found).toEqual([]);
    await leave();
  });
}
