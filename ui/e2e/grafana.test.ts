/** Imports popular Grafana dashboards. `GRAFANA_DASHBOARDS` names the folder of these conformance cases. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { ACTION_TIMEOUT_MS, visit } from './browser';

const FOLDER = process.env.GRAFANA_DASHBOARDS ?? '';

/** Scrolls to a panel, and reads it once it has loaded. It runs in the page, because each call from outside is costly. */
async function whenLoaded(
  panel: HTMLElement,
  timeoutMs: number,
): Promise<{ label: string; alerts: string[]; text: string }> {
  const label = panel.ariaLabel ?? '';
  const deadline = Date.now() + timeoutMs;
  for (;;) {
    panel.scrollIntoView({ block: 'center' });
    const body = panel.querySelector<HTMLElement>('.body');
    if (body && body.innerText !== '…') break;
    if (Date.now() > deadline) throw new Error(`the panel ${label} did not load`);
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
  const alerts = [...panel.querySelectorAll<HTMLElement>('[role=alert]')].map((alert) => alert.innerText);
  return { label, alerts, text: panel.innerText };
}

test(
  'dashboards of Grafana are imported, and each panel is drawn or named',
  { timeout: 400_000 },
  async () => {
    const { page, open, leave } = await visit({ height: 1400 });
    const files = readdirSync(FOLDER).map((name) => join(FOLDER, name));
    expect(files.length).toBeGreaterThanOrEqual(8);
    await open('dashboards/import');
    await page.locator('input[type=file]').setInputFiles(files);
    const boards = files.map((file) => JSON.parse(readFileSync(file, 'utf8')) as { title: string });
    for (const { title } of boards) {
      const taken = page.getByRole('region', { name: title, exact: true });
      await taken.getByRole('button', { name: 'Save' }).click();
      await taken.getByRole('link', { name: 'Open it' }).waitFor();
    }
    for (const { title } of boards) {
      await open('dashboards');
      await page.getByRole('link', { name: title, exact: true }).click();
      await page.getByRole('heading', { name: title, exact: true }).waitFor();
      // The samples are new.
      await page.goto(`${page.url().split('?')[0]}?from=now-5m`);
      await page.getByRole('heading', { name: title, exact: true }).waitFor();
      await page.locator('.grid section').first().waitFor();
      // Rows that are closed at first are opened, too.
      const closed = page.locator('.grid button[aria-expanded=false].heading');
      await closed.evaluateAll((buttons: HTMLElement[]) => buttons.forEach((button) => button.click()));
      expect(await closed.count()).toBe(0);
      const panels = page.locator('.grid section.panel');
      const count = await panels.count();
      for (let index = 0; index < count; index += 1) {
        const { label, alerts, text } = await panels.nth(index).evaluate(whenLoaded, ACTION_TIMEOUT_MS);
        expect(alerts, `${title}: ${label}`).toEqual([]);
        expect(text).not.toContain('Saturn has no panel');
      }
      const drawn = await page.locator('.grid .uplot').count();
      console.log(`${title}: ${count} panels, ${drawn} graphs`);
      if (title === 'Node Exporter Full') expect(drawn).toBeGreaterThan(40);
    }
    await leave();
  },
);
