/** Browser harness for the end-to-end tests. It records console errors and requests to other hosts. */
import { existsSync, mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import axe from 'axe-core';
import { type Browser, chromium, type Page } from 'playwright-core';
import { afterAll, expect, onTestFailed } from 'vitest';

export const BASE_URL = process.env.SATURN_URL ?? 'http://127.0.0.1:9090/';
const BROWSER_PATHS = [
  process.env.CHROMIUM ?? '',
  '/usr/bin/chromium-headless-shell',
  '/usr/bin/chromium',
  '/usr/bin/chromium-browser',
  '/usr/bin/google-chrome',
];
/** Flags that stop the browser from contacting its vendor's services. */
const OFFLINE_FLAGS = [
  '--disable-quic',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
];
/** Without a graphics card, the browser would emulate one, which takes most of its CPU time. */
const NO_GPU = '--disable-gpu';
/** Beside other tests, the browser may get only a sixth of a core. */
export const ACTION_TIMEOUT_MS = 60_000;
/** Long enough for the second click of a double click to arrive before the response. */
const LATENCY_MS = 150;
export const POLL = { timeout: ACTION_TIMEOUT_MS, interval: 250 };

let browser: Browser | undefined;
afterAll(() => browser?.close());

export interface BrowserSession {
  page: Page;
  open: (hash: string) => Promise<void>;
  /** Closes the session. Fails if there were console errors, uncaught exceptions or external requests. */
  close: () => Promise<void>;
  /** Returns the accessibility violations of the current page in the given themes. */
  accessibilityViolations: (themes: ('light' | 'dark')[]) => Promise<string[]>;
}

/** Runs the accessibility checks. The checker is large, so it is loaded once for each document. */
async function runAxe(page: Page): Promise<axe.Result[]> {
  if (!(await page.evaluate(() => 'axe' in window))) await page.evaluate(axe.source);
  return page.evaluate(async () => {
    const results = await (window as unknown as { axe: typeof axe }).axe.run({
      runOnly: ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa', 'best-practice'],
      resultTypes: ['violations'],
    });
    return results.violations;
  });
}

export async function newSession(
  options: { width?: number; height?: number; hasLatency?: boolean; expectedError?: RegExp } = {},
): Promise<BrowserSession> {
  const executablePath = BROWSER_PATHS.find(existsSync);
  if (!executablePath)
    throw new Error(
      'there is no browser: install Debian’s package chromium-headless-shell, or name one in CHROMIUM',
    );
  browser ??= await chromium.launch({ executablePath, args: [...OFFLINE_FLAGS, NO_GPU] });
  const viewport = { width: options.width ?? 1280, height: options.height ?? 860 };
  const context = await browser.newContext({ viewport, colorScheme: 'light', ignoreHTTPSErrors: true });
  context.setDefaultTimeout(ACTION_TIMEOUT_MS);
  const page = await context.newPage();
  if (options.hasLatency) {
    const conditions = { offline: false, latency: LATENCY_MS, downloadThroughput: -1, uploadThroughput: -1 };
    await (await context.newCDPSession(page)).send('Network.emulateNetworkConditions', conditions);
  }
  const errors: string[] = [];
  page.on(
    'console',
    (message) => message.type() === 'error' && errors.push(`${message.text()} (${message.location().url})`),
  );
  page.on('pageerror', (error) => errors.push(error.message));
  page.on('request', (request) => {
    const isLocal = request.url().startsWith(BASE_URL) || /^(data|blob):/.test(request.url());
    if (!isLocal) errors.push(`a request to the outside: ${request.url()}`);
  });
  onTestFailed(async () => {
    const path = join(mkdtempSync(join(tmpdir(), 'saturn-e2e-')), 'page.png');
    await page.screenshot({ path });
    console.log(`screenshot of the failure: ${path}`);
  });
  return {
    page,
    open: async (hash) => {
      await page.goto(`${BASE_URL}#/${hash}`);
      await page.locator('main h1').first().waitFor();
    },
    close: async () => {
      await context.close();
      expect(errors.filter((error) => !options.expectedError?.test(error))).toEqual([]);
    },
    accessibilityViolations: async (themes) => {
      const messages: string[] = [];
      for (const colorScheme of themes) {
        await page.emulateMedia({ colorScheme });
        for (const { id, nodes } of await runAxe(page)) {
          for (const { target, failureSummary } of nodes)
            messages.push(`${id}, ${colorScheme}: ${target.join(' ')} ${failureSummary}`);
        }
      }
      await page.emulateMedia({ colorScheme: 'light' });
      return messages;
    },
  };
}

/** Prints a latency, whose limit `make bench NAME=latency` checks. */
export function reportLatency(name: string, milliseconds: number): void {
  console.log(`latency of ${name}: ${milliseconds.toFixed(1)} ms`);
}
