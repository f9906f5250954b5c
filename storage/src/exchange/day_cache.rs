//! Caches of day digests, and of the results of comparing days with the archive and with the replicas.

use std::collections::HashMap;

use parking_lot::Mutex;
use saturn_model::ShardId;

use crate::segments::keys::CompactionScope;

/// A digest of one day of a shard. Part of the protocol between replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DayDigest {
    /// Hash of the sample counts and timestamps of all series.
    pub counts: u64,
    /// Hash of the set of downsampled series.
    pub downsampled: u64,
    /// Hash of the samples of all other series.
    pub raw: u64,
}

impl DayDigest {
    /// Whether two replicas have the same samples, as far as the digests show.
    pub fn matches(&self, other: &Self) -> bool {
        self.counts == other.counts && (self.downsampled != other.downsampled || self.raw == other.raw)
    }
}

/// The last digest of each day, with the version of its data.
#[derive(Debug, Default)]
pub(crate) struct DayDigestCache(pub(super) Mutex<HashMap<(ShardId, CompactionScope), (u64, DayDigest)>>);

/// The version of the segments, and the revision of the archive.
type Versions = (u64, u64);

/// The results of the checks since the engine was opened.
#[derive(Debug, Default)]
pub(crate) struct VerificationCache {
    /// Whether the archive had all samples.
    pub(super) archived: Mutex<HashMap<(ShardId, CompactionScope), (Versions, bool)>>,
    /// The version of the segments on which the replicas agreed.
    pub(super) agreed: Mutex<HashMap<(ShardId, CompactionScope), u64>>,
}

impl DayDigestCache {
    /// Drops the digests of a shard, whose data has changed under the same versions.
    pub(crate) fn forget(&self, shard: ShardId) {
        self.0.lock().retain(|(of, _), _| *of != shard);
    }
}

impl VerificationCache {
    /// See [`DayDigestCache::forget`].
    pub(crate) fn forget(&self, shard: ShardId) {
        self.archived.lock().retain(|(of, _), _| *of != shard);
        self.agreed.lock().retain(|(of, _), _| *of != shard);
    }
}
