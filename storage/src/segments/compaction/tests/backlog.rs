//! Tests of the periodic work that must continue while compactions are running.

use std::sync::atomic::AtomicI64;
use std::sync::mpsc::{self, Receiver, Sender};

use parking_lot::Mutex;

use super::*;
use crate::{FailpointHook, StorageClock};

const INTERVAL: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(30);

/// An engine with several compactions due, each of which pauses until the test resumes it.
struct Backlog {
    // Dropped before the engine, so that closing it does not wait for a paused compaction.
    resume: Sender<()>,
    paused: Receiver<()>,
    now_ms: Arc<AtomicI64>,
    engine: Engine,
}

impl Backlog {
    /// Writes two samples to each of the first four windows. Returns when the first compaction has paused.
    fn start(dir: &Path) -> Self {
        let ((pause, paused), (resume, resumed)) = (mpsc::channel(), mpsc::channel());
        let resumed = Mutex::new(resumed);
        let failpoints = FailpointHook::new(move |step| {
            if step == "merge: ingested" {
                _ = pause.send(());
                _ = resumed.lock().recv();
            }
            Ok(())
        });
        let now_ms = Arc::new(AtomicI64::new(0));
        let clock = Arc::clone(&now_ms);
        let options = EngineOptions {
            failpoints,
            clock: StorageClock::new(move || clock.load(Ordering::Relaxed)),
            retention: Retention::uniform(Some(Duration::from_secs(12 * 3600))),
            maintenance_interval: INTERVAL,
            ..EngineOptions::new(dir)
        };
        let engine = Engine::open(options, &mut Registry::default()).expect("opened");
        for offset in 0..2 {
            append(&engine, &[0, 2, 4, 6].map(|hour| (1, hour * HOUR + offset, 1.0)));
            engine.flush().expect("flushed");
        }
        now_ms.store(11 * HOUR, Ordering::Relaxed);
        paused.recv_timeout(TIMEOUT).expect("the first compaction runs");
        Self { resume, paused, now_ms, engine }
    }
}

#[test]
fn retention_runs_between_the_compactions_of_a_backlog() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let backlog = Backlog::start(dir.path());
    assert_eq!(times(&backlog.engine).first(), Some(&0));

    backlog.now_ms.store(14 * HOUR, Ordering::Relaxed);
    std::thread::sleep(INTERVAL);
    backlog.resume.send(()).expect("a compaction is paused");
    backlog.paused.recv_timeout(TIMEOUT).expect("the second compaction runs");

    assert_eq!(times(&backlog.engine).first(), Some(&(2 * HOUR)));
}

#[test]
fn retention_runs_during_a_compaction_of_another_day() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let backlog = Backlog::start(dir.path());
    append(&backlog.engine, &[(1, -HOUR, 1.0)]);
    backlog.engine.flush().expect("flushed");
    assert_eq!(times(&backlog.engine).first(), Some(&-HOUR));

    backlog.now_ms.store(12 * HOUR, Ordering::Relaxed);

    let has_expired = (0..2000).any(|_| {
        std::thread::sleep(Duration::from_millis(5));
        times(&backlog.engine).first() == Some(&0)
    });
    assert!(has_expired);
}

#[test]
fn gauges_are_updated_during_a_compaction() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let backlog = Backlog::start(dir.path());

    append(&backlog.engine, &[(1, 10 * HOUR, 1.0)]);
    backlog.engine.flush().expect("flushed");

    let is_updated = (0..2000).any(|_| {
        std::thread::sleep(Duration::from_millis(5));
        backlog.engine.store().metrics.disk_samples.get() == 9
    });
    assert!(is_updated);
}
