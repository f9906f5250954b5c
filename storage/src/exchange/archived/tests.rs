//! Tests of archiving and restoring days and windows.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_model::{
    Buckets, Fingerprint, GapAggregate, Histogram, MatchOp, Matcher, QueryWindows, Sample, Selection,
    SeriesColumns, ShardBatch, ShardId, Tier, TimestampMs,
};

use super::*;
use crate::StoredObject;
use crate::segments::keys::{CompactionScope, Span, Window};
use crate::{
    AgreedDeletions, ArchiveBackend, ArchiveRows, ArchivedDay, Engine, EngineOptions, Retention,
    RetentionPolicy, SelectedRows,
};

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;
const SHARD: ShardId = ShardId(3);

fn open(dir: &Path) -> Engine {
    let days = |days: u64| Some(Duration::from_secs(days * 24 * 3600));
    let policy = RetentionPolicy::raw_only(days(30))
        .with_tier(Tier::THIRTY_MINUTES, days(60))
        .with_tier(Tier::SIX_HOURS, days(90));
    let options = EngineOptions {
        retention: Retention { default: policy, ..Retention::default() },
        maintenance_interval: Duration::from_secs(86_400),
        reserve_bytes: 0,
        ..EngineOptions::new(dir)
    };
    Engine::open(options, &mut Registry::default()).expect("opened")
}

fn tenant(name: &str) -> TenantId {
    TenantId::new(name).expect("valid")
}

/// Appends seven series of two tenants; one changes to native histograms at noon.
fn append(engine: &Engine, minutes: std::ops::Range<i64>) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    for number in 0..7_i32 {
        let tenant = tenant(if number % 3 == 0 { "a" } else { "b" });
        let mut batch = ShardBatch::new(tenant.clone(), SHARD);
        let name = number.to_string();
        let labels = Labels::from_pairs([("__name__", "m"), ("number", &name)]).expect("valid");
        batch.push_series(Fingerprint::of(&tenant, labels.as_encoded()));
        batch.labels.push((0, labels));
        for minute in minutes.clone() {
            let (timestamp, value) = (
                TimestampMs(minute * 60_000),
                f64::from(number) + f64::from(u8::try_from(minute % 17).expect("small")),
            );
            if number == 5 && minute % 1440 >= 720 {
                let positive = Buckets::from_indexed((0..3).map(|index| (index * 2, value)));
                batch.push_histogram(
                    timestamp,
                    Arc::new(Histogram { sum: value, positive, ..Histogram::default() }),
                );
            } else {
                batch.push_sample(Sample { timestamp, value });
            }
        }
        runtime.block_on(engine.append(vec![Arc::new(batch)])).expect("appended");
    }
}

fn archive(engine: &Engine, (start, end): (i64, i64)) -> (ArchiveRows, ArchivedStats) {
    let mut rows = ArchiveRows::new();
    let put = |key: &[u8], value: &[u8]| {
        rows.push((key.to_vec(), value.to_vec()));
        Ok(())
    };
    let archived =
        engine.snapshot(SHARD).archive((TimestampMs(start), TimestampMs(end)), &[], put).expect("archived");
    rows.sort();
    (rows, archived)
}

fn is_compacted(engine: &Engine) -> bool {
    engine.days(SHARD)[0].is_compacted
}

fn of_kind(rows: &ArchiveRows, kind: ArchivedRow) -> Vec<Vec<u8>> {
    let is_of = |row: &&(Vec<u8>, Vec<u8>)| ArchivedRow::of(&row.0) == Some(kind);
    rows.iter().filter(is_of).map(|(_, value)| value.clone()).collect()
}

fn restore(engine: &Engine, (start, end): (i64, i64), rows: &ArchiveRows) -> Result<u64, StorageError> {
    let mut importer = engine.importer(SHARD, engine.deleted_through(SHARD)).expect("an importer");
    let (labels, pages) = (of_kind(rows, ArchivedRow::Names), of_kind(rows, ArchivedRow::Page));
    let mut pages = pages.into_iter().map(Ok);
    let imported = importer.ingest_archived((TimestampMs(start), TimestampMs(end)), &labels, &mut pages)?;
    Ok(imported.samples)
}

/// Returns all series of a tenant with all their data.
fn select(engine: &Engine, of: &str) -> Vec<String> {
    let (start, end) = (TimestampMs(i64::MIN), TimestampMs(i64::MAX));
    let selection = Selection { tenant: tenant(of), matchers: Vec::new(), start, end, windows: None };
    let series = engine.select(SHARD, &selection, 100).expect("selected");
    series.iter().map(|series| format!("{series:?}")).collect()
}

#[test]
fn archived_day_is_restored_unchanged() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(&dir.path().join("one"));
    append(&engine, 0..1000);
    engine.flush().expect("flushed");
    append(&engine, 1000..1441);
    let day = (0, DAY);
    let (early, from_memory) = archive(&engine, day);
    assert!(!is_compacted(&engine));
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(3 * DAY)).expect("merged");
    assert!(is_compacted(&engine));
    let (rows, archived) = archive(&engine, day);
    assert_eq!((&archived, archived.series, archived.samples), (&from_memory, 7, 7 * 1440));
    assert_eq!(archived.sample_times, Some(0..1439 * 60_000 + 1));
    for kind in [ArchivedRow::Names, ArchivedRow::Page, ArchivedRow::Downsampled] {
        assert!(of_kind(&rows, kind) == of_kind(&early, kind), "equal samples are equal rows");
    }
    assert_eq!(of_kind(&rows, ArchivedRow::Downsampled).len(), 1);

    let other = open(&dir.path().join("other"));
    append(&other, 1440..1441);
    assert_eq!(restore(&other, day, &rows).expect("restored"), archived.samples);
    let same =
        |other: &Engine| ["a", "b"].iter().all(|tenant| select(&engine, tenant) == select(other, tenant));
    assert!(same(&other));
    assert_eq!(restore(&other, day, &rows).expect("restored again"), archived.samples);
    other.flush().expect("flushed");
    other.maintain(TimestampMs(3 * DAY)).expect("merged");
    assert!(same(&other) && is_compacted(&other));
    assert_eq!(archive(&other, day).0, rows);
    assert!(other.scrub().expect("scrubbed").is_clean());
    drop(other);
    assert!(same(&open(&dir.path().join("other"))));
}

#[test]
fn the_checksum_of_an_object_equals_the_local_one_until_a_sample_is_added() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = with_days(dir.path(), &[0]);
    let (rows, archived) = archive(&engine, (0, DAY));
    let has_same_hashes = || {
        engine.snapshot(SHARD).has_same_hashes((TimestampMs(0), TimestampMs(DAY)), &rows).expect("compared")
    };
    assert_eq!(engine.checksum_of(SHARD, 0..DAY), Some(archived.checksum));
    assert!(has_same_hashes());

    let labels = Labels::from_pairs([("__name__", "late")]).expect("valid");
    let mut late = ShardBatch::new(tenant("a"), SHARD);
    late.push_series(Fingerprint::of(&tenant("a"), labels.as_encoded()));
    late.push_sample(Sample { timestamp: TimestampMs(7), value: 1.0 });
    late.labels.push((0, labels));
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(engine.append(vec![Arc::new(late)])).expect("appended");

    assert_ne!(engine.checksum_of(SHARD, 0..DAY), Some(archived.checksum));
    assert!(!has_same_hashes());
}

#[test]
fn downsampled_data_is_restored_without_raw_samples() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(&dir.path().join("one"));
    append(&engine, 0..1440);
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(3 * DAY)).expect("merged");
    let (rows, _) = archive(&engine, (0, DAY));
    let other = open(&dir.path().join("other"));
    let mut importer = other.importer(SHARD, 0).expect("an importer");
    for row in of_kind(&rows, ArchivedRow::Downsampled) {
        importer.ingest(&[ExportChunk::from_bytes(&row).expect("read")]).expect("imported");
    }
    engine.maintain(TimestampMs(40 * DAY)).expect("expired");
    for tenant in ["a", "b"] {
        let (all, left) = (select(&engine, tenant), select(&other, tenant));
        assert!(all == left && !left.is_empty(), "{} and {} series", all.len(), left.len());
    }
}

/// An engine with compacted days.
fn with_days(dir: &Path, days: &[i64]) -> Engine {
    let engine = open(dir);
    days.iter().for_each(|day| append(&engine, day * 1440..(day + 1) * 1440));
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(5 * DAY)).expect("compacted");
    engine
}

#[test]
fn day_restored_during_a_tier_compaction_gets_downsampled_data() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (whole, other) =
        (with_days(&dir.path().join("whole"), &[0, 1, 2]), with_days(&dir.path().join("other"), &[0, 2]));
    let ((rows, _), now) = (archive(&whole, (DAY, 2 * DAY)), TimestampMs(40 * DAY));
    let pages = of_kind(&rows, ArchivedRow::Page).into_iter();
    let mut pages = pages.inspect(|_| other.maintain(now).expect("maintained")).map(Ok);
    let (day, names) = ((TimestampMs(DAY), TimestampMs(2 * DAY)), of_kind(&rows, ArchivedRow::Names));
    other
        .importer(SHARD, 0)
        .expect("an importer")
        .ingest_archived(day, &names, &mut pages)
        .expect("restored");
    [&whole, &other].iter().for_each(|engine| engine.maintain(now).expect("downsampled"));
    assert!(other.days(SHARD).iter().all(|day| day.raw_windows.is_empty()));
    assert!(select(&other, "a") == select(&whole, "a"));
}

#[test]
fn day_added_between_compacted_days_is_compacted_in_order() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (engine, now) = (with_days(dir.path(), &[0, 2]), TimestampMs(40 * DAY));
    engine.maintain(now).expect("joined");
    append(&engine, 1440..2 * 1440);
    engine.flush().expect("flushed");
    engine.maintain(now).expect("downsampled");
    let before = select(&engine, "a");
    let (start, end) = (TimestampMs(0), TimestampMs(HOUR));
    let selection = Selection { tenant: tenant("b"), matchers: Vec::new(), start, end, windows: None };
    engine.delete_series(&selection).expect("deleted");
    engine.clean_tombstones().expect("joined again");
    assert!(select(&engine, "a") == before);
}

#[test]
fn windows_are_archived_without_deleted_samples() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path());
    append(&engine, 0..300);
    let window = (2 * HOUR, 4 * HOUR);
    let (_, before) = archive(&engine, window);
    let matchers = vec![Matcher::new("number", MatchOp::Equal, "1").expect("valid")];
    let (start, end) = (TimestampMs(0), TimestampMs(3 * HOUR - 1));
    let selection = Selection { tenant: tenant("b"), matchers, start, end, windows: None };
    engine.delete_series(&selection).expect("deleted");
    let (_, after) = archive(&engine, window);
    assert_eq!((before.samples, after.samples), (7 * 120, 7 * 120 - 60));
    for (start, end) in [(HOUR, 3 * HOUR), (0, 4 * HOUR), (2 * HOUR, 26 * HOUR)] {
        let put = |_: &[u8], _: &[u8]| Ok(());
        let refused = engine.snapshot(SHARD).archive((TimestampMs(start), TimestampMs(end)), &[], put);
        assert!(matches!(refused, Err(StorageError::Invalid { .. })), "{start} to {end}: {refused:?}");
    }
}

#[test]
fn corrupt_rows_are_rejected() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(&dir.path().join("one"));
    append(&engine, 0..120);
    let window = (0, 2 * HOUR);
    let (rows, _) = archive(&engine, window);
    let other = open(&dir.path().join("other"));
    let mut broken: Vec<(&str, ArchiveRows)> = Vec::new();
    for (at, (key, value)) in rows.iter().enumerate() {
        let mut without = rows.clone();
        without.remove(at);
        broken.push(("a row is missing", without));
        let mut shorter = rows.clone();
        shorter[at] = (key.clone(), value[..value.len() - 1].to_vec());
        broken.push(("a row is cut", shorter));
    }
    for (what, rows) in broken {
        let refused = restore(&other, window, &rows);
        assert!(matches!(refused, Err(StorageError::Invalid { .. })), "{what}: {refused:?}");
    }
    assert!(select(&other, "a").is_empty());
}

#[test]
fn the_rows_selected_for_a_series_name_it() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (engine, mut batch, mut keys) = (open(dir.path()), ShardBatch::new(tenant("a"), SHARD), Vec::new());
    for number in 0..600 {
        let labels = Labels::from_pairs([("__name__", "m"), ("number", &number.to_string())]).expect("valid");
        let fingerprint = Fingerprint::of(&tenant("a"), labels.as_encoded());
        keys.push(SeriesKey::new("m", fingerprint));
        batch.push_series(fingerprint);
        batch.push_sample(Sample { timestamp: TimestampMs(1), value: 1.0 });
        batch.labels.push((number, labels));
    }
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(engine.append(vec![Arc::new(batch)])).expect("appended");
    let mut rows = ArchiveRows::new();
    let put = |key: &[u8], value: &[u8]| {
        rows.push((key.to_vec(), value.to_vec()));
        Ok(())
    };
    engine.snapshot(SHARD).archive((TimestampMs(0), TimestampMs(DAY)), &[], put).expect("archived");
    for key in keys {
        let day = ArchivedDay { day: TimestampMs(0), series: vec![key] };
        let selected = day.select(rows.iter().map(|(key, _)| key.as_slice()), true);
        let selected: ArchiveRows = selected.into_iter().map(|at| rows[at].clone()).collect();
        let names = of_kind(&selected, ArchivedRow::Names);
        let named: Vec<_> = names.iter().flat_map(|row| read_names(row).expect("read")).collect();
        assert!(named.iter().any(|name| name.key() == key));
        assert!(named.len() < 300, "{} names are read for one series", named.len());
    }
}

/// An archive in memory.
#[derive(Debug, Default)]
struct MemoryArchive {
    /// The object of each day, with its revision.
    days: Mutex<BTreeMap<TimestampMs, (u64, StoredObject)>>,
    /// The rows of these objects.
    rows: Mutex<BTreeMap<TimestampMs, ArchiveRows>>,
    /// Objects of 2 h windows.
    windows: Mutex<Vec<StoredObject>>,
    deleted_through: AtomicU64,
    /// The number of page reads.
    reads: AtomicUsize,
    is_unavailable: AtomicBool,
    retention: Option<Duration>,
    evict_before: Option<i64>,
}

impl MemoryArchive {
    fn put(&self, engine: &Engine, day: i64) {
        let mut days = self.days.lock();
        let (revision, before) = days.remove(&TimestampMs(day)).unzip();
        let mut rows = ArchiveRows::new();
        let put = |key: &[u8], value: &[u8]| {
            rows.push((key.to_vec(), value.to_vec()));
            Ok(())
        };
        let times = (TimestampMs(day), TimestampMs(day + DAY));
        engine.snapshot(SHARD).archive(times, before.as_slice(), put).expect("archived");
        rows.sort();
        self.rows.lock().insert(times.0, rows.clone());
        days.insert(
            TimestampMs(day),
            (
                revision.unwrap_or(0) + 1,
                StoredObject { start: times.0, rows: Arc::new(rows), deletions: Vec::new(), only: None },
            ),
        );
    }

    fn windows_in(&self, range: &Range<i64>) -> Vec<StoredObject> {
        self.windows.lock().iter().filter(|window| range.contains(&window.start.0)).cloned().collect()
    }

    fn respond<T>(&self, response: T) -> Result<T, String> {
        if self.is_unavailable.load(Ordering::Relaxed) { Err("it is away".into()) } else { Ok(response) }
    }
}

impl ArchiveBackend for MemoryArchive {
    fn revision(&self, _: ShardId, range: Range<i64>) -> u64 {
        let of_day = self.days.lock().get(&TimestampMs(range.start)).map_or(0, |(revision, _)| *revision);
        of_day + self.windows_in(&range).len() as u64
    }

    fn objects(&self, _: ShardId, range: Range<i64>) -> Result<Vec<StoredObject>, String> {
        self.respond(
            self.days
                .lock()
                .get(&TimestampMs(range.start))
                .map(|(_, object)| object.clone())
                .into_iter()
                .chain(self.windows_in(&range))
                .collect(),
        )
    }

    fn deleted_through(&self, _: ShardId) -> u64 {
        self.deleted_through.load(Ordering::Relaxed)
    }

    fn can_read(&self, _: ShardId, day: TimestampMs) -> bool {
        self.days.lock().contains_key(&day)
    }

    fn retention(&self) -> Option<Duration> {
        self.retention
    }

    fn evict_before(&self, _: ShardId) -> TimestampMs {
        TimestampMs(self.evict_before.unwrap_or(i64::MIN))
    }

    fn pages(&self, _: ShardId, days: &[ArchivedDay]) -> Result<Vec<Option<Vec<SelectedRows>>>, String> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        let of_day = |wanted: &ArchivedDay| {
            let rows = &self.rows.lock()[&wanted.day];
            let selected = wanted.select(rows.iter().map(|(key, _)| key.as_slice()), false);
            let rows = selected.into_iter().map(|at| rows[at].clone()).collect();
            let deletions = self.days.lock()[&wanted.day].1.deletions.clone();
            Some(vec![SelectedRows { start: wanted.day, rows, deletions }])
        };
        self.respond(days.iter().map(of_day).collect())
    }
}

/// Reads as a query that needs every sample would.
fn read_all(engine: &Engine) -> Vec<(usize, bool)> {
    let aggregate = Some(GapAggregate::Values);
    let windows =
        QueryWindows { first_ms: 3 * DAY, last_ms: 3 * DAY, step_ms: 0, range_ms: 3 * DAY, aggregate };
    let (start, end) = (TimestampMs(0), TimestampMs(3 * DAY));
    let selection =
        Selection { tenant: tenant("b"), matchers: Vec::new(), start, end, windows: Some(windows) };
    let series = engine.select(SHARD, &selection, 100).expect("selected");
    series.iter().map(|series| (series.len(), series.resolutions().is_empty())).collect()
}

#[test]
fn raw_samples_are_dropped_once_archived_and_read_from_the_archive() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (engine, backend) = (open(dir.path()), Arc::new(MemoryArchive::default()));
    engine.set_archive(Arc::clone(&backend) as Arc<dyn ArchiveBackend>);
    append(&engine, 0..2 * 1440);
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(5 * DAY)).expect("merged");
    let (all, waiting) = (read_all(&engine), || engine.store().metrics.retention_waiting.get());
    assert_eq!(all, vec![(2 * 1440, true); 4]);
    let now = TimestampMs(40 * DAY);
    engine.maintain(now).expect("nothing may go");
    assert_eq!((read_all(&engine), waiting()), (all.clone(), 2));

    backend.put(&engine, 0);
    append(&engine, 600..601);
    backend.put(&engine, DAY);
    let late = |engine: &Engine| {
        let batch = Labels::from_pairs([("__name__", "m"), ("number", "1")]).expect("valid");
        let mut one = ShardBatch::new(tenant("b"), SHARD);
        one.push_series(Fingerprint::of(&tenant("b"), batch.as_encoded()));
        one.push_sample(Sample { timestamp: TimestampMs(600 * 60_000 + 7), value: 1.0 });
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        runtime.block_on(engine.append(vec![Arc::new(one)])).expect("appended");
    };
    late(&engine);
    engine.flush().expect("flushed");
    engine.maintain(now).expect("one day goes");
    assert_eq!(waiting(), 1, "the day has a sample that the archive lacks");
    assert_eq!(backend.reads.load(Ordering::Relaxed), 0);
    let with_late = read_all(&engine);
    assert_eq!(with_late.iter().map(|(len, _)| len).sum::<usize>(), 4 * 2 * 1440 + 1);
    assert!(with_late.iter().all(|(_, is_exact)| *is_exact));
    assert_eq!(backend.reads.load(Ordering::Relaxed), 1, "all days and series at once");
    backend.put(&engine, 0);
    engine.maintain(now).expect("the other day goes");
    assert_eq!((waiting(), read_all(&engine)), (0, with_late.clone()));

    backend.is_unavailable.store(true, Ordering::Relaxed);
    let few = read_all(&engine);
    assert_eq!(few.len(), 4, "{few:?}");
    assert!(few.iter().all(|(len, is_exact)| *len < 1000 && !is_exact), "{few:?}");
    backend.is_unavailable.store(false, Ordering::Relaxed);

    // Deleted samples are hidden at once, and leave the archive with the next object.
    let delete = |number: &str, (start, end): (i64, i64), epoch: u64| {
        let matchers = vec![Matcher::new("number", MatchOp::Equal, number).expect("valid")];
        let (start, end) = (TimestampMs(start), TimestampMs(end));
        let selection = Selection { tenant: tenant("b"), matchers, start, end, windows: None };
        backend.days.lock().values_mut().for_each(|(_, object)| object.deletions.push(selection.clone()));
        backend.deleted_through.store(epoch, Ordering::Relaxed);
        let agreed = AgreedDeletions { shard: SHARD, through: epoch, selections: vec![selection] };
        engine.delete_agreed(vec![agreed]).expect("deleted");
    };
    let samples = || read_all(&engine).iter().map(|(len, _)| len).sum::<usize>();
    delete("1", (0, DAY - 1), 1);
    delete("2", (6 * HOUR, 7 * HOUR - 1), 2);
    let left = 4 * 2 * 1440 - 1440 - 60;
    assert_eq!(samples(), left);
    engine.clean_tombstones().expect("cleaned");
    assert_eq!(samples(), left, "the archive still has them");
    backend.put(&engine, 0);
    let names = |day| of_kind(&backend.rows.lock()[&TimestampMs(day)], ArchivedRow::Names);
    let count = |day| names(day).iter().map(|row| read_names(row).expect("read").len()).sum::<usize>();
    assert_eq!((count(0), count(DAY), samples()), (6, 7, left));
    backend.put(&engine, DAY);
    engine.maintain(TimestampMs(93 * DAY)).expect("all of it is too old");
    assert_eq!(engine.store().rocks.load_meta().expect("read").tombstones, []);
}

/// An engine with two compacted days, and an archive that has neither yet.
fn with_archive(dir: &Path, backend: MemoryArchive) -> (Engine, Arc<MemoryArchive>) {
    let (engine, backend) = (open(dir), Arc::new(backend));
    engine.set_archive(Arc::clone(&backend) as Arc<dyn ArchiveBackend>);
    append(&engine, 0..2 * 1440);
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(5 * DAY)).expect("merged");
    (engine, backend)
}

fn downsampled_days(engine: &Engine) -> [bool; 2] {
    [0, DAY].map(|start| engine.days(SHARD).iter().any(|day| day.start.0 == start && day.is_downsampled))
}

const WEEK: Option<Duration> = Some(Duration::from_secs(7 * 24 * 3600));

#[test]
fn samples_do_not_wait_for_an_archive_that_would_not_keep_them() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (engine, _) = with_archive(dir.path(), MemoryArchive { retention: WEEK, ..MemoryArchive::default() });
    engine.maintain(TimestampMs(40 * DAY)).expect("expired");
    assert_eq!(downsampled_days(&engine), [true, true]);
}

#[test]
fn raw_samples_are_kept_until_queries_can_read_them_from_the_archive() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (engine, backend) = with_archive(dir.path(), MemoryArchive::default());
    let all = read_all(&engine);
    let window = |start: i64| {
        let (rows, _) = archive(&engine, (start, start + 2 * HOUR));
        StoredObject { start: TimestampMs(start), rows: Arc::new(rows), deletions: Vec::new(), only: None }
    };
    *backend.windows.lock() = (0..12).map(|number| window(number * 2 * HOUR)).collect();
    engine.maintain(TimestampMs(40 * DAY)).expect("maintained");
    assert_eq!((downsampled_days(&engine), read_all(&engine)), ([false, false], all.clone()));

    backend.put(&engine, 0);
    backend.windows.lock().clear();
    engine.maintain(TimestampMs(40 * DAY)).expect("expired");
    assert_eq!((downsampled_days(&engine), read_all(&engine)), ([true, false], all));
}

#[test]
fn a_range_reads_each_of_its_downsampled_days_from_the_archive() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (engine, backend) = with_archive(dir.path(), MemoryArchive::default());
    [0, DAY].into_iter().for_each(|day| backend.put(&engine, day));
    engine.maintain(TimestampMs(40 * DAY)).expect("expired");
    assert_eq!(downsampled_days(&engine), [true, true]);
    let samples_in = |range| {
        let archived: Vec<_> = backend.days.lock().values().map(|(_, object)| object.clone()).collect();
        let mut samples = 0;
        let count = |_: &TenantId, series: &SeriesColumns| {
            samples += series.len();
            Ok(())
        };
        engine.snapshot(SHARD).each_series(range, &archived, count).expect("read");
        samples
    };
    assert_eq!(samples_in(DAY - HOUR..=2 * DAY), 7 * (60 + 1440), "with the last hour of the day before");
    assert_eq!(samples_in(0..=DAY), 7 * (1440 + 1), "with the sample at the next midnight");
    backend
        .days
        .lock()
        .entry(TimestampMs(DAY))
        .and_modify(|(_, object)| object.rows = Arc::new(ArchiveRows::new()));
    assert_eq!(samples_in(0..=DAY), 7 * 1440, "the series of the next day were never archived");
}

#[test]
fn days_are_evicted_early_only_if_no_sample_is_lost() {
    let evicted = |retention, prepare: &dyn Fn(&Engine)| {
        let dir = tempfile::tempdir().expect("temporary directory");
        let backend = MemoryArchive { retention, evict_before: Some(2 * DAY), ..MemoryArchive::default() };
        let (engine, backend) = with_archive(dir.path(), backend);
        backend.put(&engine, 0);
        prepare(&engine);
        engine.recheck_retention();
        engine.maintain(TimestampMs(5 * DAY)).expect("released");
        assert_eq!(read_all(&engine), vec![(2 * 1440, true); 4]);
        downsampled_days(&engine)
    };
    assert_eq!(evicted(None, &|_| ()), [true, false], "the archive lacks the second day");
    assert_eq!(evicted(WEEK, &|_| ()), [false, false], "the tenant wants its samples for a month");
    let leave_alone = |engine: &Engine| {
        let window = Window::of(DAY).expect("a valid time");
        engine.store().quarantine.lock().insert((SHARD, CompactionScope { span: Span::Day, window }));
    };
    assert_eq!(evicted(None, &leave_alone), [true, false], "no archive will take the second day");
}

#[test]
fn day_that_waits_beyond_the_retention_of_its_tiers_is_still_archived() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (engine, backend) = (open(dir.path()), Arc::new(MemoryArchive::default()));
    engine.set_archive(Arc::clone(&backend) as _);
    append(&engine, 0..1440);
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(70 * DAY)).expect("merged");
    assert!(is_compacted(&engine));
    backend.put(&engine, 0);
    engine.maintain(TimestampMs(70 * DAY)).expect("expired");
    assert!(downsampled_days(&engine)[0]);
}
