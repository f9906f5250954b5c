/** Response types of the cluster status API. */

export interface Member {
  id: string;
  zone: string;
  cell: number | null;
  state: 'alive' | 'suspect' | 'down' | 'unknown';
  shardsOwned: number;
  shardsComing: number;
  shardsLeaving: number;
  standing: 'active' | 'draining' | 'stranger' | 'frontend';
  since: string | null;
  version: string | null;
  httpAddress: string | null;
  problems: string[];
}

export interface RingStatus {
  replicationFactor: number;
  shards: number;
  /** `from` is null until all nodes query the added shards. */
  shardGenerations?: { shardsBefore: number; shards: number; from: string | null }[];
  underReplicatedShards: number;
  shardsWithoutQuorum: number;
  movesUnderWay: number;
  movesPlanned: number | null;
  isPaused: boolean;
  leader: string | null;
  cells: number;
  possibleCells: number;
  members: Member[];
}

export interface Shard {
  shard: number;
  slots: string[];
  moving: {
    slot: number;
    to: string;
    step: string;
    progress: { seconds: number; bytes: number; windowsDone: number; windowsTotal: number } | null;
  } | null;
}

/** A time range in which one replica of a shard may lack samples. */
export interface MissingRange {
  shard: number;
  node: string;
  startMs: number | null;
  endMs: number | null;
  cause: string;
  state: 'fetching' | 'waiting' | 'no_source';
  reason: string | null;
  windowsLeft: number | null;
}

export interface MovePlan {
  moves: { shard: number; slot: number; from: string; to: string }[];
  bytes: number;
  seconds: number | null;
  risks: string[];
  losses: string[];
}

export interface RingChange {
  at: string;
  version: number;
  what: string;
}

export interface ArchiveNode {
  node: string;
  error: string | null;
  pending?: { isLoss: boolean }[];
  restore: { isRunning: boolean; objects: number; done: number; error: string | null } | null;
}

/** This region's side of a tenant's replication. */
export interface ReplicatedTenant {
  tenant: string;
  role: 'primary' | 'standby' | 'promoting';
  peer: string;
  home: string;
  lagSeconds: number;
  isFirstCopy: boolean;
  isReturning: boolean;
  problem: string | null;
  peerTenant: string | null;
  verification: Verification | null;
  differences: string[];
}

/** The comparison of a tenant's two copies. */
export interface Verification {
  fromMs: number | null;
  untilMs: number | null;
  lastBeganMs: number | null;
  isRunning: boolean;
  repairedSeries: number;
  problem: string | null;
}

export interface RegionsStatus {
  name: string | null;
  regions: {
    name: string;
    urls: string[];
    version: string | null;
    roundTripSeconds: number | null;
    error: string | null;
  }[];
  tenants: ReplicatedTenant[];
  problems: string[];
}

/** The plan of a failover or failback. */
export interface PromotionPlan {
  region: string;
  replication: ReplicatedTenant;
  risks: string[];
}
