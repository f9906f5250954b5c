//! Remembers in which time range another replica had the same samples as this node.
//!
//! Each replica knows from which timestamp on its samples have changed since a position. Before both timestamps, an
//! agreement still holds, so a read needs no checksums.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use saturn_model::{Selection, ShardId};
use saturn_ring::{Epoch, NodeId};
use tokio::time::Instant;

use crate::{CompareBasis, ReplicaPosition};

/// Sums are compared at least this often.
const AGE_MAX: Duration = Duration::from_secs(60);
/// An agreement that leaves the newest samples of a read open is used up to this age. After it, sums confirm more.
const PARTIAL_AGE_MAX: Duration = Duration::from_secs(1);
/// The longest time range that it may leave open.
const OPEN_MS_MAX: i64 = 60_000;

/// The result of a comparison of sums. These cover all tenants.
pub(super) struct Agreement {
    pub(super) at: Instant,
    pub(super) shards: Vec<(ShardId, Epoch)>,
    /// The timestamps at which both replicas had the same samples.
    pub(super) times: Range<i64>,
    /// The positions of the replicas before they took their sums.
    pub(super) own_position: ReplicaPosition,
    pub(super) partner_position: ReplicaPosition,
}

impl Agreement {
    /// The basis for a read, if the agreement covers enough of it. This node's samples have changed from `changed_ms` on.
    pub(super) fn basis(&self, selection: &Selection, changed_ms: i64) -> Option<CompareBasis> {
        let before_ms = self.times.end.min(changed_ms);
        let open_ms = selection.end.0.saturating_sub(before_ms);
        let is_enough = open_ms < 0 || open_ms <= OPEN_MS_MAX && self.at.elapsed() <= PARTIAL_AGE_MAX;
        (is_enough && self.times.start <= selection.start.0)
            .then_some(CompareBasis::Agreement { before_ms, position: self.partner_position })
    }
}

/// The latest agreement with each replica.
#[derive(Default)]
pub(crate) struct Agreements(Mutex<HashMap<NodeId, Arc<Agreement>>>);

impl Agreements {
    /// Returns the agreement with a replica, if it covers these shards.
    pub(super) fn get(&self, partner: &NodeId, shards: &[(ShardId, Epoch)]) -> Option<Arc<Agreement>> {
        let known = self.0.lock().get(partner).cloned()?;
        let mut agreed = known.shards.iter();
        let covers_all = shards.iter().all(|shard| agreed.any(|other| other == shard));
        (covers_all && known.at.elapsed() <= AGE_MAX).then_some(known)
    }

    pub(super) fn put(&self, partner: NodeId, agreement: Agreement) {
        if agreement.times.is_empty() {
            return;
        }
        let mut all = self.0.lock();
        all.retain(|_, known| known.at.elapsed() <= AGE_MAX);
        all.insert(partner, Arc::new(agreement));
    }
}
