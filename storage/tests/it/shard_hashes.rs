//! Tests of shard hashes, by which replicas compare their recent samples without reading them.

use std::path::Path;

use prometheus_client::registry::Registry;
use saturn_model::{Labels, ShardId, TimestampMs};
use saturn_storage::{Engine, EngineOptions, ExportScope};

use crate::support::{LabelMode, append, batch, labels, tenant, within};

const SHARD: ShardId = ShardId(0);
const NOW: i64 = 1_000_000_000_000;
/// The last five minutes.
const RANGE: (TimestampMs, TimestampMs) = (TimestampMs(NOW - 300_000), TimestampMs(NOW));
/// The result of [`differ`] if the replicas agree up to the end of the window.
const WHOLE_WINDOW: Option<i64> = Some(-800);

fn open(dir: &Path) -> Engine {
    let options = EngineOptions { reserve_bytes: 0, ..EngineOptions::new(dir) };
    Engine::open(options, &mut Registry::default()).expect("opened")
}

/// Appends one sample to each of these series, `seconds_ago` seconds in the past.
fn send(engine: &Engine, series: std::ops::Range<u32>, seconds_ago: i64) {
    let series: Vec<Labels> = series.map(|n| labels(&[("__name__", "m"), ("n", &n.to_string())])).collect();
    let samples = [(NOW - seconds_ago * 1000, 1.5)];
    let all: Vec<(&Labels, &[(i64, f64)])> = series.iter().map(|labels| (labels, &samples[..])).collect();
    append(engine, vec![batch(&tenant("demo"), SHARD, LabelMode::WithLabels, &all)]).expect("appended");
}

/// The age in seconds from which on two replicas may differ.
fn differ(one: &Engine, other: &Engine) -> Option<i64> {
    let same = one.same_before(SHARD, RANGE, &other.shard_hashes(SHARD, RANGE.0, RANGE.1));
    assert_eq!(other.same_before(SHARD, RANGE, &one.shard_hashes(SHARD, RANGE.0, RANGE.1)), same);
    same.map(|same| (NOW - same.0) / 1000)
}

#[test]
fn replicas_with_equal_samples_have_equal_hashes() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (one, other) = (open(&dir.path().join("one")), open(&dir.path().join("other")));
    assert_eq!(differ(&one, &other), None, "nobody has the shard");
    for seconds_ago in (0..40).rev().map(|scrape| scrape * 15) {
        send(&one, 0..9, seconds_ago);
        send(&other, 0..5, seconds_ago);
        send(&other, 5..9, seconds_ago);
    }
    assert_eq!(differ(&one, &other), WHOLE_WINDOW);
    one.flush().expect("flushed");
    assert_eq!(differ(&one, &other), WHOLE_WINDOW, "a flush changes nothing");

    send(&one, 20..21, 2);
    assert_eq!(differ(&one, &other), Some(2), "that sample is on its way");
    send(&other, 20..21, 2);
    assert_eq!(differ(&one, &other), WHOLE_WINDOW);
    send(&one, 0..1, 150);
    assert_eq!(differ(&one, &other), None, "it came twice to one of them");

    drop(one);
    let one = open(&dir.path().join("one"));
    one.digest(SHARD, TimestampMs(NOW - 6_400_000)).expect("read");
    assert_eq!(differ(&one, &other), WHOLE_WINDOW, "the samples were read, and are the same");
}

#[test]
fn import_invalidates_the_hashes() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (one, other) = (open(&dir.path().join("one")), open(&dir.path().join("other")));
    for engine in [&one, &other] {
        send(engine, 0..9, 400);
        send(engine, 0..9, 200);
    }
    assert_eq!(differ(&one, &other), WHOLE_WINDOW);
    let delete = |engine: &Engine, ago: i64| {
        let deleted = engine.delete_series(&within(&tenant("demo"), 0, NOW - ago * 1000));
        assert_eq!(deleted.expect("deleted"), 9);
    };
    delete(&one, 350);
    assert_eq!(differ(&one, &other), Some(-1), "that was earlier");

    let source = open(&dir.path().join("source"));
    send(&source, 0..1, 100);
    let exported = source.snapshot(SHARD);
    let chunks = exported.export(ExportScope::Shard, None, 1 << 20).expect("valid");
    let chunks: Vec<_> = chunks.collect::<Result<_, _>>().expect("readable");
    one.importer(SHARD, 0).expect("opened").ingest(&chunks).expect("imported");
    assert_eq!(differ(&one, &other), None, "only one of them has it");
}

#[test]
fn deletion_invalidates_the_hashes() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (one, other) = (open(&dir.path().join("one")), open(&dir.path().join("other")));
    [&one, &other].into_iter().for_each(|engine| send(engine, 0..9, 200));
    let deleted = one.delete_series(&within(&tenant("demo"), 0, i64::MAX)).expect("deleted");
    assert_eq!((deleted, differ(&one, &other)), (9, None));
    let later = (TimestampMs(NOW - 100_000), RANGE.1);
    let same = one.same_before(SHARD, later, &other.shard_hashes(SHARD, later.0, later.1));
    assert_eq!(same, Some(TimestampMs(NOW + 1000)), "nothing was deleted there");
}

#[test]
fn long_range_is_confirmed_while_the_newest_samples_are_in_flight() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (one, other) = (open(&dir.path().join("one")), open(&dir.path().join("other")));
    for seconds_ago in (0..1500).rev().map(|scrape| scrape * 10) {
        [&one, &other].into_iter().for_each(|engine| send(engine, 0..1, seconds_ago));
    }
    one.flush().expect("flushed");
    let range = (TimestampMs(NOW - 14_000_000), RANGE.1);
    let same = || one.same_before(SHARD, range, &other.shard_hashes(SHARD, range.0, range.1));
    send(&one, 1..2, 1);
    assert_eq!(same(), Some(TimestampMs(NOW - 2000)));
    send(&other, 1..2, 1000);
    assert_eq!(same(), Some(TimestampMs(NOW - 6_400_000)), "only earlier windows are the same");
}
