//! Safety invariants of the simulated cluster, and liveness checks for after the faults have ended.

use std::collections::BTreeSet;
use std::sync::Arc;

use saturn_model::ShardId;
use saturn_ring::{ClusterId, Epoch, MoveStep, NodeId, Placement, RecordStep, ShardCommand, ShardRecord};
use uuid::Uuid;

use crate::bitset::BitSet;
use crate::injected_bugs::Bug;
use crate::world::{CONVERGE_BY, World, index_of};

/// Number of incomplete final reads after which the run fails.
const FINAL_READS_MAX: u32 = 20;

/// The verification reads after the cluster has converged.
#[derive(Default)]
pub(crate) struct FinalReads {
    open: BTreeSet<usize>,
    failed: u32,
    begun: bool,
}

impl World {
    /// Checks that no acknowledged write is lost or hidden: every quorum of the shard's readers, by the
    /// committed record, must have it on disk. A lost disk serves no reads.
    pub(crate) fn check_shard(&mut self, shard: ShardId) {
        let record = self.raft.record(shard);
        let index = usize::from(shard.0);
        let readers: Vec<usize> =
            record.readers().map(index_of).filter(|node| !self.nodes[*node].lost).collect();
        let acked = &self.clients.acked[index];
        let held = |node: usize| -> &BitSet { &self.nodes[node].durable[index] };
        let quorum = record.quorum();
        let quorums = (0..1_u32 << readers.len()).filter(|set| set.count_ones() as usize == quorum);
        let found = quorums.into_iter().find_map(|set| {
            let asked = readers.iter().zip(0..).filter(|(_, bit)| set & 1 << bit != 0);
            let asked: Vec<usize> = asked.map(|(node, _)| *node).collect();
            let copies: Vec<&BitSet> = asked.iter().map(|node| held(*node)).collect();
            Some((acked.first_missing_in(&copies)?, asked))
        });
        if let Some((sample, nodes)) = found {
            let record = record.clone();
            self.fail(format!(
                "sample {sample} of shard {shard} was acknowledged, and the nodes {nodes:?}, a quorum of its readers, \
                 do not have it: {record:?}"
            ));
        }
    }

    /// Checks that a node never acts under an older record than it did before.
    pub(crate) fn act_under(&mut self, node: usize, shard: ShardId, epoch: Epoch) {
        let acted = &mut self.nodes[node].acted[usize::from(shard.0)];
        let before = *acted;
        *acted = before.max(epoch);
        if epoch < before {
            self.fail(format!("n{node} served shard {shard} under {epoch}, after it did under {before}"));
        }
    }

    /// Checks that a shard's record changes by one legal step at a time.
    pub(crate) fn check_step(
        &mut self,
        shard: ShardId,
        before: &ShardRecord,
        after: &ShardRecord,
        command: &ShardCommand,
    ) {
        let ShardCommand::Step { step, .. } = command else {
            return self.check_deletion(shard, before, after);
        };
        if let RecordStep::Settle { .. } = step {
            self.cover(crate::coverage::Mark::DeletionSettled);
            return self.check_deletion(shard, before, after);
        }
        if let RecordStep::RequireMembers { version } = step {
            if before.moving.is_some() {
                self.cover(crate::coverage::Mark::ShardAnnouncedWhileMoving);
            }
            if *after
                != (ShardRecord {
                    epoch: before.epoch.next(),
                    members_version_min: *version,
                    ..before.clone()
                })
            {
                self.fail(format!("shard {shard}: {after:?} does not follow {before:?}"));
            }
            return;
        }
        if let RecordStep::Resize { slots } = step {
            self.cover(crate::coverage::Mark::ShardResized);
            if before.resize(slots).as_ref() != Ok(after) {
                self.fail(format!("shard {shard}: {after:?} does not follow {before:?}"));
            }
            return;
        }
        if before.slots.len() == 1 && matches!(step, RecordStep::Finish { .. }) {
            self.cover(crate::coverage::Mark::SingleReplicaMoved);
        }
        self.cover(match step {
            RecordStep::Begin { .. } => crate::coverage::Mark::MoveBegun,
            RecordStep::Activate { .. } => crate::coverage::Mark::MoveActivated,
            RecordStep::Finish { .. } => crate::coverage::Mark::MoveFinished,
            RecordStep::Abort => crate::coverage::Mark::MoveAborted,
            RecordStep::Settle { .. } | RecordStep::Resize { .. } | RecordStep::RequireMembers { .. } => {
                return;
            }
        });
        let step_of = |record: &ShardRecord| record.moving.as_ref().map(|moving| moving.step);
        let path = (step_of(before), step_of(after));
        let changed: Vec<(&NodeId, &NodeId)> =
            before.slots.iter().zip(&after.slots).filter(|(a, b)| a != b).collect();
        let is_same_move = |before: &ShardRecord| {
            let pair = before.moving.as_ref().zip(after.moving.as_ref());
            pair.is_some_and(|(a, b)| (a.slot, &a.to) == (b.slot, &b.to))
        };
        let is_legal = match path {
            (None, Some(MoveStep::Begun)) | (Some(MoveStep::Begun), None) => changed.is_empty(),
            (Some(MoveStep::Begun), Some(MoveStep::Activated)) => changed.is_empty() && is_same_move(before),
            (Some(MoveStep::Activated), None) => {
                let moving = before.moving.as_ref().expect("it has a step");
                let from = &before.slots[usize::from(moving.slot)];
                changed == [(from, &moving.to)]
            }
            _ => false,
        };
        if !is_legal || after.slots.len() != before.slots.len() || after.epoch != before.epoch.next() {
            self.fail(format!("shard {shard}: {after:?} does not follow {before:?}"));
        }
    }

    /// Checks whether all moves are done, and then that every member returns all acknowledged samples.
    pub(crate) fn check_convergence(&mut self) {
        let placement = Placement {
            cluster: ClusterId(Uuid::from_u128(7)),
            version: self.cluster.version,
            replication_factor: self.cluster.replication_factor,
            members: self.cluster.members.clone(),
            shards: self.raft.records().cloned().collect(),
            tenants: Arc::clone(&self.cluster.tenants),
            keys: Arc::clone(&self.cluster.keys),
            settings_log: self.cluster.settings_log.clone(),
        };
        let moving = placement.shards.iter().filter(|record| record.moving.is_some()).count();
        let (desired, plan) = self.plans.get(&placement);
        let is_planned = desired.is_some()
            && plan.is_empty()
            && placement.shards_to_resize().is_empty()
            && placement.tenants.generations.pending().is_none();
        let is_still = self.now > crate::world::HEAL_AT + 12 * crate::world::SECOND;
        if moving > 0 || !is_planned || self.has_lost_disk() || !is_still {
            if self.now > CONVERGE_BY && self.bug.is_some_and(|bug| bug != Bug::SingleCampaign) {
                // An injected bug must show up as lost or hidden samples.
                self.converged = true;
            } else if self.now > CONVERGE_BY {
                self.fail(format!("{moving} moves go on and the plan is {plan:?}, long after all faults"));
            }
            return;
        }
        if self.final_reads.begun {
            if self.now > CONVERGE_BY {
                self.fail("the last reads do not end".into());
            }
            return;
        }
        self.final_reads.begun = true;
        let members: Vec<usize> = self.cluster.members.iter().map(|member| index_of(&member.id)).collect();
        let members: Vec<usize> = members.into_iter().filter(|node| self.nodes[*node].up).collect();
        self.final_reads.open = members.iter().copied().collect();
        for node in members {
            self.begin_read(node, true);
        }
    }

    /// Records the end of a final read. A complete one has already been verified.
    pub(crate) fn final_read_ended(&mut self, node: usize, is_complete: bool) {
        if is_complete {
            self.final_reads.open.remove(&node);
            self.converged = self.final_reads.open.is_empty();
            return;
        }
        self.final_reads.failed += 1;
        if self.final_reads.failed > FINAL_READS_MAX {
            self.fail(format!("n{node} cannot read everything although all is well"));
        } else {
            self.begin_read(node, true);
        }
    }
}
