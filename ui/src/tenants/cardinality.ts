/** Builds the queries that the Cardinality tab links to. */

const PLAIN_NAME = /^[a-zA-Z_]\w*$/;

/** The query that counts a metric's series by a label. Names can contain any character, so they are quoted. */
export function countBy(metric: string, label: string): string {
  const name = PLAIN_NAME.test(label) ? label : JSON.stringify(label);
  return `count by (${name}) ({__name__=${JSON.stringify(metric)}})`;
}
