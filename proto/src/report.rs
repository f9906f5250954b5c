//! A node's reports for its operator: the JSON of `/api/v1/status/ring`, `/api/v1/status/node` and
//! `/api/v1/admin/tenants/NAME/shards`, which `saturnctl` reads.

mod activity;
mod archive;
mod credentials;
mod erasure;
mod missing;
mod usage;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use activity::{
    AuditSearchReport, QueryCost, QueryCostReport, QueryCostsReport, RejectionExample, RejectionReport,
    RejectionsReport,
};
pub use archive::{
    ArchiveNodeReport, ArchiveReport, DeletionReport, PendingObjectReport, RestorePlanReport, RestoreReport,
};
pub use credentials::{CredentialKind, CredentialReport, LoginReport, RevocationReport};
pub use erasure::{ErasedCopyReport, ErasureReport, SeriesDeletionReport};
pub use missing::{MissingRangeReport, MissingState};
pub use usage::{ProjectedDiskReport, UsageGroupReport, UsageReport};

/// The ring as one node sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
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
    /// The times at which shards were added, oldest first.
    pub shard_generations: Vec<ShardGenerationReport>,
    /// Shards of which at least one replica is not alive, or lacks the state of the shard's Raft group.
    pub under_replicated_shards: usize,
    /// Replicas that are alive, but lack the state of their shard's Raft group.
    pub replicas_without_state: usize,
    /// Shards without a live quorum. They accept no writes and are missing from query results.
    pub shards_without_quorum: usize,
    /// Shards with a slot that is moving to another node.
    pub moves_under_way: usize,
    /// Further moves that the member list requires; `None` if its requirements cannot be met.
    pub moves_planned: Option<usize>,
    /// Whether the operator has paused rebalancing.
    pub is_paused: bool,
    /// The leader of the member list, which starts moves. `None` if the reporting node is not a metadata
    /// voter, or does not know.
    pub leader: Option<String>,
    /// The metadata voters, by id; both the old and the new ones during a change. Empty if the reporting node
    /// is not one of them.
    pub metadata_voters: Vec<String>,
    /// The number of complete cells. A cluster without cells counts as one.
    pub cells: usize,
    /// The number of complete cells that the members could form.
    pub possible_cells: usize,
    /// All nodes in the placement or known to gossip, by id.
    pub members: Vec<MemberReport>,
}

impl RingReport {
    /// The number of shards with which the cluster was formed.
    pub fn initial_shards(&self) -> u16 {
        self.shard_generations.first().map_or(self.shards, |generation| generation.shards_before)
    }

    /// The number of added shards that cannot receive samples yet.
    pub fn pending_shards(&self) -> u16 {
        let pending = self.shard_generations.iter().filter(|generation| generation.from.is_none());
        pending.map(|generation| generation.shards - generation.shards_before).sum()
    }
}

/// An increase of the number of shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ShardGenerationReport {
    /// The number of shards before.
    pub shards_before: u16,
    /// The number of shards afterwards.
    pub shards: u16,
    /// The sample time from which they are used (RFC 3339); `None` until all nodes query them.
    pub from: Option<String>,
}

/// One member of the ring.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberReport {
    /// The node id.
    pub id: String,
    /// Its availability zone.
    pub zone: String,
    /// The number of its cell, if it has one.
    pub cell: Option<u16>,
    /// `alive`, `suspect`, `down`, or `unknown` if gossip has not reported it since this node started.
    #[schemars(extend("enum" = ["alive", "suspect", "down", "unknown"]))]
    pub state: String,
    /// Number of shards in which it holds a slot.
    pub shards_owned: usize,
    /// Number of shards that are moving to it.
    pub shards_coming: usize,
    /// Number of shards that are moving away from it.
    pub shards_leaving: usize,
    /// The member status: `active`, `draining`, `frontend`, or `stranger` if it is not a member.
    #[schemars(extend("enum" = ["active", "draining", "frontend", "stranger"]))]
    pub standing: String,
    /// Whether it is draining and has no shards left, so that it can be stopped and removed.
    #[serde(default)]
    pub is_drained: bool,
    /// Its share of data relative to the other nodes of its zone, or 0 if it is not a member.
    pub weight: u32,
    /// When its state last changed, in RFC 3339; `None` if gossip has not reported it.
    pub since: Option<String>,
    /// The generation of its data directory.
    pub generation: String,
    /// Its release of Saturn, or `None` if it has not reported one.
    pub version: Option<String>,
    /// The address of its HTTP API, or `None` if gossip has not reported the node.
    pub http_address: Option<String>,
    /// Its gRPC address, or `None` if gossip has not reported the node.
    pub grpc_address: Option<String>,
    /// Its gossip address, or `None` if gossip has not reported the node.
    pub gossip_address: Option<String>,
    /// Its problems, as far as the reporting node knows.
    pub problems: Vec<String>,
}

/// The result of reloading a node's settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReloadReport {
    /// Settings that have changed and are in force, by flag.
    pub applied: Vec<String>,
    /// Settings that have changed and take effect after a restart.
    pub needs_restart: Vec<String>,
}

/// The health and size of one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeReport {
    /// The node id.
    pub id: String,
    /// Its availability zone.
    pub zone: String,
    /// Its release of Saturn.
    pub version: String,
    /// Whether it can serve.
    pub ready: bool,
    /// Its clock, milliseconds since the Unix epoch.
    pub unix_ms: i64,
    /// How long a small write with fdatasync to its data directory last took, in milliseconds;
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
    /// When the TLS certificate of its HTTP API expires, in Unix seconds.
    pub web_certificate_expires: Option<i64>,
    /// When its certificate for other nodes expires, in Unix seconds.
    pub node_certificate_expires: Option<i64>,
    /// Why its storage rejects writes, if it does.
    pub storage_problem: Option<String>,
    /// The damage that its storage has found outside segments, which only a restart or a salvage removes.
    pub storage_damage: Option<String>,
    /// The size of an unconfirmed jump of its clock.
    pub clock_jump_ms: Option<i64>,
    /// The time since which it may lack writes that the others have, in RFC 3339.
    pub behind_since: Option<String>,
    /// Shards in which this node has lost data that it has yet to repair.
    pub lost_shards: usize,
    /// Members that gossip reports alive but that do not respond to this node, with the start time and the
    /// reason.
    pub unreachable: BTreeMap<String, String>,
    /// The recent share of TCP segments that its host retransmitted, if it is large.
    pub resent_segments_ratio: Option<f64>,
    /// The requests that its limits and security checks have blocked in the last day.
    pub blocked: Vec<BlockedReport>,
    /// Why it does not evaluate some rules.
    pub rule_problems: Vec<String>,
    /// The tenants whose deletion is not finished.
    pub deleting_tenants: Vec<String>,
    /// The machine that the node runs on, if `--node.host` is set.
    pub host: Option<String>,
    /// Descriptions of the flags that have no effect, because the cluster has stored another value.
    pub ignored_flags: Vec<String>,
    /// Why its disk keeps it from leading shards, if it hangs or is much slower than those of the other nodes.
    pub disk_problem: Option<String>,
    /// The receiver that it notifies when it has no quorum.
    pub quorum_loss_receiver: Option<String>,
    /// Why it cannot notify that receiver.
    pub quorum_loss_problem: Option<String>,
    /// The API keys in use on this node that have an expiry time, the earliest first.
    pub expiring_keys: Vec<KeyExpiryReport>,
    /// The flags whose files could not be reloaded, so that the node keeps their previous contents.
    pub invalid_configs: Vec<String>,
    /// The state of its data directory's encryption, if that is turned on.
    pub encryption: Option<EncryptionReport>,
    /// The last checks whether it could connect with its certificates and keys.
    pub credentials: Vec<CredentialReport>,
}

/// The encryption of a node's data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EncryptionReport {
    /// Identifies the secret that the node needs to start.
    pub master_key_id: String,
    /// Whether no plain file is left.
    pub is_complete: bool,
    /// The number of files from before the key, once they are counted.
    pub plain_files: Option<u64>,
    /// The directories with plain files that the node has set aside, and does not encrypt.
    pub plain_directories: Vec<String>,
    /// Why the last attempt to encrypt the plain files failed.
    pub activation_problem: Option<String>,
    /// Why the node may not start with its current key file.
    pub key_problem: Option<String>,
}

/// The end of an API key that clients use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeyExpiryReport {
    /// The key's id.
    pub id: String,
    /// The operator's description of the key.
    pub name: String,
    /// Whether only the secret from before a rotation ends.
    pub is_previous_secret: bool,
    /// The expiry time, in Unix milliseconds.
    pub expires_ms: i64,
    /// When a client last sent it, even if it was denied.
    pub last_used_ms: i64,
}

/// The settings of a tenant, or the defaults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TenantReport {
    /// The tenant's name, or `None` for the defaults.
    pub tenant: Option<String>,
    /// One entry per setting.
    pub settings: Vec<TenantSettingReport>,
    /// The rules that reject its queries.
    pub blocked_queries: Vec<BlockedQueryReport>,
    /// In a dry run, the retention periods that would delete stored samples.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expiring: Vec<String>,
    /// After a change of retention, its effect on the disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub projected_disk: Option<ProjectedDiskReport>,
}

/// A rule that rejects queries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BlockedQueryReport {
    /// A query, or a regular expression.
    pub pattern: String,
    /// Whether the pattern is a regular expression.
    pub is_regex: bool,
    /// The explanation for users.
    pub reason: String,
}

/// Requests or notifications that one limit or security check has blocked on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BlockedReport {
    /// The flag or tenant setting that allows them.
    pub setting: String,
    /// What was blocked.
    pub subject: String,
    /// How often.
    pub count: u64,
}

/// A setting of a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TenantSettingReport {
    /// The setting's name.
    pub name: String,
    /// Its value as operators write it.
    pub value: String,
    /// The origin of the value: `tenant`, `all tenants`, `built in`, or `retention` for a tier that ends with the raw samples.
    pub origin: String,
    /// The value that applies instead, if that of a tier is shorter than `retention`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effective: Option<String>,
    /// Its help text.
    pub help: String,
}

/// An API key, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeyReport {
    /// The key's id.
    pub id: String,
    /// The operator's description of the key.
    pub name: String,
    /// Its scopes: `read`, `write`, `rules`, `admin`.
    pub scopes: Vec<String>,
    /// Its tenants, or `None` for all tenants.
    pub tenants: Option<Vec<String>>,
    /// When it was created, in RFC 3339.
    pub created: String,
    /// When it expires.
    pub expires: Option<String>,
    /// When the reporting node last saw it in use, since that node started.
    pub last_used: Option<String>,
    /// Its settings by name, as operators write them.
    pub settings: BTreeMap<String, String>,
    /// Its series selectors. If there are any, reads see only series that match one of them.
    pub selectors: Vec<String>,
    /// The label that chooses the tenant of each series that it writes.
    pub tenant_label: Option<String>,
    /// The text before that label's value in the name of the tenant.
    pub tenant_prefix: Option<String>,
}

/// A key with its secret, which is shown only once.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NewKeyReport {
    /// The key's id.
    pub id: String,
    /// The full token that clients send.
    pub key: String,
}

/// The result of revoking a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevokedKeyReport {
    /// The key's id.
    pub id: String,
    /// Live nodes that may not know of the revocation yet.
    pub unaware: Vec<String>,
}

/// The shards that a tenant uses.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TenantShardsReport {
    /// The tenant's name.
    pub tenant: String,
    /// Number of virtual shards in the cluster.
    pub shards: u16,
    /// The shards that queries of the tenant read, ascending.
    pub placement: Vec<TenantShard>,
}

/// One shard of a tenant.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TenantShard {
    /// Its number.
    pub shard: u16,
    /// Whether writes of the tenant use it now; otherwise it may have older samples.
    pub written: bool,
    /// Version of the shard's record.
    pub epoch: u64,
    /// The node in each slot.
    pub nodes: Vec<String>,
}

/// A planned move of a slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlannedMoveReport {
    /// The shard.
    pub shard: u16,
    /// The slot's index in the shard.
    pub slot: u8,
    /// The current owner.
    pub from: String,
    /// The new owner.
    pub to: String,
}

/// The effects of a change of the member list, before it is made.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanReport {
    /// The moves, by shard.
    pub moves: Vec<PlannedMoveReport>,
    /// The nodes of each cell after the change.
    pub cells: Vec<Vec<String>>,
    /// If the change adds shards: the sample time from which they would be used (RFC 3339).
    pub shards_from: Option<String>,
    /// Estimated bytes to transfer, from the size of shards on the reporting node's disk.
    pub bytes: u64,
    /// Estimated duration at the configured rate; `None` if there is no limit.
    pub seconds: Option<f64>,
    /// Descriptions of the risks while the moves run.
    pub risks: Vec<String>,
    /// The losses and outages; if there are any, the change must be forced.
    pub losses: Vec<String>,
}

/// The new cluster that the surviving nodes form after the loss of a majority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryReport {
    /// The ID of the cluster that lost its majority.
    pub former_cluster: String,
    /// The members of the new cluster.
    pub survivors: Vec<String>,
    /// The members that do not respond, or that have an empty data directory.
    pub lost: Vec<String>,
    /// The replication factor of the new cluster.
    pub replication_factor: u8,
    /// The replication factor of the former cluster.
    pub former_replication_factor: u8,
    /// Descriptions of the data that is or may be missing in the new cluster.
    pub losses: Vec<String>,
}

/// One shard's metadata.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ShardReport {
    /// Its number.
    pub shard: u16,
    /// Version of its record.
    pub epoch: u64,
    /// The node in each slot.
    pub slots: Vec<String>,
    /// The slot that is moving, its target, and whether that node serves reads yet.
    pub moving: Option<SlotMoveReport>,
    /// The leader of its Raft group, or `None` if the reporting node is not in the group or does not know.
    pub leader: Option<String>,
    /// Number of windows that are the same on all replicas.
    pub sealed_windows: usize,
    /// Deletions that some of its nodes have not confirmed.
    pub deletions: usize,
    /// A digest of the reporting node's copy, if requested. Copies with equal samples have equal digests.
    pub digest: Option<String>,
    /// The history of the record. Empty if the reporting node is not in the group.
    pub history: Vec<HistoryEntry>,
}

/// The result of comparing a node's shards with the other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RepairReport {
    /// Shards compared.
    pub shards: u64,
    /// Shards that could not be compared with all of their nodes.
    pub failed: u64,
    /// Copies on other nodes that differed and from which samples were copied.
    pub taken: u64,
}

/// A move of a slot that is in progress.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SlotMoveReport {
    /// The slot's index.
    pub slot: u8,
    /// The new owner.
    pub to: String,
    /// `begun` or `activated`.
    pub step: String,
    /// The progress of the transfer, if the reporting node is its target.
    pub progress: Option<MoveProgress>,
}

/// The progress of a shard transfer on its target node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MoveProgress {
    /// Seconds since the move started.
    pub seconds: f64,
    /// Bytes received.
    pub bytes: u64,
    /// Samples received.
    pub samples: u64,
    /// Two-hour windows that have arrived.
    pub windows_done: usize,
    /// Total number of windows, or 0 before the source has responded.
    pub windows_total: usize,
}

/// One change of the member list or of a shard's record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HistoryEntry {
    /// The time, in RFC 3339.
    pub at: String,
    /// The member list's version, or the record's epoch, after the change.
    pub version: u64,
    /// A description of the change.
    pub what: String,
}

/// The shard and the nodes that hold a series.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OwnersReport {
    /// The tenant.
    pub tenant: String,
    /// The series' labels.
    pub series: String,
    /// Its fingerprint, in hexadecimal.
    pub fingerprint: String,
    /// Its shard.
    pub shard: u16,
    /// Version of the shard's record.
    pub epoch: u64,
    /// The owners of the shard's slots, and the target of a move.
    pub owners: Vec<OwnerReport>,
}

/// One of the nodes that hold a series.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OwnerReport {
    /// The node id.
    pub node: String,
    /// Its zone.
    pub zone: String,
    /// `alive`, `suspect`, `down` or `unknown`.
    pub state: String,
    /// `slot N`, or `moving to slot N`.
    pub role: String,
}

/// The metrics of a tenant that have the most active series, and the labels that cause them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CardinalityReport {
    /// Active series, over all metrics.
    pub series: u64,
    /// The tenant's limit of active series, or `None` if there is none.
    pub series_max: Option<u64>,
    /// The metrics with the most series, in descending order.
    pub metrics: Vec<MetricReport>,
    /// New series that were rejected within the last 30 to 60 minutes.
    pub refused: RejectedSeriesReport,
}

/// A metric and its labels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MetricReport {
    /// The metric name.
    pub metric: String,
    /// Its number of series.
    pub series: u64,
    /// The labels with the most values, in descending order.
    pub labels: Vec<LabelReport>,
}

/// A label or metric name with a count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LabelReport {
    /// The name of a label or a metric.
    pub name: String,
    /// Number of distinct values or series.
    pub count: u64,
}

/// New series that a limit rejected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[serde(rename = "RefusedReport")]
#[schemars(rename = "RejectedSeriesReport")]
pub struct RejectedSeriesReport {
    /// The number of rejected series by metric.
    pub metrics: Vec<LabelReport>,
    /// The labels with the most values among them.
    pub labels: Vec<LabelReport>,
}

/// The requests and samples that one limit has rejected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "RefusedCount")]
#[schemars(rename = "RejectedCount")]
pub struct RejectedCount {
    /// Whole requests.
    pub requests: u64,
    /// Samples of new series, in requests whose other samples were stored.
    pub samples: u64,
}

/// A query that is running on a node, or has recently finished there.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct QueryReport {
    /// The id with which the query can be cancelled: the node and a number.
    pub id: String,
    /// The caller.
    pub by: String,
    /// The queried tenants.
    pub tenants: Vec<String>,
    /// The PromQL expression.
    pub query: String,
    /// The time from the first to the last step, in seconds, or 0 for an instant query.
    pub range_seconds: f64,
    /// When the query arrived, in RFC 3339.
    pub began: String,
    /// Its duration, or its run time so far.
    pub seconds: f64,
    /// Whether it still runs.
    pub is_running: bool,
    /// Samples that it read; 0 while it runs.
    pub samples: u64,
    /// The error, if the query failed.
    pub error: Option<String>,
}

/// An estimate of the data that a query will read.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct QueryPlanReport {
    /// One estimate for each selector and tenant.
    pub reads: Vec<ReadReport>,
    /// The estimated duration, or `None` if this node has not run any query yet.
    pub seconds: Option<f64>,
}

/// An estimate of the data that one selector will read.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReadReport {
    /// The selector, in PromQL.
    pub selector: String,
    /// The first timestamp that it reads, in RFC 3339.
    pub start: String,
    /// The last timestamp that it reads, in RFC 3339.
    pub end: String,
    /// Number of series.
    pub series: u64,
    /// Number of samples.
    pub samples: u64,
    /// The memory that the query holds for this data. It is 0 if the data is aggregated while it is read.
    pub bytes: u64,
    /// The reads of a round begin when those of the previous one have ended. The first round is 1.
    pub round: usize,
    /// The nodes that read the series.
    pub nodes: Vec<String>,
    /// One for each use of the series in the query.
    pub stages: Vec<StageReport>,
}

/// The operations that are applied to series while they are read.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StageReport {
    /// The expression that runs on the nodes that store the series.
    pub on_storage: String,
    /// The kind of result that those nodes return, such as `partial aggregates`.
    pub returns: String,
    /// The expression that the query frontend applies to these results as they arrive, if there is one.
    pub joined: Option<String>,
}

/// Metrics that have active series but are never read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UnusedReport {
    /// Active series, over all metrics.
    pub series: u64,
    /// The metrics that nothing reads, with their active series, in descending order.
    pub metrics: Vec<LabelReport>,
    /// The time since which reads are tracked, in RFC 3339, if that is within the requested time range.
    pub since: Option<String>,
}
