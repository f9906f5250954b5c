/** Reads the text that users save or paste, by the same rules as the server. */

function detectEncoding([a, b, c, d]: Uint8Array): string {
  if ((a === 0xff && b === 0xfe) || (a && b === 0 && c && d === 0)) return 'utf-16le';
  if ((a === 0xfe && b === 0xff) || (a === 0 && b && c === 0 && d)) return 'utf-16be';
  return 'utf-8';
}

/** Decodes UTF-8 or UTF-16, with or without a byte order mark. Throws for any other encoding. */
export function decodeText(bytes: Uint8Array): string {
  const encoding = detectEncoding(bytes);
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch {
    const text = new TextDecoder(encoding).decode(bytes);
    const line = text.slice(0, text.indexOf('\ufffd')).split('\n').length;
    throw new Error(`Invalid ${encoding.toUpperCase()} in line ${line}: save the file as UTF-8.`);
  }
}

/** Parses JSON in which no-break spaces, as copied from web pages, may separate the tokens. */
export function parseJson(text: string): unknown {
  const stringOrSpace = /("(?:[^"\\\n]+|\\.)*"?)|[\u00a0\u2007\u202f\ufeff]/g;
  return JSON.parse(text.replace(stringOrSpace, (_, string?: string) => string ?? ' '));
}
