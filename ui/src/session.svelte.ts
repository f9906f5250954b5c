/** Session state: the caller's identity and scopes, the selected tenant and the theme. */

export type Scope = 'read' | 'write' | 'rules' | 'admin';

/** The caller's identity, as returned by `-/whoami`. */
interface Caller {
  name: string | null;
  /** The tenants for which the caller has each scope. `null` means all tenants. */
  scopes: Partial<Record<Scope, string[] | null>>;
  /** Whether the caller may change the cluster. */
  operates: boolean;
  defaultTenant: string | null;
  /** Whether the cluster has registered other regions. */
  hasRegions: boolean;
  /** Whether single sign-on is available. */
  canSignIn: boolean;
  version: string;
}

export type Theme = 'system' | 'light' | 'dark';

const storedSetting = (name: string) => localStorage.getItem(`saturn.${name}`) ?? '';

export const session = $state({
  caller: undefined as Caller | undefined,
  /** Whether this is `saturn demo`. */
  isDemo: false,
  /** Value of the `Authorization` header. It is kept in session storage, so it ends with the browser tab. */
  credential: sessionStorage.getItem('saturn.credential') ?? '',
  /** Selected tenant. If empty, the server uses its default tenant. */
  tenant: storedSetting('tenant'),
  /** Further tenants and tenant patterns that queries cover, separated by `|`. */
  otherTenants: storedSetting('otherTenants'),
  /** Whether queries cover all regions. */
  readsAllRegions: storedSetting('regions') === '*',
  theme: (storedSetting('theme') || 'system') as Theme,
});

/** Fetches the caller's identity and selects a tenant that the caller can access. */
export async function loadCaller(): Promise<void> {
  const headers: Record<string, string> = session.credential ? { Authorization: session.credential } : {};
  const response = await fetch(new URL('-/whoami', new URL('.', document.baseURI)), { headers });
  if (!response.ok) throw new Error((await response.text()) || response.statusText);
  session.isDemo = response.headers.has('saturn-demo');
  session.caller = ((await response.json()) as { data: Caller }).data;
  const allowedTenants = session.caller.scopes.read ?? session.caller.scopes.write;
  if (allowedTenants && !allowedTenants.includes(session.tenant)) session.tenant = allowedTenants[0] ?? '';
}

/** Signs in with a credential. Returns false if the server does not accept it. */
export async function signIn(credential: string): Promise<boolean> {
  const previous = session.credential;
  session.credential = credential;
  await loadCaller();
  if (!session.caller?.name) {
    session.credential = previous;
    return false;
  }
  sessionStorage.setItem('saturn.credential', credential);
  return true;
}

export function signOut(): void {
  sessionStorage.removeItem('saturn.credential');
  location.reload();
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
  return session.tenant || (session.caller?.defaultTenant ?? '');
}

export function selectTenant(tenant: string): void {
  session.tenant = tenant;
  localStorage.setItem('saturn.tenant', tenant);
  selectOtherTenants('');
}

/** Returns the tenant header for queries. */
export function queriedTenants(): string {
  return [currentTenant(), session.otherTenants].filter(Boolean).join('|');
}

/** Takes names and patterns with any separator that neither can contain. */
export function selectOtherTenants(text: string): void {
  session.otherTenants = text
    .split(/[\s,;|]+/)
    .filter(Boolean)
    .join('|');
  localStorage.setItem('saturn.otherTenants', session.otherTenants);
}

/** Returns whether queries cover all regions instead of only this one. */
export function isGlobal(): boolean {
  return session.readsAllRegions && (session.caller?.hasRegions ?? false);
}

export function selectRegions(readsAllRegions: boolean): void {
  session.readsAllRegions = readsAllRegions;
  localStorage.setItem('saturn.regions', readsAllRegions ? '*' : '');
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
