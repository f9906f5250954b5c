//! A point-in-time copy of a shard's head, which snapshots read without holding a lock.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use saturn_model::{Labels, SeriesColumns, TenantId};

use crate::head::histograms::HistogramBuffers;
use crate::head::samples::HeadSamples;
use crate::segments::keys::SeriesKey;

/// A copy of a shard's in-memory samples.
#[derive(Debug, Default)]
pub(crate) struct HeadCopy {
    pub(crate) samples: HeadSamples,
    pub(crate) histograms: HistogramBuffers,
    /// The tenant, key and labels of each series that has samples in the copy.
    pub(crate) series: HashMap<u32, (TenantId, SeriesKey, Labels)>,
}

impl HeadCopy {
    /// Adds the samples of a series in the range to `columns`.
    pub(crate) fn add(&self, ordinal: u32, range: &RangeInclusive<i64>, columns: &mut SeriesColumns) {
        let (start, end) = (*range.start(), *range.end());
        if let Some(buffer) = self.samples.buffer(ordinal) {
            let (mut timestamps, mut values) = (Vec::new(), Vec::new());
            buffer.read(start, end, &mut timestamps, &mut values);
            columns.merge(&timestamps, &values);
        }
        let (timestamps, values) = self.histograms.range(ordinal, start, end);
        columns.merge_histograms(timestamps, values);
    }
}
