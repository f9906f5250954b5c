//! The rebalancer, which starts the moves that the member list requires, a few at a time, and resolves those
//! whose target does not come back. Only the leader of the member list runs it.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_model::ShardId;
use saturn_ring::{Liveness, NodeId, Placement, RebalanceAction, RecordStep, ShardRecord};

use crate::metadata::leader_client::LeaderClient;
use crate::metadata::raft::GroupId;
use crate::runtime::tasks;
use crate::shards::moves::fence;

/// Interval between rebalancing passes.
const REBALANCE_EVERY: Duration = Duration::from_millis(500);
/// How long the target of a move may be down before the move is aborted.
const GONE_AFTER: Duration = Duration::from_secs(30);

/// Runs for ever, but acts only while this node leads the member list. `started`: when this process started,
/// because gossip counts time from there.
pub(crate) async fn run(leader_client: LeaderClient, started: Instant) {
    let busy: Arc<Mutex<HashSet<ShardId>>> = Arc::default();
    let mut desired = DesiredPlacement::default();
    let mut ticks = tokio::time::interval(REBALANCE_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let is_leader = leader_client.groups.status(GroupId::CLUSTER).is_some_and(|status| status.is_leader);
        let is_paused = leader_client.groups.cluster_meta().is_none_or(|meta| meta.is_paused);
        if !is_leader {
            continue;
        }
        let placement = leader_client.placement.load();
        let Some(desired) = desired.get(&placement) else { continue };
        for (shard, next) in next_steps(&leader_client, &placement, desired, is_paused, started) {
            let record = placement.shards[usize::from(shard.0)].clone();
            // A shard whose group is slow to commit must not delay the others.
            if !busy.lock().insert(shard) {
                continue;
            }
            let (leader_client, busy) = (leader_client.clone(), Arc::clone(&busy));
            tasks::spawn("step of a shard move", async move {
                commit_action(&leader_client, shard, record, next).await;
                busy.lock().remove(&shard);
            });
        }
    }
}

/// Cache of the desired placement. It is recomputed only when the member list has changed, because that is
/// expensive.
#[derive(Default)]
struct DesiredPlacement {
    version: u64,
    placement: Option<Placement>,
}

impl DesiredPlacement {
    /// Returns the desired placement, or `None` if the member list has too few nodes.
    fn get(&mut self, placement: &Placement) -> Option<&Placement> {
        if self.version != placement.version {
            *self = Self { version: placement.version, placement: placement.desired().ok() };
        }
        self.placement.as_ref()
    }
}

/// The next steps of the current moves and, unless the operator has paused rebalancing, new moves.
fn next_steps(
    leader_client: &LeaderClient,
    placement: &Placement,
    desired: &Placement,
    is_paused: bool,
    started: Instant,
) -> Vec<(ShardId, RebalanceAction)> {
    let view = leader_client.groups.control().view();
    let view = view.borrow();
    let is_alive = |node: &NodeId| view.member(node).is_some_and(|state| state.liveness == Liveness::Alive);
    let is_gone = |node: &NodeId| {
        view.member(node).is_none_or(|state| {
            state.liveness == Liveness::Down && started.elapsed().saturating_sub(state.since) > GONE_AFTER
        })
    };
    let mut steps = placement.resolve_stuck_moves(desired, is_gone);
    if !is_paused {
        steps.extend(placement.shards_to_resize());
        steps.extend(placement.moves_to_begin(&placement.plan_towards(desired), is_alive));
    }
    steps
}

async fn commit_action(
    leader_client: &LeaderClient,
    shard: ShardId,
    record: ShardRecord,
    next: RebalanceAction,
) {
    let step = match next {
        RebalanceAction::Begin { slot, to } => RecordStep::Begin { slot, to },
        RebalanceAction::Abort => RecordStep::Abort,
        RebalanceAction::Resize(slots) => RecordStep::Resize { slots },
        RebalanceAction::Finish => RecordStep::Finish { fenced: fence(leader_client, shard, &record).await },
    };
    match leader_client.commit_step(shard, &record, step).await {
        Ok(next) => {
            // Both nodes of a move should learn of it at once.
            let control = leader_client.groups.control();
            let pushes = next.writers().map(|node| control.push_record(node, shard, &next));
            futures::future::join_all(pushes).await;
        }
        Err(error) => {
            let error = format!("{error:#}");
            tracing::debug!(%shard, error, "cannot commit a step of a shard move; retrying");
        }
    }
}
