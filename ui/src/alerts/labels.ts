/** Labels as people type them: `severity=critical team="data base"`. */
export function pairsIn(text: string): Record<string, string> {
  const pairs = text.matchAll(/([\w.]+)\s*=\s*(?:"([^"]*)"|([^\s,]*))/g);
  return Object.fromEntries([...pairs].map(([, name, quoted, plain]) => [name, quoted ?? plain ?? '']));
}
