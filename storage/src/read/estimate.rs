//! Estimates the size of a read from the index and the sizes of segments.

use saturn_model::{Selection, SelectionEstimate, ShardId};

use super::downsampled_source::ReadHints;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::segments::disk_index;

/// An estimate counts the in-memory samples of about this many series.
const SERIES_COUNTED: u64 = 16;

/// See `Engine::estimate`.
pub(crate) fn estimate(
    store: &Store,
    shard: ShardId,
    selection: &Selection,
) -> Result<SelectionEstimate, StorageError> {
    let Some(shard) = store.existing_shard(shard) else { return Ok(SelectionEstimate::default()) };
    let matching = disk_index::matching(store, &shard, selection)?;
    let (start, end) = (selection.start.0, selection.end.0);
    let head = shard.head.lock();
    let series = head.present(&matching, start, end);
    let hints = ReadHints::of(selection.windows);
    let touched = head.segments.iter().enumerate().filter(|(_, segment)| segment.touches(start, end));
    let on_disk = touched.map(|(at, day)| {
        let tiers = hints.tier_segments_for((at, &head.segments), &head.tier_data);
        let tiers = tiers.first().map(|tiers| &tiers.segment).filter(|tiers| !tiers.ordinals.is_empty());
        let segment = tiers.unwrap_or(day);
        let ms = |first: i64, last: i64| u128::from(last.abs_diff(first)) + 1;
        let read = u128::from(segment.ordinals.intersection_len(&series))
            * ms(day.first_ms.max(start), day.last_ms.min(end));
        let all = u128::from(segment.ordinals.len()) * ms(segment.first_ms, segment.last_ms);
        u64::try_from(u128::from(segment.samples) * read / all).unwrap_or(u64::MAX)
    });
    let on_disk: u64 = on_disk.sum();
    // Extrapolate the in-memory samples from a subset of the series.
    let every = series.len() / SERIES_COUNTED + 1;
    let mut times = Vec::new();
    let mut values = Vec::new();
    for ordinal in series.iter().step_by(usize::try_from(every).unwrap_or(usize::MAX)) {
        head.buffers(ordinal).for_each(|buffer| buffer.read(start, end, &mut times, &mut values));
    }
    Ok(SelectionEstimate { series: series.len(), samples: on_disk + times.len() as u64 * every })
}
