/** Formats values with units. Unit names are those of Grafana. */
import { formatDuration, localTime } from '../time.svelte';

type Format = (value: number, decimals?: number) => string;

/** Formats a number with the given decimals, or by default with about three significant digits. */
export function formatNumber(value: number, decimals?: number): string {
  if (!Number.isFinite(value)) return Number.isNaN(value) ? 'NaN' : value > 0 ? '∞' : '-∞';
  if (decimals !== undefined) return value.toFixed(Math.min(20, decimals));
  const size = Math.abs(value);
  if (size !== 0 && size < 1e-6) return value.toExponential(2);
  return String(Number(value.toPrecision(size >= 1000 ? Math.ceil(Math.log10(size + 1)) : 3)));
}

/** Returns a formatter that scales values with a prefix, such as 1.5 k or 1.5 Ki. */
function scaled(unit: string, base: number, prefixes: string[], space = ' '): Format {
  return (value, decimals) => {
    let [rest, power] = [value, 0];
    while (Math.abs(rest) >= base * 0.9995 && power < prefixes.length)
      [rest, power] = [rest / base, power + 1];
    const suffix = (power ? (prefixes[power - 1] ?? '') : '') + unit;
    return suffix ? `${formatNumber(rest, decimals)}${space}${suffix}` : formatNumber(rest, decimals);
  };
}

const SI = ['k', 'M', 'G', 'T', 'P', 'E'];
const IEC = ['Ki', 'Mi', 'Gi', 'Ti', 'Pi', 'Ei'];
const suffix =
  (text: string): Format =>
  (value, decimals) =>
    `${formatNumber(value, decimals)}${text}`;

/** Returns a formatter for durations measured in units of `seconds`. It picks a suitable display unit. */
const duration =
  (seconds: number): Format =>
  (value, decimals) => {
    const total = value * seconds;
    const size = Math.abs(total);
    if (total === 0) return '0 s';
    if (size < 1e-6) return `${formatNumber(total * 1e9, decimals)} ns`;
    if (size < 1e-3) return `${formatNumber(total * 1e6, decimals)} µs`;
    if (size < 1) return `${formatNumber(total * 1e3, decimals)} ms`;
    if (size < 60) return `${formatNumber(total, decimals)} s`;
    if (size < 3600) return `${formatNumber(total / 60, decimals)} min`;
    if (size < 86_400) return `${formatNumber(total / 3600, decimals)} h`;
    return `${formatNumber(total / 86_400, decimals)} d`;
  };

const yesNo =
  (no: string, yes: string): Format =>
  (value) =>
    value === 0 ? no : yes;

const perSecond = (noun: string): Format => scaled(`${noun}/s`, 1000, SI);

const FORMATS: Record<string, Format> = {
  none: (value, decimals) => formatNumber(value, decimals),
  short: scaled('', 1000, SI),
  sishort: scaled('', 1000, SI),
  percent: suffix(' %'),
  percentunit: (value, decimals) => `${formatNumber(value * 100, decimals)} %`,
  humidity: suffix(' %H'),
  bytes: scaled('B', 1024, IEC),
  decbytes: scaled('B', 1000, SI),
  bits: scaled('b', 1024, IEC),
  decbits: scaled('b', 1000, SI),
  kbytes: (value, decimals) => scaled('B', 1024, IEC)(value * 1024, decimals),
  mbytes: (value, decimals) => scaled('B', 1024, IEC)(value * 1024 ** 2, decimals),
  gbytes: (value, decimals) => scaled('B', 1024, IEC)(value * 1024 ** 3, decimals),
  Bps: scaled('B/s', 1000, SI),
  binBps: scaled('B/s', 1024, IEC),
  KBs: (value, decimals) => scaled('B/s', 1000, SI)(value * 1000, decimals),
  MBs: (value, decimals) => scaled('B/s', 1000, SI)(value * 1e6, decimals),
  bps: scaled('b/s', 1000, SI),
  binbps: scaled('b/s', 1024, IEC),
  Kbits: (value, decimals) => scaled('b/s', 1000, SI)(value * 1000, decimals),
  Mbits: (value, decimals) => scaled('b/s', 1000, SI)(value * 1e6, decimals),
  pps: perSecond('p'),
  cps: perSecond('c'),
  ops: perSecond('ops'),
  reqps: perSecond('req'),
  rps: perSecond('rd'),
  wps: perSecond('wr'),
  eps: perSecond('events'),
  mps: perSecond('msg'),
  recps: perSecond('rec'),
  iops: perSecond('io'),
  opm: suffix(' ops/min'),
  reqpm: suffix(' req/min'),
  hertz: scaled('Hz', 1000, SI),
  rothz: scaled('Hz', 1000, SI),
  rotrpm: suffix(' rpm'),
  ns: duration(1e-9),
  µs: duration(1e-6),
  ms: duration(1e-3),
  s: duration(1),
  m: duration(60),
  h: duration(3600),
  d: duration(86_400),
  dtdurations: (value) => formatDuration(value),
  dtdurationms: (value) => formatDuration(value / 1000),
  dthms: (value) => formatDuration(value),
  clocks: (value) => formatDuration(value),
  clockms: (value) => formatDuration(value / 1000),
  timeticks: duration(0.01),
  celsius: suffix(' °C'),
  fahrenheit: suffix(' °F'),
  kelvin: suffix(' K'),
  volt: scaled('V', 1000, SI),
  amp: scaled('A', 1000, SI),
  watt: scaled('W', 1000, SI),
  watth: scaled('Wh', 1000, SI),
  joule: scaled('J', 1000, SI),
  lengthm: scaled('m', 1000, ['k']),
  currencyUSD: (value, decimals) => `$${scaled('', 1000, SI)(value, decimals)}`,
  currencyEUR: (value, decimals) => `€${scaled('', 1000, SI)(value, decimals)}`,
  currencyGBP: (value, decimals) => `£${scaled('', 1000, SI)(value, decimals)}`,
  bool: yesNo('false', 'true'),
  bool_yes_no: yesNo('no', 'yes'),
  bool_on_off: yesNo('off', 'on'),
  dateTimeAsIso: (value) => localTime(value / 1000),
  dateTimeAsIsoNoDateIfToday: (value) => localTime(value / 1000),
  dateTimeAsUS: (value) => localTime(value / 1000),
  dateTimeAsLocal: (value) => localTime(value / 1000),
  dateTimeFromNow: (value) => `${formatDuration(Math.max(0, Date.now() / 1000 - value / 1000))} ago`,
  string: (value) => String(value),
  locale: (value) => value.toLocaleString('en'),
  hex: (value) => value.toString(16),
  hex0x: (value) => `0x${value.toString(16)}`,
};

/** Returns whether the unit has a formatter. Other units are appended to the value by name. */
export function isSupportedUnit(unit: string): boolean {
  return unit === '' || unit in FORMATS || /^(suffix|prefix|time|si|count|currency):/.test(unit);
}

export function formatValue(value: number, unit = '', decimals?: number): string {
  const [kind, rest = ''] = unit.split(/:(.*)/s);
  const format = FORMATS[unit];
  if (!Number.isFinite(value)) return formatNumber(value);
  if (format) return format(value, decimals);
  if (unit === '') return FORMATS.short?.(value, decimals) ?? formatNumber(value, decimals);
  if (kind === 'prefix') return rest + formatNumber(value, decimals);
  if (kind === 'si') return scaled(rest.slice(1), 1000, SI)(value, decimals);
  if (kind === 'time') return localTime(value / 1000);
  return `${formatNumber(value, decimals)} ${kind === 'suffix' || kind === 'count' || kind === 'currency' ? rest : unit}`;
}

/** Infers the unit of an ad hoc query from its metric name. */
export function inferUnit(query: string): string {
  const isRate = /\b(i?rate|deriv)\s*\(/.test(query);
  const isRatio = /\)\s*\/|\/\s*(sum|ignoring|on)\b/.test(query);
  if (isRatio) return '';
  if (/histogram_quantile/.test(query) && /_seconds/.test(query)) return 's';
  const name = /[a-zA-Z_:][\w:]*_(bytes|seconds|ratio|celsius)(?:_total|_bucket|_sum)?\b/.exec(query)?.[1];
  if (name === 'bytes') return isRate ? 'binBps' : 'bytes';
  if (name === 'seconds') return isRate || /timestamp_seconds|start_time_seconds/.test(query) ? '' : 's';
  if (name === 'ratio') return 'percentunit';
  return name === 'celsius' ? 'celsius' : '';
}
