/** Reduces frames to the single values that stat, gauge, bar and pie panels display. */
import { displayValue } from './fields';
import { type Field, type Frame, lengthOf, reduce, titleOf } from './frames';
import { asList, asObject, type PanelJson, regexOf } from '../model/grafana';

export interface StatValue {
  title: string;
  text: string;
  number: number | null;
  colour?: string;
  field: Field;
}

export function statValuesOf(frames: Frame[], panel: PanelJson): StatValue[] {
  const { calcs, values, fields: fieldPattern, limit } = asObject(asObject(panel.options).reduceOptions);
  const [reducer] = asList(calcs as string[]);
  const statValues = frames.flatMap((frame): StatValue[] => {
    const pattern = typeof fieldPattern === 'string' && fieldPattern ? regexOf(fieldPattern) : undefined;
    const isShown = (field: Field) => (pattern ? pattern.test(titleOf(field)) : field.kind === 'number');
    const shown = frame.fields.filter(isShown);
    if (!values)
      return shown.map((field) =>
        toStatValue(
          titleOf(field),
          reduce(field.values, field.kind === 'number' ? reducer : 'lastNotNull'),
          field,
        ),
      );
    // One value for each row, named after the row's string fields.
    const names = frame.fields.filter(({ kind }) => kind === 'text');
    const rows = Array.from({ length: Math.min(lengthOf(frame), Number(limit ?? 100)) }, (_, row) => row);
    return rows.flatMap((row) => {
      const name = names.map(({ values }) => values[row]).join(' ');
      return shown.map((field) => toStatValue(name || titleOf(field), field.values[row] ?? null, field));
    });
  });
  return statValues;
}

function toStatValue(title: string, value: string | number | null, field: Field): StatValue {
  return { title, ...displayValue(value, field), number: typeof value === 'number' ? value : null, field };
}
