//! Tests of starts with valid and invalid checkpoints.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_model::{Fingerprint, Histogram, Labels, ShardBatch, ShardId, TimestampMs};

#[path = "../../tests/it/support.rs"]
#[expect(dead_code, reason = "shared with the integration tests")]
#[expect(clippy::duplicate_mod, reason = "each test module uses other helpers")]
mod support;

use super::load::{WalCheck, load};
use super::path_in;
use crate::copy::copy_dir;
use crate::{Engine, EngineOptions, FailpointHook};
use support::{LabelMode, append, batch, everything, labels, tenant};

const SHARDS: [ShardId; 2] = [ShardId(0), ShardId(1)];

fn options(dir: &Path) -> EngineOptions {
    EngineOptions {
        checkpoint_wal_bytes: Some(1 << 20),
        wal_segment_bytes: 4096,
        reserve_bytes: 0,
        ..EngineOptions::without_maintenance(dir)
    }
}

fn open_with(options: EngineOptions) -> Engine {
    Engine::open(options, &mut Registry::default()).expect("opened")
}

fn open(dir: &Path) -> Engine {
    open_with(options(dir))
}

fn series(number: i64) -> Labels {
    labels(&[("__name__", "m"), ("pod", &format!("pod-{number}"))])
}

fn value_at(second: i64) -> f64 {
    f64::from(i32::try_from(second).expect("small")) / 7.0
}

/// Appends samples at these seconds to the first `count` series of each shard.
fn write(engine: &Engine, count: i64, seconds: std::ops::Range<i64>) {
    let all = Vec::from_iter((0..count).map(series));
    let samples = Vec::from_iter(seconds.map(|second| (second * 1000, value_at(second))));
    let rows = Vec::from_iter(all.iter().map(|labels| (labels, samples.as_slice())));
    let batches = SHARDS.map(|shard| batch(&tenant("a"), shard, LabelMode::WithLabels, &rows));
    append(engine, batches.into()).expect("appended");
}

/// All samples, and the checksums that replicas compare.
fn contents(engine: &Engine) -> String {
    let of_shard = |shard| {
        let mut series = engine.select(shard, &everything(&tenant("a")), usize::MAX).expect("selected");
        series.sort_by_key(|series| series.labels.to_string());
        (series, engine.shard_hashes(shard, TimestampMs(0), TimestampMs(3_600_000)).windows)
    };
    format!("{:?}", SHARDS.map(of_shard))
}

fn has_loaded_checkpoint(engine: &Engine) -> bool {
    engine.store().checkpoint_position.lock().is_some()
}

/// Starts on a copy of the directory after `change`, and asserts that it has what a full replay has. Returns whether
/// the checkpoint was used.
fn start_on_copy(dir: &Path, change: impl FnOnce(&mut EngineOptions)) -> bool {
    let copies = tempfile::tempdir().expect("temporary directory");
    let [with, without] = ["with", "without"].map(|name| copies.path().join(name));
    copy_dir(dir, &with);
    copy_dir(dir, &without);
    let mut changed = options(&with);
    change(&mut changed);

    let engine = open_with(changed);
    let replayed = open_with(EngineOptions { checkpoint_wal_bytes: None, ..options(&without) });

    assert_eq!(contents(&engine), contents(&replayed));
    assert_eq!(path_in(&with).exists(), has_loaded_checkpoint(&engine), "an unusable one is removed");
    has_loaded_checkpoint(&engine)
}

#[test]
fn a_clean_stop_leaves_nothing_to_replay() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path());
    write(&engine, 300, 0..150);
    let before = contents(&engine);
    drop(engine);

    let engine = open(dir.path());

    let position = engine.store().checkpoint_position.lock().expect("loaded");
    assert!(engine.store().wal().bytes_from(position) < 100);
    assert_eq!(contents(&engine), before);
    assert_eq!(engine.stats().series, 600);
}

#[test]
fn a_start_after_a_crash_replays_what_followed_the_checkpoint() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path());
    write(&engine, 3, 0..10);
    engine.flush().expect("flushed");
    write(&engine, 5, 100..300);
    write(&engine, 5, 50..60);
    engine.checkpoint().expect("written");
    write(&engine, 9, 290..320);

    assert!(start_on_copy(dir.path(), |_| {}));
}

#[test]
fn histograms_are_restored() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path());
    let mut batch = ShardBatch::new(tenant("a"), SHARDS[0]);
    batch.push_series(Fingerprint::of(&tenant("a"), series(0).as_encoded()));
    batch.labels.push((0, series(0)));
    for second in 0..5 {
        let histogram = Histogram { sum: value_at(second), ..Histogram::default() };
        batch.push_histogram(TimestampMs(second * 1000), Arc::new(histogram));
    }
    append(&engine, vec![batch.into()]).expect("appended");
    engine.checkpoint().expect("written");

    assert!(start_on_copy(dir.path(), |_| {}));
}

#[test]
fn checkpoints_during_appends_lose_nothing() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path());
    for round in 0..10 {
        std::thread::scope(|scope| {
            let steps = round * 8..(round + 1) * 8;
            scope.spawn(|| steps.for_each(|step| write(&engine, step + 1, step * 5..step * 5 + 5)));
            (0..=round).for_each(|_| engine.checkpoint().expect("written"));
        });

        assert!(start_on_copy(dir.path(), |_| {}));
    }
}

#[test]
fn a_damaged_checkpoint_is_ignored() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path());
    write(&engine, 5, 0..50);
    engine.checkpoint().expect("written");
    let intact = fs::read(path_in(dir.path())).expect("read");
    let start_with = |content: &[u8]| {
        start_on_copy(dir.path(), |options| fs::write(path_in(&options.dir), content).expect("written"))
    };

    let footer = intact.len() - 20..intact.len();
    for at in (0..intact.len()).step_by(intact.len() / 12).chain(footer.step_by(4)) {
        let mut flipped = intact.clone();
        flipped[at] ^= 0x10;
        assert!(!start_with(&flipped), "byte {at} is changed");
    }
    for length in [0, 19, intact.len() - 1] {
        assert!(!start_with(&intact[..length]), "cut to {length}");
    }
    assert!(start_with(&intact));
}

#[test]
fn a_checkpoint_from_before_a_flush_is_ignored() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path());
    write(&engine, 5, 0..50);
    engine.checkpoint().expect("written");
    let stale = fs::read(path_in(dir.path())).expect("read");

    engine.delete_series(&everything(&tenant("a"))).expect("deleted");
    write(&engine, 2, 50..60);

    assert!(!path_in(dir.path()).exists());
    assert!(!start_on_copy(dir.path(), |options| fs::write(path_in(&options.dir), stale).expect("written")));
}

/// Writes a checkpoint and flushes. Returns the checkpoint, which only a node with many series would have kept.
fn checkpoint_before_flush(engine: &Engine, dir: &Path, series: i64) -> Vec<u8> {
    write(engine, series, 0..50);
    engine.checkpoint().expect("written");
    let outdated = fs::read(path_in(dir)).expect("read");
    write(engine, series + 2, 50..60);
    engine.flush().expect("flushed");
    outdated
}

/// Whether a start would take the series from this checkpoint.
fn supplies_series(engine: &Engine, checkpoint: &[u8]) -> bool {
    let store = engine.store();
    fs::write(path_in(&store.options.dir), checkpoint).expect("written");
    let loaded = load(store, &store.rocks.load_meta().expect("read"), WalCheck::Required);
    loaded.is_ok_and(|head| {
        head.position.is_none() && head.shards.values().all(|shard| shard.index.read().len() > 0)
    })
}

#[test]
fn a_checkpoint_from_before_a_flush_supplies_the_series() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path());
    let outdated = checkpoint_before_flush(&engine, dir.path(), 5);
    write(&engine, 9, 60..70);

    assert!(supplies_series(&engine, &outdated));
    assert!(!start_on_copy(dir.path(), |_| {}), "its samples are not used");
}

#[test]
fn the_checkpoint_of_dropped_shards_is_removed() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path());
    write(&engine, 5000, 0..1);
    engine.checkpoint().expect("written");
    engine.flush().expect("flushed");
    assert!(path_in(dir.path()).exists(), "it supplies many series");

    engine.drop_shards(&SHARDS).expect("dropped");

    assert!(!path_in(dir.path()).exists());
}

#[test]
fn the_series_of_another_directory_are_ignored() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("temporary directory"));
    let [own, other] = dirs.each_ref().map(|dir| open(dir.path()));
    let first = batch(&tenant("a"), SHARDS[0], LabelMode::WithLabels, &[(&series(100), &[(0, 1.0)])]);
    append(&own, vec![first]).expect("appended");
    checkpoint_before_flush(&own, dirs[0].path(), 5);

    assert!(!supplies_series(&own, &checkpoint_before_flush(&other, dirs[1].path(), 5)));
}

#[test]
fn a_damaged_wal_file_that_the_start_skips_is_replaced_by_a_flush() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path());
    (0..10).for_each(|step| write(&engine, 300, step * 15..step * 15 + 15));
    engine.checkpoint().expect("written");
    let before = contents(&engine);
    drop(engine);
    let first = fs::read_dir(dir.path().join("wal"))
        .expect("listed")
        .flatten()
        .map(|file| file.path())
        .min()
        .expect("one");
    let mut bytes = fs::read(&first).expect("read");
    bytes[200] ^= 1;
    fs::write(&first, bytes).expect("written");

    let engine = open(dir.path());
    let is_replaced = (0..3000).any(|_| {
        std::thread::sleep(Duration::from_millis(10));
        !first.exists()
    });
    assert!(is_replaced);
    drop(engine);

    assert_eq!(
        contents(&open_with(EngineOptions { checkpoint_wal_bytes: None, ..options(dir.path()) })),
        before
    );
}

#[test]
fn the_checkpoint_of_another_directory_is_ignored() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("temporary directory"));
    let [own, other] = dirs.each_ref().map(|dir| open(dir.path()));
    write(&own, 5, 0..50);
    write(&other, 5, 100..150);
    other.checkpoint().expect("written");

    let replace = |options: &mut EngineOptions| {
        fs::copy(path_in(dirs[1].path()), path_in(&options.dir)).expect("copied");
    };
    assert!(!start_on_copy(dirs[0].path(), replace));
}

#[test]
fn a_checkpoint_that_is_newer_than_the_wal_is_ignored() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let [live, backup] = ["live", "backup"].map(|name| dir.path().join(name));
    let engine = open(&live);
    write(&engine, 2, 0..5);
    copy_dir(&live, &backup);
    write(&engine, 3, 5..10);
    engine.checkpoint().expect("written");

    assert!(!start_on_copy(&backup, |options| {
        fs::copy(path_in(&live), path_in(&options.dir)).expect("copied");
    }));
}

#[test]
fn a_checkpoint_that_exceeds_a_lowered_memory_limit_is_ignored() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path());
    write(&engine, 50, 0..50);
    engine.checkpoint().expect("written");
    let copy = tempfile::tempdir().expect("temporary directory");
    let copy = copy.path().join("copy");
    copy_dir(dir.path(), &copy);

    let smaller = open_with(EngineOptions { flush_head_bytes_max: 1000, ..options(&copy) });

    assert!(!has_loaded_checkpoint(&smaller));
    assert_eq!(contents(&smaller), contents(&engine));
}

#[test]
fn a_failed_checkpoint_keeps_the_previous_one() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let armed = Arc::new(Mutex::new(""));
    let step_to_fail = Arc::clone(&armed);
    let failpoints = FailpointHook::new(move |step| {
        if *step_to_fail.lock() == step { Err(std::io::Error::other("injected")) } else { Ok(()) }
    });
    let engine = open_with(EngineOptions { failpoints, ..options(dir.path()) });
    write(&engine, 5, 0..10);
    engine.checkpoint().expect("written");

    for (step, second) in ["checkpoint: blocks written", "checkpoint: synced"].into_iter().zip(10..) {
        *armed.lock() = step;
        write(&engine, second, second..second + 1);
        engine.checkpoint().expect_err("injected");

        assert!(start_on_copy(dir.path(), |_| {}), "{step}");
    }
}

#[test]
fn a_growing_wal_gets_a_checkpoint() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open_with(EngineOptions { checkpoint_wal_bytes: Some(1000), ..options(dir.path()) });
    (0..20).for_each(|second| write(&engine, 5, second..second + 1));

    let is_written = (0..3000).any(|_| {
        std::thread::sleep(Duration::from_millis(10));
        has_loaded_checkpoint(&engine)
    });
    assert!(is_written);
}

#[test]
fn many_new_series_get_a_checkpoint_although_the_wal_is_small() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path());
    let store = engine.store();
    write(&engine, 1, 0..1);
    engine.checkpoint().expect("written");
    let first = store.checkpoint_position.lock().expect("written");

    write(&engine, 4200, 1..2);

    assert!(store.wal().bytes_from(first) < 1 << 20);
    let is_written = (0..3000).any(|_| {
        std::thread::sleep(Duration::from_millis(10));
        *store.checkpoint_position.lock() != Some(first)
    });
    assert!(is_written);
}
