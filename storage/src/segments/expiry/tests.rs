//! Tests of retention: raw samples that expire while downsampled data stays, and series with different
//! retention policies.

use std::path::Path;
use std::time::Duration;

use prometheus_client::registry::Registry;
use saturn_model::{
    Fingerprint, GapAggregate, Labels, MatchOp, Matcher, QueryWindows, Sample, Selection, SeriesColumns,
    ShardBatch, ShardId, TenantId, Tier, TimestampMs,
};

use super::*;
use crate::exchange::snapshot::ExportScope;
use crate::segments::disk_index;
use crate::{Engine, EngineOptions, RetentionPolicy, SeriesRetention};

mod tiers;

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
const SHARD: ShardId = ShardId(1);

fn days(samples: u64, thirty_minutes: u64, six_hours: u64) -> RetentionPolicy {
    let [samples, thirty_minutes, six_hours] =
        [samples, thirty_minutes, six_hours].map(|days| Some(Duration::from_secs(days * 24 * 3600)));
    RetentionPolicy::raw_only(samples)
        .with_tier(Tier::THIRTY_MINUTES, thirty_minutes)
        .with_tier(Tier::SIX_HOURS, six_hours)
}

fn open(dir: &Path, retention: Retention) -> Engine {
    let options = EngineOptions {
        retention,
        maintenance_interval: Duration::from_secs(86_400),
        reserve_bytes: 0,
        series_idle: Duration::ZERO,
        ..EngineOptions::new(dir)
    };
    Engine::open(options, &mut Registry::default()).expect("opened")
}

fn of_all(policy: RetentionPolicy) -> Retention {
    Retention { default: policy, ..Retention::default() }
}

fn tenant() -> TenantId {
    TenantId::new("demo").expect("valid")
}

/// Appends a counter with one sample per minute.
fn append(engine: &Engine, job: &str, minutes: std::ops::Range<i64>) {
    append_with(engine, job, minutes, |minute| minute);
}

fn append_with(engine: &Engine, job: &str, minutes: std::ops::Range<i64>, value_at: fn(f64) -> f64) {
    let mut batch = ShardBatch::new(tenant(), SHARD);
    let labels = Labels::from_pairs([("__name__", "c_total"), ("job", job)]).expect("valid");
    batch.push_series(Fingerprint::of(&tenant(), labels.as_encoded()));
    batch.labels.push((0, labels));
    for minute in minutes {
        let value = value_at(f64::from(i32::try_from(minute).expect("small")));
        batch.push_sample(Sample { timestamp: TimestampMs(minute * MINUTE), value });
    }
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(engine.append(vec![Arc::new(batch)])).expect("appended");
}

fn select(engine: &Engine, windows: Option<QueryWindows>) -> Vec<SeriesColumns> {
    let (start, end) = (TimestampMs(i64::MIN), TimestampMs(i64::MAX));
    let selection = Selection { tenant: tenant(), matchers: Vec::new(), start, end, windows };
    let mut series = engine.select(SHARD, &selection, 100).expect("selected");
    series.sort_by(|a, b| a.labels.cmp(&b.labels));
    series
}

/// Returns per series the number of stored samples, the number that they represent, and whether they suffice
/// for 5-minute windows.
fn read(engine: &Engine, first_ms: i64, step_ms: i64) -> Vec<(usize, usize, bool)> {
    let aggregate = Some(GapAggregate::ResetCorrection);
    let windows =
        QueryWindows { first_ms, last_ms: first_ms + 20 * step_ms, step_ms, range_ms: 5 * MINUTE, aggregate };
    let of = |series: &SeriesColumns| {
        let left_out: u32 = series.omitted.counts.iter().sum();
        (series.len(), series.len() + left_out as usize, series.resolutions().is_empty())
    };
    select(engine, Some(windows)).iter().map(of).collect()
}

fn jobs(engine: &Engine) -> Vec<String> {
    let mut jobs: Vec<String> = select(engine, None)
        .iter()
        .filter_map(|series| series.labels.get("job").map(str::to_owned))
        .collect();
    jobs.sort();
    jobs
}

#[test]
fn raw_samples_expire_and_downsampled_data_stays() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path(), of_all(days(2, 10, 40)));
    append(&engine, "a", 1..24 * 60);
    append(&engine, "b", 1..24 * 60);
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(2 * DAY)).expect("merged");
    assert_eq!(engine.store().rocks.tables(), 3);
    let all = 24 * 60 - 1;
    assert_eq!(read(&engine, HOUR + 77, 17 * MINUTE)[0], (all, all, true), "all samples are there");

    engine.maintain(TimestampMs(3 * DAY)).expect("expired");
    let check = |engine: &Engine, kinds: usize, step: i64, few: std::ops::Range<usize>| {
        assert_eq!(engine.store().rocks.tables(), kinds);
        let exact = read(engine, 6 * HOUR, step);
        assert!(exact.iter().all(|(len, known, is_exact)| few.contains(len) && *known == all && *is_exact));
        assert_eq!(exact.len(), 2);
        let between = read(engine, 6 * HOUR + 77, 17 * MINUTE);
        assert!(
            between.iter().all(|(len, known, is_exact)| few.contains(len) && *known == all && !*is_exact)
        );
        assert_eq!(jobs(engine), ["a", "b"]);
        disk_index::verify(engine.store());
    };
    check(&engine, 2, 30 * MINUTE, 150..250);
    // A query for five minutes between two retained samples learns that samples were omitted.
    let (start, end) = (TimestampMs(7 * HOUR + 12 * MINUTE), TimestampMs(7 * HOUR + 17 * MINUTE));
    let windows = QueryWindows { first_ms: end.0, last_ms: end.0, step_ms: 0, range_ms: 0, aggregate: None };
    for (windows, series) in [(Some(windows), 2), (None, 0)] {
        let selection = Selection { tenant: tenant(), matchers: Vec::new(), start, end, windows };
        let found = engine.select(SHARD, &selection, 100).expect("selected");
        assert!(found.len() == series && found.iter().all(|series| !series.resolutions().is_empty()));
    }
    // New samples for that day are too old now.
    append(&engine, "a", 60..62);
    append(&engine, "a", 3 * 24 * 60..3 * 24 * 60 + 1);
    assert_eq!(read(&engine, 6 * HOUR, 30 * MINUTE)[0].1, all + 1);
    engine.flush().expect("flushed");
    assert_eq!(read(&engine, 6 * HOUR, 30 * MINUTE)[0].1, all + 1);
    drop(engine);

    let engine = open(dir.path(), of_all(days(2, 10, 40)));
    engine.maintain(TimestampMs(6 * DAY)).expect("merged");
    engine.maintain(TimestampMs(10 * DAY)).expect("nothing is too old");
    let with_late = read(&engine, 6 * HOUR, 30 * MINUTE);
    assert_eq!((with_late[0].1, with_late[1].1), (all + 1, all));
    engine.maintain(TimestampMs(14 * DAY)).expect("expired");
    let six_hours = read(&engine, 6 * HOUR, 6 * HOUR);
    assert!(six_hours[1].0 < 30 && six_hours[1].1 == all && six_hours[1].2, "{six_hours:?}");
    assert!(!read(&engine, 6 * HOUR, 30 * MINUTE)[1].2, "half-hours are gone");
    assert!(engine.scrub().expect("scrubbed").is_clean());
    engine.maintain(TimestampMs(50 * DAY)).expect("expired");
    engine.flush().expect("flushed");
    assert_eq!((jobs(&engine).len(), engine.store().rocks.tables()), (0, 0));
    disk_index::verify(engine.store());
}

#[test]
fn series_with_different_retention_expire_without_a_rewrite() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let of_job = |job: &str, policy| {
        let matchers = vec![Matcher::new("job", MatchOp::Equal, job).expect("valid")];
        SeriesRetention { tenant: tenant(), matchers, policy }
    };
    let series = vec![of_job("debug", days(3, 0, 0)), of_job("audit", days(20, 20, 20))];
    let retention = Retention { series, ..of_all(days(10, 10, 10)) };
    let engine = open(dir.path(), retention.clone());
    ["audit", "debug", "other"].iter().for_each(|job| append(&engine, job, 0..24 * 60));
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(2 * DAY)).expect("merged");
    let written = || engine.store().metrics.compacted_bytes.get();
    let (before, tables) = (written(), engine.store().rocks.tables());
    assert_eq!(tables, 9, "three files for each time");
    for (day, left) in [
        (3, &["audit", "debug", "other"][..]),
        (4, &["audit", "other"]),
        (10, &["audit", "other"]),
        (11, &["audit"]),
        (20, &["audit"]),
        (21, &[]),
    ] {
        engine.maintain(TimestampMs(day * DAY)).expect("expired");
        assert_eq!(jobs(&engine), left, "on day {day}");
        assert_eq!(engine.store().rocks.tables(), 3 * left.len());
        engine.flush().expect("flushed");
        disk_index::verify(engine.store());
    }
    assert_eq!(written(), before, "retention writes no sample");
}

#[test]
fn day_is_recompacted_once_after_a_retention_change() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path(), of_all(days(10, 10, 10)));
    ["debug", "other"].iter().for_each(|job| append(&engine, job, 0..24 * 60));
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(5 * DAY)).expect("merged");
    assert_eq!(engine.store().rocks.tables(), 3);
    let matchers = vec![Matcher::new("job", MatchOp::Equal, "debug").expect("valid")];
    let series = vec![SeriesRetention { tenant: tenant(), matchers, policy: days(2, 2, 2) }];
    let retention = Retention { series, ..of_all(days(10, 10, 10)) };
    engine.set_tenants(retention, crate::PerTenant::default(), crate::PerTenant::default());
    engine.maintain(TimestampMs(5 * DAY)).expect("merged and expired");
    assert_eq!((jobs(&engine), engine.store().rocks.tables()), (vec!["other".to_owned()], 3));
    assert_eq!(engine.store().metrics.retention_waiting.get(), 0);
    disk_index::verify(engine.store());
}

#[test]
fn deleted_samples_are_removed_from_downsampled_data() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path(), of_all(days(2, 10, 40)));
    ["a", "b"].iter().for_each(|job| append(&engine, job, 1..24 * 60));
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(2 * DAY)).expect("merged");
    engine.maintain(TimestampMs(4 * DAY)).expect("expired");
    let delete = |job: &str, start: i64, end: i64| {
        let matchers = vec![Matcher::new("job", MatchOp::Equal, job).expect("valid")];
        let (start, end) = (TimestampMs(start), TimestampMs(end));
        let selection = Selection { tenant: tenant(), matchers, start, end, windows: None };
        engine.delete_series(&selection).expect("deleted")
    };
    assert_eq!((delete("a", i64::MIN, i64::MAX), delete("b", 10 * MINUTE, 50 * MINUTE)), (1, 1));
    // Without raw samples, the affected 30-minute periods are removed as a whole.
    let left = || {
        let series = select(&engine, None);
        let first = series.first().and_then(|series| series.timestamps.first()).map(|time| time / MINUTE);
        (series.len(), first)
    };
    assert_eq!(left(), (1, Some(61)));
    let tables = engine.store().rocks.tables();
    engine.clean_tombstones().expect("cleaned");
    assert_eq!((left(), engine.store().rocks.tables()), ((1, Some(61)), tables));
    assert_eq!(engine.store().rocks.load_meta().expect("read").tombstones, []);
    engine.flush().expect("flushed");
    disk_index::verify(engine.store());
}

#[test]
fn another_replica_imports_downsampled_data() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(&dir.path().join("source"), of_all(days(2, 100, 400)));
    for day in 0..40 {
        ["a", "b"].iter().for_each(|job| append(&engine, job, day * 24 * 60 + 1..(day + 1) * 24 * 60));
    }
    engine.flush().expect("flushed");
    // The tiers are compacted, and the last days still have raw samples.
    engine.maintain(TimestampMs(40 * DAY)).expect("merged");
    let other = open(&dir.path().join("target"), of_all(days(2, 100, 400)));
    // A few late samples must not hide the rest of their day.
    append(&other, "a", 60..62);
    other.flush().expect("flushed");
    let copy = || {
        let snapshot = engine.snapshot(SHARD);
        let mut importer = other.importer(SHARD, 0).expect("known series");
        for chunk in snapshot.export(ExportScope::Shard, None, 100_000).expect("a scope") {
            let chunk = crate::ExportChunk::from_bytes(&chunk.expect("exported").to_bytes()).expect("read");
            importer.ingest(&[chunk]).expect("imported");
        }
    };
    copy();
    let digests = |engine: &Engine| {
        let windows = engine.windows_on_disk(SHARD);
        let digest = |window: TimestampMs| (window, engine.digest(SHARD, window).expect("digested"));
        windows.into_iter().map(digest).collect::<Vec<_>>()
    };
    let answers = |engine: &Engine| {
        let reads = [(30 * MINUTE, 12 * HOUR), (6 * HOUR, 6 * HOUR), (17 * MINUTE + 7, 77)];
        reads.map(|(step, first)| read(engine, first, step))
    };
    for attempt in ["a copy", "and once more"] {
        other.maintain(TimestampMs(40 * DAY)).expect("merged");
        assert_eq!(answers(&other), answers(&engine), "{attempt}");
        assert!(digests(&other) == digests(&engine), "{attempt}");
        copy();
    }
    assert!(other.scrub().expect("scrubbed").is_clean());
    disk_index::verify(other.store());
}

/// The 30-minute tier expires earlier for some series than for others, and the six-hour tier remains.
#[test]
fn series_without_the_30m_tier_falls_back_to_the_6h_tier() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let matchers = vec![Matcher::new("job", MatchOp::Equal, "long").expect("valid")];
    let series = vec![SeriesRetention { tenant: tenant(), matchers, policy: days(2, 200, 400) }];
    let retention = Retention { series, ..of_all(days(2, 10, 400)) };
    let engine = open(&dir.path().join("source"), retention.clone());
    for day in 0..32 {
        ["long", "short"].iter().for_each(|job| append(&engine, job, day * 24 * 60 + 1..(day + 1) * 24 * 60));
    }
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(36 * DAY)).expect("merged and joined");
    engine.maintain(TimestampMs(45 * DAY)).expect("expired");
    let check = |engine: &Engine| {
        assert_eq!(jobs(engine), ["long", "short"]);
        let all = 32 * (24 * 60 - 1);
        let read = read(engine, 6 * HOUR, 6 * HOUR);
        assert!(read.iter().all(|(_, known, is_exact)| *known == all && *is_exact), "{read:?}");
        let [long, short] = &select(engine, None)[..] else { panic!("there are two series") };
        assert!(long.len() > 3 * short.len(), "{} and {}", long.len(), short.len());
    };
    check(&engine);
    let other = open(&dir.path().join("target"), retention);
    let snapshot = engine.snapshot(SHARD);
    let mut importer = other.importer(SHARD, 0).expect("known series");
    for chunk in snapshot.export(ExportScope::Shard, None, 1_000_000).expect("a scope") {
        importer.ingest(&[chunk.expect("exported")]).expect("imported");
    }
    check(&other);
    other.maintain(TimestampMs(45 * DAY)).expect("joined");
    check(&other);
}

#[test]
fn nothing_waits_for_compaction_with_unlimited_retention() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path(), of_all(days(2, 10, 40)));
    append(&engine, "a", 0..60);
    engine.flush().expect("flushed");
    expire(engine.store(), 4 * DAY).expect("it waits");
    assert_eq!(engine.store().metrics.retention_waiting.get(), 1);
    engine.set_tenants(Retention::uniform(None), crate::PerTenant::default(), crate::PerTenant::default());
    expire(engine.store(), 4 * DAY).expect("nothing to do");
    assert_eq!(engine.store().metrics.retention_waiting.get(), 0);
}

#[test]
fn corrupt_downsampled_day_does_not_block_other_days() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let retention = of_all(days(2, 200, 400));
    let engine = open(dir.path(), retention.clone());
    let append_days = |engine: &Engine, days: std::ops::Range<i64>| {
        days.for_each(|day| append(engine, "a", day * 24 * 60 + 1..(day + 1) * 24 * 60));
    };
    append_days(&engine, 0..3);
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(6 * DAY)).expect("merged and expired");
    let files = engine.store().rocks.data_files().expect("listed");
    assert_eq!(files.len(), 6, "two kinds of kept samples of each day");
    let path = dir.path().join("rocks").join(&files[0].name);
    drop(engine);
    let mut bytes = std::fs::read(&path).expect("read");
    bytes[40] ^= 1;
    std::fs::write(&path, bytes).expect("written");

    let engine = open(dir.path(), retention);
    append_days(&engine, 32..64);
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(70 * DAY)).expect("the damage is left alone");
    let joined = engine.store().existing_shard(SHARD).expect("there").tier_segments();
    let of_span = |from: i64| {
        let is_of = |kept: &&TierSegment| (from..from + 32 * DAY).contains(&kept.segment.key.window.start());
        joined.iter().filter(is_of).count()
    };
    assert_eq!((of_span(0), of_span(32 * DAY)), (6, 2), "the later days are joined");
    let matchers = vec![Matcher::new("job", MatchOp::Equal, "a").expect("valid")];
    let (start, end) = (TimestampMs(40 * DAY), TimestampMs(i64::MAX));
    engine
        .delete_series(&Selection { tenant: tenant(), matchers, start, end, windows: None })
        .expect("deleted");
    engine.clean_tombstones().expect("cleaned");
    assert_eq!(engine.store().rocks.load_meta().expect("read").tombstones, []);
    let scrubbed = engine.scrub().expect("scrubbed");
    assert_eq!(scrubbed.corruptions.len(), 1, "the scrub still names it");
    let snapshot = engine.snapshot(SHARD);
    let exported = snapshot.export(ExportScope::Shard, None, 100_000).expect("a scope").find_map(Result::err);
    assert!(
        matches!(exported, Some(StorageError::Corrupt { .. })),
        "nobody takes a copy for whole: {exported:?}"
    );
}
