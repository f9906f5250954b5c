/** Parses JSON in which no-break spaces, as copied from web pages, may separate the tokens. */
export function parseJson(text: string): unknown {
  const stringOrSpace = /("(?:[^"\\\n]+|\\.)*"?)|[\u00a0\u2007\u202f\ufeff]/g;
  return JSON.parse(text.replace(stringOrSpace, (_, string?: string) => string ?? ' '));
}
