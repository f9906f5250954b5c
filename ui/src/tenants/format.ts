/** Formats the counts and times in the tables of the Tenants page. */
import { ago } from '../time.svelte';

export const formatCount = (count: number, noun: string): string =>
  `${count.toLocaleString('en')} ${noun}${count === 1 ? '' : 's'}`;

/** Such as `5m ago`, for a time in Unix milliseconds. */
export function timeAgo(ms: number): string {
  const elapsed = ago(ms / 1000);
  return elapsed === 'now' ? 'just now' : `${elapsed} ago`;
}
