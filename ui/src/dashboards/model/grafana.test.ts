/** Saturn's own dashboards, and popular ones from the conformance cases, are read and reported. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { allPanels, isKnownType, kindOf, type PanelJson, parseBoard } from './grafana';
import { arrange, COLUMNS, layout } from './layout';
import { modernised } from './legacy';
import { report } from './compatibility';
import { readQuery } from './variables';

const SHARED = join(import.meta.dirname, '../../../../../shared/grafana/dashboards');
const SHIPPED = join(import.meta.dirname, '../../../../deploy/dashboards');

const files = (folder: string) =>
  readdirSync(folder).map((name) => [name, readFileSync(join(folder, name), 'utf8')] as const);

function expectDrawnOrNamed(text: string) {
  const board = parseBoard(text);
  const named = new Set(report(board).map(({ where }) => where));
  for (const panel of allPanels(board)) {
    expect(isKnownType(panel) || named.has(panel.title ?? ''), panel.title).toBe(true);
    expect(kindOf(panel)).not.toBe('unknown');
  }
  for (const variable of board.templating?.list ?? []) {
    const { query } = variable;
    const asked =
      typeof query === 'string' ? query : ((query as { query?: string } | undefined)?.query ?? '');
    if (variable.type === 'query') expect(readQuery(asked)?.kind, asked).toBeTruthy();
  }
  const panels = (board.panels ?? []).map(modernised);
  const keys = layout(panels, {}, new Set()).map(({ key }) => key);
  expect(new Set(keys).size).toBe(keys.length);
}

describe('dashboards', () => {
  for (const [name, text] of files(SHIPPED)) {
    it(`draw each panel of ${name}, or name it`, () => expectDrawnOrNamed(text));
  }

  // `make test` skips it by its name if the cases are missing.
  it('conformance: draw each panel of popular dashboards, or name it', () => {
    const boards = files(SHARED);
    for (const [, text] of boards) expectDrawnOrNamed(text);
    expect(boards.length).toBeGreaterThanOrEqual(8);
  });

  it('name what they do not understand', () => {
    const panels = [
      { type: 'nodeGraph', title: 'Graph of nodes', targets: [] },
      { type: 'geomap', title: 'Map', targets: [{ refId: 'A', expr: 'up' }] },
      {
        type: 'timeseries',
        title: 'Logs',
        targets: [{ refId: 'A', expr: '{}', datasource: { type: 'loki', uid: 'x' } }],
      },
      {
        type: 'table',
        title: 'Table',
        targets: [{ expr: 'up' }],
        transformations: [{ id: 'regression', options: {} }],
      },
      {
        type: 'stat',
        title: 'Unit',
        targets: [{ expr: 'up' }],
        fieldConfig: { defaults: { unit: 'parsecs' } },
      },
    ];
    const findings = report(parseBoard(JSON.stringify({ title: 't', panels })));
    expect(findings.map(({ where }) => where)).toEqual(['Graph of nodes', 'Map', 'Logs', 'Table', 'Unit']);
    expect(findings.map(({ what }) => what).join()).toMatch(/nodeGraph.*geomap.*loki.*regression.*parsecs/);
  });

  it('have rows, in old versions', () => {
    const graph = {
      type: 'graph',
      span: 6,
      targets: [{ expr: 'up' }],
      yaxes: [{ format: 'bytes' }, {}],
      stack: true,
    };
    const board = parseBoard(
      JSON.stringify({ title: 't', rows: [{ title: 'r', showTitle: true, panels: [graph, graph, graph] }] }),
    );
    expect(board.panels?.map(({ gridPos }) => gridPos)).toEqual([
      { x: 0, y: 0, w: 24, h: 1 },
      { x: 0, y: 1, w: 12, h: 7 },
      { x: 12, y: 1, w: 12, h: 7 },
      { x: 0, y: 8, w: 12, h: 7 },
    ]);
    const [, first] = board.panels ?? [];
    expect(modernised(first!).fieldConfig?.defaults).toMatchObject({
      unit: 'bytes',
      custom: { stacking: { mode: 'normal' } },
    });
  });

  it('had other words for single values and tables', () => {
    const stat = {
      type: 'singlestat',
      format: 's',
      valueMaps: [{ op: '=', value: 'null', text: 'N/A' }],
      thresholds: '1,2',
      colors: ['green', 'orange', 'red'],
    };
    const config = modernised(stat as PanelJson).fieldConfig?.defaults;
    expect(config).toMatchObject({
      unit: 's',
      mappings: [{ type: 'value', options: { null: { text: 'N/A' } } }],
    });
    expect(config?.thresholds).toMatchObject({
      steps: [{ value: null }, { value: 1 }, { value: 2, color: 'red' }],
    });
    const styles = [
      { pattern: 'Time', type: 'hidden' },
      { pattern: '/Value/', type: 'number', unit: 'bytes', alias: 'Size' },
    ];
    const overrides = modernised({ type: 'table', styles }).fieldConfig?.overrides;
    expect(overrides?.map(({ matcher }) => matcher.id)).toEqual(['byName', 'byRegexp']);
  });

  it('lose the copies that Grafana has made', () => {
    const panels = [
      { type: 'graph', repeat: 'host', id: 1 },
      { type: 'graph', repeatPanelId: 1, id: 2 },
    ];
    expect(parseBoard(JSON.stringify({ title: 't', panels })).panels).toHaveLength(1);
  });

  it('can be resources, in new versions', () => {
    const query = {
      kind: 'PanelQuery',
      spec: { refId: 'A', query: { kind: 'DataQuery', group: 'prometheus', spec: { expr: 'up' } } },
    };
    const panel = {
      kind: 'Panel',
      spec: {
        title: 'Up',
        vizConfig: {
          kind: 'VizConfig',
          group: 'stat',
          spec: { options: {}, fieldConfig: { defaults: { unit: 'short' } } },
        },
        data: { kind: 'QueryGroup', spec: { queries: [query], transformations: [] } },
      },
    };
    const item = {
      kind: 'GridLayoutItem',
      spec: { x: 6, y: 2, width: 6, height: 4, element: { kind: 'ElementReference', name: 'panel-1' } },
    };
    const spec = {
      title: 'New',
      elements: { 'panel-1': panel },
      layout: { kind: 'GridLayout', spec: { items: [item] } },
      variables: [],
    };
    const board = parseBoard(
      JSON.stringify({
        apiVersion: 'dashboard.grafana.app/v2',
        kind: 'Dashboard',
        metadata: { name: 'x' },
        spec,
      }),
    );
    expect(board.panels).toMatchObject([
      { type: 'stat', title: 'Up', gridPos: { x: 6, y: 2, w: 6, h: 4 }, targets: [{ expr: 'up' }] },
    ]);
    expect(report(board)).toEqual([]);
  });

  it('are refused with a reason if they are none', () => {
    expect(() => parseBoard('{')).toThrow(/no JSON/);
    expect(() => parseBoard('{"a": 1}')).toThrow(/no dashboard/);
  });
});

describe('panels', () => {
  it('never cover each other, however they are moved', () => {
    let seed = 7;
    const random = (below: number) => {
      seed = (seed * 48_271) % 2_147_483_647;
      return seed % below;
    };
    let places = Array.from({ length: 9 }, (_, index) => ({
      x: (index % 3) * 8,
      y: Math.floor(index / 3) * 8,
      w: 8,
      h: 8,
    }));
    for (let step = 0; step < 500; step += 1) {
      const moved = random(places.length);
      places = arrange(places, moved, { x: random(30) - 3, y: random(40) - 3, w: random(28), h: random(14) });
      const cells = new Set<string>();
      for (const { x, y, w, h } of places) {
        expect(x >= 0 && y >= 0 && x + w <= COLUMNS && w > 0 && h > 0).toBe(true);
        for (let cell = 0; cell < w * h; cell += 1)
          cells.add(`${x + (cell % w)},${y + Math.floor(cell / w)}`);
      }
      expect(cells.size).toBe(places.reduce((sum, { w, h }) => sum + w * h, 0));
    }
  });
});
