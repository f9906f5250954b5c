//! Simulated deletions, modelled on `cluster/src/shards/deletions.rs` and
//! `cluster/src/metadata/reconciler.rs`. Deleted samples must not come back, even if nodes were offline, and
//! all other samples must stay.

use std::collections::BTreeSet;

use saturn_model::{Selection, ShardId, TenantId, TimestampMs};
use saturn_ring::{NodeId, RecordStep, ShardCommand, ShardRecord};
use uuid::Uuid;

use crate::bitset::BitSet;
use crate::client::WRITE_UNTIL;
use crate::coverage::Mark;
use crate::injected_bugs::Bug;
use crate::node::Node;
use crate::node::mover::FencePurpose;
use crate::node::raft::AfterProposal;
use crate::world::{Event, World};

/// The history of the clients' deletions.
pub(crate) struct Deletions {
    /// By shard, the samples with a requested deletion. They may or may not be deleted.
    pub(crate) requested: Vec<BitSet>,
    /// By shard, the samples that are deleted and must not be read again.
    pub(crate) gone: Vec<BitSet>,
    /// For each deletion, its shard and the samples that were acknowledged before it was requested. Writes of
    /// other samples may still be in flight and add them later.
    acked_before: Vec<(ShardId, BitSet)>,
}

/// The injected bug and the coverage marks of a node's deletion code.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeletionState {
    pub(crate) bug: Option<Bug>,
    /// Coverage marks that the simulation has not collected yet.
    pub(crate) marks: Vec<Mark>,
}

impl Deletions {
    pub(crate) fn new(shards: usize) -> Self {
        Self {
            requested: vec![BitSet::default(); shards],
            gone: vec![BitSet::default(); shards],
            acked_before: Vec::new(),
        }
    }
}

fn samples_of(selection: &Selection) -> std::ops::RangeInclusive<usize> {
    selection.start.0 as usize..=selection.end.0 as usize
}

impl Node {
    /// Applies the deletions of newly adopted records, after the appends that were admitted earlier.
    pub(crate) fn apply_pending_deletions(&mut self) {
        let placement = self.placement.load();
        for (shard, record) in (0..).map(ShardId).zip(&placement.shards) {
            let index = usize::from(shard.0);
            let Some(overdue) = record.pending_deletions(&self.id, self.deleted[index]) else { continue };
            self.deleted[index] = overdue.through;
            if overdue.missed && !record.slots.contains(&self.id) {
                self.deleting.marks.push(Mark::OldCopyDropped);
                self.visible[index].clear();
                self.durable[index].clear();
            }
            let is_deleted =
                |sample: usize| overdue.selections.iter().any(|s| samples_of(s).contains(&sample));
            for admitted in self.admitted.values_mut() {
                if self.deleting.bug == Some(Bug::UndrainedDeletion) {
                    break;
                }
                let before = admitted.samples.len();
                admitted.samples.retain(|(of, sample)| *of != shard || !is_deleted(*sample));
                if admitted.samples.len() < before {
                    self.deleting.marks.push(Mark::AppendDeletedBeforeItsEnd);
                }
            }
            for sample in overdue.selections.iter().flat_map(samples_of) {
                self.visible[index].remove(sample);
                self.durable[index].remove(sample);
            }
        }
    }
}

impl World {
    /// A client deletes some samples of a shard, as far as there are any.
    pub(crate) fn client_delete(&mut self) {
        let Some(every) = self.params.delete_every else { return };
        if self.now < WRITE_UNTIL {
            let delay = self.random.deletion.range(1, 2 * every);
            self.schedule(delay, Event::Delete);
        }
        let up: Vec<usize> = (0..self.nodes.len()).filter(|node| self.nodes[*node].up).collect();
        let Some(node) = self.random.deletion.pick(&up).copied() else { return };
        let index =
            self.random.deletion.range(0, u64::from(self.nodes[node].placement.load().shard_count()) - 1)
                as usize;
        let (shard, count) = (ShardId(index as u16), self.clients.times[index].len() as u64);
        if count == 0 {
            return;
        }
        let from = self.random.deletion.range(0, count - 1);
        let to = self.random.deletion.range(from, count - 1);
        let range = BitSet::from_range(from as usize..to as usize + 1);
        let mut sure = BitSet::default();
        for sample in from as usize..=to as usize {
            if self.clients.acked[index].contains(sample) {
                sure.insert(sample);
                self.clients.acked[index].remove(sample);
            }
        }
        let deletions = &mut self.clients.deletions;
        deletions.requested[index].union(&range);
        deletions.acked_before.push((shard, sure));
        let deletion = deletions.acked_before.len() - 1;
        let selection = Selection {
            tenant: TenantId::new("sim").expect("valid"),
            matchers: Vec::new(),
            start: TimestampMs(from as i64),
            end: TimestampMs(to as i64),
            windows: None,
        };
        let id = Uuid::from_u128(deletion as u128);
        self.trace_action(node, "deletes", u64::from(shard.0), from << 32 | to);
        let command = ShardCommand::Delete { id, selections: vec![selection] };
        self.propose_command(node, shard, command, AfterProposal::Delete { shard, deletion });
    }

    /// Pushes a committed deletion to the shard's nodes.
    pub(crate) fn deletion_decided(&mut self, node: usize, shard: ShardId, deletion: usize) {
        let record = self.raft.record(shard).clone();
        if record.moving.is_some() {
            self.cover(Mark::DeletionWhileMoving);
        }
        self.nodes[node].adopt(shard, record.clone());
        self.fence_nodes(node, shard, record, FencePurpose::Delete(deletion));
    }

    /// Acknowledges the deletion if enough nodes have its record. Otherwise it gives no guarantee.
    pub(crate) fn deletion_pushed(
        &mut self,
        deletion: usize,
        record: &ShardRecord,
        known: &BTreeSet<NodeId>,
    ) {
        if !record.is_in_force(known) {
            return self.cover(Mark::DeletionUndone);
        }
        self.cover(Mark::DeletionDone);
        let Deletions { gone, acked_before: sure, .. } = &mut self.clients.deletions;
        let (shard, samples) = &sure[deletion];
        gone[usize::from(shard.0)].union(samples);
    }

    /// For the shards that this node leads, drops the deletions that all replicas have applied.
    pub(crate) fn forget_deletions(&mut self, node: usize) {
        let placement = self.nodes[node].placement.load();
        for (shard, record) in (0..).map(ShardId).zip(&placement.shards) {
            let is_due = !record.deletions.is_empty() && self.leader(shard) == Some(node);
            if is_due && self.nodes[node].forgetting.insert(shard) {
                self.fence_nodes(node, shard, record.clone(), FencePurpose::Settle);
            }
        }
    }

    pub(crate) fn settle(
        &mut self,
        node: usize,
        shard: ShardId,
        record: &ShardRecord,
        known: BTreeSet<NodeId>,
    ) {
        let Ok(next) = record.settle(&known) else {
            self.nodes[node].forgetting.remove(&shard);
            return;
        };
        let after = AfterProposal::Settle { shard, next };
        self.propose(node, shard, record.epoch, RecordStep::Settle { known }, after);
    }

    /// Checks that adding or settling a deletion changes nothing else in the record.
    pub(crate) fn check_deletion(&mut self, shard: ShardId, before: &ShardRecord, after: &ShardRecord) {
        if before == after {
            return; // A retry of the same deletion.
        }
        let same = (&before.slots, &before.moving) == (&after.slots, &after.moving);
        let forgets_none = after.deletions.len() > before.deletions.len() && after.settled == before.settled;
        let forgets_all = after.deletions.is_empty() && after.settled == before.deleted_through();
        if !same || !(forgets_none || forgets_all) || after.epoch != before.epoch.next() {
            self.fail(format!("shard {shard}: {after:?} does not follow {before:?}"));
        }
    }
}
