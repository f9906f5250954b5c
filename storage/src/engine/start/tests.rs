//! Tests of startup: flushes during a replay, inconsistent records, and progress reporting.

use saturn_model::{
    BatchHistograms, Fingerprint, Labels, Sample, Selection, ShardBatch, TenantId, TimestampMs,
};

use super::*;
use crate::copy::copy_dir;
use crate::wal::AppendPlan;
use crate::wal::log_position::LogPosition;

fn tenant() -> TenantId {
    TenantId::new("demo").expect("valid")
}

fn options(dir: &Path) -> EngineOptions {
    EngineOptions { wal_segment_bytes: 2048, ..EngineOptions::new(dir) }
}

fn open(options: EngineOptions) -> Result<Engine, StorageError> {
    Engine::open(options, &mut Registry::default())
}

/// Appends one sample to each of ten series in ten shards.
fn append(engine: &Engine, time: i64) {
    let batches = (0..10_u16).map(|i| {
        let labels = Labels::from_pairs([("n", i.to_string().as_str())]).expect("valid");
        let mut batch = ShardBatch::new(tenant(), ShardId(i));
        batch.push_series(Fingerprint::of(&tenant(), labels.as_encoded()));
        batch.labels.push((0, labels));
        batch.push_sample(Sample { timestamp: TimestampMs(time), value: f64::from(i) });
        Arc::new(batch)
    });
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(engine.append(batches.collect())).expect("appended");
}

fn times(engine: &Engine) -> Vec<Vec<i64>> {
    let selection = Selection {
        tenant: tenant(),
        matchers: Vec::new(),
        start: TimestampMs(i64::MIN),
        end: TimestampMs(i64::MAX),
        windows: None,
    };
    let select = |shard| engine.select(ShardId(shard), &selection, 10).expect("selected");
    (0..10).flat_map(select).map(|columns| columns.timestamps).collect()
}

#[test]
fn a_replay_with_too_little_memory_gets_further_each_time() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (live, killed) = (dir.path().join("live"), dir.path().join("killed"));
    let engine = open(options(&live)).expect("opened");
    for time in 0..100 {
        append(&engine, time * 1_000_000);
    }
    let want = times(&engine);
    assert_eq!(want, vec![(0..100).map(|t| t * 1_000_000).collect::<Vec<_>>(); 10]);
    copy_dir(&live, &killed);
    drop(engine);

    // Without the tenth WAL file the startup must fail, but the earlier files are flushed and removed.
    let tenth = killed.join("wal").join("00000010.wal");
    let aside = dir.path().join("tenth");
    fs::rename(&tenth, &aside).expect("moved");
    let little = || EngineOptions { flush_head_bytes_max: 1, ..options(&killed) };
    for _ in 0..2 {
        assert!(matches!(open(little()), Err(StorageError::Corrupt { .. })));
        let left: Vec<_> = fs::read_dir(killed.join("wal")).expect("listed").flatten().collect();
        assert!(left.iter().all(|entry| entry.file_name() >= *"00000009.wal"), "{left:?}");
    }
    fs::rename(&aside, &tenth).expect("moved");
    let engine = open(little()).expect("opened");
    assert_eq!(times(&engine), want);
    drop(engine);
    assert_eq!(times(&open(options(&killed)).expect("opened")), want);
}

#[test]
fn a_full_head_is_flushed_only_after_the_startup() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (live, killed) = (dir.path().join("live"), dir.path().join("killed"));
    let engine = open(options(&live)).expect("opened");
    (0..100).for_each(|time| append(&engine, time * 1_000_000));
    let head_bytes = usize::try_from(engine.store().head_bytes()).expect("small");
    copy_dir(&live, &killed);

    let (flushed, flushed_by) = std::sync::mpsc::channel();
    let failpoints = crate::FailpointHook::new(move |step| {
        if step == "flush: committed" {
            let _ = flushed.send(std::thread::current().name().map(str::to_owned));
        }
        Ok(())
    });
    let full = EngineOptions { flush_head_bytes_max: head_bytes / 3 * 2, failpoints, ..options(&killed) };
    let restarted = open(full).expect("opened");
    let thread = flushed_by.recv_timeout(std::time::Duration::from_secs(60)).expect("a flush");
    assert_eq!(thread.as_deref(), Some("saturn-flush"));
    assert_eq!(times(&restarted), times(&engine));
}

#[test]
fn progress_counts_the_bytes_of_a_compressed_wal() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (live, killed) = (dir.path().join("live"), dir.path().join("killed"));
    let engine = open(options(&live)).expect("opened");
    let labels = Labels::from_pairs([("n", "constant")]).expect("valid");
    let mut batch = ShardBatch::new(tenant(), ShardId(0));
    batch.push_series(Fingerprint::of(&tenant(), labels.as_encoded()));
    batch.labels.push((0, labels));
    (0..1000).for_each(|time| batch.push_sample(Sample { timestamp: TimestampMs(time), value: 1.0 }));
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(engine.append(vec![Arc::new(batch)])).expect("appended");
    copy_dir(&live, &killed);

    let opener = EngineOpener::new(options(&killed), &mut Registry::default());
    let progress = opener.progress();
    opener.open().expect("opened");
    let (done, total) = progress.bytes();
    assert!(done == total && (1..1000).contains(&total), "{done} of {total} bytes");
}

#[test]
fn inconsistent_record_is_corruption() {
    let dir = tempfile::tempdir().expect("temporary directory");
    drop(open(options(dir.path())).expect("opened"));
    let (demo, wal_dir) = (tenant(), dir.path().join("wal"));
    let wal_options = WalOptions {
        dir: wal_dir.clone(),
        position: dir.path().join("position"),
        log_file_bytes: 1 << 20,
        group_bytes_max: 1 << 20,
        queue_bytes_max: 1 << 20,
        sync_interval: std::time::Duration::from_millis(10),
        failpoints: crate::FailpointHook::default(),
        encryption: Default::default(),
    };
    let replayed = wal::replay(&wal_dir, &wal_options.encryption, Some(1), &mut |_| Ok(())).expect("empty");
    let metrics = Arc::new(Metrics::new(&mut Registry::default()));
    let wal = Wal::start(wal_options, replayed, metrics).expect("started");
    let plan = AppendPlan {
        shard: ShardId(4),
        tenant: &demo,
        first_new: 0,
        new_series: Vec::new(),
        series: vec![(7, 0..1)],
        timestamps: &[1],
        values: &[1.0],
        runs: Vec::new(),
        histograms: Vec::new(),
        histogram_columns: &BatchHistograms::default(),
        exemplars: Vec::new(),
        metadata: Vec::new(),
    };
    wal.enqueue([plan.encode().expect("small")]).expect("enqueued");
    wal.close().expect("closed");
    let Err(StorageError::Corrupt { path, reason, .. }) = open(options(dir.path())) else {
        panic!("opened");
    };
    assert!(path.ends_with("00000002.wal"), "{}", path.display());
    assert_eq!(reason, "unknown series 7 of shard 4");
}

#[test]
fn progress_is_displayed() {
    let progress = OpenProgress::default();
    assert_eq!(progress.to_string(), "opening the database");
    progress.enter(Phase::Series, 0);
    assert_eq!(progress.to_string(), "reading the series");
    progress.enter(Phase::Wal, 3_449_000_000);
    progress.done(1_200_000_000);
    assert_eq!(progress.to_string(), "replaying the write-ahead log: 1.2 of 3.4 GB");
    progress.enter(Phase::Wal, 999_999_999);
    assert_eq!(progress.to_string(), "replaying the write-ahead log: 0.0 of 999.9 MB");
    assert_eq!(progress.bytes(), (0, 999_999_999));
}

#[test]
fn the_durable_position_grows_over_the_directorys_life() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (live, killed, old) = (dir.path().join("live"), dir.path().join("killed"), dir.path().join("old"));
    let mut last = LogPosition::default();
    let mut grows = |position: LogPosition| {
        assert!(position > last, "{position:?} after {last:?}");
        last = position;
        position
    };
    let engine = open(options(&live)).expect("opened");
    assert_eq!(engine.recovered_position(), LogPosition::default());
    grows(engine.durable_position());
    for time in 0..30 {
        append(&engine, time * 1_000_000);
        grows(engine.durable_position());
    }
    engine.flush().expect("flushed");
    append(&engine, 30_000_000);
    let position = grows(engine.durable_position());
    // Make a sync fail, so that the WAL continues in a new file.
    engine.store().wal().fail_next_syncs(1);
    append(&engine, 31_000_000);
    assert!(grows(engine.durable_position()).log_file > position.log_file);
    let before_kill = engine.durable_position();
    copy_dir(&live, &killed);
    drop(engine);
    copy_dir(&live, &old);

    let after_kill = open(options(&killed)).expect("opened");
    assert!(after_kill.recovered_position() >= before_kill);
    assert!(after_kill.durable_position() > after_kill.recovered_position());
    let engine = open(options(&live)).expect("opened");
    assert!(engine.recovered_position() >= before_kill);
    grows(engine.durable_position());
    // The position shows that the copy is older, although nothing was appended since.
    let copy = open(options(&old)).expect("opened");
    assert!(copy.recovered_position() < engine.durable_position());
}
