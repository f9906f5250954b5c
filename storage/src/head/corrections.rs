//! Corrections to a shard's checksums, which reads of the samples have found.
//!
//! The stored checksums count a sample once for each copy, count deleted samples, and lack the segments of earlier
//! releases. A correction is the difference to the sum of the visible samples. With it, replicas that have the
//! same samples need not read them again. Corrections exist only in memory.

use std::collections::BTreeMap;

use crate::segments::keys::{MINUTE_MS, WINDOW_MS};

/// Amounts to add to the stored checksums, keyed by the start of the period in milliseconds.
#[derive(Debug, Default)]
pub(crate) struct Corrections {
    pub(crate) minutes: BTreeMap<i64, u64>,
    /// For windows without a checksum for each minute. These replace the corrections of the window's minutes.
    pub(crate) windows: BTreeMap<i64, u64>,
}

impl Corrections {
    /// Adds sums to the corrections that exist for their timestamps.
    pub(crate) fn add(&mut self, sums: impl Iterator<Item = (i64, u64)>) {
        for (timestamp, sum) in sums {
            for (corrections, period) in [(&mut self.minutes, MINUTE_MS), (&mut self.windows, WINDOW_MS)] {
                if let Some(correction) = corrections.get_mut(&(timestamp - timestamp.rem_euclid(period))) {
                    *correction = correction.wrapping_add(sum);
                }
            }
        }
    }

    /// Drops the corrections of the windows that a time range touches. Both ends are inclusive.
    pub(crate) fn forget(&mut self, first_ms: i64, last_ms: i64) {
        let windows = first_ms.div_euclid(WINDOW_MS)..=last_ms.div_euclid(WINDOW_MS);
        for corrections in [&mut self.minutes, &mut self.windows] {
            corrections.retain(|start, _| !windows.contains(&start.div_euclid(WINDOW_MS)));
        }
    }
}
