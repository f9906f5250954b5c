//! Divides the samples of a flush among its segments.
//!
//! A segment usually covers a window. A backfill of a past day gets a segment of the whole day instead, like a bulk import.
//! If it needs a compaction at all, that copies the encoded values, and has one file to read and remove instead of twelve.

use std::sync::Arc;

use crate::engine::store::Store;
use crate::head::shard::Shard;
use crate::head::shard::freeze::FrozenHead;
use crate::segments::compaction::plan::{LATE_SHARE, is_closed};
use crate::segments::days;
use crate::segments::keys::{CompactionScope, SeriesKey, Span, Window};
use crate::segments::writer::SERIES_SAMPLES_MAX;

const HALF_DAY_WINDOWS: usize = 6;

/// The samples of one series that lie in one scope.
#[derive(Clone, Copy, Debug)]
pub(super) struct Piece {
    pub(super) scope: CompactionScope,
    /// Position in the list of shards, which is ordered by shard.
    pub(super) shard: usize,
    pub(super) series: SeriesKey,
    pub(super) ordinal: u32,
    samples: u32,
}

impl Piece {
    fn position_in_table(&self) -> (Window, usize, SeriesKey, u32) {
        (self.scope.window, self.shard, self.series, self.ordinal)
    }

    fn day(&self) -> CompactionScope {
        CompactionScope::day_of(self.scope.window)
    }
}

/// Returns the pieces in the order of their tables and rows.
pub(super) fn split(store: &Store, frozen: &[(Arc<Shard>, FrozenHead)]) -> Vec<Piece> {
    let mut pieces = split_by_window(frozen);
    pieces.sort_unstable_by_key(Piece::position_in_table);
    for of_day in pieces.chunk_by_mut(|a, b| a.day() == b.day()) {
        if is_backfilled_day(store, frozen, of_day) {
            of_day.iter_mut().for_each(|piece| piece.scope = piece.day());
            of_day.sort_unstable_by_key(Piece::position_in_table);
        }
    }
    // A series may also have both floats and histograms.
    pieces.dedup_by_key(|piece| piece.position_in_table());
    pieces
}

/// Whether these pieces cover most of a past day, and are so many that the day is compacted for them in any case.
fn is_backfilled_day(store: &Store, frozen: &[(Arc<Shard>, FrozenHead)], pieces: &[Piece]) -> bool {
    let day = pieces[0].day();
    let windows = pieces.chunk_by(|a, b| a.scope == b.scope).count();
    if windows <= HALF_DAY_WINDOWS
        || !is_closed(day, store.options.clock.now_ms())
        || store.retention().longest_span() < Span::Day
    {
        return false;
    }

    let mut stored = 0;
    for (shard, _) in frozen {
        let (segments, _) = shard.segments_and_tombstones();
        let of_day = days::within(&segments, day);
        if of_day.iter().any(|segment| segment.is_downsampled) {
            return false;
        }
        stored += of_day.iter().map(|segment| segment.samples).sum::<u64>();
    }

    // A series has at most a piece of floats and one of histograms in each window.
    let fits = pieces.iter().all(|piece| 2 * windows * piece.samples as usize <= SERIES_SAMPLES_MAX);
    fits && pieces.iter().map(|piece| u64::from(piece.samples)).sum::<u64>() >= stored / LATE_SHARE
}

fn split_by_window(frozen: &[(Arc<Shard>, FrozenHead)]) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let (mut timestamps, mut values) = (Vec::new(), Vec::new());
    for (position, (shard, frozen)) in frozen.iter().enumerate() {
        let index = shard.index.read();
        let mut add = |ordinal: u32, window: Window, samples: usize| {
            pieces.push(Piece {
                scope: CompactionScope { span: Span::Window, window },
                shard: position,
                series: index.get(ordinal).expect("a series with samples in memory stays").key(),
                ordinal,
                samples: u32::try_from(samples).unwrap_or(u32::MAX),
            });
        };

        for (ordinal, buffer) in frozen.samples.iter() {
            let (first, last) = buffer.bounds().expect("a run in memory has samples");
            if window_of(first) == window_of(last) {
                add(ordinal, window_of(first), buffer.len());
                continue;
            }
            timestamps.clear();
            values.clear();
            buffer.read(first, last, &mut timestamps, &mut values);
            count_by_window(&timestamps).for_each(|(window, samples)| add(ordinal, window, samples));
        }
        for (ordinal, timestamps) in frozen.histograms.times() {
            count_by_window(timestamps).for_each(|(window, samples)| add(ordinal, window, samples));
        }
    }
    pieces
}

/// The timestamps must ascend.
fn count_by_window(mut timestamps: &[i64]) -> impl Iterator<Item = (Window, usize)> {
    std::iter::from_fn(move || {
        let window = window_of(*timestamps.first()?);
        let count = timestamps.partition_point(|time| *time < window.end());
        timestamps = &timestamps[count..];
        Some((window, count))
    })
}

fn window_of(timestamp: i64) -> Window {
    Window::of(timestamp).expect("appends check that times have a window")
}
