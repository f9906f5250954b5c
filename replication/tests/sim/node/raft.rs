//! Simulated Raft: one agreed log per shard, applied to the real `ShardMeta`. A leader may be lost with a
//! proposal in flight, which may or may not commit without a response. Nodes apply entries late, or not
//! before their next restart.
//!
//! The production reconciler decides which node campaigns when, from each node's own view. The log is assumed
//! to be linearizable, and a candidate that reaches a majority wins, because Raft itself guarantees that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use saturn_model::ShardId;
use saturn_ring::{
    Epoch, GroupObservation, ReconcileAction, RecordStep, ShardCommand, ShardMeta, ShardRecord,
};

use crate::coverage::Mark;
use crate::injected_bugs::Bug;
use crate::message::{ProposalOutcome, Request, Response};
use crate::node::{CALL_TIMEOUT, Continuation, Timer};
use crate::world::{CallId, Event, MS, Micros, SECOND, World};

/// How long a proposal looks for a leader.
const LEADER_SEARCH_TIMEOUT: Micros = 15 * SECOND;
const LEADER_SEARCH_RETRY: Micros = 250 * MS;

/// All groups.
#[derive(Default)]
pub(crate) struct Raft {
    groups: Vec<Group>,
    /// The leader of the member list, and former leaders that have not noticed their replacement.
    pub(crate) cluster_leaders: Vec<usize>,
}

struct Group {
    meta: ShardMeta,
    leader: Option<usize>,
    /// For each node, the leader that it knows.
    known: BTreeMap<usize, usize>,
}

/// A proposal that its leader has accepted.
#[derive(Clone, Debug)]
pub(crate) struct Commit {
    shard: ShardId,
    command: ShardCommand,
    leader: usize,
    reply: (usize, CallId),
}

/// The continuation to run when a proposal has committed or failed.
#[derive(Clone, Debug)]
pub(crate) enum AfterProposal {
    Move { shard: ShardId, serial: u64, next: ShardRecord },
    Rebalance { shard: ShardId, next: ShardRecord },
    Delete { shard: ShardId, deletion: usize },
    Settle { shard: ShardId, next: ShardRecord },
}

/// A proposal that looks for its leader.
pub(crate) struct Proposal {
    shard: ShardId,
    command: ShardCommand,
    until: Micros,
    after: AfterProposal,
}

impl Raft {
    pub(crate) fn bootstrap(&mut self, records: &[ShardRecord]) {
        let found = |record: &ShardRecord| {
            let mut meta = ShardMeta::default();
            meta.apply(ShardCommand::Bootstrap(record.clone())).expect("the first command");
            Group { meta, leader: None, known: BTreeMap::new() }
        };
        self.groups.extend(records.iter().map(found));
    }

    pub(crate) fn shard_count(&self) -> u16 {
        self.groups.len() as u16
    }

    /// Returns the committed record of a shard.
    pub(crate) fn record(&self, shard: ShardId) -> &ShardRecord {
        self.groups[usize::from(shard.0)].meta.record.as_ref().expect("every group is founded")
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = &ShardRecord> {
        self.groups.iter().map(|group| group.meta.record.as_ref().expect("every group is founded"))
    }
}

impl World {
    /// Returns whether a node can reach a majority of `voters`.
    pub(crate) fn has_majority(&self, node: usize, voters: &[usize]) -> bool {
        let votes = voters.iter().filter(|voter| self.are_connected(node, **voter)).count();
        votes > voters.len() / 2
    }

    pub(crate) fn leader(&self, shard: ShardId) -> Option<usize> {
        let voters: Vec<usize> =
            self.raft.record(shard).voters().iter().map(crate::world::index_of).collect();
        let leader = self.raft.groups[usize::from(shard.0)].leader;
        leader.filter(|leader| voters.contains(leader) && self.has_majority(*leader, &voters))
    }

    /// Runs one reconciliation pass over a node's groups.
    pub(crate) fn reconcile_groups(&mut self, node: usize) {
        for shard in (0..self.raft.shard_count()).map(ShardId) {
            let voters = self.raft.record(shard).voters();
            let voters: BTreeSet<usize> = voters.iter().map(crate::world::index_of).collect();
            if !voters.contains(&node) {
                continue;
            }
            let group = &self.raft.groups[usize::from(shard.0)];
            let leader = group.known.get(&node).copied();
            let leads = leader == Some(node);
            // A newly elected leader does not acknowledge entries from a former leader.
            let is_deposed = leads && group.leader != Some(node);
            let lagging = if is_deposed { voters.clone() } else { BTreeSet::new() };
            let hands_over = leader.is_some_and(|leader| !voters.contains(&leader));
            let number = u32::from(shard.0) + 1;
            let sight = GroupObservation {
                group: number,
                voters: &voters,
                leader,
                is_leader: leads,
                lagging: &lagging,
                impaired: &BTreeSet::new(),
                is_handover_due: hands_over,
            };
            let (now, draw) = (Duration::from_micros(self.now), self.random.raft.range(0, 65_535) as u16);
            let mut shepherd = std::mem::take(&mut self.nodes[node].reconciler);
            let answers = |other: usize| other == node || self.sees_alive(node, &self.id(other));
            let care = shepherd.reconcile(now, node, &sight, answers, || draw);
            self.nodes[node].reconciler = shepherd;
            let voters: Vec<usize> = voters.into_iter().collect();
            match care {
                ReconcileAction::Nothing => {}
                ReconcileAction::Resend if !self.has_majority(node, &voters) => {}
                ReconcileAction::Resend => self.follow_leader(node, shard),
                ReconcileAction::Campaign => self.campaign(node, shard, &voters),
            }
        }
    }

    /// Updates a node's view of the leader from the other voters.
    fn follow_leader(&mut self, node: usize, shard: ShardId) {
        let group = &mut self.raft.groups[usize::from(shard.0)];
        match group.leader {
            Some(leader) => _ = group.known.insert(node, leader),
            None => _ = group.known.remove(&node),
        }
    }

    fn campaign(&mut self, node: usize, shard: ShardId, voters: &[usize]) {
        if self.bug == Some(Bug::SingleCampaign) && !self.nodes[node].has_campaigned.insert(shard) {
            return;
        }
        if !self.has_majority(node, voters) {
            return self.cover(Mark::VotesAskedForInVain);
        }
        self.trace_action(node, "leads", u64::from(shard.0), 0);
        let group = &mut self.raft.groups[usize::from(shard.0)];
        if group.leader.is_some_and(|leader| leader != node) {
            self.marks.hit(Mark::LeaderReplaced);
        }
        group.leader = Some(node);
        group.known.insert(node, node);
        for voter in voters.iter().copied().filter(|voter| *voter != node) {
            if self.are_connected(node, voter) {
                self.deliver_decision(voter, Timer::LeaderElected(shard, node));
            }
        }
    }

    /// Informs a node of an elected leader.
    pub(crate) fn observe_leader(&mut self, node: usize, shard: ShardId, leader: usize) {
        let group = &mut self.raft.groups[usize::from(shard.0)];
        // A notice about an earlier leader must not replace a later one.
        if group.leader == Some(leader) {
            group.known.insert(node, leader);
        }
    }

    /// Removes a stopped node's leaderships and its knowledge of leaders.
    pub(crate) fn forget_leaders(&mut self, node: usize) {
        for group in &mut self.raft.groups {
            group.known.remove(&node);
            group.leader = group.leader.filter(|leader| *leader != node);
        }
    }

    pub(crate) fn lose_leader(&mut self, shard: ShardId) {
        self.cover(Mark::LeaderLost);
        let group = &mut self.raft.groups[usize::from(shard.0)];
        if let Some(leader) = group.leader.take() {
            group.known.remove(&leader);
        }
    }

    /// Proposes a step for the record with this epoch.
    pub(crate) fn propose(
        &mut self,
        node: usize,
        shard: ShardId,
        epoch: Epoch,
        step: RecordStep,
        after: AfterProposal,
    ) {
        let command = ShardCommand::Step { at_ms: self.clock_ms(node), epoch, step };
        self.propose_command(node, shard, command, after);
    }

    pub(crate) fn propose_command(
        &mut self,
        node: usize,
        shard: ShardId,
        command: ShardCommand,
        after: AfterProposal,
    ) {
        let proposal = self.nodes[node].next_serial();
        let until = self.now + LEADER_SEARCH_TIMEOUT;
        self.nodes[node].proposals.insert(proposal, Proposal { shard, command, until, after });
        self.propose_again(node, proposal);
    }

    pub(crate) fn propose_again(&mut self, node: usize, proposal: u64) {
        let Some(Proposal { shard, command, until, .. }) = self.nodes[node].proposals.get(&proposal) else {
            return;
        };
        let (shard, command) = (*shard, command.clone());
        if self.now > *until {
            return self.end_proposal(node, proposal, false);
        }
        match self.leader(shard) {
            Some(leader) => {
                let then = Continuation::Propose { proposal };
                self.call(node, leader, Request::Propose(shard, command), then, CALL_TIMEOUT);
            }
            None => self.timer(node, LEADER_SEARCH_RETRY, Timer::ProposeAgain(proposal)),
        }
    }

    /// Handles a proposal on the presumed leader.
    pub(crate) fn lead_proposal(
        &mut self,
        node: usize,
        (from, call): (usize, CallId),
        shard: ShardId,
        command: ShardCommand,
    ) {
        if self.leader(shard) != Some(node) {
            return self.reply(node, from, call, Response::Proposed(ProposalOutcome::NotLeader));
        }
        let round_trip = 2 * self.random.raft.range(self.params.delay_min, self.params.delay_max);
        let sync = self.random.raft.range(1, self.params.fsync_max);
        let commit = Commit { shard, command, leader: node, reply: (from, call) };
        self.schedule(round_trip + sync, Event::Commit(Box::new(commit)));
    }

    /// Commits a proposal, unless its leader was lost before the followers had it.
    pub(crate) fn commit(&mut self, Commit { shard, command, leader, reply }: Commit) {
        let leads = self.leader(shard) == Some(leader);
        let is_bad_luck = self.params.leader_loss && !self.healed && self.random.raft.percent(10);
        if leads && is_bad_luck {
            self.lose_leader(shard);
        }
        let is_told = leads && !is_bad_luck;
        if !is_told && self.random.raft.percent(50) {
            return;
        }
        let before = self.raft.record(shard).clone();
        let applied = self.raft.groups[usize::from(shard.0)].meta.apply(command.clone());
        if applied.is_ok() {
            self.decided(shard, &before, &command);
            if self.bug == Some(Bug::TwoStepMove)
                && let ShardCommand::Step { at_ms, step: RecordStep::Activate { .. }, epoch } = command
            {
                let before = self.raft.record(shard).clone();
                let step = RecordStep::Finish { fenced: before.slots.iter().cloned().collect() };
                let command = ShardCommand::Step { at_ms, epoch: epoch.next(), step };
                self.raft.groups[usize::from(shard.0)].meta.apply(command.clone()).expect("it follows");
                self.decided(shard, &before, &command);
            }
        }
        if !is_told {
            return self.cover(Mark::ProposalWithoutAnswer);
        }
        let outcome = if applied.is_ok() { ProposalOutcome::Committed } else { ProposalOutcome::Rejected };
        self.reply(leader, reply.0, reply.1, Response::Proposed(outcome));
    }

    /// Checks a shard's new record, and schedules its delivery to the shard's nodes.
    fn decided(&mut self, shard: ShardId, before: &ShardRecord, command: &ShardCommand) {
        let after = self.raft.record(shard).clone();
        self.trace_action(0, "decided", u64::from(shard.0), after.epoch.0);
        self.trace_message(|| format!("shard {shard}: {after:?}"));
        self.check_step(shard, before, &after, command);
        self.check_shard(shard);
        for id in after.writers() {
            self.deliver_decision(crate::world::index_of(id), Timer::Apply(shard, after.clone()));
        }
        // A node that has left the group may never receive the record.
        for id in before.writers().filter(|id| !after.is_writer(id)) {
            if self.random.raft.percent(70) {
                self.deliver_decision(crate::world::index_of(id), Timer::Apply(shard, after.clone()));
            }
        }
    }

    /// Delivers to a starting node the changes that its groups committed while it was down.
    pub(crate) fn catch_up(&mut self, node: usize) {
        let me = self.id(node);
        for shard in (0..self.raft.shard_count()).map(ShardId) {
            let record = self.raft.record(shard).clone();
            if record.is_writer(&me) {
                self.deliver_decision(node, Timer::Apply(shard, record));
            }
        }
    }

    pub(crate) fn proposed(&mut self, node: usize, proposal: u64, response: Option<Response>) {
        match response {
            Some(Response::Proposed(ProposalOutcome::Committed)) => self.end_proposal(node, proposal, true),
            Some(Response::Proposed(ProposalOutcome::Rejected)) => {
                self.cover(Mark::ProposalRefused);
                self.end_proposal(node, proposal, false);
            }
            // The outcome is unknown, so the proposal is repeated. It is rejected if it had committed.
            _ => self.timer(node, LEADER_SEARCH_RETRY, Timer::ProposeAgain(proposal)),
        }
    }

    fn end_proposal(&mut self, node: usize, proposal: u64, is_decided: bool) {
        let Some(Proposal { after, .. }) = self.nodes[node].proposals.remove(&proposal) else { return };
        match after {
            AfterProposal::Move { shard, serial, next } => {
                self.step_decided(node, shard, serial, is_decided.then_some(next));
            }
            AfterProposal::Delete { shard, deletion } if is_decided => {
                self.deletion_decided(node, shard, deletion)
            }
            AfterProposal::Delete { .. } => self.cover(Mark::DeletionUndone),
            AfterProposal::Settle { shard, next } => {
                self.nodes[node].forgetting.remove(&shard);
                if is_decided {
                    self.nodes[node].adopt(shard, next);
                }
            }
            AfterProposal::Rebalance { shard, next } => {
                self.nodes[node].rebalancing -= 1;
                if is_decided {
                    self.nodes[node].adopt(shard, next.clone());
                    let writers: Vec<usize> = next.writers().map(crate::world::index_of).collect();
                    for peer in writers {
                        self.notify(node, peer, Request::PushRecord(shard, next.clone()));
                    }
                }
            }
        }
    }
}
