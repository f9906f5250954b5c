//! The interface through which missing ranges are filled from the archive.

use std::ops::Range;
use std::time::Instant;

use futures::future::BoxFuture;
use saturn_model::{ShardId, TimestampMs};
use saturn_ring::TimeRanges;

/// The archive as a source of samples. Imports leave out deleted samples, and can be repeated.
pub trait ArchiveSource: Send + Sync {
    /// Imports the samples of `range` that the shard's restore brings, newest first. It stops after `deadline` if it has
    /// made progress.
    fn restore(&self, shard: ShardId, range: Range<i64>, deadline: Instant) -> BoxFuture<'_, RestoreStep>;

    /// Imports the shard's current objects in `range`. Of days that end before `raw_from`, only downsampled data is
    /// imported. Returns the days that the archive has as a whole.
    fn import(
        &self,
        shard: ShardId,
        range: Range<i64>,
        raw_from: TimestampMs,
    ) -> BoxFuture<'_, anyhow::Result<TimeRanges>>;
}

/// The outcome of [`ArchiveSource::restore`].
#[derive(Debug, Default)]
pub struct RestoreStep {
    /// The times whose samples are imported and verified.
    pub done: TimeRanges,
    /// The times of objects that are missing, damaged or refused, each with the reason.
    pub lost: Vec<(Range<i64>, String)>,
    /// Why the rest cannot be restored now.
    pub obstacle: Option<String>,
}
