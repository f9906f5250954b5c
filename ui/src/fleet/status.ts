/** Response types of `api/v1/agents`. */
type StringMap = Record<string, string>;

interface Agent {
  name: string;
  labels: StringMap;
  tags: StringMap;
  facts: StringMap;
  lastSeenMs: number;
  isSilent: boolean;
  clockOffsetMs: number;
  targetsUp: number;
  targetsDown: number;
  waitingSamples: number;
  problems: string[];
  running: string | null;
  isOnProbation: boolean;
  refused: { id: string; reason: string } | null;
}

interface RemoteConfig {
  id: string;
  selector: StringMap;
  by: string;
  state: string;
  reason: string | null;
  agents: number;
  running: number;
  failed: number;
}

export interface FleetStatus {
  agents: Agent[];
  total: number;
  silent: number;
  configs: RemoteConfig[];
  /** The cursor of the next page, if there is one. */
  next?: string;
}

/** Splits a filter such as `db role=replica` into the parameters for labels and for a part of the name. */
export function parseFilter(filter: string): { label: string[]; search?: string } {
  const words = filter.split(/[\s,]+/).filter(Boolean);
  const search = words.filter((word) => !word.includes('=')).join(' ');
  return { label: words.filter((word) => word.includes('=')), search: search || undefined };
}

/** Formats an agent's problems, one on each line. */
export function formatProblems({ problems, refused }: Agent): string {
  return [...problems, ...(refused ? [`Rejected ${refused.id}: ${refused.reason}`] : [])].join('\n');
}
