//! Tests of the stored checksums, by which replicas find out where they differ without reading samples.

use saturn_model::{ShardId, TimestampMs, WINDOW_MS};
use saturn_storage::{Engine, WindowChecksums};

use crate::support::{LabelMode, append, batch, compact_days, labels, open_for_history, tenant, within};

const SHARD: ShardId = ShardId(1);
const WINDOW: TimestampMs = TimestampMs(0);

fn send(engine: &Engine, minutes: std::ops::Range<i64>) {
    let samples: Vec<(i64, f64)> = minutes.map(|minute| (minute * 60_000 + 7, 0.5)).collect();
    let series = [(&labels(&[("__name__", "m")]), &samples[..])];
    append(engine, vec![batch(&tenant("demo"), SHARD, LabelMode::WithLabels, &series)]).expect("appended");
}

fn checksums(engine: &Engine) -> WindowChecksums {
    engine.checksums(SHARD, WINDOW).expect("a window")
}

#[test]
fn checksums_survive_flushes_restarts_and_compactions() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open_for_history(dir.path());
    assert_eq!(checksums(&engine), WindowChecksums::EMPTY);
    send(&engine, 3..50);
    engine.flush().expect("flushed");
    send(&engine, 50..130);
    let before = checksums(&engine);
    let digest = engine.digest(SHARD, WINDOW).expect("read");
    assert_eq!(before.total, Some(digest.into_iter().fold(0, u64::wrapping_add)));
    assert_eq!(before.minutes.iter().position(|sum| *sum != 0), Some(3));
    drop(engine);
    let engine = open_for_history(dir.path());
    assert_eq!(checksums(&engine), before);
    compact_days(&engine);
    drop(engine);
    assert_eq!(checksums(&open_for_history(dir.path())), WindowChecksums { minutes: Vec::new(), ..before });
}

#[test]
fn one_read_corrects_for_duplicates_also_across_a_flush() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open_for_history(dir.path());
    send(&engine, 0..20);
    let once = checksums(&engine);
    engine.flush().expect("flushed");
    (0..2).for_each(|_| send(&engine, 5..6));
    let differing =
        checksums(&engine).minutes.into_iter().zip(&once.minutes).position(|(now, once)| now != *once);
    assert_eq!(differing, Some(5));
    engine.digest_slices(SHARD, WINDOW, 300_000..359_999, WINDOW_MS).expect("read");
    assert_ne!(checksums(&engine), once, "only a part of the minute was read");
    engine.digest_slices(SHARD, WINDOW, 300_000..360_000, WINDOW_MS).expect("read");
    assert_eq!(checksums(&engine), once);
    engine.flush().expect("flushed");
    assert_eq!(checksums(&engine), once);
}

#[test]
fn deletion_makes_the_checksum_unknown_until_the_window_is_read() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let [one, other] = ["one", "other"].map(|name| open_for_history(&dir.path().join(name)));
    send(&one, 0..20);
    for end in [10, 5] {
        one.delete_series(&within(&tenant("demo"), end * 60_000, i64::MAX)).expect("deleted");
        assert_eq!(checksums(&one).total, None);
        one.digest(SHARD, WINDOW).expect("read");
    }
    send(&other, 0..5);
    assert_eq!(checksums(&one).total, checksums(&other).total);
    send(&one, 30..31);
    assert_ne!(checksums(&one).total, checksums(&other).total);
}
