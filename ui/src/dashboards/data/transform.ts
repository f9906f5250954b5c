/** Grafana's transformations, which reshape frames before a panel displays them. */
import {
  type Cell,
  type Field,
  fieldNamed,
  type Frame,
  lengthOf,
  reduce,
  reducerTitle,
  titleOf,
} from './frames';
import { asList, asObject, type Json, regexOf, type Transformation } from '../model/grafana';

type Transform = (frames: Frame[], options: Json) => Frame[];

const asString = (value: unknown) => (typeof value === 'string' ? value : '');
const hasName = (field: Field, name: string) => field.name === name || titleOf(field) === name;

/** Selects rows of a frame by index. `undefined` yields an empty row. */
const withRows = (frame: Frame, rows: (number | undefined)[]): Frame => ({
  ...frame,
  fields: frame.fields.map((field) => ({
    ...field,
    values: rows.map((row) => (row === undefined ? null : (field.values[row] ?? null))),
  })),
});

/** Joins frames on a field, by default the time field. */
function join(frames: Frame[], options: Json): Frame[] {
  const keyName = asString(options.byField);
  const keyOf = (frame: Frame) =>
    (keyName && fieldNamed(frame, keyName)) || frame.fields.find(({ kind }) => kind === 'time');
  const keyed = frames.flatMap((frame) => {
    const key = keyOf(frame);
    return key ? [{ frame, key }] : [];
  });
  const [first] = keyed;
  if (!first) return frames;
  const isInner = options.mode === 'inner';
  const keys = isInner
    ? first.key.values.filter((value) => keyed.every(({ key }) => key.values.includes(value)))
    : [...new Set(keyed.flatMap(({ key }) => key.values))];
  if (first.key.kind === 'time') keys.sort((a, b) => Number(a) - Number(b));
  const used = new Map<string, number>();
  const fields = keyed.flatMap(({ frame, key }) => {
    const rowOf = new Map(key.values.map((value, row) => [value, row]));
    const rows = withRows(
      frame,
      keys.map((value) => rowOf.get(value)),
    );
    return rows.fields.filter((_, index) => frame.fields[index] !== key);
  });
  // Number duplicate field names, because the `organize` transformation addresses fields by name.
  const counts = new Map<string, number>();
  fields.forEach(({ name }) => counts.set(name, (counts.get(name) ?? 0) + 1));
  const named = fields.map((field) => {
    if ((counts.get(field.name) ?? 0) < 2 || field.display) return field;
    const number = (used.get(field.name) ?? 0) + 1;
    used.set(field.name, number);
    return { ...field, name: `${field.name} ${number}` };
  });
  return [{ refId: 'joined', fields: [{ ...first.key, values: keys }, ...named] }];
}

/** Merges frames into one table. Rows whose shared fields are equal are combined. */
function merge(all: Frame[]): Frame[] {
  const frames = all.filter(lengthOf);
  const names = [...new Set(frames.flatMap(({ fields }) => fields.map(({ name }) => name)))];
  const shared = names.filter((name) =>
    frames.every(({ fields }) => fields.some((field) => field.name === name)),
  );
  const rows: Map<string, Cell>[] = [];
  const byKey = new Map<string, Map<string, Cell>[]>();
  for (const frame of frames) {
    for (let row = 0; row < lengthOf(frame); row += 1) {
      const cells = new Map(frame.fields.map((field) => [field.name, field.values[row] ?? null]));
      const key = JSON.stringify(shared.map((name) => cells.get(name)));
      const others = byKey.get(key) ?? [];
      const other = others.find((other) =>
        [...cells].every(([name, value]) => !other.has(name) || other.get(name) === value),
      );
      if (other) cells.forEach((value, name) => other.set(name, value));
      else {
        rows.push(cells);
        byKey.set(key, [...others, cells]);
      }
    }
  }
  const fields = names.map((name) => {
    const template = frames.flatMap(({ fields }) => fields).find((field) => field.name === name);
    return {
      ...template,
      name,
      kind: template?.kind ?? 'text',
      labels: {},
      values: rows.map((cells) => cells.get(name) ?? null),
    };
  });
  return frames.length ? [{ refId: 'merged', fields }] : [];
}

const organize: Transform = (frames, options) => {
  const [hidden, order, names] = [
    asObject(options.excludeByName),
    asObject(options.indexByName),
    asObject(options.renameByName),
  ];
  const included = asObject(options.includeByName);
  const hasIncluded = Object.keys(included).length > 0;
  const entry = (table: Json, field: Field) => table[titleOf(field)] ?? table[field.name];
  return frames.map((frame) => {
    const fields = frame.fields.filter(
      (field) => !entry(hidden, field) && (!hasIncluded || entry(included, field)),
    );
    const positionOf = (field: Field) => Number(entry(order, field) ?? 1e6);
    const renamed = fields
      .toSorted((a, b) => positionOf(a) - positionOf(b))
      .map((field) => {
        const name = asString(entry(names, field));
        return name ? { ...field, display: name } : field;
      });
    return { ...frame, fields: renamed };
  });
};

const BINARY: Record<string, (a: number, b: number) => number> = {
  '+': (a, b) => a + b,
  '-': (a, b) => a - b,
  '*': (a, b) => a * b,
  '/': (a, b) => a / b,
  '%': (a, b) => a % b,
  '**': (a, b) => a ** b,
};

const calculate: Transform = (frames, options) => {
  const mode = asString(options.mode) || 'reduceRow';
  // Row-wise calculations need all fields in one frame.
  const sources = frames.length > 1 ? join(frames, {}) : frames;
  return sources.map((frame) => {
    const rows = Array.from({ length: lengthOf(frame) }, (_, row) => row);
    let values: Cell[];
    let name = asString(options.alias);
    if (mode === 'binary') {
      const { left, right, operator } = asObject(options.binary);
      const nameOf = (part: unknown) =>
        asString(part) ||
        asString(asObject(asObject(part).matcher).options) ||
        asString(asObject(part).fixed);
      const operand = (part: unknown) => {
        const named = nameOf(part);
        const field = fieldNamed(frame, named);
        return (row: number) => Number(field ? field.values[row] : named);
      };
      const [a, b, operation] = [operand(left), operand(right), BINARY[asString(operator)] ?? BINARY['+']!];
      values = rows.map((row) => operation(a(row), b(row)));
      name ||= `${nameOf(left)} ${asString(operator)} ${nameOf(right)}`;
    } else {
      const { reducer, include } = asObject(options.reduce);
      const included = asList(include as string[]);
      const fields = frame.fields.filter(
        (field) =>
          field.kind === 'number' && (!included.length || included.some((name) => hasName(field, name))),
      );
      values = rows.map((row) =>
        reduce(
          fields.map((field) => field.values[row] ?? null),
          asString(reducer) || 'sum',
        ),
      );
      name ||= asString(reducer) || 'Total';
    }
    const field: Field = { name, kind: 'number', labels: {}, values };
    const kept = options.replaceFields ? frame.fields.filter(({ kind }) => kind === 'time') : frame.fields;
    return { ...frame, fields: [...kept, field] };
  });
};

const groupBy: Transform = (frames, options) => {
  const fieldOptions = asObject(options.fields);
  return frames.map((frame) => {
    const plans = frame.fields.flatMap((field) => {
      const plan = asObject(fieldOptions[field.name] ?? fieldOptions[titleOf(field)]);
      return plan.operation
        ? [{ field, operation: plan.operation, reducers: asList(plan.aggregations as string[]) }]
        : [];
    });
    const keys = plans.filter(({ operation }) => operation === 'groupby').map(({ field }) => field);
    if (!keys.length) return frame;
    const groups = new Map<string, number[]>();
    for (let row = 0; row < lengthOf(frame); row += 1) {
      const key = JSON.stringify(keys.map(({ values }) => values[row]));
      groups.set(key, [...(groups.get(key) ?? []), row]);
    }
    const members = [...groups.values()];
    const fields = plans.flatMap(({ field, operation, reducers }): Field[] => {
      if (operation === 'groupby')
        return [{ ...field, values: members.map(([row = 0]) => field.values[row] ?? null) }];
      return reducers.map((reducer) => ({
        ...field,
        name: `${titleOf(field)} (${reducer})`,
        display: undefined,
        kind: 'number',
        values: members.map((rows) =>
          reduce(
            rows.map((row) => field.values[row] ?? null),
            reducer,
          ),
        ),
      }));
    });
    return { ...frame, fields };
  });
};

const sortBy: Transform = (frames, options) => {
  const [first] = asList(options.sort as Json[]);
  const { field: name, desc } = asObject(first);
  return frames.map((frame) => {
    const field = fieldNamed(frame, asString(name));
    if (!field) return frame;
    const rows = field.values.map((value, row) => ({ value, row }));
    rows.sort(({ value: a }, { value: b }) =>
      typeof a === 'number' && typeof b === 'number'
        ? a - b
        : String(a).localeCompare(String(b), 'en', { numeric: true }),
    );
    if (desc) rows.reverse();
    return withRows(
      frame,
      rows.map(({ row }) => row),
    );
  });
};

const matchesNames = (field: Field, filter: Json): boolean => {
  const names = asList(filter.names as string[]);
  const pattern = asString(filter.pattern);
  return (
    names.some((name) => hasName(field, name)) ||
    (pattern !== '' && regexOf(pattern, false).test(titleOf(field)))
  );
};

const filterFields: Transform = (frames, options) => {
  const [include, exclude] = [options.include, options.exclude].map((part) =>
    typeof part === 'string' ? { pattern: part } : asObject(part),
  );
  const hasInclude = Boolean(options.include) && Object.keys(include ?? {}).length > 0;
  return frames.map((frame) => ({
    ...frame,
    fields: frame.fields.filter(
      (field) => (!hasInclude || matchesNames(field, include ?? {})) && !matchesNames(field, exclude ?? {}),
    ),
  }));
};

const rename: Transform = (frames, options) => {
  const [regex, pattern] = [regexOf(asString(options.regex), false), asString(options.renamePattern)];
  return frames.map((frame) => ({
    ...frame,
    fields: frame.fields.map((field) =>
      field.kind === 'time' ? field : { ...field, display: titleOf(field).replace(regex, pattern) },
    ),
  }));
};

const reduceFrames: Transform = (frames, options) => {
  const reducers = asList(options.reducers as string[]);
  const fields = frames.flatMap((frame) => frame.fields.filter(({ kind }) => kind === 'number'));
  if (options.mode === 'reduceFields') {
    return frames.map((frame) => ({
      ...frame,
      fields: frame.fields
        .filter(({ kind }) => kind === 'number')
        .map((field) => ({ ...field, values: [reduce(field.values, reducers[0])] })),
    }));
  }
  const names: Field = { name: 'Field', kind: 'text', labels: {}, values: fields.map(titleOf) };
  const columns = reducers.map((reducer): Field => ({
    name: reducerTitle(reducer),
    kind: 'number',
    labels: {},
    values: fields.map((field) => reduce(field.values, reducer)),
  }));
  return [{ refId: 'reduced', fields: [names, ...columns] }];
};

const labelsToFields: Transform = (frames, options) => {
  const kept = asList(options.keepLabels as string[]);
  const valueLabel = asString(options.valueLabel);
  const tables = frames.map((frame): Frame => {
    const value = frame.fields.find(({ kind, labels }) => kind === 'number' && Object.keys(labels).length);
    if (!value) return frame;
    const labels = Object.entries(value.labels).filter(
      ([name]) => name !== valueLabel && (!kept.length || kept.includes(name)),
    );
    const columns = labels.map(([name, labelValue]): Field => ({
      name,
      kind: 'text',
      labels: {},
      values: value.values.map(() => labelValue),
    }));
    const renamed = {
      ...value,
      name: value.labels[valueLabel] ?? value.name,
      display: undefined,
      labels: {},
    };
    return { ...frame, fields: [...frame.fields.filter((field) => field !== value), ...columns, renamed] };
  });
  return merge(tables);
};

const CONDITIONS: Record<string, (value: Cell, options: Json) => boolean> = {
  greater: (value, { value: limit }) => Number(value) > Number(limit),
  greaterOrEqual: (value, { value: limit }) => Number(value) >= Number(limit),
  lower: (value, { value: limit }) => Number(value) < Number(limit),
  lowerOrEqual: (value, { value: limit }) => Number(value) <= Number(limit),
  equal: (value, { value: other }) => String(value) === String(other),
  notEqual: (value, { value: other }) => String(value) !== String(other),
  isNull: (value) => value === null,
  isNotNull: (value) => value !== null,
  regex: (value, { value: pattern }) => regexOf(asString(pattern), false).test(String(value)),
  range: (value, { from, to }) => Number(value) >= Number(from) && Number(value) <= Number(to),
};

const filterRows: Transform = (frames, options) => {
  const filters = asList(options.filters as Json[]);
  return frames.map((frame) => {
    const tests = filters.flatMap((filter) => {
      const field = fieldNamed(frame, asString(filter.fieldName));
      const config = asObject(filter.config);
      const condition = CONDITIONS[asString(config.id)];
      return field && condition
        ? [(row: number) => condition(field.values[row] ?? null, asObject(config.options))]
        : [];
    });
    if (!tests.length) return frame;
    const matches = (row: number) =>
      options.match === 'all' ? tests.every((test) => test(row)) : tests.some((test) => test(row));
    const isKept = (row: number) => matches(row) === (options.type !== 'exclude');
    return withRows(frame, Array.from({ length: lengthOf(frame) }, (_, row) => row).filter(isKept));
  });
};

const seriesToRows: Transform = (frames) => {
  const fields = frames.flatMap((frame) => {
    const time = frame.fields.find(({ kind }) => kind === 'time');
    return frame.fields.filter(({ kind }) => kind === 'number').map((field) => ({ field, time }));
  });
  const rows = fields.flatMap(({ field, time }) =>
    field.values.map((value, row) => [time?.values[row] ?? null, titleOf(field), value] as const),
  );
  rows.sort(([a], [b]) => Number(b) - Number(a));
  const column = (index: 0 | 1 | 2, name: string, kind: Field['kind']): Field => ({
    name,
    kind,
    labels: {},
    values: rows.map((row) => row[index]),
  });
  return [
    {
      refId: 'rows',
      fields: [column(0, 'Time', 'time'), column(1, 'Metric', 'text'), column(2, 'Value', 'number')],
    },
  ];
};

const TRANSFORMS: Record<string, Transform> = {
  organize,
  merge: (frames) => merge(frames),
  joinByField: join,
  seriesToColumns: join,
  calculateField: calculate,
  groupBy,
  sortBy,
  filterFieldsByName: filterFields,
  filterByRefId: (frames, { include }) =>
    frames.filter(({ refId }) => regexOf(asString(include), false).test(refId)),
  renameByRegex: rename,
  reduce: reduceFrames,
  labelsToFields,
  filterByValue: filterRows,
  seriesToRows,
  concatenate: (frames) =>
    frames.length ? [{ refId: 'all', fields: frames.flatMap(({ fields }) => fields) }] : [],
  limit: (frames, { limitField }) =>
    frames.map((frame) =>
      withRows(
        frame,
        Array.from({ length: Math.min(lengthOf(frame), Number(limitField ?? 10)) }, (_, row) => row),
      ),
    ),
  prepareTimeSeries: (frames) => frames,
};

export function transform(frames: Frame[], transformations: Transformation[] | undefined): Frame[] {
  return asList(transformations)
    .filter(({ disabled }) => !disabled)
    .reduce((all, { id, options }) => TRANSFORMS[id]?.(all, asObject(options)) ?? all, frames);
}
