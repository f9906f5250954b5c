//! Balances rule evaluation across nodes.
//!
//! The leader of a shard's Raft group evaluates the rules in that shard, so a node that stays up while the
//! others restart ends up with all rules. If they use most of its evaluation capacity, it hands some shards
//! over to other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_cluster::{Cluster, Intervals, NodeState, encode_json, tasks};
use saturn_model::ShardId;
use saturn_ring::NodeId;

use super::leader::ShardLeader;
use super::rpc::{AlertingRequest, SERVICE};
use crate::leader::LedShards;
use crate::metrics::AlertingMetrics;

/// The share of its evaluation capacity above which a node hands shards over.
const BUSY_MAX: f64 = 0.7;
/// If no other node has become the leader after this time, this node resumes the work.
const HANDOVER_GRACE: Duration = Duration::from_secs(10);

/// The rule load of this node.
pub(crate) struct Balancer {
    state: NodeState,
    led_shards: Arc<LedShards>,
    metrics: Arc<AlertingMetrics>,
    /// The number of groups that may be evaluated concurrently.
    concurrency: usize,
    /// The share of the evaluation capacity that was used in the last interval.
    busy: Mutex<f64>,
}

impl Balancer {
    pub(crate) fn new(
        state: NodeState,
        led_shards: Arc<LedShards>,
        metrics: Arc<AlertingMetrics>,
        concurrency: usize,
    ) -> Self {
        Self { state, led_shards, metrics, concurrency, busy: Mutex::default() }
    }

    pub(crate) fn busy(&self) -> f64 {
        *self.busy.lock()
    }
}

/// A shard that can be handed over.
struct ShardLoad {
    shard: ShardId,
    /// Its share of the evaluation capacity.
    busy: f64,
    /// The nodes that could lead it.
    others: Vec<NodeId>,
}

impl Balancer {
    /// Measures the load and hands shards over. Never returns.
    pub(crate) async fn run(&self) {
        loop {
            let began = Instant::now();
            tokio::time::sleep(Intervals::get().rule_balancing).await;
            let time = began.elapsed().as_secs_f64() * self.concurrency as f64;
            let worked: Vec<(Arc<ShardLeader>, f64)> = self
                .led_shards
                .all()
                .into_iter()
                .map(|leader| (Arc::clone(&leader), leader.take_busy_seconds() / time))
                .collect();
            let busy = worked.iter().map(|(_, share)| share).sum();
            *self.busy.lock() = busy;
            self.metrics.set_busy(busy);
            if busy > BUSY_MAX
                && let Ok(serving) = self.state.serving()
            {
                self.hand_over(&serving.cluster, busy, worked).await;
            }
        }
    }

    async fn hand_over(&self, cluster: &Cluster, busy: f64, worked: Vec<(Arc<ShardLeader>, f64)>) {
        let Ok(responses) = cluster.call_members_json::<f64>(SERVICE, &AlertingRequest::Busy).await else {
            return;
        };
        let loads = responses.into_iter().filter_map(|(node, load)| Some((node, load.ok()?)));
        let leaders: BTreeMap<ShardId, Arc<ShardLeader>> =
            worked.iter().map(|(leader, _)| (leader.shard(), Arc::clone(leader))).collect();
        // A stalled receiver would hold up the handover of a tenant store.
        let movable = worked.iter().filter(|(leader, _)| leader.has_no_tenant_store());
        let shards = movable.map(|(leader, busy)| {
            let shard = leader.shard();
            ShardLoad { shard, busy: *busy, others: cluster.followers(shard) }
        });
        for (shard, node) in plan(busy, shards.collect(), loads.collect()) {
            tracing::info!(
                %shard, %node,
                "rule evaluation uses {:.0}% of this node's capacity; moving a shard's rules to another node",
                busy * 100.0
            );
            // This can take long if many rules are waiting to be evaluated.
            leaders[&shard].finish_work().await;
            let store = Arc::clone(&leaders[&shard].store);
            let request = encode_json(&AlertingRequest::Lead(shard.0));
            if let Err(error) = cluster.call_member(SERVICE, node, request).await {
                tracing::info!(%shard, %error, "cannot move the rules of a shard to another node");
                store.mark_stale();
            }
            tasks::spawn("shard leadership transfer", async move {
                tokio::time::sleep(HANDOVER_GRACE).await;
                store.mark_stale();
            });
        }
    }
}

/// Chooses the shards to hand over, busiest first, and their new leaders. No node gets more load than this
/// one keeps.
fn plan(
    mut busy: f64,
    mut shards: Vec<ShardLoad>,
    mut loads: BTreeMap<NodeId, f64>,
) -> Vec<(ShardId, NodeId)> {
    shards.sort_by(|a, b| b.busy.total_cmp(&a.busy));
    let mut handed_over = Vec::new();
    for shard in shards {
        if busy <= BUSY_MAX {
            break;
        }
        let others = loads.iter_mut().filter(|(node, _)| shard.others.contains(node));
        let Some((node, load)) = others.min_by(|(_, a), (_, b)| a.total_cmp(b)) else { continue };
        if *load + shard.busy < busy - shard.busy {
            (*load, busy) = (*load + shard.busy, busy - shard.busy);
            handed_over.push((shard.shard, node.clone()));
        }
    }
    handed_over
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> NodeId {
        NodeId::new(name).expect("valid")
    }

    /// The shards that a node with all shards hands over to `b` and `c`.
    fn handed_over(shares: &[f64], b: f64, c: f64) -> Vec<(u16, String)> {
        let shards = (0..).zip(shares).map(|(shard, busy)| ShardLoad {
            shard: ShardId(shard),
            busy: *busy,
            others: vec![node("b"), node("c")],
        });
        let plan = plan(shares.iter().sum(), shards.collect(), [(node("b"), b), (node("c"), c)].into());
        plan.into_iter().map(|(shard, node)| (shard.0, node.to_string())).collect()
    }

    #[test]
    fn a_busy_node_hands_over_what_others_have_capacity_for() {
        assert_eq!(handed_over(&[0.3, 0.3], 0.0, 0.0), []);
        assert_eq!(
            handed_over(&[0.2, 0.5, 0.2], 0.3, 0.1),
            [(0, "c".to_owned())],
            "the largest would only move the problem"
        );
        let some = handed_over(&[0.25, 0.25, 0.25, 0.25], 0.0, 0.1);
        assert_eq!(some, [(0, "b".to_owned()), (1, "c".to_owned())]);
        assert_eq!(handed_over(&[0.5, 0.5], 0.9, 0.8), [], "all are busy");
    }
}
