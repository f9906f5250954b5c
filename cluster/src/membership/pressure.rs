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
const HELD_UP_AFTER: Duration = Duration::from_millis(200);
/// How long a peer's report of overload stays valid.
const HEARD_FOR: Duration = Duration::from_secs(10);

/// This node's client writes in progress, and the peers' reports of overload.
#[derive(Debug, Default)]
pub(crate) struct Pressure {
    next: AtomicU64,
    /// The start times of the writes in progress, oldest first.
    writes: Mutex<BTreeMap<u64, Instant>>,
    /// When each node last reported that its clients wait.
    others: Mutex<HashMap<NodeId, Instant>>,
}

/// Marks a client's write as in progress until it is dropped.
#[derive(Debug)]
pub struct ClientWrite<'a> {
    pressure: &'a Pressure,
    number: u64,
}

impl Drop for ClientWrite<'_> {
    fn drop(&mut self) {
        self.pressure.writes.lock().remove(&self.number);
    }
}

impl Pressure {
    /// Registers the start of a client's write.
    pub(crate) fn begin(&self) -> ClientWrite<'_> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.writes.lock().insert(number, Instant::now());
        ClientWrite { pressure: self, number }
    }

    /// Whether clients of this node wait too long.
    pub(crate) fn is_held_up(&self) -> bool {
        self.writes.lock().first_key_value().is_some_and(|(_, began)| began.elapsed() >= HELD_UP_AFTER)
    }

    /// Records a peer's report of whether it is overloaded.
    pub(crate) fn hear(&self, node: &NodeId, is_held_up: bool) {
        if is_held_up {
            self.others.lock().insert(node.clone(), Instant::now());
        }
    }

    /// Returns whether a peer has recently reported overload.
    pub(crate) fn is_other_held_up(&self, node: &NodeId) -> bool {
        self.others.lock().get(node).is_some_and(|heard| heard.elapsed() < HEARD_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_write_counts() {
        let pressure = Pressure::default();
        let (old, new) = (pressure.begin(), pressure.begin());
        assert!(!pressure.is_held_up());
        pressure.writes.lock().insert(old.number, Instant::now() - HELD_UP_AFTER);
        assert!(pressure.is_held_up());
        drop(old);
        assert!(!pressure.is_held_up());
        drop(new);
        assert!(pressure.writes.lock().is_empty());
    }

    #[test]
    fn what_others_said_counts_for_a_while() {
        let (pressure, node) = (Pressure::default(), NodeId::new("other").expect("valid"));
        pressure.hear(&node, false);
        assert!(!pressure.is_other_held_up(&node));
        pressure.hear(&node, true);
        pressure.hear(&node, false);
        assert!(pressure.is_other_held_up(&node));
        pressure.others.lock().insert(node.clone(), Instant::now() - HEARD_FOR);
        assert!(!pressure.is_other_held_up(&node));
    }
}
