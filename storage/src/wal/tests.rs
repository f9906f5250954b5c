//! Tests of the WAL as a whole: acknowledged records are replayed, corruption is detected, and torn tails are
//! cut.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::registry::Registry;
use saturn_model::{Fingerprint, Labels, ShardId, TenantId};

use super::record::{AppendPlan, MARK_BYTES};
use super::{AckLevel, AppendRecord, HEADER_BYTES, Wal, WalOptions, log_file_path, replay};
use crate::engine::failpoints::FailpointHook;
use crate::engine::metrics::Metrics;
use crate::error::StorageError;

fn options(dir: &Path) -> WalOptions {
    WalOptions {
        dir: dir.into(),
        encryption: Default::default(),
        position: dir.join("position"),
        log_file_bytes: 1 << 20,
        group_bytes_max: 1 << 20,
        queue_bytes_max: 1 << 20,
        sync_interval: Duration::from_secs(3600),
        failpoints: FailpointHook::default(),
    }
}

fn metrics() -> Arc<Metrics> {
    Arc::new(Metrics::new(&mut Registry::default()))
}

/// Replays `dir` from a log file on (`None`: from the beginning).
fn read_from(dir: &Path, from: Option<u64>) -> Result<Vec<AppendRecord>, StorageError> {
    let mut records = Vec::new();
    replay(dir, &Default::default(), from, &mut |record| {
        records.push(record);
        Ok(())
    })?;
    Ok(records)
}

/// Opens the WAL, and returns it with its replayed records.
fn open(options: WalOptions) -> Result<(Wal, Vec<AppendRecord>), StorageError> {
    let mut records = Vec::new();
    let replayed = replay(&options.dir, &options.encryption, None, &mut |record| {
        records.push(record);
        Ok(())
    })?;
    Ok((Wal::start(options, replayed, metrics())?, records))
}

/// Reads the records in `dir` without changing it.
fn read(dir: &Path) -> Result<Vec<AppendRecord>, StorageError> {
    let copy = tempfile::tempdir().expect("temporary directory");
    for entry in fs::read_dir(dir).expect("listed") {
        let path = entry.expect("listed").path();
        fs::copy(&path, copy.path().join(path.file_name().expect("a file"))).expect("copied");
    }
    read_from(copy.path(), None)
}

/// A record that is identified by `number`.
fn record(number: u32) -> Vec<u8> {
    let tenant = TenantId::new("demo").expect("valid");
    let labels = Labels::from_pairs([("n", number.to_string().as_str())]).expect("valid");
    let plan = AppendPlan {
        shard: ShardId(1),
        tenant: &tenant,
        first_new: number,
        new_series: vec![(Fingerprint::of(&tenant, labels.as_encoded()), &labels)],
        series: vec![(number, 0..1)],
        timestamps: &[1000],
        values: &[f64::from(number)],
        runs: Vec::new(),
        histograms: Vec::new(),
        histogram_columns: &saturn_model::BatchHistograms::default(),
        exemplars: Vec::new(),
        metadata: Vec::new(),
    };
    plan.encode().expect("small")
}

fn numbers(records: &[AppendRecord]) -> Vec<u32> {
    records.iter().map(|record| record.first_new).collect()
}

async fn append(wal: &Wal, number: u32) -> Result<(), StorageError> {
    append_and_wait(wal, number, AckLevel::Durable).await
}

async fn append_and_wait(wal: &Wal, number: u32, ack: AckLevel) -> Result<(), StorageError> {
    let permit = wal.acquire_permit(100).await?;
    wal.enqueue([record(number)])?;
    wal.wait(ack, permit).await
}

/// Writes and closes a WAL of one file with `groups` groups of one record.
async fn write_closed_wal(dir: &Path, groups: u32) {
    let (wal, _) = open(options(dir)).expect("opened");
    for number in 0..groups {
        append(&wal, number).await.expect("appended");
    }
    wal.close().expect("closed");
}

#[tokio::test]
async fn wal_files_rotate_and_replay_in_order() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let small = WalOptions { log_file_bytes: 300, ..options(dir.path()) };
    let (wal, _) = open(small.clone()).expect("opened");
    for number in 0..20 {
        append(&wal, number).await.expect("appended");
    }
    let rotated = wal.rotate().expect("rotated");
    assert!(rotated > 3);
    append(&wal, 20).await.expect("appended");
    wal.close().expect("closed");
    wal.close().expect("closing twice is fine");
    assert!(matches!(append(&wal, 21).await, Err(StorageError::Closed)));
    let size: u64 =
        (1..=rotated).map(|n| fs::metadata(log_file_path(dir.path(), n)).expect("there").len()).sum();
    assert_eq!(wal.bytes(), size);

    let (wal, records) = open(small).expect("opened");
    assert_eq!(numbers(&records), (0..=20).collect::<Vec<_>>());
    wal.remove_below(rotated).expect("removed");
    drop(wal);
    assert_eq!(numbers(&read_from(dir.path(), Some(rotated)).expect("read")), [20]);
    // Without the database's replay position, the first file counts as missing.
    assert!(matches!(read_from(dir.path(), None), Err(StorageError::Corrupt { .. })));
}

#[tokio::test]
async fn records_are_written_once_an_append_waits() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (wal, _) = open(options(dir.path())).expect("opened");
    let before = wal.bytes();
    for number in 0..3 {
        wal.enqueue([record(number)]).expect("enqueued");
    }
    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    assert_eq!(wal.bytes(), before, "an append has a record for each shard: none of them wakes the thread");
    append(&wal, 3).await.expect("appended");
    assert!(wal.bytes() > before);
    wal.enqueue([record(4)]).expect("enqueued");
    wal.close().expect("closed");
    assert_eq!(numbers(&read_from(dir.path(), None).expect("read")), [0, 1, 2, 3, 4]);
}

#[tokio::test]
async fn every_cut_of_the_last_log_file_keeps_a_prefix() {
    let dir = tempfile::tempdir().expect("temporary directory");
    write_closed_wal(dir.path(), 4).await;
    let path = log_file_path(dir.path(), 1);
    let whole = fs::read(&path).expect("read");
    let mut seen = 0;
    for len in 0..=whole.len() {
        fs::write(&path, &whole[..len]).expect("written");
        let found = numbers(&read(dir.path()).expect("a torn tail is no corruption"));
        assert!(found.len() >= seen, "cut at {len}");
        seen = found.len();
        assert_eq!(found, (0..4).take(seen).collect::<Vec<_>>(), "cut at {len}");
    }
    assert_eq!(seen, 4);
}

#[tokio::test]
async fn every_flipped_byte_is_corruption_or_a_lost_tail() {
    let dir = tempfile::tempdir().expect("temporary directory");
    write_closed_wal(dir.path(), 3).await;
    let path = log_file_path(dir.path(), 1);
    let whole = fs::read(&path).expect("read");
    let closing_mark = whole.len() - MARK_BYTES;
    for at in 0..whole.len() {
        let mut damaged = whole.clone();
        damaged[at] ^= 0x10;
        fs::write(&path, &damaged).expect("written");
        match read(dir.path()) {
            // The closing mark proves that everything before it was durable.
            Err(StorageError::Corrupt { path, offset, .. }) => {
                assert!(at < closing_mark, "byte {at}");
                assert!(offset <= at as u64, "byte {at} found at {offset}");
                assert!(path.ends_with("00000001.wal"));
            }
            Err(error) => panic!("byte {at}: {error}"),
            Ok(records) => {
                assert!(at >= closing_mark, "byte {at}");
                assert_eq!(numbers(&records), [0, 1, 2]);
            }
        }
    }
}

#[tokio::test]
async fn without_a_closing_mark_a_corrupt_last_group_is_a_torn_tail() {
    let dir = tempfile::tempdir().expect("temporary directory");
    write_closed_wal(dir.path(), 3).await;
    let path = log_file_path(dir.path(), 1);
    let mut bytes = fs::read(&path).expect("read");
    bytes.truncate(bytes.len() - MARK_BYTES);
    let group = (bytes.len() - HEADER_BYTES) / 3;
    let last_group = bytes.len() - group;
    // A power cut may write later pages and not earlier ones: zeros in the middle of the last group.
    for at in last_group..bytes.len() {
        let mut torn = bytes.clone();
        torn[at..].iter_mut().take(40).for_each(|b| *b = 0);
        if torn == bytes {
            continue;
        }
        fs::write(&path, &torn).expect("written");
        assert_eq!(numbers(&read(dir.path()).expect("a torn tail")), [0, 1], "byte {at}");
    }
    // The previous group was durable when the last one was written.
    bytes[last_group - 1] ^= 1;
    fs::write(&path, &bytes).expect("written");
    assert!(matches!(read(dir.path()), Err(StorageError::Corrupt { .. })));
}

#[tokio::test]
async fn corrupt_or_missing_earlier_wal_file_is_an_error() {
    let dir = tempfile::tempdir().expect("temporary directory");
    write_closed_wal(dir.path(), 2).await;
    write_closed_wal(dir.path(), 0).await;
    write_closed_wal(dir.path(), 0).await;
    let first = log_file_path(dir.path(), 1);
    let whole = fs::read(&first).expect("read");
    fs::write(&first, &whole[..whole.len() - 1]).expect("written");
    assert!(matches!(read(dir.path()), Err(StorageError::Corrupt { .. })));
    fs::write(&first, &whole).expect("written");
    assert_eq!(numbers(&read(dir.path()).expect("whole again")), [0, 1]);
    fs::remove_file(log_file_path(dir.path(), 2)).expect("removed");
    let error = read(dir.path()).expect_err("a hole");
    assert!(error.to_string().contains("00000002.wal"), "{error}");
}

#[tokio::test]
async fn a_header_torn_by_a_power_cut_is_dropped() {
    let dir = tempfile::tempdir().expect("temporary directory");
    write_closed_wal(dir.path(), 1).await;
    for len in [0, 7, HEADER_BYTES - 1] {
        fs::write(log_file_path(dir.path(), 2), vec![0; len]).expect("written");
        let (wal, records) = open(options(dir.path())).expect("opened");
        assert_eq!(numbers(&records), [0]);
        wal.close().expect("closed");
        fs::remove_file(log_file_path(dir.path(), 2)).expect("removed");
    }
}

#[tokio::test]
async fn wal_continues_in_a_new_file_after_an_fsync_error() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (wal, _) = open(options(dir.path())).expect("opened");
    append(&wal, 0).await.expect("appended");
    let durable = fs::metadata(log_file_path(dir.path(), 1)).expect("there").len();
    wal.fail_next_syncs(1);
    append(&wal, 1).await.expect("appended in a new log file");
    append(&wal, 2).await.expect("appended");
    wal.close().expect("closed");
    assert_eq!(numbers(&read(dir.path()).expect("read")), [0, 1, 2], "each once");

    // The remains of the failed write are ignored.
    let first = log_file_path(dir.path(), 1);
    let whole = fs::read(&first).expect("read");
    let durable = usize::try_from(durable).expect("small");
    assert!(whole.len() > durable, "the write itself went through");
    for end in [durable, durable + 1, whole.len() - 1] {
        fs::write(&first, &whole[..end]).expect("written");
        assert_eq!(numbers(&read(dir.path()).expect("void")), [0, 1, 2], "{end} bytes");
    }
    fs::write(&first, &whole[..durable - 1]).expect("written");
    let error = read(dir.path()).expect_err("acknowledged bytes are gone");
    assert!(
        matches!(&error, StorageError::Corrupt { offset, .. } if *offset == durable as u64 - 1),
        "{error}"
    );
}

#[tokio::test]
async fn nothing_is_acknowledged_after_a_second_error() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let mut records = Vec::new();
    let metrics = metrics();
    let replayed = replay(dir.path(), &Default::default(), None, &mut |record| {
        records.push(record);
        Ok(())
    });
    let wal =
        Wal::start(options(dir.path()), replayed.expect("empty"), Arc::clone(&metrics)).expect("started");
    append(&wal, 0).await.expect("appended");
    // Fail the syncs of the WAL file and of its replacement.
    wal.fail_next_syncs(2);
    assert!(matches!(append(&wal, 1).await, Err(StorageError::Failed { .. })));
    assert_eq!(metrics.wal_failed.get(), 1);
    let size = fs::metadata(log_file_path(dir.path(), 1)).expect("there").len();
    assert!(matches!(append(&wal, 2).await, Err(StorageError::Failed { .. })));
    assert!(matches!(wal.rotate(), Err(StorageError::Failed { .. })));
    assert!(matches!(wal.close(), Err(StorageError::Failed { .. })));
    assert_eq!(fs::metadata(log_file_path(dir.path(), 1)).expect("there").len(), size, "never written again");
    assert_eq!(numbers(&read(dir.path()).expect("read"))[0], 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn many_appenders_share_groups_within_the_queue_bound() {
    let dir = tempfile::tempdir().expect("temporary directory");
    // The queue has capacity for only two appenders, so the others wait.
    let (wal, _) = open(WalOptions { queue_bytes_max: 200, ..options(dir.path()) }).expect("opened");
    let wal = Arc::new(wal);
    let tasks: Vec<_> = (0..200)
        .map(|number| {
            let wal = Arc::clone(&wal);
            tokio::spawn(async move { append(&wal, number).await })
        })
        .collect();
    for task in tasks {
        task.await.expect("no panic").expect("appended");
    }
    drop(wal);
    let mut found = numbers(&read(dir.path()).expect("read"));
    found.sort_unstable();
    assert_eq!(found, (0..200).collect::<Vec<_>>());
}

#[tokio::test]
async fn without_a_sync_a_record_is_written_but_not_reported_durable() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (wal, _) = open(options(dir.path())).expect("opened");
    let file_len = || fs::metadata(log_file_path(dir.path(), 1)).expect("there").len();
    for number in 0..3 {
        append_and_wait(&wal, number, AckLevel::Written).await.expect("written");
    }
    assert_eq!(wal.bytes(), HEADER_BYTES as u64, "nothing is synced");
    assert!(file_len() > HEADER_BYTES as u64);
    assert_eq!(numbers(&read(dir.path()).expect("what a killed process leaves")), [0, 1, 2]);
    // A power cut may lose any part of the record, which is not corruption.
    let path = log_file_path(dir.path(), 1);
    let copy = tempfile::tempdir().expect("temporary directory");
    let whole = fs::read(&path).expect("read");
    for len in HEADER_BYTES..whole.len() {
        fs::write(log_file_path(copy.path(), 1), &whole[..len]).expect("written");
        let kept = numbers(&read(copy.path()).expect("a torn tail"));
        assert!((0..3).collect::<Vec<_>>().starts_with(&kept), "{kept:?}");
    }
    // Waiting for the sync makes all records durable.
    append(&wal, 3).await.expect("appended");
    assert_eq!(wal.bytes(), file_len());
    append_and_wait(&wal, 4, AckLevel::Written).await.expect("written");
    wal.close().expect("closed");
    assert_eq!(wal.bytes(), file_len());
    assert_eq!(numbers(&read(dir.path()).expect("read")), [0, 1, 2, 3, 4]);
}

#[tokio::test]
async fn unsynced_records_are_synced_at_the_interval_when_a_group_is_full_and_before_a_rotation() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let soon = WalOptions { sync_interval: Duration::from_millis(5), ..options(dir.path()) };
    let (wal, _) = open(soon).expect("opened");
    append_and_wait(&wal, 0, AckLevel::Written).await.expect("written");
    while wal.bytes() == HEADER_BYTES as u64 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    wal.close().expect("closed");

    let dir = tempfile::tempdir().expect("temporary directory");
    let small = WalOptions { group_bytes_max: 200, ..options(dir.path()) };
    let (wal, _) = open(small).expect("opened");
    let mut number = 0;
    while wal.bytes() == HEADER_BYTES as u64 {
        append_and_wait(&wal, number, AckLevel::Written).await.expect("written");
        number += 1;
    }
    append_and_wait(&wal, number, AckLevel::Written).await.expect("written");
    let next = wal.rotate().expect("rotated");
    let header = fs::read(log_file_path(dir.path(), next)).expect("there");
    let end = super::Header::decode(&header, next).expect("valid").previous_end;
    assert_eq!(end, fs::metadata(log_file_path(dir.path(), 1)).expect("there").len());
    drop(wal);
    assert_eq!(numbers(&read(dir.path()).expect("read")), (0..=number).collect::<Vec<_>>());
}

#[tokio::test]
async fn fsync_error_loses_no_unsynced_records() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (wal, _) = open(options(dir.path())).expect("opened");
    append(&wal, 0).await.expect("appended");
    append_and_wait(&wal, 1, AckLevel::Written).await.expect("written");
    append_and_wait(&wal, 2, AckLevel::Written).await.expect("written");
    wal.fail_next_syncs(1);
    append(&wal, 3).await.expect("appended in a new log file");
    wal.close().expect("closed");
    assert_eq!(numbers(&read(dir.path()).expect("read")), [0, 1, 2, 3], "each once");
}
