/** Imports popular Grafana dashboards. `GRAFANA_DASHBOARDS` names the folder of these conformance cases. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { visit } from './visitor';

const FOLDER = process.env.GRAFANA_DASHBOARDS ?? '';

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
      while (await closed.count()) await closed.first().click();
      const panels = page.locator('.grid section.panel');
      const count = await panels.count();
      for (let index = 0; index < count; index += 1) {
        const panel = panels.nth(index);
        await panel.scrollIntoViewIfNeeded();
        await expect.poll(() => panel.locator('.body').innerText(), { timeout: 20_000 }).not.toBe('…');
        expect(
          await panel.getByRole('alert').allInnerTexts(),
          `${title}: ${await panel.getAttribute('aria-label')}`,
        ).toEqual([]);
        expect(await panel.innerText()).not.toContain('Saturn has no panel');
      }
      const drawn = await page.locator('.grid .uplot').count();
      console.log(`${title}: ${count} panels, ${drawn} graphs`);
      if (title === 'Node Exporter Full') expect(drawn).toBeGreaterThan(40);
    }
    await leave();
  },
);
