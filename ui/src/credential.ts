/**
 * Keeps the API key or password for all tabs, until the browser session ends.
 *
 * No single store does that: session storage ends with the tab, local storage outlives the session, and cookies
 * are visible to other ports of the host. Local storage therefore holds the credential encrypted with a one-time
 * pad, and a session cookie holds the pad.
 */

const PATH = new URL('.', document.baseURI).pathname;
const STORAGE_KEY = `saturn.credential ${PATH}`;
/** Each port and path prefix may be another cluster. */
const COOKIE = `saturn_pad_${`${location.port}${PATH}`.replace(/\W/g, '_')}`;

const encode = (bytes: Uint8Array) => btoa(String.fromCharCode(...bytes));
const decode = (text: string) => Uint8Array.from(atob(text), (character) => character.charCodeAt(0));
const combine = (bytes: Uint8Array, pad: Uint8Array) => bytes.map((byte, index) => byte ^ (pad[index] ?? 0));

function setCookie(value: string, attributes = ''): void {
  const secure = location.protocol === 'https:' ? '; Secure' : '';
  document.cookie = `${COOKIE}=${value}; Path=${PATH}; SameSite=Lax${secure}${attributes}`;
}

/** Returns the value of the `Authorization` header, or an empty string. */
export function readCredential(): string {
  const cookie = document.cookie.split('; ').find((pair) => pair.startsWith(`${COOKIE}=`));
  const stored = localStorage.getItem(STORAGE_KEY);
  if (!cookie || !stored) return '';

  try {
    const pad = decode(cookie.slice(COOKIE.length + 1));
    const credential = new TextDecoder().decode(combine(decode(stored), pad));
    return /^(Basic|Bearer) [!-~]+$/.test(credential) ? credential : '';
  } catch {
    return '';
  }
}

export function storeCredential(credential: string): void {
  const bytes = new TextEncoder().encode(credential);
  const pad = crypto.getRandomValues(new Uint8Array(bytes.length));
  setCookie(encode(pad));
  localStorage.setItem(STORAGE_KEY, encode(combine(bytes, pad)));
}

export function forgetCredential(): void {
  setCookie('', '; Max-Age=0');
  localStorage.removeItem(STORAGE_KEY);
}

/** Calls `listener` when another tab signs in or out. */
export function onCredentialChange(listener: () => void): void {
  addEventListener('storage', ({ key }) => key === STORAGE_KEY && listener());
}
