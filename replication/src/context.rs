//! The coordinator's settings, and the state that its write and read paths share.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use saturn_model::{ShardId, TenantId};
use saturn_ring::{NodeId, ShardRecord, TenantConfigs};
use smart_default::SmartDefault;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::metrics::Metrics;
use crate::reads::agreements::Agreements;
use crate::reads::hedging::ReadLatency;
use crate::reads::progress::Reach;
use crate::tenants::{Tenant, TenantCache};
use crate::write::groups::WriteGroups;
use crate::{Adoption, Peers, PlacementHandle};

/// Timeouts and limits of the coordinator.
#[derive(Clone, Debug, SmartDefault)]
pub struct CoordinatorSettings {
    /// How long a write may wait for its quorum.
    #[default(Duration::from_secs(9))]
    pub write_timeout: Duration,
    /// How long a write waits, after its quorum, for replicas that are too busy to serve their own clients.
    /// This backpressure keeps the clients of faster nodes from writing more than these replicas can follow.
    #[default(Duration::from_secs(1))]
    pub backpressure_timeout: Duration,
    /// How long replicas outside the quorum may take after the write was acknowledged.
    #[default(Duration::from_secs(2))]
    pub background_timeout: Duration,
    /// Maximum number of bytes in flight to one replica for writes that are already acknowledged.
    #[default(64 << 20)]
    pub background_bytes_max: usize,
    /// How long a read may wait for its quorums.
    #[default(Duration::from_secs(30))]
    pub read_timeout: Duration,
    /// Maximum delay before a read is hedged to more replicas. The normal delay is twice the recent replica
    /// latency.
    #[default(Duration::from_secs(1))]
    pub hedge_delay: Duration,
    /// How long a replica may take to delete.
    #[default(Duration::from_secs(60))]
    pub delete_timeout: Duration,
    /// The tenant settings to use until the cluster has initialised its own.
    pub tenants: Arc<TenantConfigs>,
}

/// State shared by the write and read paths.
pub(crate) struct CoordinatorContext<P> {
    pub(crate) peers: Arc<P>,
    pub(crate) me: NodeId,
    pub(crate) placement: Arc<PlacementHandle>,
    pub(crate) settings: CoordinatorSettings,
    pub(crate) metrics: Metrics,
    pub(crate) read_latency: ReadLatency,
    pub(crate) agreements: Agreements,
    pub(crate) tenants: TenantCache,
    pub(crate) write_groups: WriteGroups,
    pub(crate) background: Mutex<HashMap<NodeId, Arc<Semaphore>>>,
    /// Number of batches per node that were sent to it and not stored.
    pub(crate) missed: Mutex<HashMap<NodeId, u64>>,
}

impl<P: Peers> CoordinatorContext<P> {
    pub(crate) fn reach(&self, node: &NodeId) -> Reach {
        match Reach::of(self.peers.is_alive(node)) {
            Reach::Alive if self.peers.is_in_same_zone(node) && !self.peers.is_overloaded(node) => {
                Reach::Near
            }
            other => other,
        }
    }

    /// A tenant's settings, and the version of the member list that they come from.
    pub(crate) fn tenant(&self, id: &TenantId) -> (Arc<Tenant>, u64) {
        let placement = self.placement.load();
        (self.tenants.get(&placement, id), placement.version)
    }

    /// Records that `node` did not store a batch.
    pub(crate) fn count_missed(&self, node: &NodeId) {
        *self.missed.lock().entry(node.clone()).or_default() += 1;
    }

    /// Adopts a newer record that a replica has sent. This runs in a blocking thread, because the record is
    /// written to disk.
    pub(crate) async fn adopt(&self, shard: ShardId, record: ShardRecord) -> Result<Adoption, String> {
        let placement = Arc::clone(&self.placement);
        let adopted = tokio::task::spawn_blocking(move || placement.adopt(shard, record)).await;
        match adopted {
            Ok(Ok(adoption)) => {
                tracing::info!(%shard, ?adoption, "a replica holds a newer record of a shard");
                Ok(adoption)
            }
            Ok(Err(error)) => Err(format!("cannot adopt the replica's newer record: {error}")),
            Err(error) => Err(format!("cannot adopt the replica's newer record: {error}")),
        }
    }

    /// Reserves `bytes` in flight to `node` for an acknowledged write, if the budget allows it.
    pub(crate) fn background_permit(&self, node: &NodeId, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let room_kib = (self.settings.background_bytes_max / 1024).min(Semaphore::MAX_PERMITS);
        let wanted_kib = u32::try_from(bytes.div_ceil(1024)).ok()?;
        let mut rooms = self.background.lock();
        let room = rooms.entry(node.clone()).or_insert_with(|| Arc::new(Semaphore::new(room_kib)));
        Arc::clone(room).try_acquire_many_owned(wanted_kib).ok()
    }
}
