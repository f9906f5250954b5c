/** Field configuration: panel defaults, overrides, thresholds and value mappings. */
import { namedColour } from '../../charts/colours';
import { formatValue } from '../../charts/units';
import { type Cell, type Field, type Frame, titleOf } from './frames';
import { asList, asObject, type FieldConfig, type Json, type Override, regexOf } from '../model/grafana';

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
  firstTimeField: (field) => field.kind === 'time',
  numeric: (field) => field.kind === 'number',
};

export const isSupportedMatcher = (id: string) => id in MATCHERS;

/** Returns a copy of `config` with the value set at a dotted path, such as `custom.transform`. */
function setPath(config: Json, path: string, value: unknown): Json {
  const [head = '', ...rest] = path.split('.');
  return { ...config, [head]: rest.length ? setPath(asObject(config[head]), rest.join('.'), value) : value };
}

/** Attaches the defaults and the matching overrides to every field. */
export function withConfig(frames: Frame[], { defaults, overrides }: FieldConfig = {}): Frame[] {
  const apply = (config: Json, field: Field, frame: Frame, { matcher, properties }: Override) => {
    const matches = MATCHERS[matcher.id]?.(field, frame, matcher.options) ?? false;
    return matches
      ? asList(properties).reduce((all, { id, value }) => setPath(all, id, value), config)
      : config;
  };
  return frames.map((frame) => ({
    ...frame,
    fields: frame.fields.map((field) => {
      const base =
        field.kind === 'number'
          ? asObject(defaults)
          : { custom: asObject(defaults).custom, links: asObject(defaults).links };
      return {
        ...field,
        config: asList(overrides).reduce((config, override) => apply(config, field, frame, override), base),
      };
    }),
  }));
}

interface ThresholdStep {
  color: string;
  value: number | null;
}

/** Returns the colour of the highest threshold that the value reaches. */
export function thresholdColour(value: Cell, config: Json = {}): string | undefined {
  const { steps, mode } = asObject(config.thresholds);
  if (typeof value !== 'number') return undefined;
  const [low, high] = [Number(config.min ?? 0), Number(config.max ?? 100)];
  const compared = mode === 'percentage' ? ((value - low) / (high - low)) * 100 : value;
  const reached = asList(steps as ThresholdStep[]).findLast(
    (step) => step.value === null || step.value === undefined || compared >= step.value,
  );
  return reached && namedColour(reached.color);
}

interface DisplayValue {
  text: string;
  colour?: string;
}

/** Applies the first matching value mapping, if any. */
function applyMappings(value: Cell, config: Json): DisplayValue | undefined {
  for (const mapping of asList(config.mappings as Json[])) {
    const options = asObject(mapping.options);
    let result: Json | undefined;
    // Grafana 7 used numeric mapping types.
    if (mapping.type === 1 && String(mapping.value) === String(value)) result = mapping;
    if (
      mapping.type === 2 &&
      typeof value === 'number' &&
      value >= Number(mapping.from) &&
      value <= Number(mapping.to)
    )
      result = mapping;
    if (mapping.type === 'value')
      result =
        asObject(options[String(value)]).text !== undefined || options[String(value)]
          ? asObject(options[String(value)])
          : undefined;
    else if (mapping.type === 'range') {
      const [from, to] = [Number(options.from ?? -Infinity), Number(options.to ?? Infinity)];
      if (typeof value === 'number' && value >= from && value <= to) result = asObject(options.result);
    } else if (mapping.type === 'regex') {
      if (regexOf(String(options.pattern ?? '')).test(String(value))) result = asObject(options.result);
    } else if (mapping.type === 'special') {
      const isEmpty = value === null || value === '';
      const matches = {
        null: value === null,
        nan: Number.isNaN(value),
        'null+nan': value === null || Number.isNaN(value),
        empty: isEmpty,
      }[String(options.match)];
      if (matches) result = asObject(options.result);
    }
    if (!result) continue;
    const colour = result.color ? namedColour(String(result.color)) : undefined;
    if (result.text !== undefined || colour) return { text: String(result.text ?? value), colour };
  }
  return undefined;
}

/** Formats a value according to its field's configuration. */
export function displayValue(value: Cell, field: Field): DisplayValue {
  const config = field.config ?? {};
  const mapped = applyMappings(value, config);
  const colour = mapped?.colour ?? thresholdColour(value, config);
  if (mapped) return { text: mapped.text, colour };
  if (value === null || value === undefined) return { text: String(config.noValue ?? '–') };
  if (typeof value === 'string') return { text: value, colour };
  if (field.kind === 'time') return { text: formatValue(value * 1000, 'dateTimeAsIso') };
  const decimals = typeof config.decimals === 'number' ? config.decimals : undefined;
  return { text: formatValue(value, String(config.unit ?? ''), decimals), colour };
}

/** Returns the field's fixed colour, if it has one. */
export function fixedColour(field: Field): string | undefined {
  const { mode, fixedColor } = asObject(field.config?.color);
  if (mode === 'fixed' && fixedColor) return namedColour(String(fixedColor));
  return undefined;
}

export const customOf = (field: Field): Json => asObject(field.config?.custom);
