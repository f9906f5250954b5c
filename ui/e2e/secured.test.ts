/** Tests signing in, restricted keys and the audit log, on three nodes with TLS. */
import type { Page } from 'playwright-core';
import { beforeAll, expect, test } from 'vitest';
import { answer, api, button, slowSession, type } from './actions';

const { ADMIN_KEY = '' } = process.env;

async function createKey(name: string, fields: Record<string, string>): Promise<string> {
  return JSON.parse(await api('admin/keys', new URLSearchParams({ name, ...fields }))).data.key;
}

async function signIn(page: Page, key: string): Promise<void> {
  await type(page.getByLabel('API key or password'), key);
  await page.keyboard.press('Enter');
}

async function signOut(page: Page): Promise<void> {
  await page.getByRole('button', { name: /account and theme/ }).click();
  await Promise.all([page.waitForEvent('load'), button(page, 'Sign out').click()]);
}

beforeAll(async () => {
  await api('/t/shop/api/v1/import/prometheus', 'orders{team="mine"} 7\norders{team="zebra"} 8\nzebras 9\n');
  await api('/t/other/api/v1/import/prometheus', 'orders 55\n');
});

test('each key shows what it may read, and says what it may not', { timeout: 300_000 }, async () => {
  const { page, open, close } = await slowSession();
  const main = page.getByRole('main');
  await open('');
  await signIn(page, `${ADMIN_KEY.slice(0, 20)}…`);
  await main.getByRole('alert').getByText('not a whole API key').waitFor();

  await signIn(page, await createKey('team', { scope: 'read', tenant: 'shop', selector: '{team="mine"}' }));
  await main.getByText(/only the series that match.* 1 of them/s).waitFor();
  for (const [hash, text] of [
    ['tenants/series', '1 active series'],
    ['explore?q=orders&view=table', 'team="mine"'],
    ['explore/metrics', '1 to 1 of 1 metrics'],
  ] as const) {
    await open(hash);
    await main.getByText(text).first().waitFor();
    await page.waitForLoadState('networkidle');
    expect(await main.innerText()).not.toContain('zebra');
    expect(await main.getByRole('alert').count()).toBe(0);
  }

  await open('explore?q=orders');
  await signOut(page);
  await signIn(page, await createKey('viewer', { scope: 'read', tenant: 'other' }));
  await page.getByRole('cell', { name: '55', exact: true }).first().waitFor();
  for (const hash of [
    'alerts/rules',
    'alerts/silences',
    'alerts/receivers',
    'services',
    'services/links',
    'dashboards',
  ]) {
    await open(hash);
    await main.locator('.loading').waitFor({ state: 'detached' });
    expect(await main.getByRole('button', { name: /New|Add|Save|Edit/ }).count(), hash).toBe(0);
    expect(await main.getByRole('alert').count(), hash).toBe(0);
  }

  await open('');
  await signOut(page);
  await signIn(page, await createKey('sender', { scope: 'write', tenant: 'shop' }));
  await main.getByText('You cannot read the data of this tenant').waitFor();
  await main.getByText(/^curl .*Authorization.*https:/).waitFor();
  await close();
});

test('a revocation warns its own user, and is found by actor, action, object and tenant', async () => {
  await createKey('Wall display', { scope: 'read', tenant: 'lobby' });
  const { page, open, close } = await slowSession();
  await open('tenants/keys');
  await signIn(page, ADMIN_KEY);
  const revoke = (name: RegExp) => button(page.getByRole('row', { name }), 'Revoke').click();
  expect(await answer(page, false, () => revoke(/^Ann/))).toMatch(/signed in with this key.*No other key/s);
  await answer(page, true, () => revoke(/^Wall display/));
  await page.getByRole('row', { name: /^Wall display/ }).waitFor({ state: 'detached' });

  const terms = { Actor: 'ann', Action: 'revoke', Object: 'wall', 'About tenant': 'lobby' };
  for (const [label, term] of Object.entries(terms)) {
    await open('tenants/keys');
    await open('tenants/audit');
    await type(page.getByLabel(label, { exact: true }), term);
    await Promise.all([page.waitForResponse(new RegExp(`audit.*=${term}`)), page.keyboard.press('Enter')]);
    await page
      .getByRole('row', {
        name: /Ann key \w+.* Changes an API key: revoke .* Wall display \(\w+\) lobby 200/,
      })
      .waitFor();
  }
  await close();
});
