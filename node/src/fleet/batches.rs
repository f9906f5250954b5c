//! Batches of heartbeats for a partitioned inventory. A call between nodes costs more than the heartbeat itself,
//! so a node sends at most one call per [`BATCH_INTERVAL`] to each other node.
//!
//! The receiver answers only the heartbeats that it can handle without waiting. The sender repeats the others one
//! by one, so a slow or unavailable partition does not delay the rest of a batch.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use saturn_cluster::Cluster;
use saturn_formats::fleet::Heartbeat;
use saturn_model::{ShardId, TenantId};
use saturn_ring::NodeId;
use serde_json::value::RawValue;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::inventory::InventoryError;
use super::wire::{SERVICE, decode_response, encode_request};

const BATCH_INTERVAL: Duration = Duration::from_millis(20);
const BATCH_TIMEOUT: Duration = Duration::from_secs(2);
/// With this many heartbeats of the largest size, a batch has 2 MiB.
const HEARTBEATS_MAX: usize = 256;

/// Heartbeats with the shards of their partitions.
pub(super) type Batch = Vec<(u16, Heartbeat)>;
type Response = Result<Box<RawValue>, InventoryError>;

/// The heartbeats that wait for the next call to a node.
#[derive(Default)]
struct Queue {
    batch: Batch,
    senders: Vec<oneshot::Sender<Response>>,
    sent_at: Option<Instant>,
}

type SharedQueue = Arc<Mutex<Queue>>;

/// The queues of this node, by tenant and receiver.
#[derive(Default)]
pub(super) struct Batches(Mutex<HashMap<(TenantId, NodeId), SharedQueue>>);

impl Batches {
    /// Removes the queues that are not in use.
    pub(super) fn remove_idle(&self) {
        self.0.lock().retain(|_, queue| Arc::strong_count(queue) > 1);
    }

    /// Sends a heartbeat to the leader of `shard`. Returns `None` if it must be sent on its own.
    pub(super) async fn send(
        &self,
        cluster: Cluster,
        tenant: &TenantId,
        shard: ShardId,
        heartbeat: Heartbeat,
    ) -> Option<Response> {
        let leader = cluster.known_leader(shard)?;
        let queue = Arc::clone(self.0.lock().entry((tenant.clone(), leader.clone())).or_default());
        let (sender, receiver) = oneshot::channel();
        let (is_first, sent_at) = {
            let mut queue = queue.lock();
            if queue.batch.len() >= HEARTBEATS_MAX {
                return None;
            }
            queue.batch.push((shard.0, heartbeat));
            queue.senders.push(sender);
            (queue.batch.len() == 1, queue.sent_at)
        };
        if is_first {
            let tenant = tenant.clone();
            // A task of its own sends the batch, because the first agent may disconnect.
            tokio::spawn(async move {
                if let Some(sent_at) = sent_at {
                    tokio::time::sleep_until(sent_at + BATCH_INTERVAL).await;
                }
                let next = Queue { sent_at: Some(Instant::now()), ..Queue::default() };
                let Queue { batch, senders, .. } = std::mem::replace(&mut *queue.lock(), next);
                let request = encode_request(&tenant, &batch)?;
                let response = cluster.call_member_within(SERVICE, leader, request, BATCH_TIMEOUT).await?;
                let responses: Vec<Option<Response>> = decode_response(&response)?;
                for (sender, response) in senders.into_iter().zip(responses) {
                    if let Some(response) = response {
                        _ = sender.send(response);
                    }
                }
                anyhow::Ok(())
            });
        }
        receiver.await.ok()
    }
}
