/** Query history, and export of queries and results to the clipboard and to files. */
import type { Matrix, QueryResult } from '../api/query';
import { apiUrl, isGlobal, queriedTenants, session } from '../session.svelte';

const HISTORY_MAX = 50;
const HISTORY_KEY = 'saturn.questions';

export function queryHistory(): string[] {
  try {
    return JSON.parse(localStorage.getItem(HISTORY_KEY) ?? '[]') as string[];
  } catch {
    return [];
  }
}

export function addToHistory(query: string): void {
  const others = queryHistory().filter((other) => other !== query);
  localStorage.setItem(HISTORY_KEY, JSON.stringify([query, ...others].slice(0, HISTORY_MAX)));
}

export function copy(text: string): void {
  if (navigator.clipboard) {
    void navigator.clipboard.writeText(text);
    return;
  }

  // Browsers offer the clipboard API only with HTTPS and on loopback addresses.
  const write = (event: ClipboardEvent) => {
    event.clipboardData?.setData('text/plain', text);
    event.preventDefault();
  };
  document.addEventListener('copy', write);
  document.execCommand('copy');
  document.removeEventListener('copy', write);
}

/** Returns the command that repeats a query. `time` is that of an instant query. */
export function asCurl(result: QueryResult | Matrix, time: number): string {
  const quote = (text: string) => `'${text.replaceAll("'", "'\\''")}'`;
  const isRange = 'step' in result;
  const url = apiUrl(isRange ? 'api/v1/query_range' : 'api/v1/query');
  if (isGlobal()) url.searchParams.set('regions', '*');

  const words = ['curl', quote(url.href), '-H', quote(`X-Scope-OrgID: ${queriedTenants()}`)];
  if (session.caller?.needsCredentials) words.push('-H', '"Authorization: Bearer $SATURN_API_KEY"');
  words.push('--data-urlencode', quote(`query=${result.query}`));
  words.push(
    isRange ? `-d start=${result.start} -d end=${result.end} -d step=${result.step}` : `-d time=${time}`,
  );
  return words.join(' ');
}

export function download(name: string, text: string): void {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(new Blob([text]));
  link.download = name;
  link.click();
  URL.revokeObjectURL(link.href);
}
