/** Draws what lies over a graph's series: thresholds, annotations, and hatching if samples may be missing. */

import type uPlot from 'uplot';
import { canvasColours, withOpacity } from './colours';

/** An event that is marked on a graph, such as a deployment. */
export interface Annotation {
  time: number;
  text: string;
}

export interface Overlays {
  /** In ascending order. The first one may have the value `-Infinity`, for the area below the others. */
  thresholds?: { value: number; colour: string }[];
  /** One of Grafana's styles, such as `line`, `area` or `dashed+area`. */
  thresholdStyle?: string;
  annotations?: Annotation[];
  /** Whether samples may be missing. */
  isIncomplete?: boolean;
}

function drawThresholds(plot: uPlot, { thresholds = [], thresholdStyle = 'dashed' }: Overlays): void {
  const { ctx, bbox } = plot;
  const yOf = (value = Infinity) =>
    Math.min(
      bbox.top + bbox.height + 2,
      Math.max(bbox.top - 2, Number.isFinite(value) ? plot.valToPos(value, 'y', true) : -value),
    );
  ctx.setLineDash(thresholdStyle.startsWith('dashed') ? [8, 6] : []);
  thresholds.forEach(({ value, colour }, index) => {
    const [y, top] = [yOf(value), yOf(thresholds[index + 1]?.value)];
    ctx.fillStyle = withOpacity(colour, 0.1);
    if (thresholdStyle.endsWith('area')) ctx.fillRect(bbox.left, top, bbox.width, y - top);
    ctx.strokeStyle = colour === 'transparent' ? (thresholds[index - 1]?.colour ?? colour) : colour;
    if (thresholdStyle !== 'area') drawLine(ctx, bbox.left, y, bbox.left + bbox.width, y);
  });
}

export function drawOverlays(plot: uPlot, options: Overlays): void {
  const { ctx, bbox } = plot;
  const colours = canvasColours();
  ctx.save();
  ctx.beginPath();
  ctx.rect(bbox.left, bbox.top, bbox.width, bbox.height);
  ctx.clip();
  ctx.lineWidth = devicePixelRatio * 1.5;
  drawThresholds(plot, options);
  ctx.strokeStyle = ctx.fillStyle = colours.annotation;
  ctx.setLineDash([3, 3]);
  for (const { time } of options.annotations ?? []) {
    const x = plot.valToPos(time, 'x', true);
    drawLine(ctx, x, bbox.top, x, bbox.top + bbox.height);
    const size = 5 * devicePixelRatio;
    ctx.beginPath();
    ctx.moveTo(x - size, bbox.top);
    ctx.lineTo(x + size, bbox.top);
    ctx.lineTo(x, bbox.top + size * 1.4);
    ctx.fill();
  }
  if (options.isIncomplete) {
    ctx.strokeStyle = colours.warn;
    ctx.setLineDash([]);
    ctx.globalAlpha = 0.16;
    for (let x = -bbox.height; x < bbox.width; x += 14 * devicePixelRatio) {
      drawLine(ctx, bbox.left + x, bbox.top + bbox.height, bbox.left + x + bbox.height, bbox.top);
    }
  }
  ctx.restore();
}

function drawLine(ctx: CanvasRenderingContext2D, x1: number, y1: number, x2: number, y2: number): void {
  ctx.beginPath();
  ctx.moveTo(x1, y1);
  ctx.lineTo(x2, y2);
  ctx.stroke();
}
