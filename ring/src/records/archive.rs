//! What the archive holds of a shard, as far as the shard's Raft group knows. What is not in here does not count, whatever lies in the
//! bucket.
//!
//! The rules, of which `ring/tests/it/archive_model.rs` explores all orders of events:
//!
//! 1. Only the leader of the group changes this, within one term of office. It uploads the union of what a quorum of replicas holds and of the
//!    objects that it replaces, each time under a new name, and only then names it here.
//! 2. It lists all objects in a *catalogue*, with which a restore begins, and then notes that the catalogue is there.
//! 3. A replica drops raw samples only if the archive has all of them, in an object of a catalogue.
//! 4. Objects that were replaced stay for some days. Objects that nobody names here are removed by a later leader: whoever uploaded them cannot
//!    name them any more.
//! 5. Samples leave the archive only by a recorded [`ArchiveDeletion`], or by the archive's own retention.
//!
//! No rule needs a clock, or a store that lists everything at once.

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::{Selection, ShardId};
use serde::{Deserialize, Serialize};

use crate::{ClusterId, Deletion};

/// An object of the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchivedObject {
    /// Its name in the bucket, which is used only once.
    pub name: String,
    /// Which change of the archive brought it.
    pub revision: u64,
    /// Of its content, if it is not about samples.
    pub hash: u64,
    /// When it was written (Unix milliseconds).
    pub at_ms: i64,
    /// Its size.
    pub bytes: u64,
    /// That of its directory, if it has one.
    pub directory_bytes: u64,
    /// Series in it.
    pub series: u64,
    /// Samples in it.
    pub samples: u64,
    /// The last deletion that the shard had carried out.
    pub deleted_through: u64,
    /// Series of which it has some samples only as downsampled data. Version 0.2.0 did not count them.
    #[serde(default)]
    pub downsampled_series: Option<u64>,
}

impl ArchivedObject {
    /// Whether version 0.2.0 wrote it, which shortened the series keys in the pages of a day.
    pub fn has_shortened_keys(&self) -> bool {
        self.downsampled_series.is_none()
    }
}

/// A tombstone: a deletion that some objects do not know yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveDeletion {
    /// The epoch of the shard's record that brought it.
    pub number: u64,
    /// The samples that match any of these.
    pub selections: Vec<Selection>,
    /// The revisions of the objects that may still have such samples. Until the leader has listed them, these are all earlier objects.
    pub objects: Option<BTreeSet<u64>>,
}

impl ArchiveDeletion {
    /// The key prefix of their rows.
    pub const ROWS: &str = "archive/deletions/";

    /// Its key in [`ArchiveIndex::deletions`].
    pub fn key(&self) -> String {
        format!("{:020}", self.number)
    }

    /// Whether an object was written before it.
    pub fn applies_to(&self, object: &ArchivedObject) -> bool {
        self.objects
            .as_ref()
            .map_or(object.deleted_through < self.number, |objects| objects.contains(&object.revision))
    }
}

impl From<&Deletion> for ArchiveDeletion {
    fn from(deletion: &Deletion) -> Self {
        Self { number: deletion.epoch.0, selections: deletion.selections.clone(), objects: None }
    }
}

/// The archived objects of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveIndex {
    /// By what they hold.
    pub objects: BTreeMap<String, ArchivedObject>,
    /// Names of objects that were replaced, and when.
    pub replaced: BTreeMap<String, i64>,
    /// The latest revision that has a catalogue.
    pub listed: u64,
    /// Deletions that some objects do not know yet.
    #[serde(default)]
    pub deletions: BTreeMap<String, ArchiveDeletion>,
    /// The revision of the latest change that brought no object.
    #[serde(default)]
    pub changed: u64,
}

/// All objects of a shard as of one revision, as an object of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveCatalogue {
    /// Who wrote it.
    pub cluster: ClusterId,
    /// When (Unix milliseconds).
    pub at_ms: i64,
    /// What there was.
    pub index: ArchiveIndex,
}

impl ArchiveCatalogue {
    /// What the names of a shard's catalogues begin with. The last one counts.
    pub fn folder(shard: ShardId) -> String {
        format!("shards/{:04}/catalogue", shard.0)
    }
}

impl ArchiveIndex {
    /// The key of the row with [`ArchiveIndex::listed`](#structfield.listed). Every group with an archive has it.
    pub const LISTED_ROW: &str = "archive/listed";

    /// Of the latest change.
    pub fn revision(&self) -> u64 {
        self.objects.values().map(|object| object.revision).fold(self.listed.max(self.changed), u64::max)
    }

    /// Whether a catalogue is missing.
    pub fn is_unlisted(&self) -> bool {
        self.revision() > self.listed
    }

    /// An object that a restore finds. Only what such an object has, replicas may let go.
    pub fn listed(&self, key: &str) -> Option<&ArchivedObject> {
        self.objects.get(key).filter(|object| object.revision <= self.listed)
    }

    /// Whether an object that is in the bucket is needed by nobody. `term`: in which it was uploaded, and `own`: in which the asking leader was
    /// elected, which has applied everything from before. Objects of this term may still be named.
    pub fn is_orphan(&self, name: &str, (term, own): (u64, u64)) -> bool {
        let is_named = self.objects.values().any(|object| object.name == name);
        term < own && !is_named && !self.replaced.contains_key(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_listed_may_go() {
        let object = |name: &str, revision| ArchivedObject {
            name: name.into(),
            revision,
            hash: 7,
            ..Default::default()
        };
        let mut index = ArchiveIndex::default();
        index.objects.insert("a".into(), object("a1", 1));
        assert!(index.is_unlisted() && index.listed("a").is_none());
        index.listed = 1;
        assert!(!index.is_unlisted() && index.listed("a").is_some() && index.listed("b").is_none());
        index.replaced.insert("a0".into(), 5);
        let orphans: Vec<&str> =
            ["a0", "a1", "a2"].into_iter().filter(|name| index.is_orphan(name, (3, 4))).collect();
        assert_eq!(orphans, ["a2"]);
        assert!(!index.is_orphan("a2", (4, 4)), "it may be on its way");
    }
}
