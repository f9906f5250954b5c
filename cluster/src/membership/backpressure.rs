//! Backpressure between nodes: slows down the writes of other nodes if they keep this one from serving its
//! own clients.
//!
//! A write is acknowledged once a quorum has stored it, so two fast nodes could accept more than the third
//! one can follow. All these writes go to the third one as well, and leave it no time for its own clients. So
//! a node whose clients wait reports that in each of its responses to the others, and these wait for it
//! before they respond to their own clients.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_ring::NodeId;

/// A node is overloaded when a client's write has been in progress for this long.
const OVERLOADED_AFTER: Duration = Duration::from_millis(200);
/// How long a peer's report of overload stays valid.
const REPORT_TTL: Duration = Duration::from_secs(10);

/// This node's client writes in progress, and the peers' reports of overload.
#[derive(Debug, Default)]
pub(crate) struct Backpressure {
    next: AtomicU64,
    /// The start times of the writes in progress, oldest first.
    writes: Mutex<BTreeMap<u64, Instant>>,
    /// When each node last reported that its clients wait.
    others: Mutex<HashMap<NodeId, Instant>>,
}

/// Marks a client's write as in progress until it is dropped.
#[derive(Debug)]
pub struct ClientWriteGuard<'a> {
    backpressure: &'a Backpressure,
    number: u64,
}

impl Drop for ClientWriteGuard<'_> {
    fn drop(&mut self) {
        self.backpressure.writes.lock().remove(&self.number);
    }
}

impl Backpressure {
    /// Registers the start of a client's write.
    pub(crate) fn begin(&self) -> ClientWriteGuard<'_> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.writes.lock().insert(number, Instant::now());
        ClientWriteGuard { backpressure: self, number }
    }

    /// Whether clients of this node wait too long. One slow disk must not delay the writes of all nodes, so two waits do
    /// not count: any while the WAL is slow to sync, and the one for the placement to be stored while shards move.
    pub(crate) fn is_overloaded(&self, placement_idle_time: Duration, wal_sync_time: Duration) -> bool {
        let longest_wait = self.writes.lock().first_key_value().map(|(_, began)| began.elapsed());
        wal_sync_time < OVERLOADED_AFTER
            && longest_wait.is_some_and(|wait| wait.min(placement_idle_time) >= OVERLOADED_AFTER)
    }

    /// Records a peer's report of whether it is overloaded.
    pub(crate) fn observe(&self, node: &NodeId, is_overloaded: bool) {
        if is_overloaded {
            self.others.lock().insert(node.clone(), Instant::now());
        }
    }

    /// Returns whether a peer has recently reported overload.
    pub(crate) fn is_peer_overloaded(&self, node: &NodeId) -> bool {
        self.others.lock().get(node).is_some_and(|reported| reported.elapsed() < REPORT_TTL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_write_counts() {
        let backpressure = Backpressure::default();
        let (old, new) = (backpressure.begin(), backpressure.begin());
        assert!(!backpressure.is_overloaded(Duration::MAX, Duration::ZERO));
        backpressure.writes.lock().insert(old.number, Instant::now() - OVERLOADED_AFTER);
        assert!(backpressure.is_overloaded(Duration::MAX, Duration::ZERO));
        drop(old);
        assert!(!backpressure.is_overloaded(Duration::MAX, Duration::ZERO));
        drop(new);
        assert!(backpressure.writes.lock().is_empty());
    }

    #[test]
    fn waits_with_a_slow_disk_do_not_count() {
        let backpressure = Backpressure::default();
        let write = backpressure.begin();
        backpressure.writes.lock().insert(write.number, Instant::now() - 5 * OVERLOADED_AFTER);
        assert!(!backpressure.is_overloaded(OVERLOADED_AFTER / 2, Duration::ZERO));
        assert!(backpressure.is_overloaded(OVERLOADED_AFTER, OVERLOADED_AFTER / 2));
        assert!(!backpressure.is_overloaded(Duration::MAX, OVERLOADED_AFTER));
    }

    #[test]
    fn peer_reports_expire() {
        let (backpressure, node) = (Backpressure::default(), NodeId::new("other").expect("valid"));
        backpressure.observe(&node, false);
        assert!(!backpressure.is_peer_overloaded(&node));
        backpressure.observe(&node, true);
        backpressure.observe(&node, false);
        assert!(backpressure.is_peer_overloaded(&node));
        backpressure.others.lock().insert(node.clone(), Instant::now() - REPORT_TTL);
        assert!(!backpressure.is_peer_overloaded(&node));
    }
}
