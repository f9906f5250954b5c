//! The downsampling watermark of a shard, which tells an append whether it must be screened
//! (`late_writes.rs`).

use std::sync::Arc;

use saturn_model::ShardBatch;

use crate::segments::keys::Segment;

/// The time up to which a shard is downsampled. It changes with every downsampled segment, so an append can
/// detect that its screening is out of date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DownsamplingWatermark {
    /// The end of the latest downsampled day.
    until: Option<i64>,
    changes: u64,
}

impl DownsamplingWatermark {
    /// Advances the watermark for a day that ends at `until` and is being downsampled.
    pub(crate) fn extend(&mut self, until: i64) {
        *self = Self { until: self.until.max(Some(until)), changes: self.changes + 1 };
    }

    pub(crate) fn observe(&mut self, segments: &[Arc<Segment>]) {
        segments.iter().filter(|segment| segment.is_downsampled).for_each(|day| self.extend(day.end()));
    }

    pub(crate) fn affects(&self, batch: &ShardBatch) -> bool {
        self.until.is_some_and(|until| batch.earliest_ms().is_some_and(|earliest| earliest < until))
    }
}
