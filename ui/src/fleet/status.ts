/** Parses the filter of the fleet page, and formats an agent's problems. */
import type { AgentReport } from '#api';

/** Splits a filter such as `db role=replica` into the parameters for labels and for a part of the name. */
export function parseFilter(filter: string): { label: string[]; search?: string } {
  const words = filter.split(/[\s,]+/).filter(Boolean);
  const search = words.filter((word) => !word.includes('=')).join(' ');
  return { label: words.filter((word) => word.includes('=')), search: search || undefined };
}

/** Formats an agent's problems, one on each line. */
export function formatProblems({ problems, refused }: AgentReport): string {
  return [...problems, ...(refused ? [`Rejected ${refused.id}: ${refused.reason}`] : [])].join('\n');
}
