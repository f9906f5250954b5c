//! Tests of copying compacted days between engines without decoding them.

use std::sync::Arc;

use saturn_model::{Fingerprint, Histogram, Sample, ShardBatch, ShardId, TimestampMs};
use saturn_storage::{Engine, StorageError};

use crate::support::{DAY_MS, append, compact_days, everything, labels, open_for_history, tenant, within};

const SHARD: ShardId = ShardId(1);
const DAYS: [TimestampMs; 2] = [TimestampMs(0), TimestampMs(DAY_MS)];

/// Two days of 100 series. The first has several chunks a day, and every tenth has histograms too.
fn fill(engine: &Engine) {
    let mut batch = ShardBatch::new(tenant("demo"), SHARD);
    for number in 0..100_u32 {
        let labels = labels(&[("__name__", "m_total"), ("n", &number.to_string())]);
        batch.push_series(Fingerprint::of(&batch.tenant, labels.as_encoded()));
        for time in (0..2 * DAY_MS).step_by(if number == 0 { 1000 } else { 1_000_000 }) {
            batch.push_sample(Sample { timestamp: TimestampMs(time), value: (time as f64).sin() });
        }
        if number % 10 == 0 {
            batch.push_histogram(TimestampMs(5), Arc::new(Histogram { sum: 1.5, ..Histogram::default() }));
        }
        batch.labels.push((number, labels));
    }
    append(engine, vec![Arc::new(batch)]).expect("appended");
    compact_days(engine);
}

fn export(engine: &Engine) -> Vec<Vec<u8>> {
    let mut frames = Vec::new();
    let send = |frame| {
        frames.push(frame);
        Ok::<_, StorageError>(())
    };
    engine.snapshot(SHARD).export_days(&engine.exportable_days(SHARD), send).expect("exported");
    frames
}

/// Returns the number of stored segments.
fn import(engine: &Engine, frames: &[Vec<u8>]) -> Result<u64, StorageError> {
    let mut segments = 0;
    engine
        .importer(SHARD, 0)?
        .ingest_days(&mut frames.iter().cloned(), |stats| segments += stats.segments)?;
    Ok(segments)
}

fn assert_same(one: &Engine, other: &Engine) {
    let read = |engine: &Engine| engine.select(SHARD, &everything(&tenant("demo")), 1000).expect("read");
    assert!(format!("{:?}", read(one)) == format!("{:?}", read(other)));
    for window in one.windows(SHARD) {
        assert_eq!(
            one.checksums(SHARD, window).expect("a window"),
            other.checksums(SHARD, window).expect("a window")
        );
    }
}

#[test]
fn days_arrive_compacted_and_an_interrupted_copy_keeps_whole_days() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let [source, target] = ["source", "target"].map(|name| open_for_history(&dir.path().join(name)));
    fill(&source);
    let frames = export(&source);
    assert_eq!(import(&target, &frames[..frames.len() - 1]).expect("imported"), 1);
    assert_eq!(target.exportable_days(SHARD), DAYS[..1]);

    assert_eq!(import(&target, &frames).expect("imported"), 2);
    let compacted =
        |engine: &Engine| engine.days(SHARD).iter().map(|day| day.is_compacted).collect::<Vec<_>>();
    assert_eq!(compacted(&target), [false, true], "the two copies of the first day must be merged");
    compact_days(&target);
    drop(target);
    let target = open_for_history(&dir.path().join("target"));
    assert_same(&source, &target);
    assert!(export(&target) == frames, "pages and downsampled data are the same");
    assert!(target.scrub().expect("read").is_clean());
}

#[test]
fn damaged_frames_store_nothing() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let [source, target] = ["source", "target"].map(|name| open_for_history(&dir.path().join(name)));
    fill(&source);
    let mut frames = export(&source);
    frames[1][100] ^= 1;
    let error = import(&target, &frames).expect_err("it is damaged");
    assert!(error.to_string().contains("checksum mismatch"), "{error}");
    frames.remove(1);
    let _ = import(&target, &frames);
    assert_eq!(target.windows(SHARD), []);
    assert_eq!(std::fs::read_dir(dir.path().join("target/tmp")).expect("listed").count(), 0);
}

#[test]
fn day_with_deleted_samples_is_not_exported() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let [source, target] = ["source", "target"].map(|name| open_for_history(&dir.path().join(name)));
    fill(&source);
    source.delete_series(&within(&tenant("demo"), 1000, 2000)).expect("deleted");
    assert_eq!(import(&target, &export(&source)).expect("imported"), 1);
    assert_eq!(target.exportable_days(SHARD), DAYS[1..]);
}
