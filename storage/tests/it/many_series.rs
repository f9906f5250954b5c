//! Tests of a node with many series: the size of its head, flushes in groups, and listings.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use prometheus_client::registry::Registry;
use saturn_model::{Labels, MatchOp, Selection, ShardId, TimestampMs};
use saturn_storage::{Engine, EngineOptions, FailpointHook};

use crate::copy::copy_dir;
use crate::support::{LabelMode, append, batch, everything, labels, matcher, open, tenant, within};

const SHARDS: [ShardId; 4] = [ShardId(0), ShardId(1), ShardId(2), ShardId(3)];
const MINUTE: i64 = 60_000;

/// Appends one sample per minute to 600 series in each shard, which all have the label `name`.
fn fill(engine: &Engine, name: &str, minutes: Range<i64>) {
    let samples: Vec<(i64, f64)> = minutes.map(|minute| (minute * MINUTE, 1.0)).collect();
    for shard in SHARDS {
        let all: Vec<Labels> =
            (0..600).map(|n| labels(&[("job", name), (name, &format!("{shard}/{n}"))])).collect();
        let series: Vec<_> = all.iter().map(|labels| (labels, &samples[..])).collect();
        append(engine, vec![batch(&tenant("a"), shard, LabelMode::WithLabels, &series)]).expect("appended");
    }
}

fn count_samples(engine: &Engine) -> usize {
    let select = |shard| engine.select(shard, &everything(&tenant("a")), usize::MAX).expect("selected");
    SHARDS.into_iter().flat_map(select).map(|series| series.timestamps.len()).sum()
}

fn open_with(options: EngineOptions) -> Engine {
    Engine::open(options, &mut Registry::default()).expect("opened")
}

#[test]
fn the_head_and_the_wal_grow_with_the_number_of_series() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let flushes = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&flushes);
    let engine = open_with(EngineOptions {
        flush_head_bytes_max: 50_000,
        flush_wal_bytes_max: 50_000,
        large_head_bytes_max: 1 << 20,
        failpoints: FailpointHook::new(move |step| {
            counted.fetch_add(usize::from(step == "flush: log rotated"), Ordering::Relaxed);
            Ok(())
        }),
        ..EngineOptions::new(dir.path())
    });
    (0..30).for_each(|minute| fill(&engine, "a", minute..minute + 1));
    assert_eq!((engine.stats().head_samples, flushes.load(Ordering::Relaxed)), (2400 * 30, 0));
}

fn in_groups(dir: &Path) -> EngineOptions {
    EngineOptions { group_bytes: 1, threads: 4, ..EngineOptions::new(dir) }
}

#[test]
fn a_flush_frees_each_group_and_keeps_the_wal_until_the_last() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (live, crashed) = (dir.path().join("live"), dir.path().join("crashed"));
    let groups = AtomicUsize::new(0);
    let failpoints = FailpointHook::new(move |step| {
        let is_third = step == "flush: ingested" && groups.fetch_add(1, Ordering::Relaxed) == 2;
        if is_third { Err(io::Error::other("injected")) } else { Ok(()) }
    });
    let engine = open_with(EngineOptions { failpoints, threads: 1, ..in_groups(&live) });
    fill(&engine, "a", 0..10);
    engine.flush().expect_err("the third group fails");
    assert_eq!((engine.stats().head_samples, count_samples(&engine)), (12_000, 24_000));
    copy_dir(&live, &crashed);

    let engine = open_with(in_groups(&crashed));
    assert_eq!(count_samples(&engine), 24_000);
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(24 * 60 * MINUTE)).expect("compacted");
    drop(engine);
    let engine = open_with(in_groups(&crashed));
    let stats = engine.stats();
    assert_eq!((stats.head_samples, stats.flushed_segments, count_samples(&engine)), (0, 4, 24_000));
    assert!(engine.scrub().expect("scrubbed").corruptions.is_empty());
}

#[test]
fn listings_of_past_ranges_cover_exactly_their_series() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path());
    fill(&engine, "early", 0..20);
    fill(&engine, "late", 30..50);
    for is_flushed in [false, true] {
        for (minutes, jobs) in
            [(5..15, &["early"][..]), (35..60, &["late"]), (19..30, &["early", "late"]), (55..70, &[])]
        {
            let range = within(&tenant("a"), minutes.start * MINUTE, minutes.end * MINUTE);
            let with_matcher =
                Selection { matchers: vec![matcher("job", MatchOp::NotEqual, "")], ..range.clone() };
            // On disk, all series of a segment count.
            let jobs = if is_flushed && !jobs.is_empty() { &["early", "late"] } else { jobs };
            let mut names = [jobs, &["job"][..jobs.len().min(1)]].concat();
            names.sort_unstable();
            for selection in [range, with_matcher] {
                assert_eq!(engine.label_values(&SHARDS, &selection, "job", 100).expect("listed").items, jobs);
                assert_eq!(engine.label_names(&SHARDS, &selection, 100).expect("listed").items, names);
            }
        }
        engine.flush().expect("flushed");
    }
}
