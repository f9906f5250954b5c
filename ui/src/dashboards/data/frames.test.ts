/** Tests of frames, transformations, field configuration and variable interpolation. */
import { expect, it } from 'vitest';
import { displayValue, withConfig } from './fields';
import { framesOfSeries, reduce, tableOfSeries, titleOf } from './frames';
import { graphOf } from './graph';
import { dataLink, resolveLink } from '../model/links';
import { transform } from './transform';
import { filterOptions } from '../model/options';
import { interpolate, type VariableValues } from '../model/variables';

const series = (metric: Record<string, string>, value: string) => ({
  metric,
  value: [1, value] as [number, string],
});

it('merges the tables of several queries, as the node mixin does', () => {
  const size = tableOfSeries(
    [series({ mountpoint: '/' }, '200'), series({ mountpoint: '/boot' }, '10')],
    { refId: 'A' },
    false,
  );
  const free = tableOfSeries(
    [series({ mountpoint: '/' }, '50'), series({ mountpoint: '/boot' }, '9')],
    { refId: 'B' },
    false,
  );
  const group = {
    mountpoint: { operation: 'groupby' },
    'Value #A': { operation: 'aggregate', aggregations: ['lastNotNull'] },
    'Value #B': { operation: 'aggregate', aggregations: ['lastNotNull'] },
  };
  const [frame] = transform(
    [size, free],
    [
      { id: 'groupBy', options: { fields: group } },
      { id: 'merge' },
      {
        id: 'calculateField',
        options: {
          alias: 'Used',
          mode: 'binary',
          binary: { left: 'Value #A (lastNotNull)', operator: '-', right: 'Value #B (lastNotNull)' },
        },
      },
      {
        id: 'organize',
        options: {
          renameByName: { 'Value #A (lastNotNull)': 'Size', mountpoint: 'Mounted on' },
          excludeByName: { 'Value #B (lastNotNull)': true },
        },
      },
      { id: 'sortBy', options: { sort: [{ field: 'Used', desc: true }] } },
    ],
  );
  expect(frame?.fields.map((field) => [titleOf(field), field.values])).toEqual([
    ['Mounted on', ['/', '/boot']],
    ['Size', [200, 10]],
    ['Used', [150, 1]],
  ]);
});

it('joins tables by a field and numbers duplicate field names', () => {
  const tables = ['A', 'B'].map((refId) =>
    tableOfSeries([series({ pod: 'x' }, refId === 'A' ? '1' : '2')], { refId }, false),
  );
  const [frame] = transform(tables, [{ id: 'joinByField', options: { byField: 'pod', mode: 'outer' } }]);
  expect(frame?.fields.map(({ name }) => name)).toEqual(['pod', 'Time 1', 'Value #A', 'Time 2', 'Value #B']);
});

it('applies units, thresholds and overrides to fields', () => {
  const frames = framesOfSeries([series({ job: 'a' }, '0.95'), series({ job: 'b' }, '1')], {
    refId: 'A',
    legendFormat: '{{job}}',
  });
  const steps = [
    { color: 'green', value: null },
    { color: '#ff0000', value: 0.9 },
  ];
  const mappings = [{ type: 'value', options: { '1': { text: 'full' } } }];
  const overrides = [
    { matcher: { id: 'byName', options: 'b' }, properties: [{ id: 'mappings', value: mappings }] },
  ];
  const [a, b] = withConfig(frames, {
    defaults: { unit: 'percentunit', decimals: 0, thresholds: { mode: 'absolute', steps } },
    overrides,
  }).map(({ fields }) => fields[1]!);
  expect(displayValue(0.95, a!)).toEqual({ text: '95 %', colour: '#ff0000' });
  expect(displayValue(1, b!).text).toBe('full');
  expect(displayValue(null, a!).text).toBe('–');
});

it('reduces values', () => {
  const values = [1, null, 4, NaN, 2, null];
  const results = ['lastNotNull', 'max', 'sum', 'mean', 'count', 'range', 'p50'].map((name) =>
    reduce(values, name),
  );
  expect(results).toEqual([2, 4, 7, 7 / 3, 6, 3, 2]);
});

it('interpolates variables in the requested format', () => {
  const variable = (name: string, selected: string[], extra = {}) => ({
    json: { name, type: 'query', ...extra },
    options: ['a.b', 'c'],
    selected,
  });
  const values: VariableValues = {
    job: variable('job', ['a.b']),
    pod: variable('pod', ['$__all'], { multi: true, includeAll: true }),
    all: variable('all', ['$__all'], { includeAll: true, allValue: '.*' }),
  };
  expect(interpolate('x{job="$job",pod=~"$pod",z=~"${all}"}[$__rate_interval] [[job]] $other', values)).toBe(
    'x{job="a.b",pod=~"(a\\\\.b|c)",z=~".*"}[$__rate_interval] a.b $other',
  );
  expect(interpolate('${pod:csv} ${pod:pipe} ${job:regex}', values)).toBe('a.b,c a.b|c a\\.b');
});

it('filters variable options by a regular expression', () => {
  expect(filterOptions(['x{instance="a:1"} 1', 'x{instance="b:1"} 1'], '/instance="(.*?)"/')).toEqual([
    'a:1',
    'b:1',
  ]);
  expect(filterOptions(['sda', 'sda1'], 'sd[a-z]')).toEqual(['sda']);
});

it('maps values by regular expressions, and keeps the format if a mapping has only a colour', () => {
  const mappings = [
    { type: 'regex', options: { pattern: '(.*):\\d+', result: { text: '$1' } } },
    { type: 'range', options: { from: 1000, result: { color: '#123456' } } },
  ];
  const table = tableOfSeries([series({ instance: 'db:9100' }, '2048')], {}, true);
  const [, instance, value] = withConfig([table], { defaults: { unit: 'bytes', mappings } })[0]!.fields;
  expect([displayValue('db:9100', instance!).text, displayValue(2048, value!)]).toEqual([
    'db',
    { text: '2 KiB', colour: '#123456' },
  ]);
});

it('gives a second unit its own axis, aligns different steps, and keeps gaps', () => {
  const frames = (name: string, step: number, times: number[]) =>
    framesOfSeries(
      [{ metric: {}, values: times.map((time) => [time, String(time)]) }],
      { legendFormat: name },
      step,
    );
  const overrides = [
    {
      matcher: { id: 'byName', options: 'b' },
      properties: [
        { id: 'unit', value: 'percent' },
        { id: 'max', value: 100 },
      ],
    },
  ];
  const configured = withConfig([...frames('a', 10, [0, 10, 20, 60]), ...frames('b', 20, [0, 20])], {
    defaults: { unit: 'bytes' },
    overrides,
  });
  const { data, options, legend } = graphOf(configured, {
    options: { legend: { placement: 'right', calcs: ['max'] } },
  });
  expect([data.times, ...data.columns.map(({ values }) => values)]).toEqual([
    [0, 10, 20, 30, 60],
    [0, 10, 20, null, 60],
    [0, 10, 20, null, null],
  ]);
  expect(options).toMatchObject({ unit: 'bytes', max: undefined, right: { unit: 'percent', max: 100 } });
  expect(legend).toMatchObject({ isRight: true, summaries: [{ title: 'Max', values: [60, 20] }] });
});

it('resolves links to dashboards and web pages, and no others', () => {
  const values: VariableValues = {
    job: { json: { name: 'job', type: 'query' }, options: [], selected: ['a b'] },
  };
  const frame = withConfig([tableOfSeries([series({ pod: 'x&y' }, '1')], {}, true)], {
    defaults: { links: [{ url: '/d/pods/name?var-job=$job&var-pod=${__data.fields.pod}&cell=${__cell_1}' }] },
  })[0]!;
  expect(dataLink(frame.fields[2]!, 1, values, { frame, index: 0 })?.href).toBe(
    '#/dashboards/pods?var-job=a%20b&var-pod=x%26y&cell=x%26y',
  );
  expect(resolveLink({ url: 'https://example.com/', includeVars: true }, values)?.href).toBe(
    'https://example.com/?var-job=a%20b',
  );
  expect(resolveLink({ url: 'javascript:alert(1)' }, values)).toBeUndefined();
});
