/** Writes the data of a panel as CSV, after its transformations and without units. */
import { type CsvCell, csvTime, toCsv } from '../../charts/csv';
import { type Cell, type Field, type Frame, lengthOf, titleOf } from './frames';

const cellOf = ({ kind }: Field, value: Cell | undefined): CsvCell =>
  kind === 'time' && typeof value === 'number' ? csvTime(value) : value;

function isSeries({ fields: [first, ...others] }: Frame): boolean {
  const hasUniqueTimes = first?.kind === 'time' && new Set(first.values).size === first.values.length;
  return hasUniqueTimes && others.every(({ kind }) => kind === 'number');
}

/** Returns a column for each series and a row for each time. */
function joinByTime(frames: Frame[]): CsvCell[][] {
  const header: CsvCell[] = ['time'];
  const rows = new Map<number, CsvCell[]>();
  for (const {
    fields: [times, ...series],
  } of frames) {
    for (const field of series) {
      const column = header.push(titleOf(field)) - 1;
      for (const [index, time] of (times!.values as number[]).entries()) {
        const row = rows.get(time) ?? [csvTime(time)];
        row[column] = field.values[index];
        rows.set(time, row);
      }
    }
  }

  const inOrder = [...rows].sort(([a], [b]) => a - b);
  return [header, ...inOrder.map(([, row]) => header.map((_, column) => row[column]))];
}

/** Returns the rows of all tables, below one header with the columns of all. */
function concatenate(frames: Frame[]): CsvCell[][] {
  const occurrence = (fields: Field[], index: number) =>
    fields.slice(0, index).filter((other) => titleOf(other) === titleOf(fields[index]!)).length;
  // A table may have several columns with the same title.
  const tables = frames.map(
    ({ fields }) =>
      new Map(fields.map((field, index) => [`${occurrence(fields, index)} ${titleOf(field)}`, field])),
  );
  const columns = new Map(tables.flatMap((table) => [...table]));

  const rows = tables.flatMap((table, index) => {
    const fields = [...columns.keys()].map((key) => table.get(key));
    return Array.from({ length: lengthOf(frames[index]!) }, (_, row) =>
      fields.map((field) => field && cellOf(field, field.values[row])),
    );
  });
  return [[...columns.values()].map(titleOf), ...rows];
}

export const framesAsCsv = (frames: Frame[]): string =>
  toCsv(frames.every(isSeries) ? joinByTime(frames) : concatenate(frames));
