//! Balances rule evaluation across nodes.
//!
//! The leader of a shard's Raft group evaluates the rules in that shard, so a node that stays up while the
//! others restart ends up with all rules. If they use most of its evaluation capacity, it hands some shards
//! over to other nodes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_cluster::Intervals;
use saturn_cluster::{Cluster, tasks};
use saturn_model::ShardId;
use saturn_ring::NodeId;

use super::Alerting;
use super::owner::Owner;
use super::questions::Ask;

/// The share of its evaluation capacity above which a node hands shards over.
const BUSY_MAX: f64 = 0.7;
/// Voters reject candidates for 2 seconds after they last heard from their leader.
const SILENCE: Duration = Duration::from_millis(2500);
/// How long this node does not take back a shard that it handed over.
const LEFT_FOR: Duration = Duration::from_secs(10);

/// The rule load of this node, and its recent handovers.
#[derive(Debug, Default)]
pub(super) struct Balance {
    /// The share of the evaluation capacity that was used in the last interval.
    busy: Mutex<f64>,
    passed_on: Mutex<HashMap<ShardId, Instant>>,
}

impl Balance {
    pub(super) fn busy(&self) -> f64 {
        *self.busy.lock()
    }

    /// Whether this node recently handed the shard over.
    pub(super) fn is_left(&self, shard: ShardId) -> bool {
        self.passed_on.lock().get(&shard).is_some_and(|since| since.elapsed() < LEFT_FOR)
    }
}

/// A shard that can be handed over.
struct Load {
    shard: ShardId,
    /// Its share of the evaluation capacity.
    busy: f64,
    /// The nodes that could lead it.
    others: Vec<NodeId>,
}

impl Alerting {
    /// Measures the load and hands shards over. Never returns.
    pub(super) async fn balance(&self) {
        loop {
            let began = Instant::now();
            tokio::time::sleep(Intervals::get().rule_balancing).await;
            let time = began.elapsed().as_secs_f64() * self.settings.evaluations as f64;
            let worked: Vec<(Arc<Owner>, f64)> = self
                .owned
                .all()
                .into_iter()
                .map(|owner| (Arc::clone(&owner), owner.take_worked() / time))
                .collect();
            let busy = worked.iter().map(|(_, share)| share).sum();
            *self.balance.busy.lock() = busy;
            self.metrics.is_busy(busy);
            if busy > BUSY_MAX
                && let Ok(serving) = self.now.serving()
            {
                self.pass_some_on(&serving.cluster, busy, worked).await;
            }
        }
    }

    async fn pass_some_on(&self, cluster: &Cluster, busy: f64, worked: Vec<(Arc<Owner>, f64)>) {
        let Ok(answers) = cluster.ask_members(Ask::Busy.json()).await else { return };
        let loads = answers.into_iter().filter_map(|(node, answer)| {
            let load: f64 = serde_json::from_slice(&answer.ok()?).ok()?;
            Some((node, load))
        });
        let owners: BTreeMap<ShardId, Arc<Owner>> =
            worked.iter().map(|(owner, _)| (owner.shard(), Arc::clone(owner))).collect();
        // Notifications in flight are sent twice when a tenant store moves.
        let movable = worked.iter().filter(|(owner, _)| owner.has_no_desk());
        let shards = movable.map(|(owner, busy)| {
            let shard = owner.shard();
            Load { shard, busy: *busy, others: cluster.followers(shard) }
        });
        for (shard, node) in plan(busy, shards.collect(), loads.collect()) {
            tracing::info!(%shard, %node, "the rules of this node take {:.0} % of its time for rules: another node \
                takes over those in a shard", busy * 100.0);
            // This can take long if many rules are waiting to be evaluated.
            owners[&shard].end_between_slots().await;
            self.balance.passed_on.lock().insert(shard, Instant::now());
            self.owned.leave(shard);
            if let Err(error) = cluster.ask_member(node, Ask::Lead(shard.0).json()).await {
                tracing::info!(%shard, %error, "cannot pass on the rules in a shard");
                self.balance.passed_on.lock().remove(&shard);
            }
        }
    }

    /// Takes over a shard that another node hands over.
    pub(super) fn lead(&self, shard: ShardId) -> Result<(), String> {
        let cluster = self.now.cluster().map_err(|error| error.to_string())?;
        tasks::spawn("take-over of a shard's Raft group", async move {
            tokio::time::sleep(SILENCE).await;
            cluster.stand_for_election(shard).await;
        });
        Ok(())
    }
}

/// Chooses the shards to hand over, busiest first, and their new leaders. No node gets more load than this
/// one keeps.
fn plan(mut busy: f64, mut shards: Vec<Load>, mut loads: BTreeMap<NodeId, f64>) -> Vec<(ShardId, NodeId)> {
    shards.sort_by(|a, b| b.busy.total_cmp(&a.busy));
    let mut passed_on = Vec::new();
    for shard in shards {
        if busy <= BUSY_MAX {
            break;
        }
        let others = loads.iter_mut().filter(|(node, _)| shard.others.contains(node));
        let Some((node, load)) = others.min_by(|(_, a), (_, b)| a.total_cmp(b)) else { continue };
        if *load + shard.busy < busy - shard.busy {
            (*load, busy) = (*load + shard.busy, busy - shard.busy);
            passed_on.push((shard.shard, node.clone()));
        }
    }
    passed_on
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> NodeId {
        NodeId::new(name).expect("valid")
    }

    /// The shards that a node with all shards hands over to `b` and `c`.
    fn passed_on(shares: &[f64], b: f64, c: f64) -> Vec<(u16, String)> {
        let shards = (0..).zip(shares).map(|(shard, busy)| Load {
            shard: ShardId(shard),
            busy: *busy,
            others: vec![node("b"), node("c")],
        });
        let plan = plan(shares.iter().sum(), shards.collect(), [(node("b"), b), (node("c"), c)].into());
        plan.into_iter().map(|(shard, node)| (shard.0, node.to_string())).collect()
    }

    #[test]
    fn a_busy_node_passes_on_what_others_have_time_for() {
        assert_eq!(passed_on(&[0.3, 0.3], 0.0, 0.0), []);
        assert_eq!(
            passed_on(&[0.2, 0.5, 0.2], 0.3, 0.1),
            [(0, "c".to_owned())],
            "the largest would only move the problem"
        );
        let some = passed_on(&[0.25, 0.25, 0.25, 0.25], 0.0, 0.1);
        assert_eq!(some, [(0, "b".to_owned()), (1, "c".to_owned())]);
        assert_eq!(passed_on(&[0.5, 0.5], 0.9, 0.8), [], "all are busy");
    }
}
