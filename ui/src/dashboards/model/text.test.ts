/** Tests the parsing of pasted JSON. */
import { expect, test } from 'vitest';
import { parseJson, parsePanel } from './text';

test('no-break spaces are white space outside strings', () => {
  expect(parseJson('{\u00a0"a\\"":\u00a0"b\u00a0c"}')).toEqual({ 'a"': 'b\u00a0c' });
});

test.each(['{"targets":[null]}', '{"title":5}', '{"targets":[{"expr":5}]}', '{"targets":5}'])(
  'the panel %s is refused',
  (text) => expect(() => parsePanel(text)).toThrow('must be'),
);
