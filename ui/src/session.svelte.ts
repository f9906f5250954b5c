/** Session state: the caller's identity and scopes, the selected tenant and the theme. */
import type { CallerReport } from '#api';
import { readCredential } from './credential';
import { route, updateQuery } from './router.svelte';

export type Scope = 'read' | 'write' | 'rules' | 'admin';

export type Theme = 'system' | 'light' | 'dark';

const storedSetting = (name: string) => localStorage.getItem(`saturn.${name}`) ?? '';

export const session = $state({
  caller: undefined as CallerReport | undefined,
  /** Whether this is `saturn demo`. */
  isDemo: false,
  /** Value of the `Authorization` header. */
  credential: readCredential(),
  theme: (storedSetting('theme') || 'system') as Theme,
});

/** The URL holds the tenant, followed by the further tenants and patterns that queries cover: `a|b|~c*`. */
const selected = $derived(route.query.get('tenant') ?? '');
const readsAllRegions = $derived(route.query.get('regions') === '*');

/** Resolves a path of the server. Paths are relative to the page, so they work behind a proxy with a path prefix. */
export const apiUrl = (path: string): URL => new URL(path, new URL('.', document.baseURI));

const joinTenants = (...names: string[]) => names.filter(Boolean).join('|');

/** Returns the first of these tenants to which the caller has no access. */
function firstForbidden(caller: CallerReport, tenants: string): string | undefined {
  const covers = (granted: string[] | null | undefined, name: string) =>
    /^[!-~]+$/.test(name) && (granted === null || granted?.includes(name));
  const [first = '', ...others] = tenants.split('|');
  if (first && !Object.values(caller.scopes).some((granted) => covers(granted, first))) return first;
  return others.find((name) => !name.startsWith('~') && !covers(caller.scopes.read, name));
}

/** Returns a tenant of the URL to which the caller has no access. */
export function forbiddenTenant(): string | undefined {
  return session.caller && firstForbidden(session.caller, selected);
}

/** Returns the URL parameters of the last selection in this browser, if the caller has access to it. */
export function preferredScope(caller: CallerReport): Record<string, string> | undefined {
  const tenant = joinTenants(storedSetting('tenant'), storedSetting('otherTenants'));
  if (!storedSetting('tenant') || firstForbidden(caller, tenant)) return undefined;
  return { tenant, regions: storedSetting('regions') };
}

/** Changes the URL. The selection also becomes the default for URLs without a tenant. */
function selectScope(tenants: string, regions: string): void {
  updateQuery({ tenant: tenants, regions }, true);
  localStorage.setItem('saturn.tenant', currentTenant());
  localStorage.setItem('saturn.otherTenants', otherTenants());
  localStorage.setItem('saturn.regions', regions);
}

/** Returns whether the caller has the scope for the current tenant. */
export function hasScope(scope: Scope): boolean {
  const tenants = session.caller?.scopes[scope];
  return tenants === null || (tenants?.includes(currentTenant()) ?? false);
}

/** Returns whether the caller may view the cluster status, which requires read access to all tenants. */
export function canViewCluster(): boolean {
  return session.caller?.scopes.read === null;
}

export function currentTenant(): string {
  return selected.split('|')[0] || (session.caller?.defaultTenant ?? '');
}

/** Returns the further tenants and tenant patterns that queries cover, separated by `|`. */
export function otherTenants(): string {
  return joinTenants(...selected.split('|').slice(1));
}

/** Returns the tenant header for queries. */
export function queriedTenants(): string {
  return joinTenants(currentTenant(), otherTenants());
}

/** Returns whether queries cover all regions instead of only this one. */
export function isGlobal(): boolean {
  return readsAllRegions && (session.caller?.hasRegions ?? false);
}

/** Returns what the queries of this page cover. Rules and SLOs belong to one tenant and region, and so do their graphs. */
export function queryScope(): { tenants: string; isGlobal: boolean } {
  const isAboutRules = ['alerts', 'services'].includes(route.page) || route.query.has('alert');
  if (isAboutRules) return { tenants: currentTenant(), isGlobal: false };
  return { tenants: queriedTenants(), isGlobal: isGlobal() };
}

/** Returns whether this page shows the user's own queries. Saturn's other pages do not count as readers of a metric. */
export function showsOwnQueries(): boolean {
  if (route.page === 'explore') return !route.path[1] && !route.query.has('inspect');
  return route.page === 'dashboards' && Boolean(route.path[1]);
}

export function selectTenant(tenant: string): void {
  selectScope(tenant || (session.caller?.defaultTenant ?? ''), isGlobal() ? '*' : '');
}

/** Takes names and patterns with any separator that neither can contain. */
export function selectOtherTenants(text: string): void {
  selectTenant(joinTenants(currentTenant(), ...text.split(/[\s,;|]+/)));
}

export function selectRegions(areAllRead: boolean): void {
  selectScope(queriedTenants(), areAllRead ? '*' : '');
}

export function selectTheme(theme: Theme): void {
  session.theme = theme;
  localStorage.setItem('saturn.theme', theme);
  applyTheme();
}

export function applyTheme(): void {
  document.documentElement.dataset.theme = session.theme;
}

const systemDark = matchMedia('(prefers-color-scheme: dark)');
let isSystemDark = $state(systemDark.matches);
systemDark.addEventListener('change', ({ matches }) => (isSystemDark = matches));

/** Returns whether the dark theme is active. */
export function isDark(): boolean {
  return session.theme === 'system' ? isSystemDark : session.theme === 'dark';
}
