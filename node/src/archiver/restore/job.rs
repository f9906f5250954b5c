//! The state of a shard's latest restore, in its shard store.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use saturn_archive::StoreWrite;
use saturn_cluster::Cluster;
use saturn_model::{Selection, ShardId};
use saturn_ring::{ALL_TIME, ArchiveIndex};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

const JOB: &str = "archive/job";
/// The key whose value begins with [`DRILL`] after a read-only restore.
const RESTORED: &str = "archive/restored";
const DRILL: &str = "drill";

/// The options of a restore.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RestoreOptions {
    /// The point in time to restore. `None` means the latest.
    pub(crate) at_ms: Option<i64>,
    /// Maximum age of the raw samples that are restored.
    pub(crate) samples: Duration,
    /// Whether the archive remains owned by the cluster that wrote it.
    pub(crate) is_read_only: bool,
    /// Whether the cluster that owns the archive also gets back its settings, rules and dashboards.
    pub(crate) with_settings: bool,
    pub(crate) scope: RestoreScope,
}

/// The samples to restore.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RestoreScope {
    /// The series that match any of these. If empty, all series.
    pub(crate) series: Vec<Selection>,
    pub(crate) times: Range<i64>,
}

impl RestoreScope {
    pub(crate) const EVERYTHING: Self = Self { series: Vec::new(), times: ALL_TIME };

    pub(crate) fn is_everything(&self) -> bool {
        *self == Self::EVERYTHING
    }
}

/// A restore, as all shards get it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RestoreRequest {
    pub(super) id: Uuid,
    pub(super) options: RestoreOptions,
    pub(super) started_ms: i64,
    /// The number of the archive's owner after the restore.
    pub(super) owner: u64,
    /// The number of shards that must have a catalogue.
    pub(super) archived_shards: u16,
    /// Whether the archive is from a cluster that this one does not continue.
    pub(super) is_foreign: bool,
}

impl RestoreRequest {
    /// Of days that end before this time, only downsampled data is restored.
    pub(super) fn raw_from_ms(&self) -> i64 {
        self.started_ms.saturating_sub(i64::try_from(self.options.samples.as_millis()).unwrap_or(i64::MAX))
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::archiver) struct RestoreJob {
    pub(super) request: RestoreRequest,
    /// Whether the shard had no archive index. Then it lacks all samples, rules and dashboards.
    pub(super) is_first: bool,
    /// Whether the index has objects that the nodes have never had, because all restores since were limited.
    pub(in crate::archiver) is_partial: bool,
    /// The shard's last deletion before the restore. Later ones stay in effect.
    pub(super) deleted_through: u64,
    /// The deletions of the catalogue that the merge has repeated. They are not later ones.
    pub(super) repeated: BTreeSet<Uuid>,
    /// The revision of the catalogue to fetch, if the restore has a time and there was one then.
    pub(super) earlier: Option<u64>,
    /// See `Merged::displaced`.
    pub(super) displaced: ArchiveIndex,
    /// Whether the index is complete, and the missing ranges are marked.
    pub(in crate::archiver) is_merged: bool,
    /// Why the merge fails. It is retried.
    pub(in crate::archiver) error: Option<String>,
}

pub(super) fn read_entry<T: DeserializeOwned>(
    cluster: &Cluster,
    shard: ShardId,
    key: &str,
) -> Result<Option<T>> {
    let entry = cluster.read_entries(shard, key)?.into_iter().find(|(found, _)| found == key.as_bytes());
    Ok(entry.map(|(_, value)| serde_json::from_slice(&value)).transpose()?)
}

pub(super) fn entry_write(key: &str, value: &impl Serialize) -> StoreWrite {
    StoreWrite { key: key.into(), value: Some(serde_json::to_vec(value).expect("plain data can be written")) }
}

impl RestoreJob {
    pub(in crate::archiver) fn read(cluster: &Cluster, shard: ShardId) -> Result<Option<Self>> {
        read_entry(cluster, shard, JOB)
    }

    pub(in crate::archiver) fn id(&self) -> Uuid {
        self.request.id
    }

    pub(super) fn write(&self) -> StoreWrite {
        entry_write(JOB, self)
    }

    /// The write that [`is_drill`] reads.
    pub(super) fn drill_write(&self) -> StoreWrite {
        let kind = if self.request.options.is_read_only { DRILL } else { "restore" };
        StoreWrite { key: RESTORED.into(), value: Some(format!("{kind} {}", self.request.id).into()) }
    }
}

/// Whether the last restore of a shard was read-only.
pub(in crate::archiver) fn is_drill(cluster: &Cluster, shard: ShardId) -> bool {
    let entries = cluster.read_entries(shard, RESTORED).unwrap_or_default();
    entries.iter().any(|(_, token)| token.starts_with(DRILL.as_bytes()))
}
