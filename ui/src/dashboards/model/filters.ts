/** Ad hoc filters: label matchers that are added to every selector of a dashboard's queries. */

export interface Filter {
  key: string;
  operator: string;
  value: string;
}

export const OPERATORS = ['=', '!=', '=~', '!~'];

/** Encodes a filter for the URL, as Grafana does. */
export const encodeFilter = ({ key, operator, value }: Filter): string =>
  `${key}|${operator}|${value.replaceAll('|', '__gfp__')}`;

/** Decodes the valid filters. */
export function decodeFilters(texts: string[]): Filter[] {
  return texts.flatMap((text) => {
    const [key = '', operator = '', ...value] = text.split('|');
    return key && OPERATORS.includes(operator)
      ? [{ key, operator, value: value.join('|').replaceAll('__gfp__', '|') }]
      : [];
  });
}

export async function applyFilters(query: string, filters: Filter[]): Promise<string> {
  if (!filters.length) return query;
  const name = (key: string) => (/^[a-zA-Z_]\w*$/.test(key) ? key : JSON.stringify(key));
  const matchers = filters.map(
    ({ key, operator, value }) => `${name(key)}${operator}${JSON.stringify(value)}`,
  );
  return (await import('../../explore/syntax')).addMatchers(query, matchers.join(', '));
}
