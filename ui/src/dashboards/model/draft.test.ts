/** Tests of undo and redo, and of the duplication of panels. */
import { expect, test } from 'vitest';
import { Draft } from './draft.svelte';
import { withCopy } from './layout';

test('typing is one step, and a change after an undo drops the undone steps', () => {
  const draft = new Draft({ title: 'a' });
  draft.change({ title: 'ab' }, 'title');
  draft.change({ title: 'abc' }, 'title');
  draft.change({ folder: 'f' });
  draft.undo();
  draft.undo();
  expect([draft.dashboard.title, draft.isChanged, draft.canUndo]).toEqual(['a', false, false]);

  draft.redo();
  draft.change({ title: 'd' }, 'title');
  expect([draft.dashboard.folder, draft.canRedo]).toEqual([undefined, false]);
  draft.undo();
  expect(draft.dashboard.title).toBe('abc');
});

test('the copy of a panel stays in its row', () => {
  const panel = { id: 1, gridPos: { x: 0, y: 0, w: 6, h: 4 } };
  const row = { id: 2, type: 'row', gridPos: { x: 0, y: 4, w: 24, h: 1 } };
  const { json } = new Draft({ panels: withCopy([panel, row], panel) });
  expect(json.panels?.map(({ id, gridPos }) => [id, gridPos?.y])).toEqual([
    [1, 0],
    [3, 4],
    [2, 8],
  ]);
});
