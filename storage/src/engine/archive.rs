//! What an engine asks of the archive and of the other replicas before it drops raw samples (`exchange/verified.rs`), and how it reads
//! them in the archive afterwards.

use std::ops::Range;
use std::time::Duration;

use saturn_model::{Selection, ShardId, TimestampMs};

use crate::segments::keys::SeriesKey;

/// What the key of a page begins with.
pub(crate) const PAGE: u8 = b'p';

/// An archive, as far as an engine needs it: for days whose samples are gone here, or are about to go.
pub trait Archive: std::fmt::Debug + Send + Sync {
    /// A number that changes with the objects that a restore would find of a shard's time range.
    fn revision(&self, shard: ShardId, range: Range<i64>) -> u64;

    /// Reads these objects from the store itself, and verifies them. Blocks.
    ///
    /// # Errors
    /// A text that says why they cannot be had now.
    fn objects(&self, shard: ShardId, range: Range<i64>) -> Result<Vec<StoredObject>, String>;

    /// The last deletion of a shard that it knows of.
    fn deleted_through(&self, shard: ShardId) -> u64;

    /// The deletions that are not yet applied to the object of a day. `None` if there is no such object.
    fn pending_deletions(&self, shard: ShardId, day: TimestampMs) -> Option<Vec<Selection>>;

    /// How long it keeps samples; `None`: for ever.
    fn kept(&self) -> Option<Duration>;

    /// Samples of whole days before this time go as soon as the archive has them, however long they would be kept.
    fn release_before(&self, shard: ShardId) -> TimestampMs;

    /// The rows of the shard's days that [`ArchivedDay::select`] wants, with their keys, day by day. Blocks.
    ///
    /// # Errors
    /// As with [`Archive::objects`].
    fn pages(&self, shard: ShardId, days: &[ArchivedDay]) -> Result<Vec<Rows>, String>;
}

/// The other replicas of an engine's shards.
pub trait Replicas: std::fmt::Debug + Send + Sync {
    /// Whether a quorum of the shard, with this node in it, has the same samples of a day. Blocks, but not once `is_stopping`.
    fn agree(&self, shard: ShardId, day: TimestampMs, is_stopping: &dyn Fn() -> bool) -> bool;
}

/// An object of the archive with all of its rows.
#[derive(Clone, Debug)]
pub struct StoredObject {
    /// The first millisecond of its day or window.
    pub start: TimestampMs,
    /// Ascending by key.
    pub rows: Rows,
    /// What was deleted since it was written.
    pub deletions: Vec<Selection>,
}

/// Rows of an archived object, by their keys.
pub type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// A day of which some series are read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedDay {
    /// Its first millisecond.
    pub day: TimestampMs,
    /// In their order.
    pub(crate) series: Vec<SeriesKey>,
}

impl ArchivedDay {
    /// Which rows of an object have the series. `keys`: of all rows, ascending.
    pub fn select<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> Vec<usize> {
        let mut series = self.series.iter().peekable();
        let mut selected = Vec::new();
        for (at, key) in keys.enumerate() {
            let Some(last) = key.strip_prefix(&[PAGE]).and_then(|key| key.first_chunk()) else { continue };
            if series.peek().is_some_and(|series| series.0 <= *last) {
                selected.push(at);
            }
            // The last series of a page may go on in the next one.
            while series.next_if(|series| series.0 < *last).is_some() {}
        }
        selected
    }
}
