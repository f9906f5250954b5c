//! The spool: stores the collections for one receiver on disk, from before they are sent until they are
//! acknowledged.
//!
//! A record is marked as delivered in place, so the two queues can deliver in any order. A crash of the
//! process loses nothing. A full spool first thins its older half, and only then drops segments. Without a
//! usable disk, it continues in memory. Invariant: every appended sample is counted exactly once in
//! [`SampleCounters`].

mod dictionaries;
mod record;
mod segment;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use saturn_formats::collection::{Collection, Dictionary};
use saturn_model::Labels;

use crate::cipher::Cipher;
use crate::config::agent::SpoolConfig as Settings;
use crate::health::Health;
use crate::platform::files;
use crate::{clock, fs_util};
use dictionaries::Dictionaries;
use record::{Record, StoredRecord};
use segment::{RecordState, Segment};

const SEGMENT_BYTES: usize = 1 << 20;
/// Maximum number of times that a segment is thinned, so that at least every fourth collection remains.
const THINNED_MAX: u32 = 2;
const MEMORY_BYTES_MAX: usize = 16 << 20;
/// Maximum age of an in-memory segment, which is also the interval at which a failed disk is retried.
const MEMORY_SEGMENT_MS: i64 = 30_000;

/// Counts samples by outcome. `appended` is the sum of the other counters.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SampleCounters {
    pub(crate) appended: u64,
    pub(crate) sent: u64,
    pub(crate) rejected: u64,
    pub(crate) thinned: u64,
    pub(crate) dropped: u64,
    pub(crate) waiting: u64,
}

/// A lease on a collection that a queue is sending. It must be returned through [`SpoolConfig::acknowledge`] or
/// [`SpoolConfig::requeue`].
#[derive(Clone, Copy)]
pub(crate) struct Lease {
    segment: u64,
    index: usize,
}

/// A durable buffer of collections, stored as a sequence of segment files.
pub(crate) struct Spool {
    settings: Settings,
    cipher: Cipher,
    health: Arc<Health>,
    segments: BTreeMap<u64, Segment>,
    /// The number of the segment that receives new records. The segment is created with its first record.
    current: u64,
    /// The bytes of dictionaries written since the current segment began.
    current_extra_bytes: usize,
    dictionaries: Dictionaries,
    /// Segments from this number on may not have been synced to disk.
    first_unsynced: Arc<AtomicU64>,
    pub(crate) counters: SampleCounters,
}

/// Encrypts the files of a spool that are still plain. It can be repeated after a crash.
pub(crate) fn encrypt_files(directory: &Path, cipher: &Cipher) -> io::Result<()> {
    fs_util::remove_if_present(&directory.join(segment::REWRITTEN))?;
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "rounds") {
            Segment::encrypt_file(path, cipher)?;
        }
    }

    dictionaries::encrypt_files(directory, cipher)?;
    files::sync(directory)
}

impl Spool {
    pub(crate) fn open(settings: Settings, cipher: Cipher, health: Arc<Health>) -> Self {
        let (mut segments, mut current) = (BTreeMap::new(), 0);
        for name in fs_util::list_dir(&settings.path) {
            let Some(Ok(number)) = name.strip_suffix(".rounds").map(str::parse::<u64>) else { continue };
            current = current.max(number + 1);
            if let Some((segment, damaged)) = health
                .record(&format!("spool file {name}"), Segment::open(settings.path.join(&name), &cipher))
            {
                health.count("spool_damaged_bytes_total", damaged);
                segments.insert(number, segment);
            }
        }
        let waiting = segments.values().map(Segment::undelivered_samples).sum();
        let (counters, dictionaries) = (
            SampleCounters { appended: waiting, waiting, ..SampleCounters::default() },
            Dictionaries::open(&settings.path, cipher.clone()),
        );
        let mut spool = Self {
            settings,
            cipher,
            health,
            segments,
            current,
            current_extra_bytes: 0,
            dictionaries,
            first_unsynced: Arc::default(),
            counters,
        };
        spool.begin_segment();
        spool
    }

    pub(crate) fn bytes(&self) -> usize {
        self.segments.values().map(Segment::bytes).sum::<usize>() + self.dictionaries.bytes()
    }

    pub(crate) fn is_nearly_full(&self) -> bool {
        self.bytes() > self.settings.max_bytes.0 / 5 * 4
    }

    pub(crate) fn is_on_disk(&self) -> bool {
        self.segments.get(&self.current).is_none_or(|segment| segment.path.is_some())
    }

    /// Whether any collection is leased to a queue.
    pub(crate) fn is_in_use(&self) -> bool {
        self.segments.values().any(|segment| segment.has(RecordState::InFlight))
    }

    /// Whether any collection is waiting and not leased to a queue.
    pub(crate) fn has_backlog(&self) -> bool {
        self.counters.waiting > 0 && self.segments.values().any(|segment| segment.has(RecordState::Pending))
    }

    /// The timestamp of the oldest collection in the backlog.
    pub(crate) fn oldest_ms(&mut self) -> Option<i64> {
        let (leases, collections) = self.lease_oldest(1);
        self.requeue(&leases);
        collections.first().map(|collection| collection.time_ms)
    }

    /// The series that end because `source` has the dictionary `now` from `time_ms` on, with the time for their
    /// stale markers. They were in its last regular collection, from this run or an earlier one, and no other
    /// source has them.
    pub(crate) fn ended_series(
        &mut self,
        source: u64,
        now: &Dictionary,
        time_ms: i64,
    ) -> Option<(Vec<Labels>, i64)> {
        let before = self.dictionaries.latest_id(source).filter(|id| *id != now.id())?;
        let before = self.dictionaries.get(source, before)?;
        let mut seen: HashSet<_> = now.iter().map(|series| series.labels).collect();
        let gone = before.iter().filter(|series| series.is_tracked && seen.insert(series.labels.clone()));
        let mut gone =
            Some(gone.map(|series| series.labels).collect::<Vec<_>>()).filter(|gone| !gone.is_empty())?;
        let time_ms = self.dictionaries.retain_ended(source, before.common_labels(), &mut gone, time_ms);
        (!gone.is_empty()).then_some((gone, time_ms))
    }

    /// The sources from earlier runs that have produced no collection in this run.
    pub(crate) fn unclaimed(&self) -> Vec<u64> {
        self.dictionaries.unclaimed()
    }

    pub(crate) fn forget(&mut self, source: u64) {
        self.dictionaries.forget(source);
    }

    /// Appends a collection and leases it to the caller. Returns `None` if it can be stored neither on disk
    /// nor in memory.
    pub(crate) fn append(&mut self, collection: &Collection) -> Option<Lease> {
        if self.segments.get(&self.current).is_some_and(|segment| self.is_complete(segment)) {
            self.begin_segment();
        }
        let (number, written) = collection
            .is_regular
            .then(|| self.dictionaries.record(collection.source, &collection.dictionary))
            .unzip();
        let (dictionary_id, samples) = (collection.dictionary.id(), collection.samples() as u32);
        let has_file = collection.is_regular && self.dictionaries.has_file(dictionary_id);
        let dictionary = &if has_file { Vec::new() } else { dictionaries::pack(&collection.dictionary) };
        let record = Record {
            source: collection.source,
            number,
            samples,
            dictionary_id,
            dictionary,
            row: &collection.to_row(&[]),
        };
        self.current_extra_bytes += written.unwrap_or_default();
        let index = self.write(&record).or_else(|error| {
            let directory = self.settings.path.display();
            self.health.report_problem(
                "spool",
                format_args!(
                    "cannot write to {directory}: {error}; samples are buffered in memory and will be lost \
                     on restart (err-saturn-agent-spool-write)"
                ),
            );
            self.begin_segment();
            self.segments.insert(self.current, Segment::create(None)?);
            self.write(&record)
        });
        self.counters.appended += u64::from(samples);
        *if index.is_ok() { &mut self.counters.waiting } else { &mut self.counters.dropped } +=
            u64::from(samples);
        index.ok().map(|index| Lease { segment: self.current, index })
    }

    fn is_complete(&self, segment: &Segment) -> bool {
        let age_ms_max =
            if segment.path.is_some() { clock::ms(self.settings.max_age.0) / 24 } else { MEMORY_SEGMENT_MS };
        segment.bytes() + self.current_extra_bytes >= SEGMENT_BYTES.min(self.settings.max_bytes.0 / 16)
            || (clock::now_ms() - segment.began_ms).abs() > age_ms_max
    }

    fn write(&mut self, record: &Record<'_>) -> io::Result<usize> {
        if let Some(segment) = self.segments.get_mut(&self.current) {
            return segment.append(record, RecordState::InFlight, &self.cipher);
        }
        let new = Segment::create(Some(self.settings.path.join(format!("{:012}.rounds", self.current))))?;
        self.segments
            .entry(self.current)
            .or_insert(new)
            .append(record, RecordState::InFlight, &self.cipher)
            .inspect(|_| _ = self.health.clear_problem("spool"))
    }

    /// Closes the current segment, and frees space for the next.
    fn begin_segment(&mut self) {
        self.segments.entry(self.current).and_modify(Segment::close);
        (self.current, self.current_extra_bytes) = (self.current + 1, 0);
        // If this fails, the next write fails too and reports the reason.
        let _ = self.dictionaries.directories().map(std::fs::create_dir_all);
        let oldest_ms = clock::now_ms() - clock::ms(self.settings.max_age.0);
        while self
            .remove_first(|segment| segment.written_ms < oldest_ms || !segment.has(RecordState::Pending))
        {
        }
        while self.is_nearly_full() && self.thin() {}
        while self.bytes() > self.settings.max_bytes.0 / 16 * 15 && self.remove_first(|_| true) {}
        let is_in_memory = |segment: &Segment| segment.path.is_none();
        while self
            .segments
            .values()
            .filter(|segment| is_in_memory(segment))
            .map(Segment::bytes)
            .sum::<usize>()
            > MEMORY_BYTES_MAX
            && self.remove_first(is_in_memory)
        {}
    }

    /// Thins one segment in the older half. Returns whether there was one that could still be thinned.
    fn thin(&mut self) -> bool {
        let half = self.segments.len() / 2;
        let older = self
            .segments
            .values_mut()
            .take(half)
            .filter(|one| one.thinned < THINNED_MAX && !one.has(RecordState::InFlight));
        let Some(segment) = older.min_by_key(|segment| segment.thinned) else { return false };
        let before = segment.undelivered_samples();
        self.health.record("spool thinning", segment.thin(&self.cipher));
        let thinned = before - segment.undelivered_samples();
        self.counters.thinned += thinned;
        self.counters.waiting -= thinned;
        true
    }

    /// Removes the oldest closed segment that satisfies `predicate` and has no leased records. Returns
    /// whether there was one.
    fn remove_first(&mut self, predicate: impl Fn(&Segment) -> bool) -> bool {
        let found = self
            .segments
            .extract_if(..self.current, |_, segment| {
                predicate(segment) && !segment.has(RecordState::InFlight)
            })
            .next();
        let Some((_, segment)) = found else { return false };
        let samples = segment.undelivered_samples();
        if samples > 0 {
            tracing::error!(
                samples,
                "spool limit reached, dropping the oldest samples: restore delivery, or raise \
                 agent.spool.max_bytes and agent.spool.max_age (err-saturn-agent-spool-full)"
            );
        }
        self.counters.dropped += samples;
        self.counters.waiting -= samples;
        let _ = segment.path.map(std::fs::remove_file);
        self.dictionaries.sweep(|id| self.segments.values().any(|segment| segment.dictionaries.contains(id)));
        true
    }

    /// Leases the oldest collections of the backlog, until they total at least `samples_max` samples.
    pub(crate) fn lease_oldest(&mut self, samples_max: usize) -> (Vec<Lease>, Vec<Collection>) {
        let (mut leases, mut collections, mut samples, mut loaded) =
            (Vec::new(), Vec::new(), 0, HashMap::new());
        let mut decode = |bytes: Vec<u8>| {
            let stored = StoredRecord::at(&bytes, 0, &self.cipher)?;
            let Record { source, number, dictionary_id, dictionary, row, .. } = stored.decode()?;
            let load =
                || dictionaries::unpack(dictionary).or_else(|| self.dictionaries.get(source, dictionary_id));
            let collection =
                Collection::from_row(loaded.entry(dictionary_id).or_insert_with(load).clone()?, row, &[])
                    .ok()?;
            Some(Collection { source, is_regular: number.is_some(), ..collection })
        };
        for (number, segment) in &mut self.segments {
            for index in 0..segment.entries.len() {
                if samples >= samples_max {
                    return (leases, collections);
                } else if segment.entries[index].state != RecordState::Pending {
                    continue;
                }
                let bytes = segment.read(index);
                if bytes.as_ref().is_err_and(files::is_transient) {
                    return (leases, collections);
                } else if let Some(collection) = bytes.ok().and_then(&mut decode) {
                    segment.entries[index].state = RecordState::InFlight;
                    samples += collection.values.len();
                    leases.push(Lease { segment: *number, index });
                    collections.push(collection);
                } else {
                    self.health.report_problem("spool", "dropped a collection that is corrupt on disk");
                    segment.mark_done(index);
                    self.counters.dropped += u64::from(segment.entries[index].samples);
                    self.counters.waiting -= u64::from(segment.entries[index].samples);
                }
            }
        }
        (leases, collections)
    }

    fn segment_of(&mut self, lease: &Lease) -> &mut Segment {
        self.segments
            .get_mut(&lease.segment)
            .expect("a segment stays while a queue has one of its collections")
    }

    /// Returns leased collections to the backlog.
    pub(crate) fn requeue(&mut self, leases: &[Lease]) {
        leases
            .iter()
            .for_each(|lease| self.segment_of(lease).entries[lease.index].state = RecordState::Pending);
    }

    /// Returns all leased collections to the backlog. Their leases must not be used afterwards.
    pub(crate) fn requeue_all(&mut self) {
        let entries = self.segments.values_mut().flat_map(|segment| &mut segment.entries);
        for entry in entries.filter(|entry| entry.state == RecordState::InFlight) {
            entry.state = RecordState::Pending;
        }
    }

    /// Marks leased collections as delivered. `rejected` is the number of their samples that the receiver
    /// rejected permanently.
    pub(crate) fn acknowledge(&mut self, leases: &[Lease], rejected: u64) {
        let mut samples = 0;
        for lease in leases {
            let segment = self.segment_of(lease);
            segment.mark_done(lease.index);
            samples += u64::from(segment.entries[lease.index].samples);
        }
        self.counters.waiting -= samples;
        self.counters.rejected += rejected;
        self.counters.sent += samples - rejected;
        while self.remove_first(|segment| !segment.has(RecordState::Pending)) {}
    }

    /// Returns a blocking function that syncs all collections so far to disk. It is meant to run on another
    /// thread.
    pub(crate) fn sync_task(&self) -> impl FnOnce() -> io::Result<()> + Send + use<> {
        let mut paths: BTreeSet<PathBuf> = self.dictionaries.directories().into();
        paths.extend(self.settings.path.ancestors().take(2).map(PathBuf::from));
        let (first_unsynced, current) = (Arc::clone(&self.first_unsynced), self.current);
        for (_, segment) in self.segments.range(first_unsynced.load(Ordering::Acquire)..) {
            paths.extend(
                segment.dictionaries.iter().map(|id| self.dictionaries.file(*id)).chain(segment.path.clone()),
            );
        }
        move || {
            paths.iter().try_for_each(|path| match files::sync(path) {
                // The file was deleted after delivery in the meantime.
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                synced => synced,
            })?;
            first_unsynced.fetch_max(current, Ordering::Release);
            Ok(())
        }
    }
}
