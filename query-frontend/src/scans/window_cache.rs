//! Caches the series of long windows, so that a rule or panel on `increase(x[30d])` reads only the newest samples.
//!
//! An entry serves the windows that end within half an hour after the first. It has the samples near both ends of
//! these windows, and for the time between them only the aggregate that the function needs. The replica reports the
//! earliest timestamp that has changed since. Samples from there on are read again, and if that reaches the aggregate,
//! so is everything.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;

use parking_lot::Mutex;
use saturn_cluster::{Replica, SeriesVisitor, ShardScan};
use saturn_model::{
    BoundedCache, Fingerprint, GapAggregate, MemoryPool, MemoryReservation, QueryWindows, Selection,
    SeriesColumns, TimestampMs, work,
};
use saturn_promql::condensed;
use saturn_replication::{ReplicaPosition, ShardRejection};

use crate::metrics::ScanMetrics;
use crate::scans::job::ScanJob;
use crate::scans::retractions::without_retractions;
use crate::scans::window_key::WindowKey;

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;
/// How far the windows may move before their entry is replaced.
pub(super) const LIFE_MS: i64 = 30 * MINUTE_MS;
/// How far they may move back. A panel computes its last steps again if late samples have changed them.
pub(super) const REWIND_MS: i64 = 2 * MINUTE_MS;
/// Samples that are at most this late leave the aggregate valid.
pub(super) const LATENESS_MS: i64 = 15 * MINUTE_MS;
/// Downsampled data is exact for ranges that begin and end at multiples of this.
const PERIOD_MS: i64 = 30 * MINUTE_MS;
/// Filling an entry costs more than a plain read. After two fills without a hit, because the cache is too small or
/// samples keep arriving late, only one in this many lookups tries again.
const MISSES_PER_FILL: u64 = 16;

type SeriesMap = BTreeMap<Fingerprint, SeriesColumns>;

pub(crate) struct WindowCache {
    entries: Mutex<BoundedCache<WindowKey, Arc<Entry>>>,
    /// The lookups since the last hit. They outlast an evicted entry.
    misses: Mutex<BoundedCache<WindowKey, u64>>,
    memory: MemoryPool,
    metrics: ScanMetrics,
}

struct Entry {
    /// The ends of the windows that the entry serves.
    ends: RangeInclusive<i64>,
    /// `None` if these windows cannot be cached.
    series: Option<SeriesMap>,
    /// If the windows begin in downsampled data, the entry has only the samples after this time. The precision of the
    /// earlier ones depends on the exact windows.
    downsampled_until: Option<i64>,
    validity: Mutex<Validity>,
}

struct Validity {
    position: ReplicaPosition,
    /// At `position`, the replica's samples before this time were still those of the entry.
    before_ms: i64,
}

/// The reason why a read does not use the cache.
enum Bypass {
    Unsuitable,
    Rejected(ShardRejection),
}

impl Entry {
    /// The time from which the entry has every sample.
    fn raw_from(&self) -> i64 {
        self.ends.start() - LATENESS_MS
    }

    fn unchanged_before(&self, read: &Read<'_>) -> i64 {
        let mut validity = self.validity.lock();
        let changes =
            read.replica.changes(std::slice::from_ref(&read.selection.tenant), Some(validity.position));
        *validity = Validity { position: changes.now, before_ms: validity.before_ms.min(changes.from.0) };
        validity.before_ms
    }
}

/// The windows of a selection, if an entry could serve them.
pub(crate) fn cacheable_windows(replica: &Replica, selection: &Selection) -> Option<QueryWindows> {
    selection.windows.filter(|windows| {
        (DAY_MS + 1..windows.first_ms).contains(&windows.range_ms)
            && windows.last_ms <= windows.first_ms.min(i64::MAX / 2) + LIFE_MS / 2
            && windows.aggregate != Some(GapAggregate::Values)
            && !replica.needs_archive(selection)
    })
}

impl WindowCache {
    pub(crate) fn new(bytes_max: usize, memory: MemoryPool, metrics: ScanMetrics) -> Self {
        let miss_bytes = bytes_max / 8;
        Self {
            entries: Mutex::new(BoundedCache::new(bytes_max - miss_bytes)),
            misses: Mutex::new(BoundedCache::new(miss_bytes)),
            memory,
            metrics,
        }
    }

    /// Like [`Replica::scan_shard`], for the [`cacheable_windows`] of a job.
    pub(crate) fn scan_shard(
        &self,
        replica: &Replica,
        source: &ShardScan<'_>,
        job: &ScanJob,
        windows: QueryWindows,
        each: SeriesVisitor<'_>,
    ) -> Result<(), ShardRejection> {
        let selection = &job.selection;
        let read = Read { replica, source, selection, windows, memory: self.memory.empty_reservation() };
        let key = WindowKey::new(job, windows, &[source.shard]);
        let outcome = self.entry_for(key, &read).and_then(|entry| read.complete(&entry, each));
        drop(read);

        match outcome {
            Ok(()) => replica.check_scan(source, selection),
            Err(Bypass::Rejected(rejection)) => Err(rejection),
            Err(Bypass::Unsuitable) => replica.scan_shard(source, selection, each),
        }
    }

    fn entry_for(&self, key: WindowKey, read: &Read<'_>) -> Result<Arc<Entry>, Bypass> {
        let QueryWindows { first_ms, last_ms, .. } = read.windows;
        let key_bytes = key.bytes();
        self.metrics.window_lookups.inc();

        let known = self.entries.lock().get(&key).cloned();
        if let Some(entry) =
            known.filter(|entry| entry.ends.contains(&first_ms) && entry.ends.contains(&last_ms))
        {
            entry.series.as_ref().ok_or(Bypass::Unsuitable)?;
            if entry.unchanged_before(read) >= entry.raw_from() {
                self.metrics.window_hits.inc();
                self.misses.lock().insert(key, 0, key_bytes);
                return Ok(entry);
            }
        }

        let misses = self.misses.lock().get(&key).copied().unwrap_or(0);
        self.misses.lock().insert(key.clone(), misses + 1, key_bytes);
        if misses > 1 && !misses.is_multiple_of(MISSES_PER_FILL) {
            return Err(Bypass::Unsuitable);
        }

        let ends = first_ms - REWIND_MS..=first_ms + LIFE_MS;
        let validity = Validity { position: read.replica.changes(&[], None).now, before_ms: ends.end() + 1 };
        let mut entry = Entry { ends, series: None, downsampled_until: None, validity: Mutex::new(validity) };
        let bytes = match read.fill(&mut entry, |bytes| self.entries.lock().accepts(bytes)) {
            Ok(bytes) => bytes,
            Err(Bypass::Unsuitable) if !work::is_cancelled() => 0,
            Err(other) => return Err(other),
        };

        let entry = Arc::new(entry);
        self.entries.lock().insert(key, Arc::clone(&entry), bytes + key_bytes + size_of::<Entry>());
        Ok(entry)
    }
}

/// One read of a shard's long windows.
struct Read<'a> {
    replica: &'a Replica,
    source: &'a ShardScan<'a>,
    selection: &'a Selection,
    windows: QueryWindows,
    memory: MemoryReservation,
}

impl Read<'_> {
    /// Passes the series of a time range to `each`, which returns whether the read can continue.
    fn scan(
        &self,
        times: RangeInclusive<i64>,
        windows: Option<QueryWindows>,
        mut each: impl FnMut(Fingerprint, &SeriesColumns) -> bool,
    ) -> Result<(), Bypass> {
        if times.is_empty() {
            return Ok(());
        }

        let selection = Selection {
            start: TimestampMs(*times.start()),
            end: TimestampMs(*times.end()),
            windows,
            ..self.selection.clone()
        };
        let mut continues = true;
        let read = self.replica.scan_shard(self.source, &selection, &mut |fingerprint, series| {
            continues = !work::is_cancelled()
                && series.omitted.unread.span.is_none()
                && each(fingerprint, &without_retractions(series));
            if continues { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        read.map_err(Bypass::Rejected)?;
        if continues { Ok(()) } else { Err(Bypass::Unsuitable) }
    }

    fn load(&self, times: RangeInclusive<i64>, windows: Option<QueryWindows>) -> Result<SeriesMap, Bypass> {
        let mut all = SeriesMap::new();
        self.scan(times, windows, |fingerprint, series| {
            all.insert(fingerprint, series.clone());
            self.memory.grow(series.footprint().bytes).is_ok()
        })?;
        Ok(all)
    }

    /// Reads the series of a new entry, as long as their size `fits`. Returns that size.
    fn fill(&self, entry: &mut Entry, fits: impl Fn(usize) -> bool) -> Result<usize, Bypass> {
        let QueryWindows { range_ms, aggregate, .. } = self.windows;
        let middle = entry.ends.end() - range_ms + 1..entry.raw_from();
        let until = middle.end - 1 - (middle.end - 1) % PERIOD_MS;
        let mut after = next_multiple(middle.start, PERIOD_MS);

        let mut starts = self.load(entry.ends.start() - range_ms + 1..=after, None)?;
        if !is_raw(&starts) {
            starts.clear();
            after = next_multiple(middle.start, DAY_MS);
            entry.downsampled_until = Some(after);
        }
        let mut ends = self.load(until + 1..=*entry.ends.end(), None)?;
        if !is_raw(&ends) || until <= after {
            return Err(Bypass::Unsuitable);
        }

        let mut all = SeriesMap::new();
        let mut bytes = 0;
        let mut whole = SeriesColumns::default();
        let mut add = |fingerprint, pieces: [Option<&SeriesColumns>; 3]| {
            whole.clear_samples();
            for piece in pieces.into_iter().flatten() {
                append(&mut whole, piece, i64::MAX);
            }
            whole.labels =
                whole.labels.filter(|name| self.source.labels.is_none_or(|names| names.contains(&name)));

            // The copy has no spare capacity.
            let series = condensed(&whole, middle.clone(), aggregate).clone();
            let size = series.footprint().bytes
                + size_of_val(&series.omitted.counts[..])
                + size_of::<SeriesColumns>();
            all.insert(fingerprint, series);
            bytes += size;
            whole.resolutions().is_empty() && fits(bytes) && self.memory.grow(size).is_ok()
        };

        let windows =
            QueryWindows { first_ms: until, last_ms: until, step_ms: 0, range_ms: until - after, aggregate };
        self.scan(after + 1..=until, Some(windows), |fingerprint, series| {
            let is_within = [&series.timestamps, &series.histograms.timestamps]
                .iter()
                .all(|times| times.first().is_none_or(|first| *first > after));
            is_within
                && add(
                    fingerprint,
                    [starts.remove(&fingerprint).as_ref(), Some(series), ends.remove(&fingerprint).as_ref()],
                )
        })?;
        for fingerprint in starts.keys().chain(ends.keys().filter(|key| !starts.contains_key(key))) {
            if !add(*fingerprint, [starts.get(fingerprint), None, ends.get(fingerprint)]) {
                return Err(Bypass::Unsuitable);
            }
        }

        entry.series = Some(all);
        Ok(bytes)
    }

    /// Reads the samples that an entry lacks, and passes the whole series to `each`.
    fn complete(&self, entry: &Entry, each: SeriesVisitor<'_>) -> Result<(), Bypass> {
        let cached = entry.series.as_ref().ok_or(Bypass::Unsuitable)?;
        let Selection { start, end, .. } = self.selection;
        let new_from = entry.unchanged_before(self).min(end.0 + 1);
        let is_widened = start.0 <= self.windows.first_ms - self.windows.range_ms;
        if new_from < entry.raw_from() || is_widened && entry.downsampled_until.is_none() {
            return Err(Bypass::Unsuitable);
        }

        let starts = self.load(start.0..=entry.downsampled_until.unwrap_or(i64::MIN), Some(self.windows))?;
        let ends = self.load(new_from..=end.0, None)?;
        // A window with both floats and histograms needs all its samples.
        let is_mixed = |(key, piece): (&Fingerprint, &SeriesColumns)| {
            !piece.histograms.values.is_empty()
                && cached.get(key).is_some_and(|series| series.omitted.is_condensed)
        };
        if !is_raw(&ends) || starts.iter().chain(&ends).any(is_mixed) {
            return Err(Bypass::Unsuitable);
        }

        let mut fingerprints = Vec::from_iter(cached.keys().chain(starts.keys()).chain(ends.keys()));
        fingerprints.sort();
        fingerprints.dedup();

        let mut whole = SeriesColumns::default();
        for fingerprint in fingerprints {
            whole.clear_samples();
            for (pieces, before) in [(&starts, i64::MAX), (cached, new_from), (&ends, i64::MAX)] {
                if let Some(piece) = pieces.get(fingerprint) {
                    append(&mut whole, piece, before);
                }
            }
            if !whole.is_empty() && each(*fingerprint, &whole).is_break() {
                break;
            }
        }
        Ok(())
    }
}

fn next_multiple(time: i64, period: i64) -> i64 {
    time + (-time).rem_euclid(period)
}

fn is_raw(all: &SeriesMap) -> bool {
    all.values().all(|series| series.omitted.is_empty() && series.histograms.omitted.is_empty())
}

/// Appends the samples of a later piece of the series that are earlier than `before`.
fn append(whole: &mut SeriesColumns, piece: &SeriesColumns, before: i64) {
    whole.labels.clone_from(&piece.labels);
    whole.omitted.resolutions.join(&piece.resolutions());

    let count = piece.timestamps.partition_point(|time| *time < before);
    if !piece.omitted.is_empty() {
        whole.omitted.is_condensed = piece.omitted.is_condensed && whole.omitted.is_empty();
        whole.omitted.add(whole.timestamps.len(), &piece.omitted, 0..count);
    }
    whole.timestamps.extend_from_slice(&piece.timestamps[..count]);
    whole.values.extend_from_slice(&piece.values[..count]);

    let (own, more) = (&mut whole.histograms, &piece.histograms);
    let count = more.timestamps.partition_point(|time| *time < before);
    if !more.omitted.is_empty() {
        own.omitted.add(own.timestamps.len(), &more.omitted, 0..count);
    }
    own.timestamps.extend_from_slice(&more.timestamps[..count]);
    own.values.extend_from_slice(&more.values[..count]);
    whole.pad_omitted();
}
