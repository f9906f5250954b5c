/** Formats queries with the server's formatter. */
import { post } from '../api/client';

/** The formatter does not know variables, so unusual durations stand in for them. */
export async function formatQuery(query: string): Promise<string> {
  const variables: string[] = [];
  const plain = query.replace(/\$__\w+|\$\{__\w+\}/g, (variable) => `999d${variables.push(variable)}ms`);

  const { data } = await post<string>('api/v1/format_query', { query: plain });
  return data.replace(/999d(\d+)ms/g, (text, number: string) => variables[Number(number) - 1] ?? text);
}
