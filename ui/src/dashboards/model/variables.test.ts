/** Tests of how variables are selected, and written into queries, links and text panels. */
import { expect, test, vi } from 'vitest';
import type { VariableJson } from './grafana';
import { resolveLink } from './links';
import { toHtml } from './markup';
import { parametersOfChoice, resolveVariables } from './selection';
import { ALL, interpolate, type Variable, wildcardsOf } from './variables';

const RANGE = { start: 0, end: 60 };
const variable = (selected: string[], json: Partial<VariableJson> = {}, more = {}): Variable => ({
  json: { name: 'v', type: 'query', ...json },
  options: selected,
  selected,
  ...more,
});

test('All is a list while it fits into the query, and otherwise a wildcard', () => {
  const all = (more: object, regex?: string) => ({ v: variable([ALL], { includeAll: true, regex }, more) });
  const values = all({ options: Array.from({ length: 1000 }, (_, number) => `host-${number}`) });
  expect(interpolate('$v', values)).toMatch(/^\(host-0\|.*\|host-999\)$/);
  expect(interpolate('$v ${v:pipe}', values)).toBe('.+ .+');
  expect(wildcardsOf('$v $v', values)).toEqual(['v']);

  expect(interpolate('$v', all({ isTruncated: true }, '/^db-\\d/i'))).toBe('.*(?i:^db-\\\\d).*');
  expect(interpolate('$v', all({ isTruncated: true }, '/(.*):80/'))).toBe('.+');
});

test('values stay text in Markdown, HTML and links', async () => {
  const values = { v: variable(['<b>[a](//b)']) };
  expect(await toHtml('*$v* `$v`', 'markdown', values)).toBe(
    '<p><em>&#60;b&#62;[a](//b)</em> <code>&#60;b&#62;[a](//b)</code></p>\n',
  );
  expect(await toHtml('<a title=$v>', 'html', { v: variable(['a href="b"']) })).toBe(
    '<a title=a&#32;href&#61;&#34;b&#34;>',
  );

  const href = (url: string, selected: string[]) => resolveLink({ url }, { v: variable(selected) })?.href;
  expect(href('https://wiki/$v?q=$v', ['a:1?b#c'])).toBe('https://wiki/a:1%3Fb%23c?q=a%3A1%3Fb%23c');
  expect(href('$v/graph', ['https://a/?b'])).toBe('https://a/?b/graph');
  expect(href('/d/uid?var-host=$v', ['a', 'b'])).toContain('?var-host=a&var-host=b');
  expect(interpolate('$constructor', {})).toBe('$constructor');
});

test('a link keeps a missing value, and a choice reselects the variables that depend on it', async () => {
  const hosts = (url: URL) => (url.searchParams.get('match[]')?.includes('db') ? ['db-1', 'both'] : ['both']);
  vi.stubGlobal('fetch', async (url: URL) => Response.json({ data: hosts(url) }));
  const list = [
    { name: 'job', type: 'custom', query: 'db,web' },
    { name: 'host', type: 'query', query: 'label_values(up{job="$job"}, host)', multi: true },
  ];
  const url = new URLSearchParams('job=db&host=gone&host=db-1&host=both');
  const fromUrl = (name: string) => url.getAll(name);

  const { host } = await resolveVariables(list, RANGE, fromUrl);
  expect(host).toMatchObject({ selected: ['gone', 'db-1', 'both'], missing: ['gone'] });
  expect(await parametersOfChoice(list, RANGE, fromUrl, { name: 'job', selected: ['web'] })).toEqual({
    'var-job': ['web'],
    'var-host': ['both'],
  });
  vi.unstubAllGlobals();
});
