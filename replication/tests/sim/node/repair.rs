//! Simulated repair: replicas copy missing samples from each other. It drives the production state machine
//! like `cluster/src/shards/repair.rs`.

use saturn_model::ShardId;
use saturn_ring::{ComparisonOutcome, Epoch, RepairRound};

use crate::coverage::Mark;
use crate::injected_bugs::Bug;
use crate::message::{Request, Response};
use crate::node::{CALL_TIMEOUT, Continuation};
use crate::world::World;

/// A shard that is being compared.
pub(crate) struct Repair {
    serial: u64,
    /// The epoch of the record with which the round began.
    epoch: Epoch,
    round: RepairRound,
}

impl World {
    /// Compares all shards of a node.
    pub(crate) fn repair(&mut self, node: usize) {
        // Repair would hide the effects of the other injected bugs.
        if self.bug.is_some_and(|bug| bug != Bug::RepairWithoutEpochCheck) {
            return;
        }
        let (placement, me) = (self.nodes[node].placement.load(), self.id(node));
        for (shard, record) in (0..).map(ShardId).zip(&placement.shards) {
            if let Some(round) = RepairRound::new(&me, record) {
                let (serial, epoch) = (self.nodes[node].next_serial(), record.epoch);
                self.nodes[node].repairs.insert(shard, Repair { serial, epoch, round });
                self.compare_for_repair(node, shard);
            }
        }
    }

    fn compare_for_repair(&mut self, node: usize, shard: ShardId) {
        let Some(Repair { serial, epoch, round }) = self.nodes[node].repairs.get(&shard) else { return };
        let (serial, epoch) = (*serial, *epoch);
        match round.next().map(crate::world::index_of) {
            Some(peer) => {
                let then = Continuation::Repair { shard, serial };
                self.call(node, peer, Request::Digest(shard, epoch), then, CALL_TIMEOUT);
            }
            None => _ = self.nodes[node].repairs.remove(&shard),
        }
    }

    /// Copies another node's samples, if the shard's record is still the one under which they were requested.
    pub(crate) fn compared_for_repair(
        &mut self,
        node: usize,
        (shard, serial): (ShardId, u64),
        response: Option<Response>,
    ) {
        let (index, now) = (usize::from(shard.0), self.nodes[node].record(shard).epoch);
        let skips_check = self.bug == Some(Bug::RepairWithoutEpochCheck);
        let state = &mut self.nodes[node];
        let Some(repair) = state.repairs.get_mut(&shard).filter(|repair| repair.serial == serial) else {
            return;
        };
        let compared = match response {
            Some(Response::Digest(theirs)) if repair.epoch == now || skips_check => {
                if theirs.first_missing_in(&[&state.visible[index]]).is_none() {
                    ComparisonOutcome::Same
                } else {
                    state.visible[index].union(&theirs);
                    state.durable[index].union(&theirs);
                    self.marks.hit(Mark::ReplicaRepaired);
                    ComparisonOutcome::Copied
                }
            }
            _ => ComparisonOutcome::Unknown,
        };
        repair.round.record_outcome(compared);
        self.trace_action(node, "compares", u64::from(shard.0), compared as u64);
        self.compare_for_repair(node, shard);
    }
}
