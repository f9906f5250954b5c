//! A node's reports for its operator: the JSON of `/api/v1/status/ring`, `/api/v1/status/node` and
//! `/api/v1/admin/tenants/NAME/shards`, which `saturnctl` reads.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The ring as one node sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RingReport {
    /// The cluster's UUID; `None` while it is not formed.
    pub cluster: Option<String>,
    /// Version of the placement, 0 while the cluster is not formed.
    pub placement_version: u64,
    /// Copies of each sample.
    pub replication_factor: u8,
    /// Number of virtual shards.
    pub shards: u16,
    /// Shards of which at least one replica is not alive.
    pub under_replicated_shards: usize,
    /// Shards without a live quorum: they accept no writes and are missing in answers.
    pub shards_without_quorum: usize,
    /// Shards with a slot that is moving to another node.
    pub moves_under_way: usize,
    /// Further moves that the member list requires; `None` if its requirements cannot be met.
    pub moves_planned: Option<usize>,
    /// Whether the operator has paused rebalancing.
    pub is_paused: bool,
    /// The leader of the member list, which starts moves; `None` if the asked node is no metadata voter, or does
    /// not know.
    pub leader: Option<String>,
    /// The metadata voters, by id; both the old and the new ones during a change. Empty if the asked node is not
    /// one of them.
    #[serde(default, alias = "council")]
    pub metadata_voters: Vec<String>,
    /// All nodes in the placement or known to gossip, by id.
    pub members: Vec<MemberReport>,
}

/// One member of the ring.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberReport {
    /// Its name.
    pub id: String,
    /// Where it stands.
    pub zone: String,
    /// `alive`, `suspect`, `down`, or `unknown` if gossip has not reported it since this node started.
    pub state: String,
    /// In how many shards it holds a slot.
    pub shards_owned: usize,
    /// How many shards are on their way to it.
    pub shards_coming: usize,
    /// How many shards are on their way from it.
    pub shards_leaving: usize,
    /// `active`, `draining`, or `stranger` if it is no member.
    pub standing: String,
    /// Its share of data relative to the others of its zone; 0 for strangers.
    pub weight: u32,
    /// When its state last changed, in RFC 3339; `None` if gossip has not reported it.
    pub since: Option<String>,
    /// The life of its data directory.
    pub generation: String,
    /// Of its program; `None` if it has not said so.
    #[serde(default)]
    pub version: Option<String>,
    /// Addresses; `None` if it was not heard of.
    pub http_address: Option<String>,
    /// See `http_address`.
    pub grpc_address: Option<String>,
    /// See `http_address`.
    pub gossip_address: Option<String>,
    /// Its problems, as far as the asked node knows.
    #[serde(default)]
    pub problems: Vec<String>,
}

/// What became of settings that a node read again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReloadReport {
    /// Settings that have changed and are in force, by flag.
    pub applied: Vec<String>,
    /// Settings that have changed and count after a restart.
    pub needs_restart: Vec<String>,
}

/// How one node is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeReport {
    /// Its name.
    pub id: String,
    /// Where it stands.
    pub zone: String,
    /// Version of its program.
    pub version: String,
    /// Whether it can serve.
    pub ready: bool,
    /// Its clock, milliseconds since the Unix epoch.
    pub unix_ms: i64,
    /// How long a small write with fdatasync to its data directory took just now, in milliseconds;
    /// `None` if it failed.
    pub fsync_ms: Option<f64>,
    /// Series in its index.
    pub series: u64,
    /// Samples in memory, not yet flushed to chunks.
    pub head_samples: u64,
    /// Bytes of write-ahead log.
    pub wal_bytes: u64,
    /// Bytes of its data directory.
    pub disk_bytes: u64,
    /// When the TLS certificate of its HTTP API ends, in Unix seconds.
    #[serde(default)]
    pub web_certificate_expires: Option<i64>,
    /// The same of its certificate for other nodes.
    #[serde(default)]
    pub node_certificate_expires: Option<i64>,
    /// Why its storage takes no writes, if so.
    #[serde(default)]
    pub storage_problem: Option<String>,
    /// The size of an unconfirmed jump of its clock.
    #[serde(default)]
    pub clock_jump_ms: Option<i64>,
    /// Since when it may miss writes that the others have, in RFC 3339.
    #[serde(default)]
    pub behind_since: Option<String>,
    /// Shards that are not read from this node until its disk is repaired from the others.
    #[serde(default, alias = "lackingShards")]
    pub lost_shards: usize,
    /// Members that are alive according to gossip but do not answer this node: since when, and why.
    #[serde(default)]
    pub unreachable: BTreeMap<String, String>,
    /// The recent share of TCP segments that its host had to send again, if it is large.
    #[serde(default)]
    pub resent_segments_ratio: Option<f64>,
}

/// The settings of a tenant, or the defaults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TenantReport {
    /// Its name; `None`: all others.
    pub tenant: Option<String>,
    /// Each once.
    pub settings: Vec<TenantSettingReport>,
}

/// A setting of a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TenantSettingReport {
    /// What it is called.
    pub name: String,
    /// Its value as operators write it.
    pub value: String,
    /// The origin of the value: `tenant`, `all tenants` or `built in`.
    pub origin: String,
    /// What it does.
    pub help: String,
}

/// An API key, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeyReport {
    /// What changes name it by.
    pub id: String,
    /// What it is for.
    pub name: String,
    /// What it allows: `read`, `write`, `rules`, `admin`.
    pub scopes: Vec<String>,
    /// For which tenants; `None`: for all.
    pub tenants: Option<Vec<String>>,
    /// When it was created, in RFC 3339.
    pub created: String,
    /// When it ends by itself.
    pub expires: Option<String>,
    /// When the asked node saw it last, since it started.
    pub last_used: Option<String>,
    /// Its settings by name, as operators write them.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
}

/// A key and its secret, which nobody can see again.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NewKeyReport {
    /// What changes name it by.
    pub id: String,
    /// What its holder sends.
    pub key: String,
}

/// A key that is not accepted any more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RevokedKeyReport {
    /// Which one it was.
    pub id: String,
    /// Live nodes that may not know it yet.
    pub unaware: Vec<String>,
}

/// Over which shards a tenant is spread.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TenantShardsReport {
    /// Its name.
    pub tenant: String,
    /// Number of virtual shards in the cluster.
    pub shards: u16,
    /// The shards that queries of the tenant read, ascending.
    pub placement: Vec<TenantShard>,
}

/// One shard of a tenant.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TenantShard {
    /// Its number.
    pub shard: u16,
    /// Whether writes of the tenant use it now; otherwise it may have older samples.
    pub written: bool,
    /// Version of the shard's record.
    pub epoch: u64,
    /// Who fills its slots.
    pub nodes: Vec<String>,
}

/// A slot of a shard that is to move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlannedMoveReport {
    /// Which shard.
    pub shard: u16,
    /// Which slot of it.
    pub slot: u8,
    /// Who fills it.
    pub from: String,
    /// Who shall.
    pub to: String,
}

/// The effects of a change of the member list, before it is made.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlanReport {
    /// The moves, by shard.
    pub moves: Vec<PlannedMoveReport>,
    /// Estimated bytes to transfer, from the size of shards on the asked node's disk.
    pub bytes: u64,
    /// Estimated duration at the configured rate; `None` if there is no limit.
    pub seconds: Option<f64>,
    /// What may go wrong meanwhile, in words.
    pub risks: Vec<String>,
    /// The losses and outages; if there are any, the change must be forced.
    pub losses: Vec<String>,
}

/// The new cluster that the surviving nodes form after the loss of a majority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryReport {
    /// The ID of the cluster that lost its majority.
    pub former_cluster: String,
    /// The members of the new cluster.
    pub survivors: Vec<String>,
    /// The members that do not answer, or that have an empty data directory.
    pub lost: Vec<String>,
    /// The replication factor of the new cluster.
    pub replication_factor: u8,
    /// The replication factor of the former cluster.
    pub former_replication_factor: u8,
    /// Descriptions of the data that is or may be missing in the new cluster.
    pub losses: Vec<String>,
}

/// One shard's metadata.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ShardReport {
    /// Its number.
    pub shard: u16,
    /// Version of its record.
    pub epoch: u64,
    /// Who fills its slots.
    pub slots: Vec<String>,
    /// The slot that is moving, its target, and whether that node answers reads yet.
    pub moving: Option<SlotMoveReport>,
    /// The leader of its Raft group; `None` if the asked node is not in the group, or does not know.
    pub leader: Option<String>,
    /// Windows of which all replicas hold the same.
    pub sealed_windows: usize,
    /// Deletions that some of its nodes have not confirmed.
    pub deletions: usize,
    /// A digest of the asked node's copy, if requested: it is equal where the samples are equal.
    pub digest: Option<String>,
    /// The history of the record; empty if the asked node is not in the group.
    pub history: Vec<HistoryEntry>,
}

/// What the archive has, and what each node does for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveReport {
    /// Where it is.
    pub url: String,
    /// Whether it is encrypted.
    pub is_encrypted: bool,
    /// By node.
    pub nodes: Vec<ArchiveNodeReport>,
}

/// What a node does for the archive, and what that has of the shards whose Raft groups the node leads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveNodeReport {
    /// Its id.
    pub node: String,
    /// Why the last round failed, or why the node does not answer.
    pub error: Option<String>,
    /// When everything was archived last (Unix milliseconds).
    pub done_ms: Option<i64>,
    /// Number of the latest round of archiving.
    pub round: u64,
    /// Number of the latest one that has archived everything.
    pub round_done: u64,
    /// Days and windows that are to be archived.
    pub waiting: u64,
    /// Why some of them could not be archived in the last round.
    #[serde(default)]
    pub pending: Vec<PendingObjectReport>,
    /// Shards with samples in the archive.
    pub shards: u64,
    /// Objects with samples.
    pub objects: u64,
    /// Their size.
    pub bytes: u64,
    /// Samples in them.
    pub samples: u64,
    /// The time of the first (Unix milliseconds).
    pub first_ms: Option<i64>,
    /// The end of the last (Unix milliseconds).
    pub last_ms: Option<i64>,
    /// The last restore, if there was one since the node started.
    pub restore: Option<RestoreReport>,
}

/// A day or window of a shard that the archive lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PendingObjectReport {
    /// The shard.
    pub shard: u16,
    /// The key of the object, such as `day/2026-01-31`.
    pub key: String,
    /// Why it is not archived.
    pub reason: String,
    /// Whether the store has lost samples that the nodes no longer have.
    pub is_loss: bool,
}

/// How far a restore is on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoreReport {
    /// Whether it goes on.
    pub is_running: bool,
    /// Objects to restore.
    pub objects: u64,
    /// Those that are restored.
    pub done: u64,
    /// Samples that came back.
    pub samples: u64,
    /// Why it failed.
    pub error: Option<String>,
}

/// The result of comparing a node's shards with the other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RepairReport {
    /// Shards compared.
    pub shards: u64,
    /// Shards that could not be compared with all of their nodes.
    pub failed: u64,
    /// Copies on other nodes that differed and from which samples were copied.
    pub taken: u64,
}

/// A slot on its way.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SlotMoveReport {
    /// Which slot.
    pub slot: u8,
    /// To whom.
    pub to: String,
    /// `begun` or `activated`.
    pub step: String,
    /// The progress of the transfer, if the asked node is its target.
    pub progress: Option<MoveProgress>,
}

/// How far a node is with taking a shard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MoveProgress {
    /// Since how many seconds.
    pub seconds: f64,
    /// Bytes received.
    pub bytes: u64,
    /// Samples received.
    pub samples: u64,
    /// Windows of two hours that are there, of all.
    pub windows_done: usize,
    /// All of them; 0 before the source has answered.
    pub windows_total: usize,
}

/// Something that happened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HistoryEntry {
    /// When, RFC 3339.
    pub at: String,
    /// Version of the member list, or epoch of the shard's record, since then.
    pub version: u64,
    /// What.
    pub what: String,
}

/// Who holds a series.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OwnersReport {
    /// Whose series.
    pub tenant: String,
    /// Its labels.
    pub series: String,
    /// Its hash, hexadecimal.
    pub fingerprint: String,
    /// Its shard.
    pub shard: u16,
    /// Version of the shard's record.
    pub epoch: u64,
    /// Who fills its slots, and who will.
    pub owners: Vec<OwnerReport>,
}

/// One of the nodes that hold a series.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OwnerReport {
    /// Its name.
    pub node: String,
    /// Its zone.
    pub zone: String,
    /// As in [`MemberReport::state`].
    pub state: String,
    /// `slot N`, or `coming to slot N`.
    pub role: String,
}

/// Which metrics of a tenant have the most active series, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CardinalityReport {
    /// Active series, over all metrics.
    pub series: u64,
    /// The most that the tenant may have; `None`: no limit.
    pub series_max: Option<u64>,
    /// Those with the most series, those first.
    pub metrics: Vec<MetricReport>,
    /// New series that were refused within the last half to whole hour.
    pub refused: RefusedReport,
}

/// A metric and its labels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MetricReport {
    /// Its name.
    pub metric: String,
    /// How many series it has.
    pub series: u64,
    /// The labels with the most values, those first.
    pub labels: Vec<LabelReport>,
}

/// A name and how much there is of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LabelReport {
    /// Of a label, or of a metric.
    pub name: String,
    /// Different values, or different series.
    pub count: u64,
}

/// New series that a limit refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RefusedReport {
    /// How many of which metric.
    pub metrics: Vec<LabelReport>,
    /// The labels with the most values among them.
    pub labels: Vec<LabelReport>,
}

/// How much a limit has refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedCount {
    /// Whole requests.
    pub requests: u64,
    /// Samples of new series, in requests whose rest was stored.
    pub samples: u64,
}

/// What a tenant used in a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UsageReport {
    /// Who.
    pub tenant: String,
    /// Begin of the time, in RFC 3339.
    pub from: String,
    /// Its end.
    pub until: String,
    /// Samples that were taken in.
    pub samples: u64,
    /// Requests that read.
    pub queries: u64,
    /// Samples that queries have read.
    pub read_samples: u64,
    /// Samples of new series that a limit refused.
    pub refused_samples: u64,
    /// What was refused, by the limit that the tenant or its key was over.
    #[serde(default)]
    pub refused: BTreeMap<String, RefusedCount>,
    /// Most active series at the same time.
    pub series: u64,
    /// Most hosts that they were from.
    pub hosts: u64,
}

/// A query that runs on a node, or has ended there lately.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueryReport {
    /// What it is ended by: the node and a number.
    pub id: String,
    /// Who asked.
    pub by: String,
    /// Whose data was asked for.
    pub tenants: Vec<String>,
    /// PromQL.
    pub query: String,
    /// From the first to the last step, in seconds; 0: it was asked for one time.
    pub range_seconds: f64,
    /// When it came, in RFC 3339.
    pub began: String,
    /// How long it took, or runs already.
    pub seconds: f64,
    /// Whether it still runs.
    pub is_running: bool,
    /// Samples that it read; 0 while it runs.
    pub samples: u64,
    /// Why it has no answer.
    pub error: Option<String>,
}

/// What a query is going to read, about.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueryPlanReport {
    /// One for each selector and tenant.
    pub reads: Vec<ReadReport>,
    /// How long it is going to take; `None`: this node has answered nothing yet.
    pub seconds: Option<f64>,
}

/// What a selector is going to read, about.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReadReport {
    /// As PromQL writes it.
    pub selector: String,
    /// The first time that it reads, in RFC 3339.
    pub start: String,
    /// The last one.
    pub end: String,
    /// Series.
    pub series: u64,
    /// Their samples.
    pub samples: u64,
    /// What the query holds of that in memory: nothing if it is aggregated while it is read.
    pub bytes: u64,
}

/// Metrics that cost something and that nobody reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UnusedReport {
    /// Active series, over all metrics.
    pub series: u64,
    /// The metrics that no query and no rule has read, with their active series; those with the most first.
    pub metrics: Vec<LabelReport>,
    /// Since when it is known what is read, in RFC 3339, if that is within the time that was asked for.
    pub since: Option<String>,
}
