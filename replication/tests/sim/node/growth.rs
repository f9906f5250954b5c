//! Simulated growth of the number of shards. Like `cluster/src/shards/growth.rs`, the leader of the member list
//! announces a pending generation to each shard, and then starts it. The start is immediate instead of at midnight.

use std::collections::BTreeSet;

use saturn_model::ShardId;
use saturn_ring::{MemberChange, NodeId, Placement, RecordStep, ShardRecord};

use crate::coverage::Mark;
use crate::injected_bugs::Bug;
use crate::node::mover::FencePurpose;
use crate::node::raft::AfterProposal;
use crate::world::{Event, World, index_of};

impl World {
    /// The operator doubles the number of shards, through any node.
    pub(crate) fn add_shards(&mut self) {
        let shards = 2 * self.raft.shard_count();
        if self.healed || shards > self.params.shards_max {
            return;
        }
        let delay = self.random.nemesis.range(1, 2 * self.params.change_every);
        self.schedule(delay, Event::AddShards);
        let Some(node) = self.any_node() else { return };
        let Ok(generation) = self.nodes[node].placement.load().plan_generation(shards) else { return };
        // No shard may have two lost disks.
        let has_lost_disk = generation.nodes.iter().any(|(id, _)| self.nodes[index_of(id)].lost);
        if !has_lost_disk && self.decide_members(MemberChange::AddShards(generation)).is_ok() {
            self.cover(Mark::ShardsAdded);
            let added = (self.raft.shard_count()..shards).map(ShardId);
            let records = Vec::from_iter(
                added.filter_map(|shard| self.cluster.tenants.generations.first_record(shard)),
            );
            self.raft.bootstrap(&records);
        }
    }

    /// Advances the pending generation. Returns whether the node now waits for proposals.
    pub(crate) fn announce_shards(&mut self, node: usize, placement: &Placement) -> bool {
        let Some(pending) = placement.tenants.generations.pending() else { return false };
        let records = (0..).map(ShardId).zip(&placement.shards);
        let is_open =
            |(shard, _): &(ShardId, _)| self.nodes[node].announced.get(shard) < Some(&pending.version);
        let open: Vec<(ShardId, &ShardRecord)> = records.filter(is_open).collect();
        if open.is_empty() || self.bug == Some(Bug::UnannouncedShards) {
            let start = MemberChange::StartShards { shards: pending.shards, from_ms: self.clock_ms(node) };
            self.decide_members(start).expect("always allowed");
            self.cover(Mark::ShardsStarted);
            return false;
        }
        // Moves get their turn too, because they run concurrently on a real node.
        if self.random.node.percent(30) {
            return false;
        }
        for (shard, record) in open {
            if record.members_version_min >= pending.version {
                self.fence_nodes(node, shard, record.clone(), FencePurpose::Announce);
                continue;
            }
            let (step, next) = (
                RecordStep::RequireMembers { version: pending.version },
                record.require_members(pending.version),
            );
            self.nodes[node].rebalancing += 1;
            self.propose(node, shard, record.epoch, step, AfterProposal::Rebalance { shard, next });
        }
        self.nodes[node].rebalancing > 0
    }

    pub(crate) fn announced(
        &mut self,
        node: usize,
        shard: ShardId,
        record: &ShardRecord,
        known: &BTreeSet<NodeId>,
    ) {
        if record.is_in_force(known) {
            let announced = self.nodes[node].announced.entry(shard).or_default();
            *announced = record.members_version_min.max(*announced);
        }
    }
}
