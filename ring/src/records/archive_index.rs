//! The archive index of a shard: the archived objects that the shard's Raft group has recorded. Objects in
//! the bucket that are not in the index are ignored.
//!
//! `ring/tests/it/archive_model.rs` checks these rules under all orders of events:
//! 1. Only the leader of the group changes the index, within one Raft term. It uploads the union of the
//!    samples of a quorum of replicas and of the objects that it replaces, always under a new name, and only
//!    then adds the object to the index.
//! 2. The leader lists all objects in a *catalogue*, from which a restore starts, and then records that the
//!    catalogue exists.
//! 3. A replica drops raw samples only if the archive has all of them, in an object that a catalogue lists.
//! 4. Replaced objects are kept for some days, or until an erasure. Objects that are not in the index are removed by a later
//!    leader, because the leader that uploaded them can no longer add them.
//! 5. Samples leave the archive only by a recorded [`ArchiveDeletion`], or by the archive's own retention.
//! 6. Each owner of the archive has its own range of revisions, so a former one cannot write the latest catalogue. A new
//!    owner first merges that catalogue into its index.
//!
//! No rule needs a clock, or an object store with consistent listings.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use saturn_model::{Selection, ShardId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{ClusterId, Deletion};

/// An object of the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchivedObject {
    /// Its name in the bucket, which is used only once.
    pub name: String,
    /// The index revision that added the object.
    pub revision: u64,
    /// The checksum of its raw samples, or the hash of other content. Releases up to 0.3.0 wrote 0 for samples.
    pub hash: u64,
    /// When it was written (Unix milliseconds).
    pub at_ms: i64,
    /// Size of the object.
    pub bytes: u64,
    /// Size of the object's directory, if it has one.
    pub directory_bytes: u64,
    /// Number of series.
    pub series: u64,
    /// Number of samples.
    pub samples: u64,
    /// The last deletion that the shard had applied when the object was written.
    pub deleted_through: u64,
    /// Number of series for which the object has some samples only as downsampled data. Version 0.2.0 did not
    /// count them.
    #[serde(default)]
    pub downsampled_series: Option<u64>,
    /// From its first sample to just after its last one (Unix milliseconds). Unknown if it has some samples only as
    /// downsampled data, or if a release up to 0.4.0 wrote it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sample_times: Option<Range<i64>>,
    /// The storage class in which it was written, unless that was the bucket's default one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_class: Option<String>,
}

impl ArchivedObject {
    /// Whether version 0.2.0 wrote it, which shortened the series keys in the pages of a day.
    pub fn has_shortened_keys(&self) -> bool {
        self.downsampled_series.is_none()
    }
}

/// With the first millisecond of a day, the key of a shard store entry that changes with each import of downsampled data into it.
/// Once the day is archived, its value is copied to the same key with the suffix `/archived`.
pub const IMPORTED_TIERS_PREFIX: &str = "imported-tiers/";

/// A tombstone. It is kept for a while after it has been applied to all objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveDeletion {
    /// The epoch of the shard record that added the deletion.
    pub number: u64,
    /// The samples that match any of these.
    pub selections: Vec<Selection>,
    /// The revisions of the objects that may still have such samples. Until the leader has listed them, these are all earlier objects.
    pub objects: Option<BTreeSet<u64>>,
    /// Identifies it in all shards and clusters. Releases up to 0.3.0 did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<Uuid>,
    /// When it was first stored (Unix milliseconds), shortly after it was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_ms: Option<i64>,
    /// The first revision whose catalogue lists it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
}

impl ArchiveDeletion {
    /// The key prefix of tombstone entries in the shard store.
    pub const KEY_PREFIX: &str = "archive/deletions/";

    /// Its key in [`ArchiveIndex::deletions`].
    pub fn key(&self) -> String {
        format!("{:020}", self.number)
    }

    /// Whether it has been applied to all objects.
    pub fn is_finished(&self) -> bool {
        self.objects.as_ref().is_some_and(BTreeSet::is_empty)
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
        Self {
            number: deletion.epoch.0,
            selections: deletion.selections.clone(),
            objects: None,
            id: Some(deletion.id),
            at_ms: None,
            revision: None,
        }
    }
}

/// The archived objects of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveIndex {
    /// The current objects, by a key that describes their content.
    pub objects: BTreeMap<String, ArchivedObject>,
    /// Names of objects that were replaced, and when.
    pub replaced: BTreeMap<String, i64>,
    /// The latest revision that has a catalogue.
    pub listed: u64,
    /// Deletions that have not been applied to some objects yet, and recent other ones.
    #[serde(default)]
    pub deletions: BTreeMap<String, ArchiveDeletion>,
    /// The revision of the latest change that added no object.
    #[serde(default)]
    pub changed: u64,
}

/// A snapshot of a shard's archive index at one revision, stored as an object in the archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveCatalogue {
    /// The cluster that wrote the catalogue.
    pub cluster: ClusterId,
    /// When it was written (Unix milliseconds).
    pub at_ms: i64,
    /// The index at that time.
    pub index: ArchiveIndex,
    /// The number of shards, all of which have catalogues. Not stated before metadata version 12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<u16>,
}

impl ArchiveCatalogue {
    /// The size of an owner's range of revisions.
    const OWNER_REVISIONS: u64 = 1_000_000_000;

    /// The revision after which those of an owner begin. The first owner has the number 1.
    pub fn revision_base(owner: u64) -> u64 {
        owner.saturating_sub(1) * Self::OWNER_REVISIONS
    }

    /// The number of the owner whose range has this revision.
    pub fn owner_of(revision: u64) -> u64 {
        revision / Self::OWNER_REVISIONS + 1
    }

    /// Returns the name prefix of a shard's catalogues. The one with the highest revision is the current one.
    pub fn prefix(shard: ShardId) -> String {
        format!("shards/{:04}/catalogue", shard.0)
    }
}

impl ArchiveIndex {
    /// The key of the shard store entry that holds [`ArchiveIndex::listed`](#structfield.listed). Every group
    /// with an archive has this entry.
    pub const LISTED_KEY: &str = "archive/listed";

    /// Returns the revision of the latest change.
    pub fn revision(&self) -> u64 {
        self.objects.values().map(|object| object.revision).fold(self.listed.max(self.changed), u64::max)
    }

    /// Returns whether the latest revision has no catalogue yet.
    pub fn is_unlisted(&self) -> bool {
        self.revision() > self.listed
    }

    /// Returns the object for `key` if a catalogue lists it, so that a restore finds it. Replicas may drop
    /// only samples that such an object contains.
    pub fn listed(&self, key: &str) -> Option<&ArchivedObject> {
        self.objects.get(key).filter(|object| object.revision <= self.listed)
    }

    /// Returns whether an object in the bucket is unreferenced and can be removed. `term` is the Raft term in
    /// which it was uploaded. `own` is the term of the calling leader, which has applied all earlier entries.
    /// Objects of that term may still be added to the index.
    pub fn is_orphan(&self, name: &str, (term, own): (u64, u64)) -> bool {
        let is_named = self.objects.values().any(|object| object.name == name);
        term < own && !is_named && !self.replaced.contains_key(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_catalogued_objects_allow_eviction() {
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
