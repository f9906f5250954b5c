/** Requests, and the actions of a user, that several tests share. */
import { readFileSync } from 'node:fs';
import type { Locator, Page } from 'playwright-core';
import { expect } from 'vitest';
import { BASE_URL, newSession } from './browser';

/** A path is below `api/v1/`, unless it begins with a slash. */
export async function api(path: string, body?: unknown, method = body ? 'POST' : 'GET'): Promise<string> {
  const text = typeof body === 'string' || body instanceof URLSearchParams ? body : JSON.stringify(body);
  const url = BASE_URL + (path.startsWith('/') ? path.slice(1) : `api/v1/${path}`);
  const { ADMIN_KEY, OPERATOR } = process.env;
  const authorization = ADMIN_KEY ? `Bearer ${ADMIN_KEY}` : OPERATOR;
  const headers = authorization ? { authorization } : undefined;
  const response = await fetch(url, { method, body: text, headers });
  const result = await response.text();
  expect(response.ok, result).toBe(true);
  return result;
}

export const button = (where: Page | Locator, name: string) =>
  where.getByRole('button', { name, exact: true });

export async function choose(page: Page, panel: string, item: string): Promise<void> {
  await button(page, `Actions for ${panel}`).click();
  await button(page.getByRole('group', { name: panel, exact: true }), item).click();
}

export const apiData = async (path: string) => JSON.parse(await api(path)).data;

/** A session with the latency of a real network, in which the server may refuse requests. */
export const slowSession = (width?: number) =>
  newSession({ width, hasLatency: true, expectedError: /responded with a status of 4\d\d/ });

/** Replaces the text of a field key by key, which `fill` does not. */
export async function type(field: Locator, text: string): Promise<void> {
  await field.click();
  await field.page().keyboard.press('Control+a');
  await field.page().keyboard.press('Backspace');
  await field.page().keyboard.type(text, { delay: 15 });
}

/** Selects text with the mouse, and releases the button in the corner of the window. */
export async function selectToOutside(text: Locator): Promise<void> {
  const { x, y, width } = (await text.boundingBox())!;
  const { mouse } = text.page();
  await mouse.move(x + width - 12, y + 14);
  await mouse.down();
  await mouse.move(3, y, { steps: 4 });
  await mouse.up();
}

/** Answers the question that an action brings up, and returns it. */
export async function answer(page: Page, isYes: boolean, action: () => Promise<unknown>): Promise<string> {
  const asked = page.waitForEvent('dialog').then(async (question) => {
    await (isYes ? question.accept() : question.dismiss());
    return question.message();
  });
  return (await Promise.all([asked, action()]))[0];
}

/** Returns the rows of the CSV file that an action downloads. */
export async function downloadedRows(page: Page, action: () => Promise<unknown>): Promise<string[][]> {
  const [download] = await Promise.all([page.waitForEvent('download'), action()]);
  const text = readFileSync(await download.path(), 'utf8');
  return text
    .trim()
    .split('\n')
    .map((line) => line.split(','));
}
