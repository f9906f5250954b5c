//! The scrub: periodically reads all data on disk, to find corruption while other replicas are still intact.
//!
//! The scrub reads the files through its own read-only handle (`rocks/read_only.rs`), at the rate that the
//! engine's options allow, while appends, queries, flushes and compactions continue. It runs the checks of
//! `check.rs`, and then reads the WAL as a startup would. Corruption is reported and logged, and
//! waits for a salvage (`salvage.rs`). Until then, reads of corrupt series fail; all other reads succeed.

use std::ops::ControlFlow;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{fs, io};

use crate::check::offline;
use crate::check::{self, CheckObserver, CheckReport};
use crate::engine::metrics::gauge;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::progress_file::ProgressFormat;
use crate::rocks::Rocks;
use crate::segments::keys::{Segment, SegmentKey};
use crate::wal::{self, AppendRecord, ReplaySink};

const SCHEDULE_FILE: &str = "scrubbed";
/// The end of the last scheduled scrub, in milliseconds since the Unix epoch.
const SCHEDULE: ProgressFormat<1> = ProgressFormat(b"SATRNSCR");
/// An overdue scrub leaves a node this much time to catch up.
const AFTER_START_MIN: Duration = Duration::from_secs(60);
/// Maximum number of passes over the data if their results differ.
const ATTEMPTS: u32 = 5;
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// Shortest wait for the rate limit; shorter waits are skipped.
const WAIT_MIN: Duration = Duration::from_millis(5);
/// Maximum number of corruptions that are logged individually.
const LOGGED_MAX: usize = 20;

/// The scrub's observer: limits the read rate, stops when the engine closes, and looks up which segments are
/// live.
struct ScrubThrottle<'a> {
    store: &'a Store,
    started: Instant,
    bytes: AtomicU64,
}

impl CheckObserver for ScrubThrottle<'_> {
    fn on_read(&self, bytes: u64) -> ControlFlow<()> {
        let bytes = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let due = match self.store.options.scrub_bytes_per_second {
            Some(rate) => Duration::from_millis(bytes.saturating_mul(1000) / rate),
            None => Duration::ZERO,
        };
        let ahead = due.saturating_sub(self.started.elapsed());
        let wait = if ahead < WAIT_MIN { Duration::ZERO } else { ahead };
        match self.store.maintenance_stop.wait(wait) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }

    fn is_live(&self, segment: SegmentKey) -> bool {
        let shard = self.store.existing_shard(segment.shard);
        shard.is_some_and(|shard| {
            let downsampled = shard.tier_segments().iter().any(|live| live.segment.key == segment);
            downsampled
                || shard
                    .segments_and_tombstones()
                    .0
                    .iter()
                    .any(|live| live.key == segment && !live.is_downsampled)
        })
    }
}

/// The scrub thread: runs a scrub at every interval until the engine is closed.
pub(crate) fn run_guarded(store: &Store) {
    let run = || {
        let Some(interval) = store.options.scrub_interval else {
            return;
        };
        let mut pause = first_pause(&store.options.dir, interval);
        while !store.maintenance_stop.wait(std::mem::replace(&mut pause, interval)) {
            match scrub(store) {
                Ok(_) => record_schedule(&store.options.dir),
                Err(StorageError::Closed) => return,
                Err(error) => {
                    let error = &error as &dyn std::error::Error;
                    tracing::error!(error, "scrub failed; retrying at the next interval");
                }
            }
        }
    };
    if std::panic::catch_unwind(AssertUnwindSafe(run)).is_err() {
        store.wal().fail(io::Error::other("the scrub thread panicked"));
    }
}

/// The time from a start until the next scrub is due.
fn first_pause(dir: &Path, interval: Duration) -> Duration {
    let saved = fs::read(dir.join(SCHEDULE_FILE)).map(|bytes| SCHEDULE.decode(&bytes));
    let elapsed = match saved {
        Ok(Some([unix_ms])) => (UNIX_EPOCH + Duration::from_millis(unix_ms)).elapsed().unwrap_or_default(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            record_schedule(dir);
            Duration::ZERO
        }
        Ok(None) | Err(_) => interval,
    };
    interval.saturating_sub(elapsed).max(AFTER_START_MIN.min(interval))
}

/// Records that an interval begins now. If that fails, the next scrub only comes earlier or later.
fn record_schedule(dir: &Path) {
    let unix_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis().try_into().unwrap_or_default();
    let _ = SCHEDULE.open(&dir.join(SCHEDULE_FILE)).and_then(|file| file.save([unix_ms]));
}

/// See `Engine::scrub`.
pub(crate) fn scrub(store: &Store) -> Result<CheckReport, StorageError> {
    let _one_at_a_time = store.scrubbing.lock();
    let throttle = ScrubThrottle { store, started: Instant::now(), bytes: AtomicU64::new(0) };
    let dir = store.options.dir.join("rocks");
    let report = read_everything(&dir, &throttle)?;
    let metrics = &store.metrics;
    metrics.scrub_runs.inc();
    metrics.scrub_bytes.inc_by(report.bytes);
    let found = report.corruptions.len() as u64 + report.unlisted_corruptions;
    metrics.scrub_corruptions.set(gauge(found.max(store.unhealed_segments.load(Ordering::Relaxed))));
    report.corruptions.iter().for_each(|damage| schedule_salvage(store, damage));
    for damage in report.corruptions.iter().take(LOGGED_MAX) {
        tracing::error!(%damage, "stored data is damaged (err-saturn-data-damaged)");
    }
    tracing::info!(
        segments = report.segments,
        samples = report.samples,
        bytes = report.bytes,
        damage = report.corruptions.len() as u64 + report.unlisted_corruptions,
        seconds = throttle.started.elapsed().as_secs_f64(),
        "scrub completed"
    );
    Ok(report)
}

fn schedule_salvage(store: &Store, damage: &check::Corruption) {
    if damage.file.starts_with("wal/") {
        // The head holds everything that is in the WAL, so after a flush the WAL starts past the corruption.
        store.flush_signal.request();
        return;
    }
    let Some((shard, number)) =
        damage.shard.and_then(|shard| store.existing_shard(shard)).zip(damage.segment)
    else {
        store.rocks.suspects.add_database(&damage.description);
        return;
    };

    let (segments, _) = shard.segments_and_tombstones();
    let tiers = shard.tier_segments();
    let all = segments.iter().chain(tiers.iter().map(|tier| &tier.segment));
    let overlaps =
        |segment: &Segment| damage.range_ms.is_none_or(|(first, last)| segment.touches(first, last));
    for segment in all.filter(|segment| segment.key.segment == number && overlaps(segment)) {
        store.rocks.suspects.add_segment(segment.key);
    }
}

/// Reads all data until a pass is clean or two consecutive passes agree. RocksDB replaces index files and its
/// own WAL during a pass, which can look like corruption.
fn read_everything(dir: &Path, throttle: &ScrubThrottle<'_>) -> Result<CheckReport, StorageError> {
    let mut before: Option<CheckReport> = None;
    for attempt in 1.. {
        let mut report = CheckReport::default();
        let opened = {
            // The view must contain all segments that its rows list as live, so no commit may happen while it
            // is opened.
            let _no_commit = throttle.store.next_segment.lock();
            Rocks::open_read_only(dir, &throttle.store.options.encryption)
        };
        let checked = opened.and_then(|rocks| check::check(&rocks, throttle, &mut report));
        let checked = checked.and_then(|meta| match meta {
            Some(meta) => read_wal(throttle, meta.replay_from, &mut report),
            None => Ok(()),
        });
        match checked {
            Ok(()) => {}
            Err(error @ StorageError::Corrupt { .. }) => {
                let description = check::format_error(&error);
                report.add(check::Corruption {
                    file: "rocks".to_owned(),
                    description,
                    ..check::Corruption::default()
                });
            }
            Err(StorageError::Closed) => return Err(StorageError::Closed),
            Err(error) if attempt == ATTEMPTS => return Err(error),
            Err(_) => {
                before = None;
                pause(throttle)?;
                continue;
            }
        }
        let is_confirmed = before.is_some_and(|before| before.corruptions == report.corruptions);
        if report.is_clean() || is_confirmed || attempt == ATTEMPTS {
            return Ok(report);
        }
        before = Some(report);
        pause(throttle)?;
    }
    unreachable!("the last attempt returns")
}

/// Reads the WAL that a startup would replay. Records that are being written look like a torn tail after a
/// power cut, and are ignored. If a flush removes files meanwhile, another pass follows.
fn read_wal(
    throttle: &ScrubThrottle<'_>,
    replay_from: Option<u64>,
    report: &mut CheckReport,
) -> Result<(), StorageError> {
    let dir = &throttle.store.options.dir;
    let mut records = CountingSink { throttle, read: 0, bytes: 0, closed: false };
    let read = wal::inspect(&dir.join("wal"), &throttle.store.options.encryption, replay_from, &mut records);
    report.rows += records.read;
    report.bytes += records.bytes;
    match read {
        _ if records.closed => Err(StorageError::Closed),
        Ok(_) => Ok(()),
        Err(error) => offline::report_corruption(dir, error, report),
    }
}

/// Replay sink that counts the WAL records.
struct CountingSink<'a> {
    throttle: &'a ScrubThrottle<'a>,
    read: u64,
    bytes: u64,
    closed: bool,
}

impl ReplaySink for CountingSink<'_> {
    fn record(&mut self, _record: AppendRecord, bytes: usize) -> Result<(), String> {
        self.read += 1;
        self.bytes += bytes as u64;
        self.closed = self.throttle.on_read(bytes as u64).is_break();
        if self.closed { Err("the engine is closed".into()) } else { Ok(()) }
    }
}

fn pause(throttle: &ScrubThrottle<'_>) -> Result<(), StorageError> {
    match throttle.store.maintenance_stop.wait(RETRY_AFTER) {
        true => Err(StorageError::Closed),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests;
