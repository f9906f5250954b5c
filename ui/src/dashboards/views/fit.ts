/** Fits values into the space of a panel. */

let context: CanvasRenderingContext2D | null | undefined;

/** Returns the width of a bold text as a multiple of its font size. */
export function textWidth(text: string): number {
  context ??= document.createElement('canvas').getContext('2d');
  if (!context) return text.length * 0.7;
  context.font = `700 100px ${getComputedStyle(document.body).fontFamily}`;
  return Math.max(1, context.measureText(text).width / 100);
}

/** Returns the number of columns with which tiles of the shape `aspect` (width by height) are the largest. */
export function bestColumns(count: number, width: number, height: number, aspect: number): number {
  const size = (columns: number) => Math.min(width / columns / aspect, height / Math.ceil(count / columns));
  return Array.from({ length: count }, (_, index) => index + 1).reduce(
    (best, next) => (size(next) > size(best) ? next : best),
    1,
  );
}
