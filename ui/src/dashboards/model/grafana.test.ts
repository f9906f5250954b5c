/**
 * Tests of dashboard parsing, the compatibility check and the layout, with built-in and popular dashboards.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { allPanels, isKnownType, kindOf, type PanelJson, parseDashboard } from './grafana';
import { arrange, COLUMNS, layout } from './layout';
import { migratePanel } from './legacy';
import { checkCompatibility } from './compatibility';
import { parseVariableQuery } from './variables';

const CONFORMANCE_DIR = join(import.meta.dirname, '../../../../../shared/grafana/dashboards');
const BUILT_IN_DIR = join(import.meta.dirname, '../../../../deploy/dashboards');

const files = (directory: string) =>
  readdirSync(directory).map((name) => [name, readFileSync(join(directory, name), 'utf8')] as const);

function expectSupportedOrReported(text: string) {
  const dashboard = parseDashboard(text);
  const reported = new Set(checkCompatibility(dashboard).map(({ location }) => location));
  for (const panel of allPanels(dashboard)) {
    expect(isKnownType(panel) || reported.has(panel.title ?? ''), panel.title).toBe(true);
    expect(kindOf(panel)).not.toBe('unknown');
  }
  for (const variable of dashboard.templating?.list ?? []) {
    const { query } = variable;
    const queryText =
      typeof query === 'string' ? query : ((query as { query?: string } | undefined)?.query ?? '');
    if (variable.type === 'query') expect(parseVariableQuery(queryText)?.kind, queryText).toBeTruthy();
  }
  const panels = (dashboard.panels ?? []).map(migratePanel);
  const keys = layout(panels, {}, new Set()).map(({ key }) => key);
  expect(new Set(keys).size).toBe(keys.length);
}

describe('dashboards', () => {
  for (const [name, text] of files(BUILT_IN_DIR)) {
    it(`support or report every panel of ${name}`, () => expectSupportedOrReported(text));
  }

  // `make test` skips this test by its name if the conformance cases are missing.
  it('conformance: support or report every panel of popular dashboards', () => {
    const dashboards = files(CONFORMANCE_DIR);
    for (const [, text] of dashboards) expectSupportedOrReported(text);
    expect(dashboards.length).toBeGreaterThanOrEqual(8);
  });

  it('report unsupported features', () => {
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
    const issues = checkCompatibility(parseDashboard(JSON.stringify({ title: 't', panels })));
    expect(issues.map(({ location }) => location)).toEqual([
      'Graph of nodes',
      'Map',
      'Logs',
      'Table',
      'Unit',
    ]);
    expect(issues.map(({ message }) => message).join()).toMatch(
      /nodeGraph.*geomap.*loki.*regression.*parsecs/,
    );
  });

  it('convert legacy rows to a grid', () => {
    const graph = {
      type: 'graph',
      span: 6,
      targets: [{ expr: 'up' }],
      yaxes: [{ format: 'bytes' }, {}],
      stack: true,
    };
    const dashboard = parseDashboard(
      JSON.stringify({ title: 't', rows: [{ title: 'r', showTitle: true, panels: [graph, graph, graph] }] }),
    );
    expect(dashboard.panels?.map(({ gridPos }) => gridPos)).toEqual([
      { x: 0, y: 0, w: 24, h: 1 },
      { x: 0, y: 1, w: 12, h: 7 },
      { x: 12, y: 1, w: 12, h: 7 },
      { x: 0, y: 8, w: 12, h: 7 },
    ]);
    const [, first] = dashboard.panels ?? [];
    expect(migratePanel(first!).fieldConfig?.defaults).toMatchObject({
      unit: 'bytes',
      custom: { stacking: { mode: 'normal' } },
    });
  });

  it('migrate legacy singlestat and table panels', () => {
    const stat = {
      type: 'singlestat',
      format: 's',
      valueMaps: [{ op: '=', value: 'null', text: 'N/A' }],
      thresholds: '1,2',
      colors: ['green', 'orange', 'red'],
    };
    const config = migratePanel(stat as PanelJson).fieldConfig?.defaults;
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
    const overrides = migratePanel({ type: 'table', styles }).fieldConfig?.overrides;
    expect(overrides?.map(({ matcher }) => matcher.id)).toEqual(['byName', 'byRegexp']);
  });

  it('drop saved copies of repeated panels', () => {
    const panels = [
      { type: 'graph', repeat: 'host', id: 1 },
      { type: 'graph', repeatPanelId: 1, id: 2 },
    ];
    expect(parseDashboard(JSON.stringify({ title: 't', panels })).panels).toHaveLength(1);
  });

  it('are parsed from the v2 resource schema', () => {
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
    const dashboard = parseDashboard(
      JSON.stringify({
        apiVersion: 'dashboard.grafana.app/v2',
        kind: 'Dashboard',
        metadata: { name: 'x' },
        spec,
      }),
    );
    expect(dashboard.panels).toMatchObject([
      { type: 'stat', title: 'Up', gridPos: { x: 6, y: 2, w: 6, h: 4 }, targets: [{ expr: 'up' }] },
    ]);
    expect(checkCompatibility(dashboard)).toEqual([]);
  });

  it('are rejected with a reason if they are invalid', () => {
    expect(() => parseDashboard('{')).toThrow(/Invalid JSON/);
    expect(() => parseDashboard('{"a": 1}')).toThrow(/Not a Grafana dashboard/);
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
