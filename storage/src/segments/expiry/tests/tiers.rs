//! Tests of optional tiers and sketches that are enabled after days were compacted.

use saturn_model::{Buckets, Histogram};

use super::*;
use crate::{EXPORT_CHUNK_BYTES_MAX, ExportChunk, PerTenant, SeriesSketches};

fn for_days(days: u64) -> Option<Duration> {
    Some(Duration::from_hours(24 * days))
}

fn set_retention(engine: &Engine, retention: Retention) {
    engine.set_tenants(retention, PerTenant::default(), PerTenant::default());
}

/// Adds and compacts a day of the series `a` and `b`. Their values compress badly, so that tiers are smaller.
fn add_day(engine: &Engine, day: i64) {
    for job in ["a", "b"] {
        append_with(engine, job, day * 1440 + 1..(day + 1) * 1440, f64::sqrt);
    }
    engine.flush().expect("flushed");
    maintain(engine, day + 2);
}

/// Expiry may ask for a compaction, which the next round runs.
fn maintain(engine: &Engine, day: i64) {
    (0..3).for_each(|_| engine.maintain(TimestampMs(day * DAY)).expect("maintained"));
}

/// For each series, the resolution of a day in minutes, and the number of samples in its sketches.
fn stored(engine: &Engine, day: i64) -> Vec<(i64, u64)> {
    let [start, end] = [day * DAY + 1, (day + 1) * DAY - 1];
    let windows = Some(QueryWindows::for_raw_samples(start, end));
    let selection = Selection {
        tenant: tenant(),
        matchers: Vec::new(),
        start: TimestampMs(start),
        end: TimestampMs(end),
        windows,
    };
    let mut series = engine.select(SHARD, &selection, 100).expect("selected");
    series.sort_by(|a, b| a.labels.cmp(&b.labels));

    let describe = |series: &SeriesColumns| {
        assert_eq!(series.len() + series.omitted.counts.iter().sum::<u32>() as usize, 1439);
        let minutes = series.resolutions().period_at(start).unwrap_or(0) / MINUTE;
        (minutes, series.omitted.sketches.iter().map(saturn_model::Sketch::count).sum())
    };
    series.iter().map(describe).collect()
}

fn resolutions(engine: &Engine, days: std::ops::Range<i64>) -> Vec<Option<i64>> {
    days.map(|day| stored(engine, day).first().map(|(minutes, _)| *minutes)).collect()
}

#[test]
fn raw_days_get_the_tiers_and_sketches_that_were_enabled_after_their_compaction() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path(), of_all(days(30, 30, 30)));
    add_day(&engine, 0);

    let matchers = vec![Matcher::new("job", MatchOp::Equal, "b").expect("valid")];
    let sketches = vec![SeriesSketches { tenant: tenant(), matchers, has_sketches: true }];
    set_retention(
        &engine,
        Retention { sketches, ..of_all(days(2, 2, 2).with_tier(Tier::ONE_HOUR, for_days(365))) },
    );
    maintain(&engine, 10);

    assert_eq!(stored(&engine, 0), [(60, 0), (60, 1439 - 4 * 24)]);
    assert_eq!(engine.store().rocks.tables(), 2, "only the hourly tier of each series is left");
}

#[test]
fn a_day_without_raw_samples_keeps_another_tier_instead_of_a_new_one() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path(), of_all(days(2, 200, 400)));
    add_day(&engine, 0);
    add_day(&engine, 2);
    maintain(&engine, 10);

    // The new tier has the days before and after one that it lacks.
    let hourly = of_all(days(2, 2, 2).with_tier(Tier::ONE_HOUR, for_days(365)));
    set_retention(&engine, hourly);
    add_day(&engine, 1);
    add_day(&engine, 3);
    maintain(&engine, 10);
    assert_eq!(resolutions(&engine, 0..4), [30, 60, 30, 60].map(Some));
    maintain(&engine, 100);
    assert_eq!(resolutions(&engine, 0..4), [30, 60, 30, 60].map(Some), "after the tier compaction");

    set_retention(&engine, of_all(days(2, 2, 2).with_tier(Tier::ONE_DAY, for_days(1000))));
    maintain(&engine, 500);
    assert!(resolutions(&engine, 0..4).iter().all(Option::is_some));
    maintain(&engine, 1040);
    assert_eq!(resolutions(&engine, 0..4), [None; 4]);
    assert_eq!(engine.store().rocks.tables(), 0);
}

#[test]
fn each_tier_expires_in_turn() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let policy = Tier::finest_first()
        .into_iter()
        .zip([10, 20, 30, 40, 50, 60])
        .fold(days(2, 2, 2), |policy, (tier, days)| policy.with_tier(tier, for_days(days)));
    let engine = open(dir.path(), of_all(policy));
    add_day(&engine, 0);

    // The two finest tiers keep all of these samples.
    for (now, expected) in [
        (5, Some(0)),
        (15, Some(0)),
        (25, Some(30)),
        (35, Some(60)),
        (45, Some(360)),
        (55, Some(1440)),
        (65, None),
    ] {
        maintain(&engine, now);
        assert_eq!(resolutions(&engine, 0..1), [expected], "day {now}");
    }
}

/// Adds a day of a histogram whose counts do not compress, and returns its number of samples.
fn add_histogram_day(engine: &Engine, buckets: i32, interval_ms: usize) -> usize {
    let mut batch = ShardBatch::new(tenant(), SHARD);
    let labels = Labels::from_pairs([("__name__", "latency")]).expect("valid");
    batch.push_series(Fingerprint::of(&tenant(), labels.as_encoded()));
    batch.labels.push((0, labels));

    let mut random = fastrand::Rng::with_seed(1);
    let times = (1..DAY).step_by(interval_ms);
    for (number, time) in (0..).zip(times.clone()) {
        let positive =
            Buckets::from_indexed((0..buckets).map(|index| (index, f64::from(number) + random.f64())));
        let histogram = Histogram { positive, ..Histogram::default() };
        batch.push_histogram(TimestampMs(time), Arc::new(histogram));
    }

    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(engine.append(vec![Arc::new(batch)])).expect("appended");
    engine.flush().expect("flushed");
    times.count()
}

#[test]
fn wide_histograms_get_a_resolution_at_which_they_can_be_moved() {
    for (buckets, interval_ms, minutes) in [(160, 12_000, 1), (600, 12_000, 5), (2000, 60_000, 30)] {
        let dir = tempfile::tempdir().expect("temporary directory");
        let retention = || of_all(days(1, 1, 1).with_tier(Tier::ONE_MINUTE, for_days(30)));
        let source = open(&dir.path().join("source"), retention());
        let samples = add_histogram_day(&source, buckets, interval_ms);
        maintain(&source, 10);

        let target = open(&dir.path().join("target"), retention());
        let mut importer = target.importer(SHARD, 0).expect("known series");
        let snapshot = source.snapshot(SHARD);
        for chunk in snapshot.export(ExportScope::Shard, None, EXPORT_CHUNK_BYTES_MAX).expect("a scope") {
            let chunk = ExportChunk::from_bytes(&chunk.expect("exported").to_bytes());
            importer.ingest(&[chunk.expect("within the limits")]).expect("imported");
        }

        let read = |engine| select(engine, Some(QueryWindows::for_raw_samples(1, DAY - 1))).remove(0);
        let moved = read(&target);
        let omitted: u32 = moved.histograms.omitted.counts.iter().sum();
        assert_eq!(moved.len() + omitted as usize, samples, "{buckets} buckets");
        assert_eq!(moved.resolutions().period_at(1), Some(minutes * MINUTE), "{buckets} buckets");
        assert!(moved.histograms.values == read(&source).histograms.values);
    }
}
