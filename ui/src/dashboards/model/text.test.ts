/** Tests the decoding of saved and pasted text. */
import { expect, test } from 'vitest';
import { decodeText, parseJson } from './text';

const TEXT = '{\n"title": "Köln"}';

function utf16(text: string, isLittleEndian: boolean): Uint8Array {
  const view = new DataView(new ArrayBuffer(2 * text.length));
  for (let at = 0; at < text.length; at++) view.setUint16(2 * at, text.charCodeAt(at), isLittleEndian);
  return new Uint8Array(view.buffer);
}

test('UTF-8 and UTF-16 give the same text, with or without a byte order mark', () => {
  for (const saved of [TEXT, `\ufeff${TEXT}`])
    for (const bytes of [new TextEncoder().encode(saved), utf16(saved, true), utf16(saved, false)])
      expect(decodeText(bytes)).toBe(TEXT);
});

test('another encoding is rejected with the line', () => {
  const latin1 = Uint8Array.from(TEXT, (character) => character.charCodeAt(0));
  expect(() => decodeText(latin1)).toThrow('Invalid UTF-8 in line 2');
});

test('no-break spaces are white space outside strings', () => {
  expect(parseJson('{\u00a0"a\\"":\u00a0"b\u00a0c"}')).toEqual({ 'a"': 'b\u00a0c' });
});
