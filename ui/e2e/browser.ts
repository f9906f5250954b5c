/** A visitor with a browser, who notices everything that should not happen. */
import { existsSync, mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import axe from 'axe-core';
import { type Browser, chromium, type Page } from 'playwright-core';
import { afterAll, expect, onTestFailed } from 'vitest';

export const URL_BASE = process.env.SATURN_URL ?? 'http://127.0.0.1:9090/';
const PROGRAMS = [
  process.env.CHROMIUM ?? '',
  '/usr/bin/chromium-headless-shell',
  '/usr/bin/chromium',
  '/usr/bin/chromium-browser',
  '/usr/bin/google-chrome',
];
/** Nothing that the browser wants of its makers. */
const QUIET = [
  '--disable-quic',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
];
/** Without a graphics card, the browser would emulate one, which takes most of its CPU time. */
const NO_GPU = '--disable-gpu';
/** In `make test`, the browser may get only a sixth of a core. Journeys that measure a time assert their own limits. */
export const ACTION_TIMEOUT_MS = 60_000;

let browser: Browser | undefined;
afterAll(() => browser?.close());

export interface Visitor {
  page: Page;
  open: (hash: string) => Promise<void>;
  /** Fails if something went wrong on the way, which no page shows. */
  leave: () => Promise<void>;
  /** What somebody could not use on this page. */
  barriers: (themes: ('light' | 'dark')[]) => Promise<string[]>;
}

/** Runs the accessibility checks. The checker is large, so it is loaded once for each document. */
async function violations(page: Page): Promise<axe.Result[]> {
  if (!(await page.evaluate(() => 'axe' in window))) await page.evaluate(axe.source);
  return page.evaluate(async () => {
    const results = await (window as unknown as { axe: typeof axe }).axe.run({
      runOnly: ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa', 'best-practice'],
      resultTypes: ['violations'],
    });
    return results.violations;
  });
}

export async function visit(
  options: { width?: number; height?: number; credential?: string } = {},
): Promise<Visitor> {
  const program = PROGRAMS.find(existsSync);
  if (!program)
    throw new Error(
      'there is no browser: install Debian’s package chromium-headless-shell, or name one in CHROMIUM',
    );
  browser ??= await chromium.launch({ executablePath: program, args: [...QUIET, NO_GPU] });
  const viewport = { width: options.width ?? 1280, height: options.height ?? 860 };
  const context = await browser.newContext({ viewport, colorScheme: 'light' });
  context.setDefaultTimeout(ACTION_TIMEOUT_MS);
  const page = await context.newPage();
  const mishaps: string[] = [];
  page.on(
    'console',
    (message) => message.type() === 'error' && mishaps.push(`${message.text()} (${message.location().url})`),
  );
  page.on('pageerror', (error) => mishaps.push(error.message));
  page.on('request', (request) => {
    const isInside = request.url().startsWith(URL_BASE) || /^(data|blob):/.test(request.url());
    if (!isInside) mishaps.push(`a request to the outside: ${request.url()}`);
  });
  onTestFailed(async () => {
    const path = join(mkdtempSync(join(tmpdir(), 'saturn-journey-')), 'page.png');
    await page.screenshot({ path });
    console.log(`what the visitor saw at the end: ${path}`);
  });
  return {
    page,
    open: async (hash) => {
      await page.goto(`${URL_BASE}#/${hash}`);
      await page.locator('main h1').first().waitFor();
    },
    leave: async () => {
      await context.close();
      expect(mishaps).toEqual([]);
    },
    barriers: async (themes) => {
      const found: string[] = [];
      for (const colorScheme of themes) {
        await page.emulateMedia({ colorScheme });
        for (const { id, nodes } of await violations(page)) {
          for (const { target, failureSummary } of nodes)
            found.push(`${id}, ${colorScheme}: ${target.join(' ')} ${failureSummary}`);
        }
      }
      await page.emulateMedia({ colorScheme: 'light' });
      return found;
    },
  };
}
