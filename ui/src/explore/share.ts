/** Query history, and export of queries and results to the clipboard and to files. */
import type { Columns } from '../charts/series';
import { queriedTenants } from '../session.svelte';
import type { TimeRange } from '../time.svelte';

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
  void navigator.clipboard.writeText(text);
}

export function asCurl(query: string, { start, end }: TimeRange): string {
  const url = new URL('api/v1/query_range', new URL('.', document.baseURI));
  const quote = (text: string) => `'${text.replaceAll("'", "'\\''")}'`;
  const step = Math.max(1, Math.round((end - start) / 300));
  return (
    `curl ${quote(url.href)} -H ${quote(`X-Scope-OrgID: ${queriedTenants()}`)} --data-urlencode ${quote(`query=${query}`)} ` +
    `-d start=${Math.round(start)} -d end=${Math.round(end)} -d step=${step}`
  );
}

/** Formats the data as CSV, with a column for each series and a row for each step. */
export function asCsv({ times, columns }: Columns): string {
  // Spreadsheets run text with these first characters as a formula, unless an apostrophe precedes it.
  const asText = (text: string) => (/^\s*[=+\-@]|^[\t\r]/.test(text) ? `'${text}` : text);
  const quoted = (text: string) => (/[",;\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text);
  const number = (value?: number | null) =>
    Number.isFinite(value) ? String(value) : asText(String(value ?? ''));
  const header = ['time', ...columns.map(({ name }) => quoted(asText(name)))];
  const rows = times.map((time, step) => [
    new Date(time * 1000).toISOString(),
    ...columns.map(({ values }) => number(values[step])),
  ]);
  return [header, ...rows].map((cells) => `${cells.join(',')}\n`).join('');
}

export function download(name: string, text: string): void {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(new Blob([text]));
  link.download = name;
  link.click();
  URL.revokeObjectURL(link.href);
}
