//! What an engine asks of an archive: for days whose samples are gone here, or are about to go. `exchange/archived.rs` has the rows,
//! `exchange/released.rs` compares them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use saturn_model::{ShardId, TimestampMs};

use crate::segments::keys::SeriesKey;

/// What the key of a page begins with.
pub(crate) const PAGE: u8 = b'p';

/// An archive, as far as an engine needs it: for days whose samples are gone here, or are about to go.
pub trait Archive: std::fmt::Debug + Send + Sync {
    /// The number of the object that has a shard's day, if a restore would find it. Another content has another number.
    fn revision(&self, shard: ShardId, day: TimestampMs) -> Option<u64>;

    /// The last deletion that its object of a shard's day knows.
    fn deleted_through(&self, shard: ShardId, day: TimestampMs) -> Option<u64>;

    /// How long it keeps samples; `None`: for ever.
    fn kept(&self) -> Option<Duration>;

    /// Samples of whole days before this time go as soon as the archive has them, however long they would be kept.
    fn release_before(&self, shard: ShardId) -> TimestampMs;

    /// The rows with the names of a day's series. Blocks.
    ///
    /// # Errors
    /// A text that says why they cannot be had now.
    fn names(&self, shard: ShardId, day: TimestampMs) -> Result<Vec<Vec<u8>>, String>;

    /// The rows of the shard's days that [`ArchivedDay::select`] wants, with their keys, day by day. Blocks.
    ///
    /// # Errors
    /// As with [`Archive::names`].
    fn pages(&self, shard: ShardId, days: &[ArchivedDay]) -> Result<Vec<Rows>, String>;
}

/// What a comparison has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Compared {
    /// Of the archived object.
    pub(crate) revision: u64,
    /// Numbers of the segments that were here.
    pub(crate) segments: Vec<u64>,
    /// Whether the archive has all samples that are here.
    pub(crate) is_same: bool,
    /// Whether it has series that are not here, not even in part.
    pub(crate) has_more: bool,
}

/// Rows of an archived object, by their keys.
pub type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// The pages of archived days, by the first millisecond of each day.
pub type ArchivedPages = BTreeMap<TimestampMs, Arc<Rows>>;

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
