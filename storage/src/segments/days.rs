//! The state of each day of a shard on this node. It is derived from the live segments, so it is not stored.
//!
//! The state does not say whether a day is in the archive, because the shard's Raft group records that. Nor
//! does it say why a day was downsampled, because nothing depends on that.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::TimestampMs;

use crate::exchange::hash::mix;
use crate::exchange::snapshot::windows_on_disk;
use crate::segments::keys::{CompactionScope, Segment, SegmentKey, Span, TierSegment, Window};

/// The state of one day of a shard on a node's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DayState {
    /// The first millisecond of the day.
    pub start: TimestampMs,
    /// The 2 h windows that may have raw samples, each with a version that changes whenever its samples may
    /// have changed.
    pub raw_windows: BTreeMap<TimestampMs, u64>,
    /// Whether the day has been compacted, apart from any late samples.
    pub is_compacted: bool,
    /// A version that changes with the segments of the whole day, but not with late samples beside them.
    pub compacted_version: u64,
    /// The checksum of the raw samples in these segments, including deleted ones, if it is known. 0 if there are none.
    pub compacted_checksum: Option<u64>,
    /// Like `raw_windows`, for the samples that are not in a segment of the whole day.
    pub late_windows: BTreeMap<TimestampMs, u64>,
    /// The number of these samples.
    pub late_samples: u64,
    /// Whether some series have only downsampled data.
    pub is_downsampled: bool,
    /// A version that changes whenever the day's samples may have changed.
    pub version: u64,
}

/// The segments of each day. `segments` are in the order of their keys.
pub(crate) fn by_day(segments: &[Arc<Segment>]) -> impl Iterator<Item = (CompactionScope, &[Arc<Segment>])> {
    let days =
        segments.chunk_by(|a, b| CompactionScope::of(Span::Day, a) == CompactionScope::of(Span::Day, b));
    days.map(|day| (CompactionScope::of(Span::Day, &day[0]), day))
}

/// The segments that begin in a scope. `segments` are in the order of their keys.
pub(crate) fn within(segments: &[Arc<Segment>], scope: CompactionScope) -> &[Arc<Segment>] {
    let before = |time: i64| segments.partition_point(|segment| segment.key.window.start() < time);
    &segments[before(scope.window.start())..before(scope.end())]
}

/// The segment with a key. `segments` are in the order of their keys.
pub(crate) fn find(segments: &[Arc<Segment>], key: SegmentKey) -> Option<&Arc<Segment>> {
    segments.get(segments.binary_search_by_key(&key, |segment| segment.key).ok()?)
}

pub(crate) fn states(segments: &[Arc<Segment>], tier_data: &[TierSegment]) -> Vec<DayState> {
    let state = |(scope, day): (CompactionScope, &[Arc<Segment>])| {
        let raw: Vec<Arc<Segment>> = day.iter().filter(|segment| !segment.is_downsampled).cloned().collect();
        let (whole, late): (Vec<_>, Vec<_>) =
            day.iter().cloned().partition(|segment| segment.span == Span::Day);

        DayState {
            start: TimestampMs(scope.window.start()),
            raw_windows: window_versions(&raw),
            is_compacted: !whole.is_empty() && is_compacted(&whole, tier_data),
            compacted_version: version(&whole, scope.range()),
            compacted_checksum: checksum(&whole),
            late_windows: window_versions(&late),
            late_samples: late.iter().map(|segment| segment.samples).sum(),
            is_downsampled: raw.len() < day.len(),
            version: version(day, scope.range()),
        }
    };
    by_day(segments).map(state).collect()
}

fn checksum(segments: &[Arc<Segment>]) -> Option<u64> {
    segments.iter().filter(|segment| !segment.is_downsampled).try_fold(0, |sum: u64, segment| {
        Some(segment.checksums.as_deref()?.iter().fold(sum, |sum, period| sum.wrapping_add(*period)))
    })
}

fn window_versions(segments: &[Arc<Segment>]) -> BTreeMap<TimestampMs, u64> {
    let with_version =
        |window: Window| (TimestampMs(window.start()), version(segments, window.start()..window.end()));
    windows_on_disk(segments).into_iter().map(with_version).collect()
}

/// A number that changes with the segments of a time range. Deletions do not change it until they are compacted.
pub(crate) fn version(segments: &[Arc<Segment>], range: Range<i64>) -> u64 {
    let touched = segments.iter().filter(|segment| segment.touches(range.start, range.end - 1));
    touched.fold(0, |version, segment| mix(mix(version ^ segment.key.segment) ^ segment.samples))
}

/// Whether one compaction wrote all raw segments of a day and their downsampled data. Only then can raw samples be
/// dropped.
pub(crate) fn is_compacted(day: &[Arc<Segment>], tier_data: &[TierSegment]) -> bool {
    day.iter().all(|segment| segment.span == Span::Day) && !has_uncompacted_imports(day, tier_data)
}

/// Whether an import left a raw day segment that lacks downsampled data, or whose series are also in a
/// downsampled segment.
pub(crate) fn has_uncompacted_imports(day: &[Arc<Segment>], tier_data: &[TierSegment]) -> bool {
    let downsampled = || day.iter().filter(|segment| segment.is_downsampled);
    day.iter().filter(|segment| segment.span == Span::Day && !segment.is_downsampled).any(|raw| {
        !TierSegment::has_standard_tiers(tier_data, raw)
            || downsampled().any(|other| !other.ordinals.is_disjoint(&raw.ordinals))
    })
}

/// Whether a downsampled day has received raw samples since its last compaction.
pub(crate) fn has_late_samples(day: &[Arc<Segment>], tier_data: &[TierSegment]) -> bool {
    day.iter().any(|segment| segment.is_downsampled) && !is_compacted(day, tier_data)
}

/// Removes series from downsampled segments. Returns the keys of the segments that change, and their
/// replacements.
pub(crate) fn without_series(
    downsampled: &[Arc<Segment>],
    removed: &RoaringBitmap,
) -> (Vec<SegmentKey>, Vec<Arc<Segment>>) {
    let changed = || downsampled.iter().filter(|day| !day.ordinals.is_disjoint(removed));
    let left = changed().map(|day| Segment { ordinals: &day.ordinals - removed, ..Segment::clone(day) });
    (
        changed().map(|day| day.key).collect(),
        left.filter(|day| !day.ordinals.is_empty()).map(Arc::new).collect(),
    )
}

/// The segments of a day that have only downsampled data left.
pub(crate) fn downsampled_of(segments: &[Arc<Segment>], day: Window) -> Vec<Arc<Segment>> {
    segments.iter().filter(|segment| segment.is_downsampled && segment.key.window == day).cloned().collect()
}

/// Removes the series of these segments from `series`.
pub(crate) fn subtract_series<'a>(
    series: &mut RoaringBitmap,
    segments: impl Iterator<Item = &'a Arc<Segment>>,
) {
    // Subtracting from containers with many short runs takes quadratic time.
    series.remove_run_compression();
    for segment in segments {
        if series.is_empty() {
            break;
        }
        *series -= &segment.ordinals;
    }
}
