//! Reports of the archive and of restores.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The status of the archive, with each node's part.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveReport {
    /// The archive's URL.
    pub url: String,
    /// Whether the archive is encrypted.
    pub is_encrypted: bool,
    /// One report per node.
    pub nodes: Vec<ArchiveNodeReport>,
}

/// One node's archiving status, for the shards whose Raft groups it leads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveNodeReport {
    /// The node id.
    pub node: String,
    /// Why the last round failed, or why the node does not respond.
    pub error: Option<String>,
    /// The number of the round that failed.
    pub error_round: Option<u64>,
    /// When the node last had nothing left to archive (Unix milliseconds).
    pub done_ms: Option<i64>,
    /// Number of the latest round of archiving.
    pub round: u64,
    /// Number of the latest round that archived everything.
    pub round_done: u64,
    /// The shards that the latest round at an operator's request has archived. `None` before any round has succeeded.
    pub shards_done: Option<Vec<u16>>,
    /// Days and windows that are to be archived.
    pub waiting: u64,
    /// Why some of them could not be archived in the last round.
    pub pending: Vec<PendingObjectReport>,
    /// Shards with samples in the archive.
    pub shards: u64,
    /// Objects with samples.
    pub objects: u64,
    /// Total size of those objects.
    pub bytes: u64,
    /// The size of those that were written in the storage class for old days.
    #[serde(default)]
    pub storage_class_bytes: u64,
    /// Number of samples in all of them.
    pub samples: u64,
    /// The start of the first object (Unix milliseconds).
    pub first_ms: Option<i64>,
    /// The end of the last object (Unix milliseconds).
    pub last_ms: Option<i64>,
    /// The last restore, if there was one since the node started.
    pub restore: Option<RestoreReport>,
    /// The time ranges that any replica has yet to restore, as far as this node knows.
    pub restoring_ranges: u64,
    /// The number of this node's shards that have only been restored with a tenant, selector or time range.
    pub partly_restored_shards: u64,
    /// The time before which the archive has the samples of this node's shards (Unix milliseconds).
    pub covered_ms: Option<i64>,
    /// Why replaced or expired objects cannot be deleted. Uploads continue.
    pub cleanup_error: Option<String>,
    /// Why old days cannot be moved to their storage class. Uploads continue.
    pub storage_class_error: Option<String>,
    /// The offline days that keep deleted or expired samples until they are thawed.
    pub offline_deletions: Option<String>,
}

/// A day or window of a shard that the archive lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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

/// The progress of a restore on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreReport {
    /// Whether the restore is still running.
    pub is_running: bool,
    /// Objects to restore.
    pub objects: u64,
    /// Objects restored so far.
    pub done: u64,
    /// Samples restored so far.
    pub samples: u64,
    /// The error, if the restore failed.
    pub error: Option<String>,
}

/// The plan of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestorePlanReport {
    /// When the restored state was archived (Unix milliseconds).
    pub state_ms: i64,
    /// Whether this cluster becomes the owner of the archive, so that another one stops uploading.
    pub takes_over: bool,
    /// Whether tenant settings, keys, rules and dashboards are restored too.
    pub restores_settings: bool,
    /// Whether the nodes will still lack archived samples, because the restore is limited.
    pub leaves_samples: bool,
    /// The deletions whose samples come back.
    pub undone_deletions: Vec<DeletionReport>,
    /// The deletions of this cluster or of the archive's owner that the restore applies to the samples of the other.
    pub repeated_deletions: Vec<DeletionReport>,
    /// Whether the archive has forgotten deletions, which the restore may undo too.
    pub has_unlisted_deletions: bool,
    /// The objects that are not restored, because no catalogue lists them.
    pub unlisted_objects: Vec<String>,
}

/// A deletion that a restore would undo or repeat.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeletionReport {
    /// About when it was made (Unix milliseconds), if that is known.
    pub deleted_ms: Option<i64>,
    /// The tenant.
    pub tenant: String,
    /// The series selector. It is `{}` for a whole tenant.
    pub selector: String,
    /// The first deleted time (Unix milliseconds), if there is a limit.
    pub start_ms: Option<i64>,
    /// The last deleted time, if there is a limit.
    pub end_ms: Option<i64>,
}
