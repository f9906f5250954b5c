//! Waits for a failed disk to work again, and restarts the node to reopen its storage.

use std::os::unix::process::CommandExt as _;
use std::process;
use std::time::Duration;

use saturn_cluster::{Cluster, ClusterTasks, Lifecycle, NeedsSalvage, RestartRequired};
use saturn_storage::Engine;

use super::Node;

/// Pause between two attempts to write to a disk that failed; it doubles up to the largest.
const DISK_PROBE_MIN: Duration = Duration::from_millis(500);

/// Maximum pause between two such attempts.
const DISK_PROBE_MAX: Duration = Duration::from_secs(5);

/// A node runs at least this long before it restarts itself.
const STEADY_AFTER: Duration = Duration::from_secs(10);

/// Number of consecutive writes that must succeed.
const DISK_PROBES: u32 = 3;

/// Replaces this process with a new one that has the same id and arguments. Returns only if that fails.
pub(super) fn restart_process() -> anyhow::Error {
    // This runs the same program even if its file has been replaced.
    let error = process::Command::new("/proc/self/exe").args(std::env::args_os().skip(1)).exec();
    anyhow::Error::new(error).context("cannot restart this process")
}

/// Whether a possibly temporary disk error caused this error. RocksDB reports the reason only as text.
fn is_disk_failure(error: &anyhow::Error) -> bool {
    let text = format!("{error:#}");
    ["Input/output error", "No space left on device", "Disk quota exceeded"]
        .iter()
        .any(|why| text.contains(why))
}

impl Node {
    /// Waits until the storage has stopped because of a disk error or needs a salvage, and the disk works. The storage
    /// must then be reopened.
    pub(super) async fn disk_recovered(&self, engine: &Engine, cluster: &Cluster) {
        let has_stopped = || engine.has_stopped() || cluster.has_log_failed() || cluster.needs_salvage();
        // If a disk fails repeatedly, the node must still serve queries in between.
        while !has_stopped() || self.started.elapsed() < STEADY_AFTER {
            tokio::time::sleep(DISK_PROBE_MIN).await;
        }
        self.wait_for_disk().await;
    }

    async fn accepts_writes(&self) -> bool {
        let data = self.data.clone();
        matches!(tokio::task::spawn_blocking(move || data.probe()).await, Ok(Ok(())))
    }

    /// Waits until several consecutive durable writes succeed.
    async fn wait_for_disk(&self) {
        let (mut pause, mut good) = (DISK_PROBE_MIN, 0);
        while good < DISK_PROBES {
            tokio::time::sleep(pause).await;
            if self.accepts_writes().await {
                (pause, good) = (DISK_PROBE_MIN, good + 1);
            } else {
                (pause, good) = ((pause * 2).min(DISK_PROBE_MAX), 0);
            }
        }
        tracing::warn!("the disk accepts writes; restarting this node to reopen its storage");
    }

    /// Waits until the node's cluster tasks fail, and returns the reason.
    pub(super) async fn failed(&self, running: &mut ClusterTasks) -> anyhow::Error {
        let error = running.failed().await;
        self.handle_disk_failure(error).await
    }

    /// Returns the error that ends the node. If the disk is the cause, this waits until the disk works and asks
    /// for a restart instead: a disk may fail again during the restart that followed its recovery.
    pub(super) async fn handle_disk_failure(&self, error: anyhow::Error) -> anyhow::Error {
        // A restart does not help against a bad sector of a disk that works otherwise.
        if !is_disk_failure(&error) || error.is::<NeedsSalvage>() && self.accepts_writes().await {
            return error;
        }
        let error = format!("{error:#}");
        tracing::error!(
            error,
            "the disk failed; this node restarts once the disk accepts writes again (err-saturn-disk-failed)"
        );
        self.lifecycle.send_if_modified(|phase| {
            // A serving node keeps serving queries.
            let is_waiting = !matches!(phase, Lifecycle::Serving(_) | Lifecycle::Stopping(_));
            if is_waiting {
                *phase = Lifecycle::Opening(format!("the disk failed: {error}"));
            }
            is_waiting
        });
        self.wait_for_disk().await;
        RestartRequired.into()
    }
}
