//! Applies tombstones to the samples of a segment.

use std::ops::Range;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::Tier;

use crate::segments::keys::{Segment, Tombstone};

/// The tombstones that hide samples of one segment.
#[derive(Debug, Default)]
pub(crate) struct TombstoneMask(Vec<Arc<Tombstone>>);

impl TombstoneMask {
    pub(crate) fn new(tombstones: &[Arc<Tombstone>], segment: &Segment) -> Self {
        Self(tombstones.iter().filter(|tombstone| tombstone.affects(segment)).cloned().collect())
    }

    /// Returns a copy of the mask with additional tombstones.
    pub(crate) fn with_tombstones(&self, others: impl IntoIterator<Item = Arc<Tombstone>>) -> Self {
        Self(self.0.iter().cloned().chain(others).collect())
    }

    /// The deleted time ranges of a series, both ends included.
    pub(crate) fn ranges(&self, ordinal: u32) -> impl Iterator<Item = (i64, i64)> {
        let own = self.0.iter().filter(move |tombstone| tombstone.ordinals.contains(ordinal));
        own.map(|tombstone| (tombstone.first_ms, tombstone.last_ms))
    }

    /// Whether a series may have hidden samples.
    pub(crate) fn hides_some_of(&self, ordinal: u32) -> bool {
        self.0.iter().any(|tombstone| tombstone.ordinals.contains(ordinal))
    }

    /// Passes the visible samples of a series to `each`, in one or several slices.
    pub(crate) fn visible<T>(
        &self,
        ordinal: u32,
        timestamps: &[i64],
        values: &[T],
        mut each: impl FnMut(&[i64], &[T]),
    ) {
        let mut left = Vec::from([Range { start: 0, end: timestamps.len() }]);
        for tombstone in self.0.iter().filter(|tombstone| tombstone.ordinals.contains(ordinal)) {
            let from = timestamps.partition_point(|t| *t < tombstone.first_ms);
            let to = timestamps.partition_point(|t| *t <= tombstone.last_ms).max(from);
            left = left.into_iter().flat_map(|piece| without(piece, from..to)).collect();
        }
        for piece in left.into_iter().filter(|piece| !piece.is_empty()) {
            each(&timestamps[piece.clone()], &values[piece]);
        }
    }

    /// The visible ranges of downsampled samples: the periods that no tombstone touches.
    pub(crate) fn visible_periods(&self, ordinal: u32, timestamps: &[i64], tier: Tier) -> Vec<Range<usize>> {
        let mut left = Vec::from([Range { start: 0, end: timestamps.len() }]);
        for tombstone in self.0.iter().filter(|tombstone| tombstone.ordinals.contains(ordinal)) {
            let (first_ms, last_ms) = tier.around(tombstone.first_ms, tombstone.last_ms);
            let from = timestamps.partition_point(|t| *t < first_ms);
            let to = timestamps.partition_point(|t| *t <= last_ms).max(from);
            left = left.into_iter().flat_map(|piece| without(piece, from..to)).collect();
        }
        left.retain(|piece| !piece.is_empty());
        left
    }
}

/// The parts of `piece` before and after `removed`.
fn without(piece: Range<usize>, removed: Range<usize>) -> impl Iterator<Item = Range<usize>> {
    let before = piece.start..piece.end.min(removed.start);
    let after = piece.start.max(removed.end)..piece.end;
    let parts = if removed.is_empty() { [piece, 0..0] } else { [before, after] };
    parts.into_iter().filter(|part| !part.is_empty())
}

/// Removes the [`visible_ordinals`] of a segment from `series`.
pub(crate) fn remove_visible(
    series: &mut RoaringBitmap,
    segment: &Segment,
    tombstones: &[Arc<Tombstone>],
    start: i64,
    end: i64,
) {
    if tombstones.is_empty() {
        *series -= &segment.ordinals;
    } else {
        *series -= visible_ordinals(segment, tombstones, start, end);
    }
}

/// The series of a segment that may have visible samples from `start` to `end`, both inclusive.
pub(crate) fn visible_ordinals(
    segment: &Segment,
    tombstones: &[Arc<Tombstone>],
    start: i64,
    end: i64,
) -> RoaringBitmap {
    let (start, end) = (start.max(segment.first_ms), end.min(segment.last_ms));
    let mut visible = segment.ordinals.clone();
    for tombstone in tombstones.iter().filter(|tombstone| tombstone.affects(segment)) {
        if tombstone.first_ms <= start && end <= tombstone.last_ms {
            visible -= &tombstone.ordinals;
        }
    }
    visible
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segments::keys::{SegmentKey, Span, Window};
    use proptest::prelude::*;
    use saturn_model::ShardId;

    proptest! {
        #[test]
        fn a_mask_hides_exactly_its_ranges(
            times in proptest::collection::btree_set(0_i64..60, 1..40),
            ranges in proptest::collection::vec((0_i64..60, 0_i64..30, any::<bool>()), 0..5),
        ) {
            let times: Vec<i64> = times.into_iter().collect();
            let values = vec![1.0; times.len()];
            let key = SegmentKey { window: Window(0), segment: 5, shard: ShardId(1) };
            let ordinals = RoaringBitmap::from_iter([3]);
            let segment = Segment { key, span: Span::Window, samples: 1, first_ms: times[0], last_ms: 60, ordinals, is_downsampled: false, flags: Default::default(), checksums: None };
            let tombstones: Vec<Arc<Tombstone>> = ranges.iter().map(|(from, len, own)| Arc::new(Tombstone {
                shard: ShardId(1), number: 6, first_ms: *from, last_ms: from + len,
                ordinals: RoaringBitmap::from_iter([if *own { 3 } else { 4 }]),
            })).collect();
            let hidden = |t: i64| ranges.iter().any(|(from, len, own)| *own && (*from..=from + len).contains(&t));
            let want: Vec<i64> = times.iter().copied().filter(|t| !hidden(*t)).collect();
            let mut got = Vec::new();
            TombstoneMask::new(&tombstones, &segment).visible(3, &times, &values, |t, _| got.extend_from_slice(t));
            prop_assert_eq!(&got, &want);
            if !visible_ordinals(&segment, &tombstones, 0, 100).contains(3) {
                prop_assert!(want.is_empty());
            }
        }
    }
}
