/** Writes query results as CSV. */
import type { Columns } from './series';

export type CsvCell = string | number | null | undefined;

function formatCell(cell: CsvCell): string {
  if (typeof cell === 'number') return String(cell);

  // Spreadsheets run text with these first characters as a formula, and read 007 as 7, unless an apostrophe precedes it.
  const text = String(cell ?? '');
  const safe = /^\s*[=+\-@]|^[\t\r]|^0\d+$/.test(text) ? `'${text}` : text;
  return /[",;\r\n]/.test(safe) ? `"${safe.replaceAll('"', '""')}"` : safe;
}

export function toCsv(rows: CsvCell[][]): string {
  return rows.map((cells) => `${cells.map(formatCell).join(',')}\n`).join('');
}

export const csvTime = (seconds: number): string => new Date(seconds * 1000).toISOString();

/** Returns a column for each series and a row for each step. */
export function columnsAsCsv({ times, columns }: Columns): string {
  const header = ['time', ...columns.map(({ name }) => name)];
  const rows = times.map((time, step) => [csvTime(time), ...columns.map(({ values }) => values[step])]);
  return toCsv([header, ...rows]);
}
