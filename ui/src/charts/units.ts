/** Formats values with units. Unit names are those of Grafana. */
import { formatDuration, localTime } from '../time.svelte';

type Format = (value: number, decimals?: number) => string;

/** Formats a number with the given decimals, or by default with about three significant digits. */
export function formatNumber(value: number, decimals?: number): string {
  if (!Number.isFinite(value)) return Number.isNaN(value) ? 'NaN' : value > 0 ? '∞' : '-∞';
  if (decimals !== undefined) return value.toFixed(Math.min(20, Math.max(0, decimals)));
  const size = Math.abs(value);
  if (size !== 0 && size < 1e-6) return value.toExponential(2);
  return String(Number(value.toPrecision(size >= 1000 ? Math.ceil(Math.log10(size + 1)) : 3)));
}

const SI = ['f', 'p', 'n', 'µ', 'm', '', 'k', 'M', 'G', 'T', 'P', 'E', 'Z', 'Y'];
const IEC = ['', 'Ki', 'Mi', 'Gi', 'Ti', 'Pi', 'Ei'];

/** Returns a formatter that scales values with a prefix, such as 1.5 k. The values have the prefix `from`. */
function scaled(unit: string, from = '', prefixes = SI.slice(SI.indexOf(''))): Format {
  const base = prefixes === IEC ? 1024 : 1000;
  return (value, decimals) => {
    let [rest, power] = [value, prefixes.indexOf(from)];
    while (Math.abs(rest) >= base * 0.9995 && power < prefixes.length - 1)
      [rest, power] = [rest / base, power + 1];
    while (rest !== 0 && Math.abs(rest) < 0.9995 && power > 0) [rest, power] = [rest * base, power - 1];
    return `${formatNumber(rest, decimals)} ${prefixes[power] ?? ''}${unit}`.trimEnd();
  };
}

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

/** Expands a list of `name:text` words to formats. */
function table(list: string, format: (text: string) => Format): Record<string, Format> {
  const pairs = list
    .trim()
    .split(/\s+/)
    .map((word) => word.split(':') as [string, string]);
  return Object.fromEntries(pairs.map(([name, text]) => [name, format(text)]));
}

/** A unit such as `k.W` has its prefix before the dot. */
const withPrefixes = (prefixes?: string[]) => (text: string) => {
  const [unit = '', from = ''] = text.split('.').reverse();
  return scaled(unit, from, prefixes);
};

const currency =
  (symbol: string): Format =>
  (value, decimals) =>
    symbol + scaled('')(value, decimals);

/** Formats a duration with its two largest units. */
const longDuration = (seconds: number) =>
  /^(\d+[a-z]+){1,2}/.exec(formatDuration(Math.abs(seconds)))?.[0] ?? '';
const dateTime: Format = (value) => localTime(value / 1000);

const BINARY_FORMATS = table(
  `bytes:B bits:b kbytes:Ki.B mbytes:Mi.B gbytes:Gi.B tbytes:Ti.B pbytes:Pi.B binBps:B/s binbps:b/s
  KiBs:Ki.B/s MiBs:Mi.B/s GiBs:Gi.B/s TiBs:Ti.B/s PiBs:Pi.B/s
  Kibits:Ki.b/s Mibits:Mi.b/s Gibits:Gi.b/s Tibits:Ti.b/s Pibits:Pi.b/s`,
  withPrefixes(IEC),
);

const POWERS_OF_TWO = Array.from({ length: 80 }, (_, index) => 2 ** (index - 10));
const decimalSteps = (from: number, to: number) =>
  Array.from({ length: to - from }, (_, index) =>
    [1, 2, 5].map((digit) => Number(`${digit}e${from + index}`)),
  ).flat();
const ROUND_SECONDS = [
  ...decimalSteps(-12, 1),
  ...[10, 20, 30, 60, 120, 300, 600, 1200, 1800, 3600, 7200, 21_600, 43_200],
  ...decimalSteps(0, 12).map((days) => days * 86_400),
];

/** Returns the distances between axis ticks that give round labels, unless they are the decimal ones. */
export function tickDistances(unit = ''): number[] | undefined {
  if (Object.hasOwn(BINARY_FORMATS, unit)) return POWERS_OF_TWO;
  return unit === 's' ? ROUND_SECONDS : undefined;
}

const FORMATS: Record<string, Format> = {
  ...BINARY_FORMATS,
  ...table(
    `short: sishort: decbytes:B decbits:b deckbytes:k.B decmbytes:M.B decgbytes:G.B dectbytes:T.B decpbytes:P.B
    Bps:B/s KBs:k.B/s MBs:M.B/s GBs:G.B/s TBs:T.B/s PBs:P.B/s
    bps:b/s Kbits:k.b/s Mbits:M.b/s Gbits:G.b/s Tbits:T.b/s Pbits:P.b/s
    pps:p/s cps:c/s ops:ops/s reqps:req/s rps:rd/s wps:wr/s iops:io/s eps:events/s mps:msg/s recps:rec/s
    rowsps:rows/s cpm:c/min opm:ops/min reqpm:req/min rpm:rd/min wpm:wr/min epm:events/min mpm:msg/min
    recpm:rec/min rowspm:rows/min hertz:Hz rothz:Hz rotkhz:k.Hz rotmhz:M.Hz rotghz:G.Hz
    flops:FLOPS mflops:M.FLOPS gflops:G.FLOPS tflops:T.FLOPS pflops:P.FLOPS eflops:E.FLOPS zflops:Z.FLOPS
    yflops:Y.FLOPS Hs:H/s KHs:k.H/s MHs:M.H/s GHs:G.H/s THs:T.H/s PHs:P.H/s EHs:E.H/s`,
    withPrefixes(),
  ),
  ...table(
    `watt:W kwatt:k.W megwatt:M.W gwatt:G.W mwatt:m.W voltamp:VA kvoltamp:k.VA voltampreact:VAr
    kvoltampreact:k.VAr watth:Wh watthperkg:Wh/kg kwatth:k.Wh kwattm:k.Wmin mwatth:M.Wh amph:Ah kamph:k.Ah
    mamph:m.Ah joule:J ev:eV amp:A kamp:k.A mamp:m.A volt:V kvolt:k.V mvolt:m.V mohm:m.Ω ohm:Ω kohm:k.Ω Mohm:M.Ω
    farad:F µfarad:µ.F nfarad:n.F pfarad:p.F ffarad:f.F henry:H mhenry:m.H µhenry:µ.H lumens:lm candela:cd
    forceNm:Nm forcekNm:k.Nm forceN:N forcekN:k.N massmg:m.g massg:g masskg:k.g lengthmm:m.m lengthm:m
    lengthkm:k.m pressurembar:m.bar pressurebar:bar pressurekbar:k.bar pressurepa:Pa radbq:Bq radci:Ci radgy:Gy
    radrad:rad radsv:Sv radmsv:m.Sv radusv:µ.Sv radrem:rem radexpckg:C/kg radr:R radsvh:Sv/h radmsvh:m.Sv/h
    radusvh:µ.Sv/h mlitre:m.L litre:L`,
    withPrefixes(SI),
  ),
  ...table(
    `percent:% humidity:%H dB:dB dBm:dBm pixel:px celsius:°C fahrenheit:°F kelvin:K accMS2:m/s² accFS2:ft/s² accG:g
    degree:° radian:rad grad:grad arcmin:arcmin arcsec:arcsec areaM2:m² areaF2:ft² areaMI2:mi² acres:ac
    hectares:ha ppm:ppm conppb:ppb conngm3:ng/m³ conngNm3:ng/Nm³ conμgm3:µg/m³ conμgNm3:µg/Nm³ conmgm3:mg/m³
    conmgNm3:mg/Nm³ congm3:g/m³ congNm3:g/Nm³ conmgdL:mg/dL conmmolL:mmol/L Wm2:W/m² flowgpm:gpm flowcms:cms
    flowcfs:cfs flowcfm:cfm litreh:L/h flowlpm:L/min flowmlpm:mL/min lux:lux masslb:lb masst:t lengthin:in
    lengthft:ft lengthmi:mi pressurehpa:hPa pressurekpa:kPa pressurehg:inHg pressurepsi:psi rotrpm:rpm
    rotrads:rad/s rotdegs:°/s velocityms:m/s velocitykmh:km/h velocitymph:mph velocityknot:kn m3:m³ Nm3:Nm³
    dm3:dm³ gallons:gal`,
    (text) => suffix(` ${text}`),
  ),
  ...table('currencyUSD:$ currencyEUR:€ currencyGBP:£ currencyJPY:¥ currencyINR:₹', currency),
  ...table('ns:1e-9 µs:1e-6 ms:1e-3 timeticks:0.01 s:1 m:60 h:3600 d:86400', (seconds) =>
    duration(Number(seconds)),
  ),
  ...table('dtdurations:1 dtdurationms:1e-3', (unit) => (value) => longDuration(value * Number(unit))),
  ...table(
    'dthms:1 dtdhms:1 clocks:1 clockms:1e-3',
    (unit) => (value) => formatDuration(value * Number(unit)),
  ),
  none: formatNumber,
  percentunit: (value, decimals) => `${formatNumber(value * 100, decimals)} %`,
  bool: yesNo('false', 'true'),
  bool_yes_no: yesNo('no', 'yes'),
  bool_on_off: yesNo('off', 'on'),
  dateTimeFromNow: (value) => {
    const seconds = (Date.now() - value) / 1000;
    return seconds < 0 ? `in ${longDuration(seconds)}` : `${longDuration(seconds)} ago`;
  },
  string: (value) => String(value),
  locale: (value) => value.toLocaleString('en'),
  sci: (value, decimals) => value.toExponential(Math.min(20, Math.max(0, decimals ?? 2))),
  hex: (value) => value.toString(16),
  hex0x: (value) => `0x${value.toString(16)}`,
};

/** Formats a value. As in Grafana, a unit that is not known is appended as text. */
export function formatValue(value: number, unit = '', decimals?: number): string {
  if (!Number.isFinite(value)) return formatNumber(value);
  if (Object.hasOwn(FORMATS, unit)) return FORMATS[unit]!(value, decimals);
  const [kind, rest = ''] = unit.split(/:(.*)/s);
  if (unit === '' || kind === 'count') return scaled(rest)(value, decimals);
  if (unit.startsWith('dateTimeAs') || kind === 'time') return dateTime(value);
  if (kind === 'prefix') return rest + formatNumber(value, decimals);
  if (kind === 'currency') return currency(rest)(value, decimals);
  if (/^currency\w+$/.test(unit)) return `${scaled('')(value, decimals)} ${unit.slice('currency'.length)}`;
  if (kind === 'si') {
    const from = rest.length > 1 && SI.includes(rest[0]!) ? rest[0]! : '';
    return scaled(rest.slice(from.length), from, SI)(value, decimals);
  }
  return `${formatNumber(value, decimals)} ${(kind === 'suffix' ? rest : unit).trimStart()}`;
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
