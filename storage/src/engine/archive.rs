//! Interfaces through which the engine checks the archive and the other replicas before it drops raw samples
//! (`exchange/verification.rs`), and reads those samples from the archive afterwards.

use std::collections::BTreeSet;
use std::mem::take;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use saturn_model::{Selection, ShardId, TimestampMs};

use crate::error::StorageError;
use crate::segments::keys::SeriesKey;

/// The first byte of the key of a page.
pub(crate) const PAGE: u8 = b'p';
/// The first byte of the key of a row of series names.
pub(crate) const NAMES: u8 = b'n';
/// The first byte of the key of a row of downsampled data.
pub(crate) const DOWNSAMPLED: u8 = b'k';

/// The kind of a row in an archived object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchivedRow {
    /// Names of series.
    Names,
    /// Downsampled data of a day.
    Downsampled,
    /// A page of raw samples.
    Page,
}

impl ArchivedRow {
    /// Determines the kind of a row from its key. Returns `None` for an unknown kind.
    pub fn of(key: &[u8]) -> Option<Self> {
        match *key.first()? {
            NAMES => Some(Self::Names),
            DOWNSAMPLED => Some(Self::Downsampled),
            PAGE => Some(Self::Page),
            _ => None,
        }
    }
}

/// The engine's view of the archive, for days whose raw samples have been dropped locally or are about to be.
pub trait ArchiveBackend: std::fmt::Debug + Send + Sync {
    /// A number that changes whenever the objects that a restore would read for a shard's time range change.
    fn revision(&self, shard: ShardId, range: Range<i64>) -> u64;

    /// Verifies these objects in the object store itself, and returns readers for them. Blocks.
    ///
    /// # Errors
    /// A description of why the objects are currently unavailable.
    fn objects(&self, shard: ShardId, range: Range<i64>) -> Result<Vec<StoredObject>, String>;

    /// The number of the shard's last deletion that the archive knows of.
    fn deleted_through(&self, shard: ShardId) -> u64;

    /// Whether there is an object of a whole day. Only such days can be read with [`ArchiveBackend::pages`].
    fn can_read(&self, shard: ShardId, day: TimestampMs) -> bool;

    /// The archive's retention period; `None` means forever.
    fn retention(&self) -> Option<Duration>;

    /// The early eviction boundary: raw samples of whole days before this time are dropped as soon as the
    /// archive has them, regardless of their retention.
    fn evict_before(&self, shard: ShardId) -> TimestampMs;

    /// For each day, reads the rows that [`ArchivedDay::select`] chooses from its object, and from those with its late
    /// samples. A day is `None` if one of them is in an offline storage class. Blocks.
    ///
    /// # Errors
    /// As with [`ArchiveBackend::objects`].
    fn pages(&self, shard: ShardId, days: &[ArchivedDay]) -> Result<Vec<Option<Vec<SelectedRows>>>, String>;
}

/// Compares days with the other replicas of the engine's shards.
pub trait ReplicaAgreement: std::fmt::Debug + Send + Sync {
    /// Whether a quorum of the shard that includes this node has the same samples for a day. Blocks, but
    /// returns early once `is_stopping` is true.
    fn agree(&self, shard: ShardId, day: TimestampMs, is_stopping: &dyn Fn() -> bool) -> bool;

    /// Whether a replica is still to fetch samples of a time range. Nothing of it expires meanwhile.
    fn awaits_samples(&self, _shard: ShardId, _range: Range<i64>) -> bool {
        false
    }
}

/// The values of an object's rows of one kind, ascending by key. Reading may block.
pub type RowStream<'a> = Box<dyn Iterator<Item = Result<Vec<u8>, StorageError>> + 'a>;

/// The source of an object's rows.
pub trait ObjectRows: std::fmt::Debug + Send + Sync {
    /// Starts reading the rows of a kind.
    fn read(&self, kind: ArchivedRow) -> RowStream<'_>;
}

impl ObjectRows for ArchiveRows {
    fn read(&self, kind: ArchivedRow) -> RowStream<'_> {
        let rows = self.iter().filter(move |(key, _)| ArchivedRow::of(key) == Some(kind));
        Box::new(rows.map(|(_, row)| Ok(row.clone())))
    }
}

/// An object of the archive.
#[derive(Clone, Debug)]
pub struct StoredObject {
    /// The first millisecond of its day or window.
    pub start: TimestampMs,
    /// Its rows.
    pub rows: Arc<dyn ObjectRows>,
    /// The deletions since the object was written.
    pub deletions: Vec<Selection>,
    /// If set, all other samples are left out, as if they were deleted.
    pub only: Option<ObjectScope>,
}

/// A part of the samples of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectScope {
    /// The series that match any of these, regardless of their times. If empty, all series.
    pub series: Vec<Selection>,
    /// The sample times.
    pub times: Range<i64>,
}

/// Rows of an archived object, as key-value pairs.
pub type ArchiveRows = Vec<(Vec<u8>, Vec<u8>)>;

/// The rows of one object that a query needs.
#[derive(Clone, Debug)]
pub struct SelectedRows {
    /// The first millisecond of the object's day or window.
    pub start: TimestampMs,
    /// The rows, with their keys.
    pub rows: ArchiveRows,
    /// The deletions since the object was written.
    pub deletions: Vec<Selection>,
}

/// A request for some series of one archived day.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedDay {
    /// The first millisecond of the day.
    pub day: TimestampMs,
    /// The requested series, in key order.
    pub(crate) series: Vec<SeriesKey>,
}

impl ArchivedDay {
    /// Returns the positions of the pages that may contain the series. `keys` are the keys of all rows of the
    /// object, in write order.
    ///
    /// The pages of windows, and those of days from version 0.2.0, have shortened keys, which can also match a series
    /// that is not in the object. For such an object, `with_names` adds the rows that name the series of these pages.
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
