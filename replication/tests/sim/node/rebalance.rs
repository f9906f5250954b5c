//! The simulated rebalancer. Like `cluster/src/shards/rebalance.rs`, the leader of the member list begins
//! moves, aborts them, and finishes them without their target. Two nodes may both consider themselves the
//! leader.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use saturn_model::ShardId;
use saturn_ring::{
    MemberChange, MemberError, NodeId, Placement, PlannedMove, RebalanceAction, RecordStep, ShardRecord,
};

use crate::coverage::Mark;
use crate::node::Timer;
use crate::node::mover::FencePurpose;
use crate::node::raft::AfterProposal;
use crate::world::{MS, World};

/// Cache of desired placements and plans, which are the most expensive part of a run.
#[derive(Default)]
pub(crate) struct PlanCache {
    /// By the version of the member list.
    desired: BTreeMap<u64, Option<Rc<Placement>>>,
    /// The last plan, with the fingerprint of its placement.
    last: Option<(u64, Rc<[PlannedMove]>)>,
}

impl PlanCache {
    /// Returns the desired placement for a placement's member list, and the moves towards it.
    pub(crate) fn get(&mut self, placement: &Placement) -> (Option<Rc<Placement>>, Rc<[PlannedMove]>) {
        let make = || placement.desired().ok().map(Rc::new);
        let desired = self.desired.entry(placement.version).or_insert_with(make).clone();
        let fingerprint = placement.fingerprint();
        if self.last.as_ref().is_none_or(|(known, _)| *known != fingerprint) {
            let plan = desired.as_ref().map(|desired| placement.plan_towards(desired)).unwrap_or_default();
            self.last = Some((fingerprint, plan.into()));
        }
        let plan = self.last.as_ref().map(|(_, plan)| Rc::clone(plan)).unwrap_or_default();
        (desired, plan)
    }
}

impl World {
    /// Chooses the leader of the member list: a metadata voter that reaches a majority of the voters.
    fn lead_cluster(&mut self) {
        let members: Vec<usize> =
            Placement::metadata_voters(&self.cluster.members).iter().map(crate::world::index_of).collect();
        let leads = |world: &Self, node: usize| world.has_majority(node, &members);
        let now = self.raft.cluster_leaders.first().copied();
        if now.is_none_or(|node| !leads(self, node)) {
            let candidates: Vec<usize> = members.iter().copied().filter(|node| leads(self, *node)).collect();
            self.raft.cluster_leaders = self.random.raft.pick(&candidates).copied().into_iter().collect();
        }
    }

    pub(crate) fn rebalance(&mut self, node: usize) {
        self.lead_cluster();
        if !self.raft.cluster_leaders.contains(&node) || self.nodes[node].rebalancing > 0 {
            return;
        }
        if self.raft.cluster_leaders.len() > 1 {
            self.cover(Mark::TwoRebalancers);
        }
        let placement = self.nodes[node].placement.load();
        if self.announce_shards(node, &placement) {
            return;
        }
        let (desired, plan) = self.plans.get(&placement);
        let Some(desired) = desired else { return };
        let mut steps = placement.resolve_stuck_moves(&desired, |target| self.sees_gone(node, target));
        if !self.cluster.is_paused {
            steps.extend(placement.shards_to_resize());
            steps.extend(placement.moves_to_begin(&plan, |other| self.sees_alive(node, other)));
        }
        self.nodes[node].rebalancing = steps.len();
        for (shard, next) in steps {
            let record = placement.shards[usize::from(shard.0)].clone();
            let step = match next {
                RebalanceAction::Begin { slot, to } => RecordStep::Begin { slot, to },
                RebalanceAction::Abort => RecordStep::Abort,
                RebalanceAction::Resize(slots) => RecordStep::Resize { slots },
                RebalanceAction::Finish => {
                    self.fence_nodes(node, shard, record, FencePurpose::FinishWithout);
                    continue;
                }
            };
            match record.apply_step(&step) {
                Ok(next) => {
                    self.propose(node, shard, record.epoch, step, AfterProposal::Rebalance { shard, next })
                }
                Err(_) => self.nodes[node].rebalancing -= 1,
            }
        }
    }

    /// Finishes a move without its target, after the shard's nodes were fenced.
    pub(crate) fn finish_without(
        &mut self,
        node: usize,
        shard: ShardId,
        record: &ShardRecord,
        fenced: BTreeSet<NodeId>,
    ) {
        match record.finish(&fenced) {
            Ok(next) => {
                self.cover(Mark::FinishedWithoutItsTarget);
                let after = AfterProposal::Rebalance { shard, next };
                self.propose(node, shard, record.epoch, RecordStep::Finish { fenced }, after);
            }
            Err(_) => self.nodes[node].rebalancing -= 1,
        }
    }

    /// Commits a change of the member list, and schedules its delivery to the nodes.
    pub(crate) fn decide_members(&mut self, change: MemberChange) -> Result<(), MemberError> {
        let at_ms = (self.now / MS) as i64;
        self.trace_message(|| format!("members: {change:?}"));
        self.cluster.apply(saturn_ring::ClusterCommand { at_ms, change })?;
        let (version, members) = (self.cluster.version, self.cluster.members.clone());
        self.trace_action(0, "changes members", version, members.len() as u64);
        for node in 0..self.nodes.len() {
            // Raft guarantees that the change arrives once the network has healed.
            if self.healed || self.random.raft.percent(70) {
                let list = saturn_replication::MemberList {
                    replication_factor: self.cluster.replication_factor,
                    version,
                    members: members.clone(),
                    tenants: std::sync::Arc::clone(&self.cluster.tenants),
                    keys: std::sync::Arc::clone(&self.cluster.keys),
                    settings_log: self.cluster.settings_log.clone(),
                };
                self.deliver_decision(node, Timer::Members(list));
            }
        }
        Ok(())
    }
}
