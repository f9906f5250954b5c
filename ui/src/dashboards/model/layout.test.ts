/** Tests of the dashboard grid. */
import { describe, expect, it } from 'vitest';
import { arrange, COLUMNS, expandRows, layout, nestCollapsedRows, withPanel } from './layout';

it('closes gaps and separates overlapping panels', () => {
  const panels = [
    { gridPos: { x: 0, y: 0, w: 12, h: 3 } },
    { gridPos: { x: 0, y: 7, w: 24, h: 5 } },
    { gridPos: { x: 6, y: 8, w: 6, h: 5 } },
  ];
  expect(layout(panels, {}, null).map(({ position }) => position.y)).toEqual([0, 3, 8]);
});

describe('rows', () => {
  const at = (id: number, y: number, h = 8) => ({ id, gridPos: { x: 0, y, w: 24, h } });
  const saved = [
    { ...at(1, 0, 1), type: 'row', collapsed: true, panels: [at(2, 40)] },
    { ...at(3, 1, 1), type: 'row' },
    at(4, 2),
  ];

  it('hide their panels while they are collapsed', () => {
    const shown = (toggled: Set<string> | null) =>
      layout(saved, {}, toggled).map(({ panel, position }) => [panel.id, position.y]);
    expect(shown(new Set())).toEqual([
      [1, 0],
      [3, 1],
      [4, 2],
    ]);
    expect(shown(null)).toEqual([
      [1, 0],
      [2, 1],
      [3, 9],
      [4, 10],
    ]);
  });

  it('keep their panels through an edit', () => {
    const edited = nestCollapsedRows(withPanel(expandRows(saved), { type: 'stat' }));
    expect(edited.map(({ id, panels }) => [id, panels?.map(({ id }) => id)])).toEqual([
      [1, [2]],
      [3, []],
      [4, undefined],
      [5, undefined],
    ]);
  });
});

describe('panels', () => {
  it('never overlap after random moves', () => {
    let seed = 7;
    const random = (below: number) => {
      seed = (seed * 48_271) % 2_147_483_647;
      return seed % below;
    };
    let positions = Array.from({ length: 9 }, (_, index) => ({
      x: (index % 3) * 8,
      y: Math.floor(index / 3) * 8,
      w: 8,
      h: 8,
    }));
    for (let step = 0; step < 500; step += 1) {
      const moved = random(positions.length);
      positions = arrange(positions, moved, {
        x: random(30) - 3,
        y: random(40) - 3,
        w: random(28),
        h: random(14),
      });
      const cells = new Set<string>();
      for (const { x, y, w, h } of positions) {
        expect(x >= 0 && y >= 0 && x + w <= COLUMNS && w > 0 && h > 0).toBe(true);
        for (let cell = 0; cell < w * h; cell += 1)
          cells.add(`${x + (cell % w)},${y + Math.floor(cell / w)}`);
      }
      expect(cells.size).toBe(positions.reduce((sum, { w, h }) => sum + w * h, 0));
    }
  });
});
