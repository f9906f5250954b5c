/** What `api/v1/agents` answers. */
type Pairs = Record<string, string>;

interface Agent {
  name: string;
  labels: Pairs;
  tags: Pairs;
  facts: Pairs;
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

interface Config {
  id: string;
  selector: Pairs;
  by: string;
  state: string;
  reason: string | null;
  agents: number;
  running: number;
  failed: number;
}

export interface FleetReport {
  agents: Agent[];
  total: number;
  silent: number;
  configs: Config[];
}

/** A line for each thing that is wrong. */
export function troubles({ problems, refused }: Agent): string {
  return [...problems, ...(refused ? [`Refused ${refused.id}: ${refused.reason}`] : [])].join('\n');
}
