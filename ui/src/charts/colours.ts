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
  if (/^(#|rgb|hsl)/.test(name)) return name;
  const base = name.replace(/^(super-light|light|semi-dark|dark)-/, '').replace('grey', 'gray');
  const [light, dark] = NAMED[base] ?? NAMED.gray ?? ['#888', '#888'];
  return isDark() ? dark : light;
}
