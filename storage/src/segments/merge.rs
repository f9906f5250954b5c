//! Compaction: combines the segments of each day into a few canonical segments.
//!
//! Flushes write segments of 2 h windows. Compactions combine those of one window, then those of half a day,
//! then those of a day: a closed day ends as one segment per shard, whose bytes depend only on its samples. A
//! compaction reads all segments of a [`CompactionScope`], shard by shard, removes duplicates and deleted
//! samples, and writes one table file with one segment per shard. The order of steps makes it safe:
//! 1. A synced write permanently reserves the compaction's number.
//! 2. The table file is written and ingested. It is durable, but no read sees it yet.
//! 3. One synced write to `meta` makes the new segments live instead of the old ones, and removes tombstones
//!    that no live segment needs any more.
//! 4. In memory, the new segments replace the old ones, atomically for readers.
//! 5. Files are removed once none of their segments is live or in use by a read.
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
//! compaction. Only one compaction runs at a time. If a shard's data in a scope is corrupt, or too dense for
//! a larger span, it is left unchanged until the next startup.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Instant;

use roaring::RoaringBitmap;
use saturn_model::{SeriesColumns, ShardId};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::{kept_chunks, verified};
use crate::head::shard::Shard;
use crate::rocks::Blocks;
use crate::segments::classes::Classes;
use crate::segments::days;
use crate::segments::fold::Fold;
use crate::segments::kept::{Kept, Kind};
use crate::segments::keys::{
    KeptSegment, Scope, Segment, SegmentKey, SeriesKey, Span, Tombstone, WINDOW_MS, Window,
};
use crate::segments::live::{Replacement, SegmentChange, apply, change, commit, sweep};
use crate::segments::mask::Mask;
use crate::segments::past;
use crate::segments::retention::{Ladder, Retention};
use crate::segments::tiers::is_counter_name;
use crate::segments::writer::{LazyTable, SERIES_SAMPLES_MAX, Samples, SegmentWriter};

/// A window with more than this many segments in one shard is compacted even while it is open. A compacted
/// day or half day with more than this many later segments is compacted again.
const SEGMENTS_MAX: usize = 4;
/// How long after its end a window or day still counts as open, in milliseconds. Late samples are common in
/// this time.
const GRACE_MS: i64 = WINDOW_MS / 2;
/// Late samples are compacted into their day once they reach one in this many of the day's samples.
const LATE_SHARE: u64 = 20;
/// Late samples are also compacted once this many segment numbers have been used since.
const LATE_NUMBERS: u64 = 16;
/// Tables are rewritten without dropped shards once those hold one sample for this many other samples.
const DROPPED_SHARE: u64 = 4;

/// Whether the scope has ended and its grace period has passed, so that only a few late samples are still
/// expected.
fn is_closed(scope: Scope, now_ms: i64) -> bool {
    scope.end().saturating_add(GRACE_MS) <= now_ms
}

/// One shard's input to a compaction.
#[derive(Debug)]
struct Input {
    shard: Arc<Shard>,
    segments: Vec<Arc<Segment>>,
    tombstones: Arc<Vec<Arc<Tombstone>>>,
    /// For the compaction of a day: its downsampled segments, into which late samples are merged.
    downsampled: Vec<Arc<Segment>>,
}

impl Input {
    /// Whether all input segments are still live.
    fn is_live(&self, scope: Scope) -> bool {
        let (live, _) = self.shard.segments_and_tombstones();
        if downsampled_in(&live, scope) != self.downsampled {
            return false;
        }
        let live: HashSet<SegmentKey> =
            live.iter().filter(|segment| !segment.is_thinned).map(|segment| segment.key).collect();
        self.segments.iter().all(|segment| live.contains(&segment.key))
    }
}

fn downsampled_in(segments: &[Arc<Segment>], scope: Scope) -> Vec<Arc<Segment>> {
    if scope.span == Span::Day { days::downsampled_of(segments, scope.window) } else { Vec::new() }
}

/// One planned compaction.
#[derive(Debug)]
struct Job {
    number: u64,
    scope: Scope,
    retention: Arc<Retention>,
    /// The retention policies by which series are separated into files.
    ladders: Vec<Ladder>,
    inputs: Vec<Input>,
}

impl Job {
    /// The numbers of the tables that all shards share. Each policy has one for raw samples and one per tier,
    /// because tiers expire later.
    fn shared_numbers(&self) -> Range<u64> {
        let tables: usize = self.ladders.iter().map(|ladder| 1 + ladder.kinds(self.scope.span).len()).sum();
        self.number..self.number + tables as u64
    }

    /// The first number of an input's own tables, which hold its downsampled data with late samples merged
    /// in.
    fn fold_number(&self, input: usize) -> u64 {
        let before = self.inputs[..input].iter().filter(|input| !input.downsampled.is_empty()).count();
        self.shared_numbers().end + before as u64 * kept_chunks::NUMBERS
    }

    fn numbers(&self) -> Range<u64> {
        self.number..self.fold_number(self.inputs.len())
    }

    fn is_live(&self) -> bool {
        self.inputs.iter().all(|input| input.is_live(self.scope))
    }
}

/// The reason why a compaction ended early.
#[derive(Debug)]
enum Failure {
    Error(StorageError),
    /// An error in the data of this shard.
    OfShard(ShardId, StorageError),
    /// A series of this shard has too many samples for one segment.
    TooDense(ShardId),
    /// Retention removed the input segments.
    Gone,
    /// The engine is being closed. The next startup removes the written files.
    Stopping,
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Self {
        Self::Error(error)
    }
}

/// Whether a compaction attempt found work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Done,
    Idle,
}

/// The criterion that selects scopes for compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Due {
    /// Closed scopes with several segments at this time, and windows with too many segments.
    At(i64),
    /// Scopes in which tombstones hide samples.
    Hidden,
}

impl Due {
    fn includes(self, scope: Scope) -> bool {
        match self {
            Self::At(now_ms) => is_closed(scope, now_ms),
            Self::Hidden => true,
        }
    }

    /// Whether the tables of a scope have so many samples of dropped shards that they are due for a rewrite.
    fn frees(self, scope: Scope, dropped: u64, live: &HashMap<Scope, u64>) -> bool {
        let live = live.get(&scope).copied().unwrap_or(0);
        self.includes(scope) && (self == Self::Hidden || dropped >= live / DROPPED_SHARE)
    }
}

/// Compacts one scope in which tombstones hide samples, if there is one.
pub(crate) fn merge_hidden(store: &Store) -> Result<Step, StorageError> {
    merge_next(store, Due::Hidden)
}

/// Runs the most urgent compaction, if any is due.
pub(crate) fn merge_one(store: &Store, now_ms: i64) -> Result<Step, StorageError> {
    merge_next(store, Due::At(now_ms))
}

fn merge_next(store: &Store, due: Due) -> Result<Step, StorageError> {
    let _only_one = store.merging.lock();
    let Some(job) = begin(store, due)? else {
        return Ok(Step::Idle);
    };
    let started = Instant::now();
    match merge(store, &job) {
        Ok(()) => {
            store.dropped.lock().remove(&job.scope);
            store.metrics.merge_duration.observe(started.elapsed().as_secs_f64());
        }
        Err(Failure::Gone) => {
            job.numbers().try_for_each(|number| store.rocks.remove_table(job.scope.window, number))?;
        }
        Err(Failure::OfShard(_, StorageError::Corrupt { .. })) if !job.is_live() => {}
        Err(Failure::OfShard(shard, error @ StorageError::Corrupt { .. })) => {
            tracing::error!(
                error = &error as &dyn std::error::Error,
                shard = shard.0,
                start_ms = job.scope.window.start(),
                "cannot merge damaged data of a shard; keeping it as it is, repair it from another replica"
            );
            store.metrics.corrupt_reads.inc();
            store.quarantine.lock().insert((shard, job.scope));
        }
        Err(Failure::TooDense(shard)) => {
            tracing::info!(
                shard = shard.0,
                start_ms = job.scope.window.start(),
                samples_max = SERIES_SAMPLES_MAX,
                "keeping smaller segments: a series has too many samples for one segment of this time range"
            );
            store.quarantine.lock().insert((shard, job.scope));
        }
        Err(Failure::Stopping) => return Ok(Step::Idle),
        Err(Failure::Error(error) | Failure::OfShard(_, error)) => return Err(error),
    }
    // Only running queries still read the input segments.
    drop(job);
    sweep(store)?;
    Ok(Step::Done)
}

/// Excludes the shard's window, half day and day around `time_ms` from compaction until the next startup.
pub(crate) fn leave_alone(store: &Store, shard: ShardId, time_ms: i64) {
    let Some(window) = Window::of(time_ms) else {
        return;
    };
    let scopes = [Span::Window, Span::HalfDay, Span::Day]
        .map(|span| (shard, Scope { span, window: span.first_window(window) }));
    store.quarantine.lock().extend(scopes);
}

/// Records the segments of a dropped shard. Tables are rewritten once they hold many such samples.
pub(crate) fn free_space_of(store: &Store, gone: &[Arc<Segment>]) {
    let mut dropped = store.dropped.lock();
    for segment in gone.iter().filter(|segment| !segment.is_thinned) {
        *dropped.entry(Scope::of(segment.span, segment)).or_default() += segment.samples;
    }
}

/// Chooses a compaction and permanently reserves its numbers.
fn begin(store: &Store, due: Due) -> Result<Option<Job>, StorageError> {
    let mut next_segment = store.next_segment.lock();
    store.wal().check()?;
    let Some((scope, inputs)) = choose(store, due, *next_segment) else {
        return Ok(None);
    };
    let retention = store.retention();
    let is_last = scope.span == retention.longest_span();
    let ladders = if is_last { retention.ladders() } else { vec![retention.default] };
    let job = Job { number: *next_segment, scope, retention, ladders, inputs };
    *next_segment = job.numbers().end;
    store.rocks.reserve_number(*next_segment)?;
    store.failpoint("merge: number reserved")?;
    Ok(Some(job))
}

/// Chooses the due scope with the most segments in one shard, and returns it with its inputs.
fn choose(store: &Store, due: Due, next_segment: u64) -> Option<(Scope, Vec<Input>)> {
    let mut quarantine = store.quarantine.lock().clone();
    let (mut divided, retention) = (store.divided.lock().clone(), store.retention());
    let mut wanted: HashMap<Scope, Vec<ShardId>> = HashMap::new();
    let mut hidden: HashSet<Scope> = HashSet::new();
    let mut inputs = Vec::new();
    let mut dropped = store.dropped.lock();
    let mut beside_dropped: HashMap<Scope, u64> = HashMap::new();
    for shard in store.all_shards() {
        let (all, tombstones) = shard.segments_and_tombstones();
        let kept = shard.kept_segments();
        for (scope, day) in days::by_day(&all).filter(|(_, day)| days::has_late_samples(day, &kept)) {
            // The archive gets late samples only as long as they are raw.
            if !verified::is_archived(store, shard.id, scope, &all) {
                quarantine.insert((shard.id, scope));
            } else if days::has_unsettled_days(day, &kept) {
                divided.insert((shard.id, scope));
            }
        }
        let segments: Vec<_> = all.iter().filter(|segment| !segment.is_thinned).cloned().collect();
        for segment in &segments {
            let scope = Scope::of(segment.span, segment);
            if dropped.contains_key(&scope) {
                *beside_dropped.entry(scope).or_default() += segment.samples;
            }
        }
        if let Due::At(now_ms) = due {
            let (longest, ladders) = (retention.longest_span(), retention.ladders().len());
            let is_sound = |scope: Scope| !quarantine.contains(&(shard.id, scope));
            let is_divided = |scope: Scope| divided.contains(&(shard.id, scope));
            let found = (&segments[..], &kept[..]);
            for scope in
                wanted_scopes(found, (longest, ladders), (now_ms, next_segment), is_sound, is_divided)
            {
                wanted.entry(scope).or_default().push(shard.id);
            }
        }
        for segment in segments.iter().filter(|s| tombstones.iter().any(|t| t.concerns(s))) {
            let scope = Scope::of(segment.span, segment);
            if due.includes(scope) && !quarantine.contains(&(shard.id, scope)) {
                hidden.insert(scope);
            }
        }
        inputs.push((shard, all, segments, tombstones));
    }
    // If no shard has other segments in a scope, its tables are removed as a whole or compacted in a larger
    // scope.
    dropped.retain(|scope, _| beside_dropped.contains_key(scope));
    hidden.extend(
        dropped
            .iter()
            .filter(|(scope, samples)| due.frees(**scope, **samples, &beside_dropped))
            .map(|(scope, _)| *scope),
    );
    // A table is removed once no shard needs it. So if it has hidden samples, all of its shards are rewritten;
    // otherwise the space would not be freed.
    let mut jobs: BTreeMap<Scope, Vec<Input>> = BTreeMap::new();
    for (shard, all, segments, tombstones) in inputs {
        let of_shard = wanted.iter().filter(|(_, shards)| shards.binary_search(&shard.id).is_ok());
        let scopes: HashSet<Scope> =
            of_shard.map(|(scope, _)| *scope).chain(hidden.iter().copied()).collect();
        for scope in scopes.into_iter().filter(|scope| !quarantine.contains(&(shard.id, *scope))) {
            let segments: Vec<_> = segments.iter().filter(|segment| scope.holds(segment)).cloned().collect();
            if !segments.is_empty() {
                let (shard, tombstones) = (Arc::clone(&shard), Arc::clone(&tombstones));
                let input = Input { shard, segments, tombstones, downsampled: downsampled_in(&all, scope) };
                jobs.entry(scope).or_default().push(input);
            }
        }
    }
    let most = |inputs: &Vec<Input>| inputs.iter().map(|input| input.segments.len()).max();
    jobs.into_iter().max_by_key(|(_, inputs)| most(inputs))
}

/// The scopes of a shard that need compaction, in window order: the largest scopes that are due, and smaller
/// ones elsewhere.
fn wanted_scopes(
    (segments, kept): (&[Arc<Segment>], &[KeptSegment]),
    (longest, ladders): (Span, usize),
    (now_ms, next_segment): (i64, u64),
    is_sound: impl Fn(Scope) -> bool,
    is_divided: impl Fn(Scope) -> bool,
) -> Vec<Scope> {
    let mut wanted: Vec<Scope> = Vec::new();
    for span in [Span::Day, Span::HalfDay, Span::Window].into_iter().filter(|span| *span <= longest) {
        let smaller: Vec<&Arc<Segment>> = segments
            .iter()
            .filter(|segment| segment.span <= span && !wanted.iter().any(|scope| scope.holds(segment)))
            .collect();
        for group in smaller.chunk_by(|a, b| Scope::of(span, a) == Scope::of(span, b)) {
            let scope = Scope::of(span, group[0]);
            let is_due = if is_closed(scope, now_ms) {
                let lacks_kept = |day: &&Arc<Segment>| day.span == span && !KeptSegment::are_there(kept, day);
                // A compaction leaves up to this many segments in a scope.
                let segments_max = if span == longest { ladders } else { 1 };
                is_worth_merging(group, (span, segments_max), next_segment)
                    || is_divided(scope)
                    // Earlier versions of Saturn wrote no downsampled data.
                    || span == Span::Day && group.iter().any(lacks_kept)
            } else {
                span == Span::Window && group.len() > SEGMENTS_MAX
            };
            if is_due && is_sound(scope) {
                wanted.push(scope);
            }
        }
    }
    wanted
}

/// Whether the segments of a closed scope should be compacted into one, or one per retention policy.
fn is_worth_merging(group: &[&Arc<Segment>], (span, segments_max): (Span, usize), next_segment: u64) -> bool {
    match span {
        Span::Window => return group.len() > segments_max,
        // The compaction of the day will follow.
        Span::HalfDay if group.len() == 1 => return false,
        Span::HalfDay | Span::Day | Span::Days32 => {}
    }
    let (merged, late): (Vec<_>, Vec<_>) = group.iter().partition(|segment| segment.span == span);
    if merged.is_empty() {
        return true;
    }
    let samples = |some: &[&&Arc<Segment>]| some.iter().map(|segment| segment.samples).sum::<u64>();
    let is_old = |segment: &&&Arc<Segment>| segment.key.segment + LATE_NUMBERS <= next_segment;
    late.len() > SEGMENTS_MAX
        || !late.is_empty() && samples(&late) >= samples(&merged) / LATE_SHARE
        || late.iter().any(is_old)
}

/// The segment writers for the series of one shard that share a retention policy.
struct Writers<'t, 'a> {
    all: SegmentWriter<'t, 'a>,
    kept: Vec<(Kind, SegmentWriter<'t, 'a>)>,
}

impl Writers<'_, '_> {
    fn finish(self, merged: &mut Replacement) -> Result<(), StorageError> {
        let kept = self
            .kept
            .into_iter()
            .map(|(kind, writer)| Ok(KeptSegment { kind, segment: Arc::new(writer.finish_kept()?) }));
        let kept = kept.collect::<Result<Vec<_>, StorageError>>()?;
        if let Some(all) = self.all.finish()? {
            merged.added.push(Arc::new(all));
            merged.kept_added.extend(kept);
        }
        Ok(())
    }
}

fn merge(store: &Store, job: &Job) -> Result<(), Failure> {
    let Job { scope, inputs, ladders, .. } = job;
    let Scope { span, window } = *scope;
    let numbers = job.shared_numbers();
    let table = |number| LazyTable::new(&store.rocks, store.table_path(window, number), window);
    let mut tables: Vec<LazyTable<'_>> = numbers.clone().map(table).collect();
    let (mut merged, mut folded_paths) = (Vec::with_capacity(inputs.len()), Vec::new());
    for (at, input) in inputs.iter().enumerate() {
        let key = |segment| SegmentKey { window, segment, shard: input.shard.id };
        let mut writers = tables
            .iter_mut()
            .zip(numbers.clone())
            .map(|(table, number)| SegmentWriter::new(table, key(number), span));
        let mut next = || writers.next().expect("there is a table for each ladder and kind");
        let of_ladder = |ladder: &Ladder| Writers {
            all: next(),
            kept: ladder.kinds(span).iter().map(|kind| (*kind, next())).collect(),
        };
        let writers = ladders.iter().map(of_ladder).collect();
        let of_shard = |error| Failure::OfShard(input.shard.id, error);
        let mut fold =
            Fold::new(store, &input.shard, &input.downsampled, &input.tombstones).map_err(of_shard)?;
        let mut replacement = merge_shard(store, job, input, (writers, &mut fold))?;
        let (folded, replaced) = fold.finish((window, job.fold_number(at))).map_err(of_shard)?;
        let (changed, left) = days::without_series(&input.downsampled, &replaced);
        replacement.removed = input.segments.iter().map(|segment| segment.key).chain(changed).collect();
        replacement.added.extend(left.into_iter().chain(folded.segments));
        replacement.kept_added.extend(folded.kept);
        folded_paths.extend(folded.paths);
        merged.push(replacement);
    }
    store.failpoint("merge: pages written")?;
    let finished = tables.into_iter().map(LazyTable::finish).collect::<Result<Vec<_>, _>>()?;
    let (mut paths, bytes): (Vec<_>, Vec<_>) = finished.into_iter().flatten().unzip();
    paths.extend(folded_paths);
    if !paths.is_empty() {
        store.failpoint("merge: table finished")?;
        store.rocks.ingest(paths)?;
        store.metrics.merged_bytes.inc_by(bytes.iter().sum());
    }
    store.failpoint("merge: ingested")?;
    let samples: u64 = merged.iter().flat_map(|merged| &merged.added).map(|segment| segment.samples).sum();
    finish(store, job, merged)?;
    let mut divided = store.divided.lock();
    inputs.iter().for_each(|input| _ = divided.remove(&(input.shard.id, *scope)));
    store.metrics.merged_samples.inc_by(samples);
    Ok(())
}

/// Commits the new segments and makes them visible to reads (steps 3 and 4).
fn finish(store: &Store, job: &Job, merged: Vec<Replacement>) -> Result<(), Failure> {
    let _no_flush = store.next_segment.lock();
    if !job.is_live() {
        return Err(Failure::Gone);
    }
    // There may be more segments and tombstones than when the compaction began.
    let changes =
        job.inputs.iter().zip(merged).map(|(input, merged)| change(store, Arc::clone(&input.shard), merged));
    let changes: Vec<SegmentChange> = changes.collect();
    commit(store, &changes)?;
    store.failpoint("merge: committed")?;
    apply(store, changes);
    // Merging late samples changes how the samples of a window are stored, and therefore its digest.
    if job.inputs.iter().any(|input| !input.downsampled.is_empty()) {
        store.known_windows.forget_all();
    }
    Ok(())
}

/// Caches whether the current metric is named like a counter. The series of one metric are adjacent, so its
/// name is read once.
#[derive(Default)]
struct Metric {
    known: Option<([u8; 4], bool)>,
}

impl Metric {
    fn is_counter(
        &mut self,
        store: &Store,
        shard: &Shard,
        (key, ordinal): (SeriesKey, u32),
    ) -> Result<bool, StorageError> {
        let hash = key.metric_hash();
        if let Some((known, is_counter)) = self.known
            && known == hash
        {
            return Ok(is_counter);
        }
        let described = past::describe(store, shard, &RoaringBitmap::from_iter([ordinal]))?;
        let name = described.first().map_or("", |series| series.labels.metric_name());
        let is_counter = is_counter_name(name);
        self.known = Some((hash, is_counter));
        Ok(is_counter)
    }
}

/// Writes the compacted samples of one shard.
fn merge_shard(
    store: &Store,
    job: &Job,
    input: &Input,
    (mut writers, fold): (Vec<Writers<'_, '_>>, &mut Fold<'_>),
) -> Result<Replacement, Failure> {
    let of_shard = |error| Failure::OfShard(input.shard.id, error);
    let everything: RangeInclusive<i64> = i64::MIN..=i64::MAX;
    let mut ordinals = RoaringBitmap::new();
    for segment in &input.segments {
        ordinals |= &segment.ordinals;
    }
    let times = (job.scope.window.start(), job.scope.end());
    let classes = Classes::of(store, &input.shard, &job.retention, times).map_err(of_shard)?;
    let place = |ordinal: u32| {
        let ladder = classes.ladder(ordinal);
        job.ladders.iter().position(|own| *own == ladder).unwrap_or(0)
    };
    let series = past::in_key_order(store, &input.shard, &ordinals, Blocks::ReadOnce).map_err(of_shard)?;
    let mut sources: Vec<_> = input
        .segments
        .iter()
        .map(|s| (s, Mask::new(&input.tombstones, s), store.rocks.segment_reader(s, Blocks::ReadOnce)))
        .collect();
    let (mut columns, mut kept) = (SeriesColumns::default(), Kept::default());
    let mut metric = Metric::default();
    // A series that was evicted and came back has several ordinals. It keeps all of them, so that it can be
    // found by any of them.
    for same in series.chunk_by(|a, b| a.0 == b.0) {
        if store.maintenance_stop.is_stopping() {
            return Err(Failure::Stopping);
        }
        columns.clear_samples();
        let key = same[0].0;
        for (segment, mask, reader) in &mut sources {
            if let Some((_, ordinal)) = same.iter().find(|(_, ordinal)| segment.ordinals.contains(*ordinal)) {
                reader.read(&key, *ordinal, &everything, mask, &mut columns).map_err(of_shard)?;
            }
            if columns.timestamps.len() + columns.histograms.timestamps.len() > SERIES_SAMPLES_MAX {
                return Err(Failure::TooDense(input.shard.id));
            }
        }
        fold.apply(key, &mut columns).map_err(of_shard)?;
        let writers = &mut writers[place(same[0].1)];
        if !columns.is_empty() {
            writers.all.push(key, same[0].1, Samples::of(&columns))?;
            same[1..].iter().for_each(|(_, ordinal)| writers.all.add_ordinal(*ordinal));
        }
        let histograms = &columns.histograms;
        for (kind, writer) in &mut writers.kept {
            let mut part = 0;
            if !columns.timestamps.is_empty() {
                let is_counter = metric.is_counter(store, &input.shard, same[0]).map_err(of_shard)?;
                kept.replace(kind.shape(), is_counter, &columns.timestamps, &columns.values);
                part = writer.push_kept((key, part), same[0].1, &kept)?;
            }
            if !histograms.timestamps.is_empty() {
                kept.replace_histograms(kind.shape(), &histograms.timestamps, &histograms.values);
                writer.push_kept((key, part), same[0].1, &kept)?;
            }
            if !columns.is_empty() {
                same[1..].iter().for_each(|(_, ordinal)| writer.add_ordinal(*ordinal));
            }
        }
    }
    let mut merged = Replacement::default();
    writers.into_iter().try_for_each(|writers| writers.finish(&mut merged))?;
    Ok(merged)
}

#[cfg(test)]
mod tests;
