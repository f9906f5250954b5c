/** Signing in and out, and what happens when a session ends while a page is open. */
import type { CallerReport } from '#api';
import { forgetCredential, onCredentialChange, readCredential, storeCredential } from './credential';
import { linkWith, route, updateQuery } from './router.svelte';
import { apiUrl, preferredScope, session } from './session.svelte';
import { tick } from './time.svelte';
import { hasChanges } from './unsaved';

/** The server keeps the route in a cookie while the user is at the provider. A longer one stays in the tab. */
const ROUTE_LENGTH_MAX = 800;
const ROUTE_KEY = 'saturn.route';
const LOOKUP_TIMEOUT_MS = 3000;
/** Saturn writes to this tenant by itself, so it has samples before any other. */
const USAGE_TENANT = 'saturn-usage';

export const access = $state({
  /** Whether the session has ended while this tab was open. */
  hasEnded: false,
  /** Changes when the page has to load its data again, because the user has changed. */
  generation: 0,
});

let checking: Promise<void> | undefined;

const authorization = (credential: string): Record<string, string> =>
  credential ? { Authorization: credential } : {};

async function fetchCaller(credential: string): Promise<CallerReport> {
  const response = await fetch(apiUrl('-/whoami'), { headers: authorization(credential) });
  if (!response.ok) throw new Error((await response.text()) || response.statusText);
  session.isDemo = response.headers.has('saturn-demo');
  return ((await response.json()) as { data: CallerReport }).data;
}

/** Returns the default tenant, unless it is empty while another one has samples. */
async function tenantWithData(fallback: string, credential: string): Promise<string> {
  async function list<T>(path: string, tenants: string): Promise<T[]> {
    const headers = { ...authorization(credential), 'X-Scope-OrgID': tenants };
    const response = await fetch(apiUrl(path), { headers, signal: AbortSignal.timeout(LOOKUP_TIMEOUT_MS) });
    return ((await response.json()) as { data?: T[] }).data ?? [];
  }

  const start = Math.floor(Date.now() / 1000) - 86_400;
  if ((await list(`api/v1/labels?limit=1&start=${start}`, fallback)).length) return fallback;

  const usage = await list<{ tenant: string; samples: number }>('api/v1/status/usage?step=1d', fallback);
  const [largest] = usage
    .filter(({ tenant }) => tenant !== USAGE_TENANT)
    .sort((a, b) => b.samples - a.samples);
  if (largest?.samples) return largest.tenant;

  // Usage is recorded only once a minute.
  const known = await list<string>('api/v1/label/__tenant_id__/values', `${fallback}|~*`);
  return known.find((tenant) => tenant !== fallback && tenant !== USAGE_TENANT) ?? fallback;
}

/** Returns the tenant and the regions for a URL that names none. */
async function initialScope(caller: CallerReport, credential: string): Promise<Record<string, string>> {
  const preferred = preferredScope(caller);
  if (preferred) return preferred;

  const fallback = caller.defaultTenant ?? '';
  const { read, write, rules, admin } = caller.scopes;
  if (read === null && fallback)
    return { tenant: await tenantWithData(fallback, credential).catch(() => fallback) };
  return { tenant: (read ?? write ?? rules ?? admin)?.[0] ?? fallback };
}

async function enter(caller: CallerReport, credential: string): Promise<void> {
  if (!route.query.get('tenant')) {
    const scope = await initialScope(caller, credential);
    if (!route.query.get('tenant')) updateQuery(scope);
  }

  const isSame = !access.hasEnded && caller.name === session.caller?.name;
  session.credential = credential;
  session.caller = caller;
  access.hasEnded = false;
  if (isSame || hasChanges()) return;

  access.generation += 1;
  tick();
}

/** Returns the link that starts single sign-on and comes back to the current page. */
export function singleSignOnUrl(isRenewal = false): string {
  const hash = linkWith({});
  const isLong = hash.length > ROUTE_LENGTH_MAX;
  if (isLong) sessionStorage.setItem(ROUTE_KEY, hash);

  const url = apiUrl('-/sign-in');
  url.searchParams.set('to', isLong ? '/?resume' : `/${hash}`);
  if (isRenewal) url.searchParams.set('renew', 'true');
  return url.href;
}

/** Returns the long route with which this tab has left for single sign-on, if it has just come back. */
export function resumedRoute(search: URLSearchParams): string | null {
  return search.has('resume') ? sessionStorage.getItem(ROUTE_KEY) : null;
}

/** Asks the server who the user is. An expired single sign-on is renewed at the provider. */
export async function loadCaller(): Promise<void> {
  const credential = session.credential;
  const caller = await fetchCaller(credential);
  if (credential !== session.credential) return loadCaller();
  if (caller.name) return enter(caller, credential);

  if (credential) {
    // Another tab may have stored a new one.
    if (readCredential() === credential) forgetCredential();
    session.credential = readCredential();
    access.hasEnded = true;
    return loadCaller();
  }

  access.hasEnded ||= Boolean(session.caller?.name);
  // The page stays, so that the user can save after signing in again.
  if (hasChanges()) return;

  if (caller.canRenew) location.assign(singleSignOnUrl(true));
  session.caller = caller;
}

/** Finds out whether the session has ended, or has been replaced in another tab. */
export function checkSession(): void {
  checking ??= loadCaller()
    // The requests of the page report that the server is unreachable.
    .catch(() => {})
    .finally(() => (checking = undefined));
}

/** Follows the other tabs when they sign in or out. */
export function watchSession(): void {
  onCredentialChange(() => {
    session.credential = readCredential();
    checkSession();
  });
  addEventListener('focus', () => {
    if (!session.caller || (session.caller.name && !access.hasEnded)) return;
    session.credential = readCredential();
    checkSession();
  });
}

/** Signs in with a credential. Returns false if the server does not accept it. */
export async function signIn(credential: string): Promise<boolean> {
  const caller = await fetchCaller(credential);
  if (!caller.name) return false;

  storeCredential(credential);
  await enter(caller, credential);
  return true;
}

export async function signOut(): Promise<void> {
  forgetCredential();
  if (session.caller?.canSignIn) await fetch(apiUrl('-/sign-out')).catch(() => {});
  // The next user may have other tenants.
  updateQuery({ tenant: undefined, regions: undefined });
  location.reload();
}
