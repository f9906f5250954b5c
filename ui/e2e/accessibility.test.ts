/** Checks every page for accessibility violations and horizontal overflow, on a large and a small screen. */
import { mkdirSync } from 'node:fs';
import { expect, test } from 'vitest';
import { newSession } from './browser';

const PAGES: [string, string][] = [
  ['home', ''],
  ['explore', 'explore'],
  ['graph', 'explore?q=sum by (service) (rate(http_requests_total[1m]))'],
  ['metrics', 'explore/metrics?search=http_requests'],
  ['table', 'explore?q=up&view=table'],
  ['cost', 'explore?q=up&view=cost'],
  ['tree', 'explore?q=sum by (job) (up) > 0&view=tree'],
  ['alerts', 'alerts'],
  ['dashboard', 'dashboards/services?from=now-15m'],
  ['rules', 'alerts/rules'],
  ['silences', 'alerts/silences'],
  ['history', 'alerts/history'],
  ['receivers', 'alerts/receivers'],
  ['routes', 'alerts/routes'],
  ['slos', 'services'],
  ['slo', 'services/slo/checkout/availability'],
  ['map', 'services/map'],
  ['links', 'services/links'],
  ['recommendations', 'tenants/cost'],
  ['imports', 'tenants/imports'],
  ['dashboards', 'dashboards'],
  ['import', 'dashboards/import'],
  ['cluster', 'cluster'],
  ['fleet', 'fleet'],
  ['usage', 'tenants'],
  ['report', 'tenants/report'],
  ['rejections', 'tenants/rejections'],
  ['audit', 'tenants/audit'],
  ['series', 'tenants/series'],
  ['tenants', 'tenants/all'],
  ['queries', 'tenants/queries'],
  ['retention', 'tenants/retention'],
  ['limits', 'tenants/limits'],
  ['keys', 'tenants/keys'],
];
/** Optional directory for screenshots. */
const SCREENSHOT_DIR = process.env.PICTURES;

for (const width of [1280, 390]) {
  test(`all pages are accessible at a width of ${width} pixels`, { timeout: 300_000 }, async () => {
    const { page, open, close, accessibilityViolations } = await newSession({ width });
    const problems: string[] = [];
    if (SCREENSHOT_DIR) mkdirSync(SCREENSHOT_DIR, { recursive: true });
    for (const [name, hash] of PAGES) {
      await open(hash);
      await page.waitForLoadState('networkidle');
      for (const violation of await accessibilityViolations(width > 800 ? ['light', 'dark'] : ['light']))
        problems.push(`${name}: ${violation}`);
      const overflow = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
      if (overflow > 0) problems.push(`${name} is ${overflow} pixels wider than the screen`);
      const cut = await page
        .locator('[data-cards]')
        .evaluateAll((tables) => tables.filter((table) => table.scrollWidth > table.clientWidth).length);
      if (cut && width < 640) problems.push(`${name} has a table that is wider than the screen`);
      if (!SCREENSHOT_DIR) continue;
      for (const colorScheme of ['light', 'dark'] as const) {
        await page.emulateMedia({ colorScheme });
        await page.waitForTimeout(150);
        await page.screenshot({ path: `${SCREENSHOT_DIR}/${name}-${width}-${colorScheme}.png` });
      }
      await page.emulateMedia({ colorScheme: 'light' });
    }
    expect(problems).toEqual([]);
    await close();
  });
}
