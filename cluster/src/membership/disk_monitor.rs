//! Probes this node's disk every second. Gossip and heartbeats need no disk, so they do not notice one that hangs.
//!
//! A disk counts as slow only in comparison with those of the other members. If all are slow, no node could do better.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{Advice, fadvise};
use tokio::sync::Notify;

use crate::membership::data_dir::DataDir;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The wait for a probe is counted in these steps, so that a paused process does not blame its disk.
const WAIT_STEP: Duration = Duration::from_millis(250);
/// A disk has recovered after this many good probes.
const PROBES_KEPT: usize = 10;
/// A disk is slow if this many consecutive probes take `SLOW_LATENCY`, or if one takes `SLOW_WAIT`.
const SLOW_PROBES: usize = 3;
const SLOW_LATENCY: Duration = Duration::from_millis(250);
const SLOW_WAIT: Duration = Duration::from_secs(3);
/// A slow disk becomes impaired at this multiple of the others' latency, and recovers below half of it.
const SLOW_FACTOR: u32 = 4;
/// A disk hangs if a probe takes this long.
pub(crate) const HUNG_AFTER: Duration = Duration::from_secs(5);

/// The results of the latest probes.
#[derive(Debug, Default)]
pub(crate) struct DiskProbes {
    /// Newest first. `None` for a failed probe.
    latencies: VecDeque<Option<Duration>>,
    /// The duration of the probe in progress.
    waiting: Duration,
}

impl DiskProbes {
    fn record(&mut self, latency: Option<Duration>) {
        self.latencies.push_front(latency);
        self.latencies.truncate(PROBES_KEPT);
        self.waiting = Duration::ZERO;
    }

    /// The latency of the last probe, or of the one in progress if that is slower. `None` if the last one failed.
    pub(crate) fn latest(&self) -> Option<Duration> {
        let last = self.latencies.front().copied().unwrap_or(Some(Duration::ZERO))?;
        Some(last.max(self.waiting))
    }

    /// The highest recent latency, once a probe has succeeded.
    pub(crate) fn slowest(&self) -> Option<Duration> {
        self.latencies.iter().flatten().max().map(|slowest| self.waiting.max(*slowest))
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.latencies.iter().take_while(|latency| latency.is_none()).count() >= 2
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.latest() >= Some(SLOW_LATENCY)
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.waiting >= 2 * WAIT_STEP
    }

    pub(crate) fn is_hung(&self) -> bool {
        self.waiting >= HUNG_AFTER
    }

    /// Whether the disk is much slower than `others`, the typical [`DiskProbes::slowest`] of the other members.
    pub(crate) fn is_slower_than(&self, others: Duration, was_slower: bool) -> bool {
        if was_slower {
            return self.slowest().unwrap_or(self.waiting) >= SLOW_LATENCY.max(others * (SLOW_FACTOR / 2));
        }

        let limit = SLOW_LATENCY.max(others * SLOW_FACTOR);
        let slow_probes = self.latencies.iter().take_while(|latency| **latency >= Some(limit)).count();
        slow_probes >= SLOW_PROBES || self.waiting >= limit.max(SLOW_WAIT)
    }
}

/// Runs the probes, and holds their results.
#[derive(Default)]
pub(crate) struct DiskMonitor {
    probes: Mutex<DiskProbes>,
    /// Notified after each probe, and repeatedly during a slow one.
    pub(crate) updated: Notify,
}

impl DiskMonitor {
    pub(crate) fn probes(&self) -> MutexGuard<'_, DiskProbes> {
        self.probes.lock()
    }

    /// Never returns.
    pub(crate) async fn run(&self, data: &DataDir) {
        let mut file = None;
        loop {
            let data = data.clone();
            let mut probing = tokio::task::spawn_blocking(move || {
                let file = file.map_or_else(|| data.temporary_file(), Ok)?;
                probe(&file).map(|latency| (file, latency))
            });

            let outcome = loop {
                if let Ok(outcome) = tokio::time::timeout(WAIT_STEP, &mut probing).await {
                    break outcome.ok().and_then(Result::ok);
                }
                self.probes().waiting += WAIT_STEP;
                self.updated.notify_one();
            };

            self.probes().record(outcome.as_ref().map(|(_, latency)| *latency));
            self.updated.notify_one();
            file = outcome.map(|(file, _)| file);
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }
}

/// Writes a block durably, and reads it back from the device.
fn probe(file: &File) -> io::Result<Duration> {
    let started = Instant::now();
    let mut block = [1; 4096];
    file.write_all_at(&block, 0)?;
    file.sync_data()?;

    // If the file system does not support this, the read comes from the page cache.
    let _ = fadvise(file, 0, None, Advice::DontNeed);
    file.read_exact_at(&mut block, 0)?;
    Ok(started.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAST: Duration = Duration::from_millis(2);

    fn probes(latencies_ms: &[u64]) -> DiskProbes {
        let mut probes = DiskProbes::default();
        for ms in latencies_ms {
            probes.record(Some(Duration::from_millis(*ms)));
        }
        probes
    }

    #[test]
    fn only_a_lasting_difference_from_the_others_is_slow() {
        assert!(probes(&[2, 500, 500, 500]).is_slower_than(FAST, false));
        assert!(!probes(&[500, 500, 2, 9000]).is_slower_than(FAST, false));
        assert!(!probes(&[100, 100, 100]).is_slower_than(FAST, false));
        assert!(!probes(&[900, 900, 900]).is_slower_than(Duration::from_millis(400), false));

        let hung = DiskProbes { waiting: SLOW_WAIT, ..probes(&[2]) };
        assert!(hung.is_slower_than(FAST, false));
        assert!(!hung.is_slower_than(SLOW_WAIT - PROBE_INTERVAL - WAIT_STEP, false));
    }

    #[test]
    fn a_slow_disk_recovers_after_ten_good_probes() {
        let mut probes = probes(&[500]);
        for _ in 0..PROBES_KEPT {
            assert!(probes.is_slower_than(FAST, true));
            probes.record(Some(FAST));
        }
        assert!(!probes.is_slower_than(FAST, true));
    }
}
