//! Remembers in which time range another replica had the same samples as this node.
//!
//! Each replica knows from which timestamp on its samples have changed since a position. Before both timestamps, an
//! agreement still holds, so a read needs no checksums.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use saturn_model::{BoundedCache, Selection, ShardId};
use saturn_ring::{Epoch, NodeId};
use tokio::time::Instant;

use crate::{CompareBasis, CompareReply, ReplicaPosition};

/// Sums are compared at least this often.
const AGE_MAX: Duration = Duration::from_secs(60);
/// An agreement that leaves the newest samples of a read open is used up to this age. After it, sums confirm more.
const PARTIAL_AGE_MAX: Duration = Duration::from_secs(1);
/// The longest time range that it may leave open.
const OPEN_MS_MAX: i64 = 60_000;
const BYTES_MAX: usize = 1 << 20;

/// The result of a comparison of sums. These cover all tenants.
pub(super) struct Agreement {
    pub(super) at: Instant,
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

    /// The reply that the partner would have given at the time of the agreement, if that covers all of a read.
    pub(super) fn reply_to(&self, selection: &Selection) -> Option<CompareReply> {
        (self.times.start <= selection.start.0 && selection.end.0 < self.times.end).then(|| CompareReply {
            position: self.partner_position,
            from_ms: self.times.end,
            found: Vec::new(),
            undecided: Vec::new(),
        })
    }
}

/// A replica, and the shards whose sums were compared with it. Tenants with the same shards share an agreement.
type Key = (NodeId, Vec<(ShardId, Epoch)>);

/// The latest agreements.
pub(crate) struct Agreements(Mutex<BoundedCache<Key, Arc<Agreement>>>);

impl Default for Agreements {
    fn default() -> Self {
        Self(Mutex::new(BoundedCache::new(BYTES_MAX)))
    }
}

impl Agreements {
    pub(super) fn get(&self, partner: &NodeId, shards: &[(ShardId, Epoch)]) -> Option<Arc<Agreement>> {
        let key = (partner.clone(), shards.to_vec());
        self.0.lock().get(&key).filter(|known| known.at.elapsed() <= AGE_MAX).cloned()
    }

    pub(super) fn put(&self, partner: &NodeId, shards: &[(ShardId, Epoch)], agreement: Agreement) {
        if !agreement.times.is_empty() {
            let bytes = size_of_val(shards) + size_of::<(Key, Agreement)>();
            self.0.lock().insert((partner.clone(), shards.to_vec()), Arc::new(agreement), bytes);
        }
    }
}
