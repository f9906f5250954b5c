//! Writes the table files of a flush.

use std::path::PathBuf;
use std::sync::Arc;

use saturn_model::SeriesColumns;

use super::pieces::{self, Piece};
use crate::conflicts::Conflicts;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::downsampled_days::NUMBERS;
use crate::head::shard::Shard;
use crate::head::shard::freeze::FrozenHead;
use crate::segments::days;
use crate::segments::keys::{CompactionScope, Segment, SegmentKey, Span, TierSegment};
use crate::segments::live::Replacement;
use crate::segments::policy_writers::PolicyWriters;
use crate::segments::retention::Retention;
use crate::segments::tiers::is_counter_name;
use crate::segments::writer::{LazyTable, Samples};

#[derive(Debug, Default)]
pub(super) struct Tables {
    pub(super) paths: Vec<PathBuf>,
    pub(super) bytes: u64,
    /// The written segments, one per scope and shard, as rows for `meta`.
    pub(super) segments: Vec<Arc<Segment>>,
    pub(super) tier_data: Vec<TierSegment>,
}

/// Writes one table file per scope, and those of the tiers of complete days. They take [`NUMBERS`] numbers.
pub(super) fn write_tables(
    store: &Store,
    frozen: &[(Arc<Shard>, FrozenHead)],
    number: u64,
) -> Result<Tables, StorageError> {
    let (mut tables, mut written) = (Tables::default(), Replacement::default());
    let retention = store.retention();
    let pieces = pieces::split(store, frozen);
    for of_scope in pieces.chunk_by(|a, b| a.scope == b.scope) {
        let scope @ CompactionScope { span, window } = of_scope[0].scope;
        let count = if is_complete_day(store, &retention, frozen, &pieces, scope) { NUMBERS } else { 1 };
        let table = |number| {
            LazyTable::new(&store.rocks, store.group_table_path(window, number, frozen[0].0.id), window)
        };
        let mut files = Vec::from_iter((number..number + count).map(table));

        for of_shard in of_scope.chunk_by(|a, b| a.shard == b.shard) {
            let (shard, frozen) = &frozen[of_shard[0].shard];
            let key = SegmentKey { window, segment: number, shard: shard.id };
            let mut writers = PolicyWriters::new(&retention.default, &mut files, key, span);
            write_shard(store, shard, frozen, of_shard, &mut writers)?;
            writers.finish(&mut written)?;
        }
        for file in files {
            if let Some((path, bytes)) = file.finish()? {
                tables.paths.push(path);
                tables.bytes += bytes;
            }
        }
    }
    Ok(Tables { segments: written.added, tier_data: written.tiers_added, ..tables })
}

/// Whether the flush can write a day as its compaction would, so that it needs none. Other flushes probably have the rest of
/// the first and the last day. An expired day would lose its raw samples before further ones can arrive.
fn is_complete_day(
    store: &Store,
    retention: &Retention,
    frozen: &[(Arc<Shard>, FrozenHead)],
    pieces: &[Piece],
    scope: CompactionScope,
) -> bool {
    let has_samples = |start_ms: i64| {
        let next = pieces.get(pieces.partition_point(|piece| piece.scope.window.start() < start_ms));
        next.is_some_and(|piece| piece.scope.window.start() < start_ms + Span::Day.ms())
    };
    let is_new = |shard: &Shard| days::within(&shard.segments_and_tombstones().0, scope).is_empty();
    scope.span == Span::Day
        && has_samples(scope.window.start() - Span::Day.ms())
        && has_samples(scope.end())
        && retention.policies().len() == 1
        && retention.cutoffs(&retention.default, store.options.clock.now_ms()).samples <= scope.window.start()
        && frozen.iter().all(|(shard, _)| is_new(shard))
}

fn write_shard(
    store: &Store,
    shard: &Shard,
    frozen: &FrozenHead,
    pieces: &[Piece],
    writers: &mut PolicyWriters<'_, '_>,
) -> Result<(), StorageError> {
    let (mut timestamps, mut values) = (Vec::new(), Vec::new());
    for &Piece { scope, series, ordinal, .. } in pieces {
        let (start, end) = (scope.window.start(), scope.end() - 1);
        timestamps.clear();
        values.clear();
        if let Some(buffer) = frozen.samples.buffer(ordinal) {
            buffer.read(start, end, &mut timestamps, &mut values);
        }
        let histograms = frozen.histograms.range(ordinal, start, end);
        let mut resolved = SeriesColumns::default();
        let samples = if timestamps.is_empty() || histograms.0.is_empty() {
            Samples { floats: (&timestamps, &values), histograms }
        } else {
            resolved.merge(&timestamps, &values);
            let mut conflicts = Conflicts::default();
            conflicts.find_histograms(&resolved, histograms.0, histograms.1);
            if conflicts.count > 0 {
                store.report_conflicts(shard, ordinal, conflicts);
            }
            resolved.merge_histograms(histograms.0, histograms.1);
            Samples::of(&resolved)
        };

        writers.raw.push(series, ordinal, samples)?;
        if writers.has_tiers() {
            let is_counter =
                shard.index.read().get(ordinal).is_some_and(|own| is_counter_name(&own.metric()));
            writers.push_tiers(series, &[ordinal], samples, is_counter)?;
        }
    }
    Ok(())
}
