//! How an engine checks the archive and the other replicas before it drops raw samples (`exchange/verified.rs`), and how it reads
//! them in the archive afterwards.

use std::collections::BTreeSet;
use std::mem::take;
use std::ops::Range;
use std::time::Duration;

use saturn_model::{Selection, ShardId, TimestampMs};

use crate::segments::keys::SeriesKey;

/// The first byte of the key of a page.
pub(crate) const PAGE: u8 = b'p';
/// The first byte of the key of a row of series names.
pub(crate) const NAMES: u8 = b'n';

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

    /// The rows that [`ArchivedDay::select`] chooses of each day, with their keys. Blocks.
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
    /// The deletions since it was written.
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
    /// The positions of the pages that may have the series. `keys`: of all rows of the object, in the order in which they were written.
    ///
    /// Version 0.2.0 wrote pages with shortened keys, which can also match a series that is not in the object. For such an object,
    /// `with_names` adds the rows that name the series of these pages.
    pub fn select<'k>(&self, keys: impl Iterator<Item = &'k [u8]>, with_names: bool) -> Vec<usize> {
        let mut series = self.series.iter().peekable();
        let mut selected = BTreeSet::new();
        // A series is named in the first row after its page, or in a row that was written since the last page but one.
        let (mut earlier_names, mut latest_names, mut needs_next_names) = (Vec::new(), Vec::new(), false);
        for (at, key) in keys.enumerate() {
            if with_names && key.first() == Some(&NAMES) {
                latest_names.push(at);
                selected.extend(take(&mut needs_next_names).then_some(at));
            }
            let Some(last) = key.strip_prefix(&[PAGE]).and_then(|key| key.first_chunk()) else { continue };
            if series.peek().is_some_and(|series| series.0 <= *last) {
                selected.extend(earlier_names.iter().chain(&latest_names).chain([&at]));
                needs_next_names = true;
            }
            earlier_names = take(&mut latest_names);
            // The last series of a page may continue in the next one.
            while series.next_if(|series| series.0 < *last).is_some() {}
        }
        selected.into_iter().collect()
    }
}
