/** Parses label pairs from user input, such as `severity=critical team="data base"`. */
export function parseLabelPairs(text: string): Record<string, string> {
  const pairs = text.matchAll(/([\w.]+)\s*=\s*(?:"([^"]*)"|([^\s,]*))/g);
  return Object.fromEntries([...pairs].map(([, name, quoted, plain]) => [name, quoted ?? plain ?? '']));
}
