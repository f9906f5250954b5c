//! Compaction: combines the segments of each day into a few canonical segments.
//!
//! Flushes write segments of 2 h windows. Compactions combine those of one window, then those of half a day,
//! then those of a day: a closed day ends as one segment per shard, whose bytes depend only on its samples. A
//! compaction reads all segments of a [`CompactionScope`], shard by shard, removes duplicates and deleted
//! samples, and writes one table file with one segment per shard. A large compaction divides the shards among
//! threads, which each write their own file. The order of steps makes it safe:
//! 1. A synced write permanently reserves the compaction's number.
//! 2. The table file is written and ingested. It is durable, but no read sees it yet.
//! 3. One synced write to `meta` makes the new segments live instead of the old ones, and removes tombstones
//!    that no live segment needs any more.
//! 4. In memory, the new segments replace the old ones, atomically for readers.
//! 5. Files are removed once none of their segments is live or in use by a read.
//!
//! `compaction/plan.rs` decides which scopes are due.
//!
//! Series with different retention policies go into different files, so that retention can remove whole files
//! (`expiry.rs`). Besides the raw samples of a day, a compaction writes its downsampled data, which is
//! retained for longer (`downsampling.rs`).
//!
//! A crash before step 3 leaves a file without live segments, and one after step 3 leaves the old files;
//! startup removes both. Retention (`expiry.rs`) is steps 3 to 5 without new segments.
//!
//! Steps 1, 3 and 4 hold the lock that flushes take; step 2, which takes long, does not. In the meantime,
//! flushes add segments, which the compaction ignores; deletions hide samples, including those of the new
//! segment, because their numbers are higher; and retention may drop the input segments, which aborts the
//! compaction. `compaction/lock.rs` says which compactions run at the same time. If a shard's data in a scope is corrupt, or too dense for
//! a larger span, it is left unchanged until the next salvage or startup.

pub(crate) mod lock;
pub(crate) mod plan;

use std::collections::HashSet;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use roaring::RoaringBitmap;
use saturn_model::{SeriesColumns, ShardId};

use self::plan::{PlannedCompaction, awaits_archive, fragments};
use crate::conflicts::Conflicts;
use crate::engine::parallel;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::downsampled_days;
use crate::head::shard::Shard;
use crate::rocks::{CacheHint, SegmentReader};
use crate::segments::days;
use crate::segments::disk_index;
use crate::segments::keys::{CompactionScope, Segment, SegmentKey, SeriesKey, Span, TierSegment, Tombstone};
use crate::segments::late_samples::LateSampleMerger;
use crate::segments::live::{
    Replacement, SegmentChange, commit_and_apply, prepare_change, remove_obsolete_files,
};
use crate::segments::mask::TombstoneMask;
use crate::segments::page::EncodedValues;
use crate::segments::policy_writers::PolicyWriters;
use crate::segments::retention::{Retention, RetentionPolicy};
use crate::segments::retention_classes::RetentionClasses;
use crate::segments::tiers::is_counter_name;
use crate::segments::tombstones;
use crate::segments::writer::{LazyTable, SERIES_SAMPLES_MAX, Samples};

/// One shard's input to a compaction.
#[derive(Debug)]
struct ShardInput {
    shard: Arc<Shard>,
    segments: Vec<Arc<Segment>>,
    tombstones: Arc<Vec<Arc<Tombstone>>>,
    /// For the compaction of a day: its downsampled segments, into which late samples are merged.
    downsampled: Vec<Arc<Segment>>,
    /// Those of the downsampled segments that are combined into one.
    fragments: Vec<Arc<Segment>>,
}

impl ShardInput {
    /// The shard's current data in a scope, unless that is quarantined.
    fn of(store: &Store, shard: ShardId, scope: CompactionScope) -> Option<Self> {
        if store.quarantine.lock().contains(&(shard, scope)) {
            return None;
        }

        let shard = store.existing_shard(shard)?;
        let (all, tombstones) = shard.segments_and_tombstones();
        let own = days::within(&all, scope);
        let raw = own.iter().filter(|segment| !segment.is_downsampled && scope.contains(segment));
        let downsampled = downsampled_in(own, scope);
        let fragments = fragments(store, &shard, &downsampled);
        Some(Self { shard, segments: raw.cloned().collect(), tombstones, downsampled, fragments })
    }

    /// Whether all input segments are still live, and no compacted copy of the day has been imported. An imported
    /// segment without downsampled data does no harm, because it causes another compaction.
    fn is_live(&self, scope: CompactionScope) -> bool {
        let (all, _) = self.shard.segments_and_tombstones();
        let live = days::within(&all, scope);
        if downsampled_in(live, scope) != self.downsampled {
            return false;
        }

        let tier_data = self.shard.tier_segments();
        let is_compacted_day = |segment: &&Arc<Segment>| {
            !segment.is_downsampled
                && scope.contains(segment)
                && TierSegment::has_standard_tiers(&tier_data, segment)
        };
        let is_input = |day: &Arc<Segment>| self.segments.iter().any(|own| own.key == day.key);
        if !live.iter().filter(is_compacted_day).all(is_input) {
            return false;
        }

        let live: HashSet<SegmentKey> =
            live.iter().filter(|segment| !segment.is_downsampled).map(|segment| segment.key).collect();
        self.segments.iter().all(|segment| live.contains(&segment.key))
    }
}

fn downsampled_in(segments: &[Arc<Segment>], scope: CompactionScope) -> Vec<Arc<Segment>> {
    if scope.span == Span::Day { days::downsampled_of(segments, scope.window) } else { Vec::new() }
}

/// One planned compaction.
#[derive(Debug)]
struct CompactionJob {
    number: u64,
    scope: CompactionScope,
    retention: Arc<Retention>,
    /// The retention policies by which series are separated into files.
    policies: Vec<RetentionPolicy>,
    inputs: Vec<ShardInput>,
}

impl CompactionJob {
    /// The numbers of the tables that all shards share. Each policy has one for raw samples and one per tier,
    /// because tiers expire later.
    fn shared_numbers(&self) -> Range<u64> {
        self.number..self.number + self.policies.len() as u64 * self.numbers_per_policy()
    }

    fn numbers_per_policy(&self) -> u64 {
        if self.scope.span == Span::Day { downsampled_days::NUMBERS } else { 1 }
    }

    /// The first number of an input's own tables, which hold its downsampled data with late samples merged
    /// in.
    fn late_samples_number(&self, input: usize) -> u64 {
        let before = self.inputs[..input].iter().filter(|input| !input.downsampled.is_empty()).count();
        self.shared_numbers().end + before as u64 * downsampled_days::NUMBERS
    }

    fn numbers(&self) -> Range<u64> {
        self.number..self.late_samples_number(self.inputs.len())
    }

    fn is_live(&self) -> bool {
        self.inputs.iter().all(|input| input.is_live(self.scope))
    }
}

/// The reason why a compaction ended early.
#[derive(Debug, derive_more::From)]
enum CompactionError {
    #[from]
    Error(StorageError),
    /// An error in the data of this shard.
    InShard(ShardId, StorageError),
    /// A series of this shard has too many samples for one segment.
    TooDense(ShardId),
    /// Retention removed the input segments, or an import added a copy of them.
    InputRemoved,
    /// The engine is being closed. The next startup removes the written files.
    Stopping,
}

/// Whether a compaction attempt found work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CompactionOutcome {
    Done,
    Idle,
}

/// Runs a planned compaction with the segments that its shards have now. Returns `Idle` if none is left.
pub(crate) fn compact_planned(
    store: &Store,
    planned: &PlannedCompaction,
) -> Result<CompactionOutcome, StorageError> {
    let _claim = store.compacting.lock(planned.scope);
    compact_claimed(store, planned)
}

/// Like [`compact_planned`] for a window, but returns `Idle` instead of waiting for another compaction.
pub(crate) fn try_compact_window(
    store: &Store,
    planned: &PlannedCompaction,
) -> Result<CompactionOutcome, StorageError> {
    let claim =
        (planned.scope.span == Span::Window).then(|| store.compacting.try_lock(planned.scope)).flatten();
    claim.map_or(Ok(CompactionOutcome::Idle), |_claim| compact_claimed(store, planned))
}

fn compact_claimed(store: &Store, planned: &PlannedCompaction) -> Result<CompactionOutcome, StorageError> {
    let input = |shard: &ShardId| {
        let input = ShardInput::of(store, *shard, planned.scope)?;
        let has_work = !input.segments.is_empty() || !input.fragments.is_empty();
        (has_work && !awaits_archive(store, &input.shard, planned.scope)).then_some(input)
    };
    compact_inputs(store, planned.scope, || planned.shards.iter().filter_map(input).collect())
}

/// Compacts one scope of one shard now. Returns `Idle` if it is quarantined.
pub(crate) fn compact_scope(
    store: &Store,
    shard: ShardId,
    scope: CompactionScope,
) -> Result<CompactionOutcome, StorageError> {
    let _claim = store.compacting.lock(scope);
    compact_inputs(store, scope, || Vec::from_iter(ShardInput::of(store, shard, scope)))
}

fn compact_inputs(
    store: &Store,
    scope: CompactionScope,
    inputs: impl FnOnce() -> Vec<ShardInput>,
) -> Result<CompactionOutcome, StorageError> {
    match begin(store, scope, inputs)? {
        Some(job) => run(store, job),
        None => Ok(CompactionOutcome::Idle),
    }
}

fn run(store: &Store, job: CompactionJob) -> Result<CompactionOutcome, StorageError> {
    let started = Instant::now();
    match compact(store, &job) {
        Ok(()) => {
            store.dropped.lock().remove(&job.scope);
            store.metrics.compaction_duration.observe(started.elapsed().as_secs_f64());
        }
        Err(CompactionError::InputRemoved) => {
            job.numbers().try_for_each(|number| store.rocks.remove_table(job.scope.window, number))?;
        }
        Err(CompactionError::InShard(_, StorageError::Corrupt { .. })) if !job.is_live() => {}
        Err(CompactionError::InShard(shard, error @ StorageError::Corrupt { .. })) => {
            tracing::error!(
                error = &error as &dyn std::error::Error,
                shard = shard.0,
                start_ms = job.scope.window.start(),
                "cannot compact damaged data; leaving it unchanged until it is salvaged"
            );
            store.metrics.corrupt_reads.inc();
            store.quarantine.lock().insert((shard, job.scope));
        }
        Err(CompactionError::TooDense(shard)) => {
            tracing::info!(
                shard = shard.0,
                start_ms = job.scope.window.start(),
                samples_max = SERIES_SAMPLES_MAX,
                "skipping compaction: a series has too many samples for one segment of this time range"
            );
            store.quarantine.lock().insert((shard, job.scope));
        }
        Err(CompactionError::Stopping) => return Ok(CompactionOutcome::Idle),
        Err(CompactionError::Error(error) | CompactionError::InShard(_, error)) => return Err(error),
    }
    // Only running queries still read the input segments.
    drop(job);
    remove_obsolete_files(store)?;
    Ok(CompactionOutcome::Done)
}

/// Records the segments of a dropped shard. Tables are rewritten once they hold many such samples.
pub(crate) fn record_dropped(store: &Store, dropped_segments: &[Arc<Segment>]) {
    let mut dropped = store.dropped.lock();
    for segment in dropped_segments.iter().filter(|segment| !segment.is_downsampled) {
        *dropped.entry(CompactionScope::of(segment.span, segment)).or_default() += segment.samples;
    }
}

/// Takes the inputs of a compaction, and permanently reserves its numbers.
fn begin(
    store: &Store,
    scope: CompactionScope,
    inputs: impl FnOnce() -> Vec<ShardInput>,
) -> Result<Option<CompactionJob>, StorageError> {
    let mut next_segment = store.next_segment.lock();
    store.wal().check()?;
    let inputs = inputs();
    if inputs.is_empty() {
        return Ok(None);
    }

    let retention = store.retention();
    let is_last = scope.span == retention.longest_span();
    let policies = if is_last { retention.policies() } else { vec![retention.default] };
    let job = CompactionJob { number: *next_segment, scope, retention, policies, inputs };
    *next_segment = job.numbers().end;
    store.rocks.reserve_number(*next_segment)?;
    store.failpoint("merge: number reserved")?;
    Ok(Some(job))
}

/// The output of a group of shards.
struct CompactedGroup {
    /// One for each shard.
    replacements: Vec<Replacement>,
    paths: Vec<PathBuf>,
    bytes: u64,
}

fn compact(store: &Store, job: &CompactionJob) -> Result<(), CompactionError> {
    let inputs: Vec<(usize, &ShardInput)> = job.inputs.iter().enumerate().collect();
    // A sample takes about one byte.
    let bytes =
        |(_, input): &(usize, &ShardInput)| input.segments.iter().map(|segment| segment.samples).sum();
    let share = inputs.iter().map(bytes).sum::<u64>() / store.options.threads as u64;
    let groups = parallel::groups(&inputs, share.max(store.options.group_bytes), bytes);
    let groups = parallel::try_map(&groups, store.options.threads, |group| compact_group(store, job, group))?;
    let paths: Vec<PathBuf> = groups.iter().flat_map(|group| group.paths.clone()).collect();
    if !paths.is_empty() {
        store.failpoint("merge: table finished")?;
        store.rocks.ingest(paths)?;
        store.metrics.compacted_bytes.inc_by(groups.iter().map(|group| group.bytes).sum());
    }
    store.failpoint("merge: ingested")?;
    let compacted: Vec<Replacement> = groups.into_iter().flat_map(|group| group.replacements).collect();
    let samples: u64 =
        compacted.iter().flat_map(|compacted| &compacted.added).map(|segment| segment.samples).sum();
    finish(store, job, compacted)?;
    let mut to_recompact = store.needs_recompaction.lock();
    job.inputs.iter().for_each(|input| _ = to_recompact.remove(&(input.shard.id, job.scope)));
    store.metrics.compacted_samples.inc_by(samples);
    Ok(())
}

/// Writes the table files of some inputs, which come with their positions in the job.
fn compact_group(
    store: &Store,
    job: &CompactionJob,
    inputs: &[(usize, &ShardInput)],
) -> Result<CompactedGroup, CompactionError> {
    let (policies, CompactionScope { span, window }) = (&job.policies, job.scope);
    let (numbers, first) = (job.shared_numbers(), inputs[0].1.shard.id);
    let table = |number| LazyTable::new(&store.rocks, store.group_table_path(window, number, first), window);
    let mut tables: Vec<LazyTable<'_>> = numbers.clone().map(table).collect();
    let (mut compacted, mut late_paths) = (Vec::with_capacity(inputs.len()), Vec::new());
    for &(at, input) in inputs {
        let key = |segment| SegmentKey { window, segment, shard: input.shard.id };
        let per_policy = usize::try_from(job.numbers_per_policy()).expect("it is small");
        let own_tables = tables.chunks_mut(per_policy).zip(numbers.clone().step_by(per_policy));
        let of_policy = |(policy, (tables, number))| PolicyWriters::new(policy, tables, key(number), span);
        let writers = policies.iter().zip(own_tables).map(of_policy).collect();
        let of_shard = |error| CompactionError::InShard(input.shard.id, error);
        let mut late_samples =
            LateSampleMerger::new(store, &input.shard, &input.downsampled, &input.tombstones)
                .map_err(of_shard)?;
        let mut replacement = compact_shard(store, job, input, (writers, &mut late_samples))?;
        late_samples.absorb(&input.fragments, &input.tombstones).map_err(of_shard)?;
        let (with_late, replaced) =
            late_samples.finish((window, job.late_samples_number(at))).map_err(of_shard)?;
        let (changed, left) = days::without_series(&input.downsampled, &replaced);
        replacement.removed = input.segments.iter().map(|segment| segment.key).chain(changed).collect();
        replacement.added.extend(left.into_iter().chain(with_late.segments));
        replacement.tiers_added.extend(with_late.tier_data);
        late_paths.extend(with_late.paths);
        compacted.push(replacement);
    }
    store.failpoint("merge: pages written")?;
    let finished = tables.into_iter().map(LazyTable::finish).collect::<Result<Vec<_>, _>>()?;
    let (mut paths, bytes): (Vec<_>, Vec<_>) = finished.into_iter().flatten().unzip();
    paths.extend(late_paths);
    Ok(CompactedGroup { replacements: compacted, paths, bytes: bytes.iter().sum() })
}

/// Commits the new segments and makes them visible to reads (steps 3 and 4).
fn finish(store: &Store, job: &CompactionJob, compacted: Vec<Replacement>) -> Result<(), CompactionError> {
    let next_segment = store.next_segment.lock();
    if !job.is_live() {
        return Err(CompactionError::InputRemoved);
    }
    // There may be more segments and tombstones than when the compaction began.
    for ShardInput { shard, segments, downsampled, .. } in &job.inputs {
        let inputs: Vec<&Segment> = segments.iter().chain(downsampled).map(|segment| &**segment).collect();
        tombstones::extend_to_all_ordinals(store, shard, &inputs, job.number, *next_segment)?;
    }
    let changes = job
        .inputs
        .iter()
        .zip(compacted)
        .map(|(input, compacted)| prepare_change(store, Arc::clone(&input.shard), compacted));
    let changes: Vec<SegmentChange> = changes.collect();
    Ok(commit_and_apply(store, changes, "merge: committed")?)
}

/// Caches whether the current metric is named like a counter. The series of one metric are adjacent, so its
/// name is read once.
#[derive(Default)]
struct CounterNameCache {
    last: Option<([u8; 4], bool)>,
}

impl CounterNameCache {
    fn is_counter(
        &mut self,
        store: &Store,
        shard: &Shard,
        (key, ordinal): (SeriesKey, u32),
    ) -> Result<bool, StorageError> {
        let hash = key.metric_hash();
        if let Some((known, is_counter)) = self.last
            && known == hash
        {
            return Ok(is_counter);
        }
        let described = disk_index::labels_of(store, shard, &RoaringBitmap::from_iter([ordinal]))?;
        let name = described.first().map_or("", |series| series.labels.metric_name());
        let is_counter = is_counter_name(name);
        self.last = Some((hash, is_counter));
        Ok(is_counter)
    }
}

struct SegmentInput<'a> {
    segment: &'a Segment,
    mask: TombstoneMask,
    reader: SegmentReader<'a>,
}

/// Merges the samples of a series, given all of its ordinals. If they are exactly those of one day segment, as after an import,
/// also returns their encoded values.
fn read_series(
    store: &Store,
    input: &ShardInput,
    sources: &mut [SegmentInput<'_>],
    same: &[(SeriesKey, u32)],
    columns: &mut SeriesColumns,
) -> Result<Option<Vec<EncodedValues>>, CompactionError> {
    let of_shard = |error| CompactionError::InShard(input.shard.id, error);
    let mut unchanged = None;
    for SegmentInput { segment, mask, reader } in sources {
        let Some((key, ordinal)) = same.iter().find(|(_, ordinal)| segment.ordinals.contains(*ordinal))
        else {
            continue;
        };
        reader.conflicts = Some(Conflicts::default());
        if columns.is_empty() && segment.span == Span::Day && !mask.hides_some_of(*ordinal) {
            unchanged = Some(reader.read_encoded(key, columns).map_err(of_shard)?);
        } else {
            reader.read(key, *ordinal, &(i64::MIN..=i64::MAX), mask, columns).map_err(of_shard)?;
            unchanged = None;
        }

        if let Some(conflicts) = reader.conflicts.filter(|conflicts| conflicts.count > 0) {
            disk_index::report_conflicts(store, &input.shard, *ordinal, conflicts).map_err(of_shard)?;
        }
        if columns.len() > SERIES_SAMPLES_MAX {
            return Err(CompactionError::TooDense(input.shard.id));
        }
    }
    Ok(unchanged.filter(|chunks| chunks.iter().map(|chunk| chunk.len).sum::<usize>() == columns.len()))
}

/// Writes the compacted samples of one shard.
fn compact_shard(
    store: &Store,
    job: &CompactionJob,
    input: &ShardInput,
    (mut writers, late_samples): (Vec<PolicyWriters<'_, '_>>, &mut LateSampleMerger<'_>),
) -> Result<Replacement, CompactionError> {
    let of_shard = |error| CompactionError::InShard(input.shard.id, error);
    let mut ordinals = RoaringBitmap::new();
    for segment in &input.segments {
        ordinals |= &segment.ordinals;
    }
    let times = (job.scope.window.start(), job.scope.end());
    let classes = RetentionClasses::of(store, &input.shard, &job.retention, times).map_err(of_shard)?;
    let policy_index = |ordinal: u32| {
        let policy = classes.policy(ordinal);
        job.policies.iter().position(|own| *own == policy).unwrap_or(0)
    };
    let series =
        disk_index::in_key_order(store, &input.shard, &ordinals, CacheHint::ReadOnce).map_err(of_shard)?;
    let mut sources = Vec::from_iter(input.segments.iter().map(|segment| SegmentInput {
        segment,
        mask: TombstoneMask::new(&input.tombstones, segment),
        reader: store.rocks.segment_reader(segment, CacheHint::ReadOnce),
    }));
    let mut columns = SeriesColumns::default();
    let mut metric = CounterNameCache::default();
    // A series that was evicted and came back has several ordinals. It keeps all of them, so that it can be
    // found by any of them.
    for same in series.chunk_by(|a, b| a.0 == b.0) {
        if store.maintenance_stop.is_stopping() {
            return Err(CompactionError::Stopping);
        }
        columns.clear_samples();
        let key = same[0].0;
        let unchanged = read_series(store, input, &mut sources, same, &mut columns)?;
        late_samples.apply(key, &mut columns).map_err(of_shard)?;
        let writers = &mut writers[policy_index(same[0].1)];
        if columns.is_empty() {
            continue;
        }
        let samples = Samples::of(&columns);
        match unchanged.filter(|_| input.downsampled.is_empty()) {
            Some(chunks) => writers.raw.push_encoded(key, same[0].1, samples, &chunks)?,
            None => writers.raw.push(key, same[0].1, samples)?,
        }
        same[1..].iter().for_each(|(_, ordinal)| writers.raw.add_ordinal(*ordinal));
        if writers.has_tiers() {
            let is_counter = metric.is_counter(store, &input.shard, same[0]).map_err(of_shard)?;
            writers.push_tiers(
                key,
                &Vec::from_iter(same.iter().map(|(_, ordinal)| *ordinal)),
                samples,
                is_counter,
            )?;
        }
    }
    let mut compacted = Replacement::default();
    writers.into_iter().try_for_each(|writers| writers.finish(&mut compacted))?;
    Ok(compacted)
}

#[cfg(test)]
mod tests;
