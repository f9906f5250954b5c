/** Requests and clicks that the tests of dashboards share. */
import type { Locator, Page } from 'playwright-core';
import { expect } from 'vitest';
import { BASE_URL } from './browser';

export async function api(path: string, body?: unknown): Promise<string> {
  const text = typeof body === 'string' ? body : JSON.stringify(body);
  const response = await fetch(`${BASE_URL}api/v1/${path}`, { method: text ? 'POST' : 'GET', body: text });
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
