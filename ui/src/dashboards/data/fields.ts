/** Field configuration: panel defaults, overrides, colours and value mappings. */

import { colourOf, namedColour, schemeColour } from '../../charts/colours';
import { formatValue } from '../../charts/units';
import { type Cell, type Field, type Frame, reduce, titleOf } from './frames';
import {
  asList,
  asNumber,
  asObject,
  type FieldConfig,
  type Json,
  type Override,
  regexOf,
  withPath,
} from '../model/grafana';

const COMPARISONS: Record<string, (a: number, b: number) => boolean> = {
  eq: (a, b) => a === b,
  neq: (a, b) => a !== b,
  lt: (a, b) => a < b,
  lte: (a, b) => a <= b,
  gt: (a, b) => a > b,
  gte: (a, b) => a >= b,
};

const MATCHERS: Record<string, (field: Field, frame: Frame, options: unknown) => boolean> = {
  byName: (field, _, name) => titleOf(field) === name || field.name === name,
  byNames: (field, _, options) => {
    const { names, mode } = asObject(options);
    return asList(names as string[]).includes(titleOf(field)) !== (mode === 'exclude');
  },
  byRegexp: (field, _, pattern) => regexOf(String(pattern)).test(titleOf(field)),
  byRegexpOrNames: (field, _, options) => {
    const { names, pattern } = asObject(options);
    return (
      asList(names as string[]).includes(titleOf(field)) ||
      (Boolean(pattern) && regexOf(String(pattern)).test(titleOf(field)))
    );
  },
  byType: (field, _, kind) => field.kind === (kind === 'string' ? 'text' : kind),
  byFrameRefID: (_, frame, refId) => frame.refId === refId,
  byValue: (field, _, options) => {
    const { reducer, op, value } = asObject(options);
    const reduced = Number(reduce(field.values, String(reducer)));
    return String(reducer).startsWith('allIs')
      ? reduced === 1
      : (COMPARISONS[String(op)]?.(reduced, Number(value)) ?? false);
  },
  firstTimeField: (field) => field.kind === 'time',
  numeric: (field) => field.kind === 'number',
};

/** Fills in the field's name and labels, as in `${__field.labels.job}`. */
const expandName = (name: string, field: Field) =>
  name.replace(/\$\{__(?:field|series)\.(?:labels\.([^}]+)|\w+)\}/g, (_, label?: string) =>
    label ? (field.labels[label] ?? '') : titleOf(field),
  );

/** Attaches the defaults and the matching overrides to every field. */
export function withConfig(frames: Frame[], { defaults, overrides }: FieldConfig = {}): Frame[] {
  const apply = (config: Json, field: Field, frame: Frame, { matcher, properties }: Override) => {
    const matches = MATCHERS[matcher?.id]?.(field, frame, matcher.options) ?? false;
    return matches
      ? asList(properties).reduce((all, { id, value }) => withPath(all, id, value), config)
      : config;
  };
  const { custom, links, mappings, noValue } = asObject(defaults);
  const extent = { min: Infinity, max: -Infinity };
  let count = 0;
  return frames.map((frame) => ({
    ...frame,
    fields: frame.fields.map((field) => {
      const isNumber = field.kind === 'number';
      for (const value of isNumber ? field.values : [])
        if (typeof value === 'number' && Number.isFinite(value))
          [extent.min, extent.max] = [Math.min(extent.min, value), Math.max(extent.max, value)];
      const base = isNumber ? asObject(defaults) : { custom, links, mappings, noValue };
      const config = asList(overrides).reduce(
        (config, override) => apply(config, field, frame, override),
        base,
      );
      const displayName = typeof config.displayName === 'string' && expandName(config.displayName, field);
      return { ...field, extent, index: isNumber ? count++ : 0, config: { ...config, displayName } };
    }),
  }));
}

/** Returns the ends of a field's scale: as configured, or else as its unit and the panel's data suggest. */
export function boundsOf({ config = {}, extent }: Field): [number, number] {
  const whole = { percent: 100, percentunit: 1 }[String(config.unit)];
  return [
    asNumber(config.min) ?? Math.min(0, extent?.min ?? 0),
    asNumber(config.max) ?? whole ?? extent?.max ?? 100,
  ];
}

/** Returns the position of a value on the field's scale, from 0 to 1. */
export function fractionOf(value: number | null, field: Field): number {
  const [low, high] = boundsOf(field);
  return Math.min(1, Math.max(0, ((value ?? low) - low) / (high - low || 1))) || 0;
}

/** Returns a field's thresholds as absolute values. The first one is `-Infinity`. */
export function thresholdsOf(field: Field): { value: number; colour: string }[] {
  const { steps, mode } = asObject(field.config?.thresholds);
  const [low, high] = boundsOf(field);
  return asList(steps as Json[]).map(({ value, color }, index) => ({
    value:
      index === 0 || value === null
        ? -Infinity
        : mode === 'percentage'
          ? low + (Number(value) / 100) * (high - low)
          : Number(value),
    colour: namedColour(String(color)),
  }));
}

/** Returns the colour that the field's colour scheme gives a value. */
export function colourOfValue(value: Cell, field: Field, defaultMode = 'thresholds'): string | undefined {
  const { mode = defaultMode, fixedColor } = asObject(field.config?.color);
  if (mode === 'fixed' || mode === 'shades') return fixedColor ? namedColour(String(fixedColor)) : undefined;
  if (mode === 'palette-classic') return colourOf(field.index ?? 0);
  if (mode === 'palette-classic-by-name')
    return colourOf(
      [...titleOf(field)].reduce((hash, character) => (hash * 31 + character.charCodeAt(0)) % 9973, 0),
    );
  if (typeof value !== 'number') return undefined;
  const reached = thresholdsOf(field).findLast((step) => value >= step.value);
  return schemeColour(String(mode), fractionOf(value, field)) ?? reached?.colour;
}

/** Returns the result of a value mapping if it matches. */
function applyMapping(value: Cell, mapping: Json): Json | undefined {
  const options = asObject(mapping.options);
  const isBetween = ({ from, to }: Json) =>
    typeof value === 'number' && value >= Number(from ?? -Infinity) && value <= Number(to ?? Infinity);
  const result = asObject(options.result);
  switch (mapping.type) {
    // Grafana 7 used numbers as types.
    case 1:
      return String(mapping.value) === String(value) ? mapping : undefined;
    case 2:
      return isBetween(mapping) ? mapping : undefined;
    case 'value':
      return Object.hasOwn(options, String(value)) ? asObject(options[String(value)]) : undefined;
    case 'range':
      return isBetween(options) ? result : undefined;
    case 'regex': {
      const pattern = regexOf(String(options.pattern ?? ''));
      if (typeof value !== 'string' || !pattern.test(value)) return undefined;
      return { ...result, text: result.text && value.replace(pattern, String(result.text)) };
    }
    case 'special': {
      const [isNull, isNaN] = [value === null, Number.isNaN(value)];
      const matches = { null: isNull, nan: isNaN, 'null+nan': isNull || isNaN, empty: value === '' };
      return matches[options.match as keyof typeof matches] ? result : undefined;
    }
  }
}

function formatCell(value: Cell, { kind, config = {} }: Field): string {
  const unit = String(config.unit ?? '');
  if (value === null) return String(config.noValue || '–');
  // A label can hold a number, too.
  const number =
    typeof value === 'number' ? value : unit && unit !== 'string' && value.trim() ? Number(value) : NaN;
  if (typeof value === 'string' && Number.isNaN(number)) return value;
  return kind === 'time'
    ? formatValue(number * 1000, 'dateTimeAsIso')
    : formatValue(number, unit, asNumber(config.decimals));
}

/** Formats a value according to its field's configuration. */
export function displayValue(value: Cell, field: Field): { text: string; colour?: string } {
  const mappings = asList(field.config?.mappings as Json[]);
  const { text, color } = mappings.map((mapping) => applyMapping(value, mapping)).find(Boolean) ?? {};
  return {
    text: text ? String(text) : formatCell(value, field),
    colour: color ? namedColour(String(color)) : colourOfValue(value, field),
  };
}

export const customOf = (field: Field): Json => asObject(field.config?.custom);
