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
}

/** Formats an agent's problems, one on each line. */
export function formatProblems({ problems, refused }: Agent): string {
  return [...problems, ...(refused ? [`Rejected ${refused.id}: ${refused.reason}`] : [])].join('\n');
}
