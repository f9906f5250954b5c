//! Tier compaction: combines the downsampled data of 32 days into one segment, so that a query over a year
//! reads about a dozen segments.
//!
//! If a day is compacted again later, its newer downsampled data takes precedence. The steps are those of a
//! compaction (`compaction.rs`): a number is permanently reserved, the table is written and ingested, and one
//! synced write makes it live.
//!
//! Tier compaction also removes deleted samples from days that have no raw samples left.

use std::collections::BTreeMap;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{ShardId, Tier};

use crate::codec::DownsampledPart;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::downsampled_days::{self, DownsampledDayReader};
use crate::head::shard::Shard;
use crate::rocks::CacheHint;
use crate::segments::compaction::CompactionOutcome;
use crate::segments::compaction::plan::CompactionTrigger;
use crate::segments::days;
use crate::segments::disk_index;
use crate::segments::downsampling::DownsampledSamples;
use crate::segments::keys::{CompactionScope, Segment, SegmentKey, Span, TierSegment, Tombstone, Window};
use crate::segments::live::{Replacement, commit_and_apply, prepare_change, remove_obsolete_files};
use crate::segments::mask::{TombstoneMask, visible_ordinals};
use crate::segments::retention::{Retention, RetentionPolicy};
use crate::segments::retention_classes::RetentionClasses;
use crate::segments::writer::{LazyTable, SegmentWriter};

/// How long after its end a span is compacted. By then its last day is compacted, and most late samples have
/// arrived.
const GRACE_MS: i64 = 2 * 24 * 3_600_000;
/// A compacted span is compacted again once more than this many of its days have newer downsampled data.
const RECOMPACT_DAYS: usize = 8;
/// A day of a tier with shorter periods is about as large as a raw one. Combining such days would only delay their expiry.
const COMBINED_PERIOD_MS_MIN: i64 = 5 * 60_000;

/// One shard's data in the span.
struct ShardInput {
    shard: Arc<Shard>,
    tier_data: Vec<TierSegment>,
    /// The day segments in the span.
    days: Vec<Arc<Segment>>,
    tombstones: Arc<Vec<Arc<Tombstone>>>,
}

/// The compaction of one tier in one 32-day span.
struct TierCompactionJob {
    /// The number of the first table. There is one table per retention policy.
    number: u64,
    tier: Tier,
    window: Window,
    retention: Arc<Retention>,
    policies: Vec<RetentionPolicy>,
    inputs: Vec<ShardInput>,
}

impl ShardInput {
    fn of(shard: &Arc<Shard>, (tier, window): (Tier, Window)) -> Self {
        let is_in_span = |segment: &Segment| Span::Days32.first_window(segment.key.window) == window;
        let tier_data = shard.tier_segments();
        let tier_data = tier_data
            .iter()
            .filter(|tier_data| tier_data.tier == tier && is_in_span(&tier_data.segment))
            .cloned()
            .collect();
        let (segments, tombstones) = shard.segments_and_tombstones();
        let days =
            segments.iter().filter(|segment| segment.span == Span::Day && is_in_span(segment)).cloned();
        Self { shard: Arc::clone(shard), tier_data, days: days.collect(), tombstones }
    }

    /// Whether these tier segments hold deleted samples of a day without raw samples.
    fn has_deleted(&self) -> bool {
        self.days.iter().filter(|day| day.is_downsampled).any(|day| {
            let mut hiding = self.tombstones.iter().filter(|tombstone| tombstone.affects(day));
            hiding.any(|tombstone| {
                self.tier_data.iter().any(|tier_data| tier_data.is_hidden_by(tombstone, day))
            })
        })
    }

    /// Whether one of these series may have a day without this tier.
    fn lacks_days(&self, tier: Tier, series: &RoaringBitmap) -> bool {
        self.days
            .iter()
            .any(|day| !TierSegment::has_series(&self.tier_data, tier, day, &(&day.ordinals & series)))
    }

    /// Removes from the downsampled day segments the series that have no data left once this tier is
    /// compacted.
    fn days_left(&self, tier: Tier) -> Replacement {
        let mut replacement = Replacement::default();
        let tier_data = self.shard.tier_segments();
        let is_hidden = |day: &Segment| {
            let others = || tier_data.iter().filter(|tier_data| tier_data.tier != tier);
            self.tombstones.iter().any(|tombstone| {
                tombstone.affects(day) && others().any(|tier_data| tier_data.is_hidden_by(tombstone, day))
            })
        };
        for day in self.days.iter().filter(|day| day.is_downsampled && !is_hidden(day)) {
            let ordinals = visible_ordinals(day, &self.tombstones, i64::MIN, i64::MAX);
            if ordinals != day.ordinals {
                replacement.removed.push(day.key);
                let left = Segment { ordinals, ..Segment::clone(day) };
                replacement.added.extend((!left.ordinals.is_empty()).then(|| Arc::new(left)));
            }
        }
        replacement
    }
}

/// Compacts one tier of one span, if any is due.
pub(crate) fn compact_next_span(
    store: &Store,
    trigger: CompactionTrigger<'_>,
) -> Result<CompactionOutcome, StorageError> {
    let _only_one = store.compacting.lock_all();
    // Regular tier compactions can wait until a restore is over.
    let no_import = match trigger {
        CompactionTrigger::Due { .. } => store.day_imports.try_write(),
        CompactionTrigger::Tombstones => Some(store.day_imports.write()),
    };
    let Some(_no_import) = no_import else { return Ok(CompactionOutcome::Idle) };
    let Some(job) = begin(store, trigger)? else { return Ok(CompactionOutcome::Idle) };
    let numbers = job.number..job.number + job.policies.len() as u64;
    let table = |number| LazyTable::new(&store.rocks, store.table_path(job.window, number), job.window);
    let mut tables: Vec<_> = numbers.clone().map(table).collect();
    let mut compacted = Vec::with_capacity(job.inputs.len());
    for input in &job.inputs {
        if store.maintenance_stop.is_stopping() {
            return Ok(CompactionOutcome::Idle);
        }
        let writer = |(table, number)| {
            let key = SegmentKey { window: job.window, segment: number, shard: input.shard.id };
            SegmentWriter::new(table, key, Span::Days32)
        };
        let writers = tables.iter_mut().zip(numbers.clone()).map(writer).collect();
        match compact_shard(store, &job, input, writers) {
            Err(error @ StorageError::Corrupt { .. }) => {
                tracing::error!(
                    error = &error as &dyn std::error::Error,
                    shard = input.shard.id.0,
                    start_ms = job.window.start(),
                    "cannot compact damaged downsampled data; leaving it unchanged"
                );
                store.metrics.corrupt_reads.inc();
                let scope = CompactionScope { span: Span::Days32, window: job.window };
                store.quarantine.lock().insert((input.shard.id, scope));
                return Ok(CompactionOutcome::Done);
            }
            segments => compacted.push(segments?),
        }
    }
    let finished = tables.into_iter().map(LazyTable::finish).collect::<Result<Vec<_>, _>>()?;
    let (paths, bytes): (Vec<_>, Vec<_>) = finished.into_iter().flatten().unzip();
    if !paths.is_empty() {
        store.rocks.ingest(paths)?;
        store.metrics.compacted_bytes.inc_by(bytes.iter().sum());
    }
    store.failpoint("join: ingested")?;
    finish(store, &job, compacted)?;
    drop(job);
    remove_obsolete_files(store)?;
    Ok(CompactionOutcome::Done)
}

fn begin(store: &Store, trigger: CompactionTrigger<'_>) -> Result<Option<TierCompactionJob>, StorageError> {
    let mut next_segment = store.next_segment.lock();
    store.wal().check()?;
    let (shards, mut quarantine) = (store.all_shards(), store.quarantine.lock().clone());
    // A compacted tier segment covers all of its days, so each of them must be compacted first.
    for shard in &shards {
        let ((segments, tombstones), tier_data) = (shard.segments_and_tombstones(), shard.tier_segments());
        // Deletions are exact in raw samples, and the next compaction downsamples those again.
        let has_deletions = |day: &[Arc<Segment>]| {
            day.iter().any(|raw| {
                !raw.is_downsampled
                    && raw.span == Span::Day
                    && tombstones.iter().any(|hiding| hiding.affects(raw))
            })
        };
        let uncompacted = days::by_day(&segments)
            .filter(|(_, day)| days::has_uncompacted_imports(day, &tier_data) || has_deletions(day));
        quarantine.extend(uncompacted.map(|(_, day)| (shard.id, CompactionScope::of(Span::Days32, &day[0]))));
    }
    let is_eligible = |shard: ShardId, window| {
        !quarantine.contains(&(shard, CompactionScope { span: Span::Days32, window }))
    };
    let mut due: BTreeMap<(Tier, Window), bool> = BTreeMap::new();
    for shard in &shards {
        let mut spans: BTreeMap<(Tier, Window), (usize, usize)> = BTreeMap::new();
        for tier_data in shard.tier_segments().iter() {
            let window = Span::Days32.first_window(tier_data.segment.key.window);
            if !is_eligible(shard.id, window) {
                continue;
            }
            let (days, compacted) = spans.entry((tier_data.tier, window)).or_default();
            *(if tier_data.segment.span == Span::Days32 { compacted } else { days }) += 1;
        }
        let (_, tombstones) = shard.segments_and_tombstones();
        let has_deletions = tombstones.iter().any(|tombstone| trigger.applies(store, tombstone));
        for (span, (days, compacted)) in spans {
            let scope = CompactionScope { span: Span::Days32, window: span.1 };
            let is_over = match trigger {
                CompactionTrigger::Due { now_ms, busy } => {
                    scope.end() + GRACE_MS <= now_ms && !busy.contains(scope)
                }
                CompactionTrigger::Tombstones => false,
            };
            let is_worth_it = is_over
                && span.0.period_ms() >= COMBINED_PERIOD_MS_MIN
                && days > if compacted == 0 { 1 } else { RECOMPACT_DAYS };
            *due.entry(span).or_default() |=
                is_worth_it || has_deletions && ShardInput::of(shard, span).has_deleted();
        }
    }
    // All shards of a span are in the same tables, which are removed as a whole.
    let Some((span, _)) = due.into_iter().find(|(_, is_due)| *is_due) else { return Ok(None) };
    let (number, (tier, window)) = (*next_segment, span);
    let retention = store.retention();
    let policies = retention.policies();
    *next_segment += policies.len() as u64;
    store.rocks.reserve_number(*next_segment)?;
    let sound = shards.iter().filter(|shard| is_eligible(shard.id, window));
    let inputs = sound.map(|shard| ShardInput::of(shard, span)).filter(|input| !input.tier_data.is_empty());
    Ok(Some(TierCompactionJob { number, tier, window, retention, policies, inputs: inputs.collect() }))
}

/// Compacts the tier data of one shard.
fn compact_shard(
    store: &Store,
    job: &TierCompactionJob,
    input: &ShardInput,
    mut writers: Vec<SegmentWriter<'_, '_>>,
) -> Result<Vec<Segment>, StorageError> {
    let ShardInput { shard, tier_data, days, tombstones } = input;
    let mut ordinals = RoaringBitmap::new();
    tier_data.iter().for_each(|tier_data| ordinals |= &tier_data.segment.ordinals);
    let times = (job.window.start(), job.window.start() + Span::Days32.ms());
    let classes = RetentionClasses::of(store, shard, &job.retention, times)?;
    let series = disk_index::in_key_order(store, shard, &ordinals, CacheHint::ReadOnce)?;
    let mut readers: Vec<_> = tier_data
        .iter()
        .map(|tier_data| (tier_data, store.rocks.segment_reader(&tier_data.segment, CacheHint::ReadOnce)))
        .collect();
    let all_tier_data = shard.tier_segments();
    let with_deletions =
        days.iter().filter(|day| day.is_downsampled && tombstones.iter().any(|hiding| hiding.affects(day)));
    let mut with_deletions: Vec<_> = with_deletions
        .map(|day| {
            (
                day.key,
                TombstoneMask::new(tombstones, day),
                DownsampledDayReader::new(store, day, (&all_tier_data, tombstones)),
            )
        })
        .collect();
    let (mut parts, mut compacted): (Vec<DownsampledPart>, _) = (Vec::new(), DownsampledSamples::default());
    for same in series.chunk_by(|a, b| a.0 == b.0) {
        parts.clear();
        let ordinals = || same.iter().map(|(_, ordinal)| *ordinal);
        let mut rewritten = Vec::new();
        for (key, mask, day) in &mut with_deletions {
            if let Some(ordinal) = day.ordinal_of(ordinals()).filter(|ordinal| mask.hides_some_of(*ordinal)) {
                parts.extend(day.read(&same[0].0, ordinal)?.parts(job.tier).cloned());
                rewritten.push(*key);
            }
        }
        for (of, reader) in &mut readers {
            if ordinals().any(|ordinal| of.segment.ordinals.contains(ordinal)) {
                let has_series = |day: &Segment| ordinals().any(|ordinal| day.ordinals.contains(ordinal));
                let own = days
                    .iter()
                    .filter(|day| of.covers(day) && has_series(day) && !rewritten.contains(&day.key));
                let own: Vec<&Arc<Segment>> = own.collect();
                reader.copy_chunks(&same[0].0, |chunk| {
                    let of_days = own.iter().map(|day| chunk.between(day.key.window.start(), day.end()));
                    parts.extend(of_days.filter(|part| !part.range.is_empty()));
                })?;
            }
        }
        parts.sort_unstable_by_key(|part| part.timestamps[part.range.start]);
        let (histograms, floats): (Vec<_>, Vec<_>) =
            parts.drain(..).partition(DownsampledPart::has_histograms);
        let policy = classes.policy(same[0].1);
        let writer = &mut writers[job.policies.iter().position(|own| *own == policy).unwrap_or(0)];
        // One long chunk is read faster than many short ones.
        let mut number = 0;
        for (mut parts, of_histograms) in [(floats, false), (histograms, true)] {
            // Adjacent parts of one chunk are decoded together. A later compaction may have added a day
            // between two of its days.
            parts.dedup_by(|next, before| {
                let continues =
                    Arc::ptr_eq(&next.bytes, &before.bytes) && next.range.start == before.range.end;
                if continues {
                    before.range.end = next.range.end;
                }
                continues
            });
            if !parts.is_empty() {
                compacted
                    .concatenate(&parts, of_histograms)
                    .ok_or_else(|| downsampled_days::corrupt(store, shard.id))?;
                number = writer.push_downsampled((same[0].0, number), same[0].1, &compacted)?;
                same[1..].iter().for_each(|(_, ordinal)| writer.add_ordinal(*ordinal));
            }
        }
    }

    let finish = |writer: SegmentWriter<'_, '_>| {
        let mut segment = writer.finish_even_if_empty()?;
        segment.flags.lacks_days = job.tier.is_compact() && input.lacks_days(job.tier, &segment.ordinals);
        Ok(segment)
    };
    writers.into_iter().map(finish).collect()
}

/// Makes the new segments live, unless the input days have changed.
fn finish(store: &Store, job: &TierCompactionJob, compacted: Vec<Vec<Segment>>) -> Result<(), StorageError> {
    let _no_flush = store.next_segment.lock();
    let is_live = |input: &ShardInput| {
        let (segments, _) = input.shard.segments_and_tombstones();
        let live = input.shard.tier_segments();
        input.tier_data.iter().all(|tier_data| live.contains(tier_data))
            && input.days.iter().all(|day| segments.iter().any(|live| Arc::ptr_eq(live, day)))
    };
    if !job.inputs.iter().all(is_live) {
        let mut numbers = job.number..job.number + job.policies.len() as u64;
        return numbers.try_for_each(|number| store.rocks.remove_table(job.window, number));
    }
    let changes: Vec<_> = job
        .inputs
        .iter()
        .zip(compacted)
        .map(|(input, compacted)| {
            let new = |segment| TierSegment { tier: job.tier, segment: Arc::new(segment) };
            let (mut compacted, empty): (Vec<_>, Vec<_>) =
                compacted.into_iter().partition(|segment| !segment.ordinals.is_empty());
            if compacted.is_empty() {
                // An empty segment records that there was no data to keep.
                compacted.extend(empty.into_iter().next());
            }
            let (tiers_removed, tiers_added) =
                (input.tier_data.clone(), compacted.into_iter().map(new).collect());
            let replacement = Replacement { tiers_removed, tiers_added, ..input.days_left(job.tier) };
            prepare_change(store, Arc::clone(&input.shard), replacement)
        })
        .collect();
    commit_and_apply(store, changes, "join: committed")
}
