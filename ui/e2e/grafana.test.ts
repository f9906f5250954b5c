/** End-to-end test that imports the popular Grafana dashboards in the directory `GRAFANA_DASHBOARDS`. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { ACTION_TIMEOUT_MS, newSession } from './browser';

const DIRECTORY = process.env.GRAFANA_DASHBOARDS ?? '';

/**
 * Scrolls to a panel and reads it once it has loaded. Runs inside the page, because each call from the test
 * process is slow.
 */
async function readLoadedPanel(
  panel: HTMLElement,
  timeoutMs: number,
): Promise<{ label: string; alerts: string[]; text: string }> {
  const label = panel.ariaLabel ?? '';
  const deadline = Date.now() + timeoutMs;
  for (;;) {
    panel.scrollIntoView({ block: 'center' });
    const body = panel.querySelector<HTMLElement>('.body');
    if (body && !body.querySelector('.loading')) break;
    if (Date.now() > deadline) throw new Error(`the panel ${label} did not load`);
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
  const alerts = [...panel.querySelectorAll<HTMLElement>('[role=alert]')].map((alert) => alert.innerText);
  return { label, alerts, text: panel.innerText };
}

test(
  'Grafana dashboards are imported and every panel renders without errors',
  { timeout: 400_000 },
  async () => {
    const { page, open, close } = await newSession({ height: 1400 });
    const files = readdirSync(DIRECTORY).map((name) => join(DIRECTORY, name));
    expect(files.length).toBeGreaterThanOrEqual(8);
    await open('dashboards/import');
    await page.locator('input[type=file]').setInputFiles(files);
    const dashboards = files.map((file) => JSON.parse(readFileSync(file, 'utf8')) as { title: string });
    for (const { title } of dashboards) {
      const imported = page.getByRole('region', { name: title, exact: true });
      await imported.getByRole('button', { name: 'Save' }).click();
      await imported.getByRole('link', { name: 'Open' }).waitFor();
    }
    for (const { title } of dashboards) {
      await open('dashboards');
      await page.getByRole('link', { name: title, exact: true }).click();
      await page.getByRole('heading', { name: title, exact: true }).waitFor();
      // The samples are recent, so use a short time range.
      await page.goto(`${page.url().split('?')[0]}?from=now-5m`);
      await page.getByRole('heading', { name: title, exact: true }).waitFor();
      await page.locator('.grid section').first().waitFor();
      // Expand the rows that start collapsed.
      const collapsedRows = page.locator('.grid button[aria-expanded=false].heading');
      await collapsedRows.evaluateAll((buttons: HTMLElement[]) =>
        buttons.forEach((button) => button.click()),
      );
      expect(await collapsedRows.count()).toBe(0);
      const panels = page.locator('.grid section.panel');
      const count = await panels.count();
      for (let index = 0; index < count; index += 1) {
        const { label, alerts, text } = await panels.nth(index).evaluate(readLoadedPanel, ACTION_TIMEOUT_MS);
        expect(alerts, `${title}: ${label}`).toEqual([]);
        expect(text).not.toContain('Unsupported panel type');
      }
      const drawn = await page.locator('.grid .uplot').count();
      console.log(`${title}: ${count} panels, ${drawn} graphs`);
      if (title === 'Node Exporter Full') expect(drawn).toBeGreaterThan(40);
    }
    await close();
  },
);
