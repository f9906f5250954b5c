/** Chart colours. Adjacent series colours also differ in lightness, for colour-blind users. */
import { isDark } from '../session.svelte';

const LIGHT = [
  '#4a3fc4',
  '#b85c00',
  '#00796b',
  '#c2185b',
  '#2f7ed8',
  '#6d7a00',
  '#8e24aa',
  '#8d4b32',
  '#546274',
  '#00838f',
];
const DARK = [
  '#a99fff',
  '#f5a34d',
  '#4fd1b8',
  '#ff8cb4',
  '#75b7ff',
  '#cddb57',
  '#dd9bf2',
  '#d9a08b',
  '#aebacb',
  '#5fdcee',
];

export function colourOf(index: number): string {
  const colours = isDark() ? DARK : LIGHT;
  return colours[index % colours.length] ?? '#888';
}

/** Returns the dash pattern that distinguishes series with the same colour. */
export function dashOf(index: number): number[] | undefined {
  return [undefined, [8, 4], [2, 3], [10, 3, 2, 3]][Math.floor(index / LIGHT.length) % 4];
}

/** Returns the theme colours for drawing on a canvas, which cannot read CSS variables. */
export function canvasColours() {
  return isDark()
    ? {
        text: '#a9b3c6',
        grid: '#2a3140',
        annotation: '#f2c46b',
        bad: '#ff8a80',
        warn: '#f2c46b',
        good: '#7bd79f',
        background: '#1a1f29',
      }
    : {
        text: '#525c70',
        grid: '#e6e9ef',
        annotation: '#7a4d00',
        bad: '#c62828',
        warn: '#b26a00',
        good: '#17693c',
        background: '#ffffff',
      };
}

/** Returns the heatmap colour for a share from 0 to 1. Higher is lighter in the dark theme, else darker. */
export function heatmapColour(share: number): string {
  const x = Math.sqrt(Math.min(1, Math.max(0, share)));
  const lightness = isDark() ? 24 + 62 * x : 93 - 62 * x;
  return `hsl(${(265 - 30 * x).toFixed(0)} ${(45 + 30 * x).toFixed(0)}% ${lightness.toFixed(0)}%)`;
}

const NAMED: Record<string, [string, string]> = {
  red: ['#c62828', '#ff8a80'],
  orange: ['#b85c00', '#f5a34d'],
  yellow: ['#8a6d00', '#f2d36b'],
  green: ['#17693c', '#7bd79f'],
  blue: ['#1f62b0', '#75b7ff'],
  purple: ['#6a3fb5', '#c0a6ff'],
  gray: ['#546274', '#aebacb'],
  text: ['#1b2130', '#e8ebf2'],
};

/** Resolves a Grafana colour such as `semi-dark-red`, `#e02f44` or `rgba(...)`. */
export function namedColour(name: string): string {
  if (/^(hsl|transparent$)/.test(name)) return name;
  if (/^(#|rgb)/.test(name)) return visibleColour(name);
  const base = name.replace(/^(super-light|light|semi-dark|dark)-/, '').replace('grey', 'gray');
  const [light, dark] = NAMED[base] ?? NAMED.gray ?? ['#888', '#888'];
  return isDark() ? dark : light;
}

export const COLOUR_NAMES = Object.keys(NAMED).filter((name) => name !== 'text');

/** Returns the red, green and blue parts of a colour in hexadecimal or `rgb` notation. */
function channelsOf(colour: string): number[] {
  if (!colour.startsWith('#')) return (colour.match(/[\d.]+/g) ?? []).slice(0, 3).map(Number);
  const digits = colour.length < 7 ? colour.replace(/\w/g, '$&$&') : colour;
  return [1, 3, 5].map((at) => parseInt(digits.slice(at, at + 2), 16));
}

/** Dashboards are made for one theme. This moves a colour away from the background if it would not show. */
function visibleColour(colour: string): string {
  const channels = channelsOf(colour);
  const isOpaque = !colour.startsWith('rgba') && !/^#(\w{4}|\w{8})$/.test(colour);
  const [red = 0, green = 0, blue = 0] = channels;
  const brightness = 0.299 * red + 0.587 * green + 0.114 * blue;
  const shift = isDark() ? Math.max(0, 70 - brightness) : Math.min(0, 200 - brightness);
  if (!shift || !isOpaque) return colour;
  return `rgb(${channels.map((part) => Math.round(Math.min(255, Math.max(0, part + shift)))).join(', ')})`;
}

export function withOpacity(colour: string, opacity: number): string {
  const channels = channelsOf(colour);
  return channels.length === 3 && !colour.startsWith('hsl')
    ? `rgba(${channels.join(', ')}, ${opacity})`
    : 'transparent';
}

/** Grafana's continuous colour schemes. */
const SCHEMES: Record<string, string[]> = {
  'continuous-GrYlRd': ['green', 'yellow', 'red'],
  'continuous-RdYlGr': ['red', 'yellow', 'green'],
  'continuous-BlYlRd': ['blue', 'yellow', 'red'],
  'continuous-YlRd': ['yellow', 'red'],
  'continuous-BlPu': ['blue', 'purple'],
  'continuous-YlBl': ['yellow', 'blue'],
  'continuous-blues': ['gray', 'blue'],
  'continuous-reds': ['gray', 'red'],
  'continuous-greens': ['gray', 'green'],
  'continuous-purples': ['gray', 'purple'],
};

/** Returns the colour of a continuous scheme for a share from 0 to 1, or nothing for another scheme. */
export function schemeColour(scheme: string, share: number): string | undefined {
  const stops = SCHEMES[scheme]?.map((name) => channelsOf(namedColour(name)));
  if (!stops) return undefined;
  const position = share * (stops.length - 1);
  const [from = [], to = []] = [stops[Math.floor(position)], stops[Math.ceil(position)]];
  return `rgb(${from.map((part, at) => Math.round(part + ((to[at] ?? 0) - part) * (position % 1))).join(', ')})`;
}
