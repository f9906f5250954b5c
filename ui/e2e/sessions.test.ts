/** End-to-end test of sessions with a real OpenID provider: the browser, `saturnctl login`, and revocation. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { Page } from 'playwright-core';
import { expect, test } from 'vitest';
import { BASE_URL, newSession, POLL } from './browser';
import { startRealProvider } from './servers';

const { SATURNCTL = '', WEB_CONFIG = '' } = process.env;
const DIR = dirname(WEB_CONFIG);

function saturnctl(...args: string[]) {
  const env = { SATURNCTL_CONFIG: join(DIR, 'saturnctl.yaml'), SATURN_ADDRESS: BASE_URL };
  const child = spawn(SATURNCTL, args, { env });
  let output = '';
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (data) => (output += data));
  return { stdin: child.stdin, output: () => output, result: once(child, 'close').then(() => output) };
}

async function beginLogin() {
  const login = saturnctl('login', '--no-browser');
  await expect.poll(login.output, POLL).toMatch(/http\S+\n/);
  return { ...login, link: /http\S+/.exec(login.output())![0] };
}

async function enterPassword(page: Page): Promise<void> {
  await page.locator('[name=login]').fill('ann');
  await page.locator('[name=password]').fill('any');
  await page.getByRole('button', { name: 'Sign-in' }).click();
}

async function configure(issuer: string): Promise<void> {
  writeFileSync(join(DIR, 'secret'), 'shared');
  const sign_in = {
    issuer,
    url: BASE_URL,
    client_id: 'saturn',
    client_secret_file: 'secret',
    scopes: ['email', 'groups'],
    session_lifetime: '12h',
    login_after_sign_out: true,
  };
  const roles = [
    { role: 'admin', all_tenants: true, groups: ['sre'] },
    { role: 'reader', tenants: ['shop'], emails: ['ann@example.com'] },
  ];
  writeFileSync(WEB_CONFIG, JSON.stringify({ roles, sign_in }));
  const target = async () =>
    (await fetch(`${BASE_URL}-/sign-in`, { redirect: 'manual' })).headers.get('location');
  await expect.poll(target, POLL).toMatch(issuer);
}

test(
  'a user signs in from the browser and saturnctl, and loses a role by revocation',
  { timeout: 300_000 },
  async () => {
    const provider = await startRealProvider('shared');
    await configure(provider.url);
    const { page, accessibilityViolations } = await newSession();
    // The provider's pages link a font.
    await page.context().route(
      (url) => url.hostname !== '127.0.0.1',
      (route) => route.abort(),
    );

    await page.goto(`${BASE_URL}#/tenants/keys?tenant=shop`);
    await page.getByRole('link', { name: 'Sign in with SSO' }).click();
    await enterPassword(page);
    await page.getByRole('button', { name: 'Continue' }).click();
    await page.getByRole('button', { name: /person ann@example.com/ }).waitFor();
    const cookie = (await page.context().cookies()).find(({ name }) => name === 'saturn_session');
    expect(Math.round((cookie!.expires - Date.now() / 1000) / 3600)).toBe(12);

    expect(await saturnctl('key', 'ls').result).toContain('saturnctl login');
    const login = await beginLogin();
    const tab = await page.context().newPage();
    await tab.goto(login.link);
    expect(await login.result).toContain('signed in as ann@example.com');
    expect(statSync(join(DIR, 'sessions.json')).mode & 0o777).toBe(0o600);
    expect(await saturnctl('key', 'ls').result).toContain('SCOPES');

    // The address with the code is useless to another login.
    const other = await beginLogin();
    other.stdin.write(`${tab.url()}\n`);
    expect(await other.result).toContain('belongs to another login');
    await tab.close();

    provider.groups = [];
    await page.getByLabel('User to sign out').fill('Ann@example.com');
    expect(await accessibilityViolations(['light'])).toEqual([]);
    await page.getByRole('button', { name: 'End sessions' }).click();
    await expect.poll(() => saturnctl('key', 'ls').result, POLL).toContain('was revoked');

    // The browser gets a new session without a question, but also without the group.
    await page.reload();
    const caller = () => page.evaluate(async () => (await (await fetch('-/whoami')).json()).data.scopes);
    await expect.poll(caller, POLL).toEqual({ read: ['shop'] });

    await page.getByRole('button', { name: /person ann/ }).click();
    await Promise.all([page.waitForEvent('load'), page.getByRole('button', { name: 'Sign out' }).click()]);
    await page.getByRole('link', { name: 'Sign in with SSO' }).click();
    await page.locator('[name=password]').waitFor();

    expect(await saturnctl('logout').result).toContain('signed out of');
    await page.context().close();
  },
);
