//! Simulated shard moves and cleanup of old copies. It drives the production state machines like
//! `cluster/src/shards/moves.rs`.

use std::collections::{BTreeSet, VecDeque};

use saturn_model::ShardId;
use saturn_ring::{CleanupStep, Epoch, IncomingMove, IncomingMoveStep, NodeId, ReplicaCleanup, ShardRecord};

use crate::bitset::BitSet;
use crate::coverage::Mark;
use crate::injected_bugs::Bug;
use crate::message::{Request, Response};
use crate::node::raft::AfterProposal;
use crate::node::{CALL_TIMEOUT, Continuation, Timer};
use crate::world::{MS, Micros, SECOND, World};

const PAUSE_MIN: Micros = 500 * MS;
const PAUSE_MAX: Micros = 5 * SECOND;
/// Number of consecutive attempts without progress after which a transfer gives up.
const ATTEMPTS_MAX: u32 = 8;
/// Samples of windows of this length are compared once the window is over.
const WINDOW_MS: i64 = 10_000;

/// A shard on its way to this node.
pub(crate) struct Mover {
    /// The id of the current step. Responses for other steps are stale.
    serial: u64,
    pause: Micros,
    incoming: IncomingMove,
    /// The node to fetch from instead, if the bug of an unfenced source is injected.
    wrong_source: Option<usize>,
    stream: Option<u64>,
    cursor: usize,
    attempts: u32,
}

/// The reason for fencing a shard's nodes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FencePurpose {
    Move(u64),
    /// To finish a move without its target.
    FinishWithout,
    /// To acknowledge a deletion.
    Delete(usize),
    /// To drop settled deletions from the record.
    Settle,
    /// To exclude readers that do not know new shards.
    Announce,
}

/// An ongoing push of a record to the shard's nodes.
pub(crate) struct FenceJob {
    shard: ShardId,
    record: ShardRecord,
    open: usize,
    fenced: BTreeSet<NodeId>,
    purpose: FencePurpose,
}

/// A cleanup pass over the copies that may be deleted.
pub(crate) struct CleanupPass {
    serial: u64,
    queue: VecDeque<(ShardId, Epoch, ReplicaCleanup<BitSet>)>,
}

impl World {
    pub(crate) fn check_moves(&mut self, node: usize) {
        let placement = self.nodes[node].placement.load();
        let me = self.id(node);
        for (shard, record) in (0..).map(ShardId).zip(&placement.shards) {
            let is_coming = record.moving.as_ref().is_some_and(|moving| moving.to == me);
            if is_coming && !self.nodes[node].movers.contains_key(&shard) {
                self.begin_step(node, shard, PAUSE_MIN);
            }
        }
    }

    /// Starts the step that the record requires, if the shard is still moving to this node.
    fn begin_step(&mut self, node: usize, shard: ShardId, pause: Micros) {
        let record = self.nodes[node].record(shard);
        let Some(incoming) = IncomingMove::new(&self.id(node), record.clone()) else {
            self.nodes[node].movers.remove(&shard);
            return;
        };
        let serial = self.nodes[node].next_serial();
        let mover =
            Mover { serial, pause, incoming, wrong_source: None, stream: None, cursor: 0, attempts: 0 };
        self.trace_action(node, "takes", u64::from(shard.0), record.epoch.0);
        self.nodes[node].movers.insert(shard, mover);
        self.fence_nodes(node, shard, record, FencePurpose::Move(serial));
    }

    pub(crate) fn retry_move(&mut self, node: usize, shard: ShardId, serial: u64) {
        if let Some(pause) =
            self.nodes[node].movers.get(&shard).filter(|m| m.serial == serial).map(|m| m.pause)
        {
            self.begin_step(node, shard, pause);
        }
    }

    /// Schedules a retry of a failed step.
    fn pause(&mut self, node: usize, shard: ShardId) {
        let Some(mover) = self.nodes[node].movers.get_mut(&shard) else { return };
        let (pause, serial) = (mover.pause, mover.serial);
        mover.pause = (pause * 2).min(PAUSE_MAX);
        self.trace_action(node, "pauses", u64::from(shard.0), pause);
        self.timer(node, pause, Timer::RetryMove(shard, serial));
    }

    /// Pushes a record to the nodes of the shard's slots. For deletions, the target of a move receives it
    /// too.
    pub(crate) fn fence_nodes(
        &mut self,
        node: usize,
        shard: ShardId,
        record: ShardRecord,
        purpose: FencePurpose,
    ) {
        let job = self.nodes[node].next_serial();
        let mut fence = FenceJob { shard, record: record.clone(), open: 0, fenced: BTreeSet::new(), purpose };
        let mut others = Vec::new();
        let nodes: Vec<&NodeId> = match purpose {
            FencePurpose::Settle | FencePurpose::Delete(_) => record.writers().collect(),
            _ => record.slots.iter().collect(),
        };
        for slot in nodes {
            let peer = self.index(slot);
            if self.bug == Some(Bug::SkippedBarrier) {
                fence.fenced.insert(slot.clone());
            } else if peer != node {
                others.push(peer);
            } else if self.nodes[node].record(shard).epoch >= record.epoch {
                fence.fenced.insert(slot.clone());
            }
        }
        fence.open = others.len();
        self.nodes[node].fences.insert(job, fence);
        if others.is_empty() {
            return self.fence_done(node, job);
        }
        for peer in others {
            let push = Request::PushRecord(shard, record.clone());
            self.call(node, peer, push, Continuation::Fence { job }, CALL_TIMEOUT);
        }
    }

    pub(crate) fn fenced(&mut self, node: usize, peer: usize, job: u64, response: Option<Response>) {
        let id = self.id(peer);
        let Some(fence) = self.nodes[node].fences.get_mut(&job) else { return };
        fence.open -= 1;
        if matches!(response, Some(Response::Adopted)) {
            fence.fenced.insert(id);
        }
        if fence.open == 0 {
            self.fence_done(node, job);
        }
    }

    fn fence_done(&mut self, node: usize, job: u64) {
        let Some(FenceJob { shard, record, fenced, purpose, .. }) = self.nodes[node].fences.remove(&job)
        else {
            return;
        };
        let serial = match purpose {
            FencePurpose::Move(serial) => serial,
            FencePurpose::FinishWithout => return self.finish_without(node, shard, &record, fenced),
            FencePurpose::Delete(deletion) => return self.deletion_pushed(deletion, &record, &fenced),
            FencePurpose::Announce => return self.announced(node, shard, &record, &fenced),
            FencePurpose::Settle => return self.settle(node, shard, &record, fenced),
        };
        let Some(mover) = self.nodes[node].movers.get_mut(&shard).filter(|mover| mover.serial == serial)
        else {
            return;
        };
        if mover.incoming.record_fenced(fenced).is_err() {
            return self.pause(node, shard);
        }
        if self.bug == Some(Bug::UnfencedSource) {
            let slots: Vec<usize> = record.slots.iter().map(crate::world::index_of).collect();
            let one = self.random.node.pick(&slots).copied();
            self.nodes[node].movers.get_mut(&shard).expect("it was there").wrong_source = one;
        }
        self.advance_move(node, shard);
    }

    /// Requests the next frame, continues with the next source, or finishes the transfer.
    fn advance_move(&mut self, node: usize, shard: ShardId) {
        let Some(mover) = self.nodes[node].movers.get(&shard) else { return };
        let (serial, record) = (mover.serial, mover.incoming.record().clone());
        match mover.incoming.next() {
            IncomingMoveStep::Fence => self.fence_nodes(node, shard, record, FencePurpose::Move(serial)),
            IncomingMoveStep::Fetch(source) => {
                if source != *mover.incoming.old_owner() {
                    self.cover(Mark::FetchedFromTheOthers);
                }
                let mover = &self.nodes[node].movers[&shard];
                let source = mover.wrong_source.unwrap_or_else(|| crate::world::index_of(&source));
                let epoch = record.epoch;
                let request = Request::Frame { shard, epoch, stream: mover.stream, cursor: mover.cursor };
                self.call(node, source, request, Continuation::Frame { shard, serial }, CALL_TIMEOUT);
            }
            IncomingMoveStep::Propose(step) => {
                let Ok(next) = record.apply_step(&step) else { return self.pause(node, shard) };
                self.propose(node, shard, record.epoch, step, AfterProposal::Move { shard, serial, next });
            }
        }
    }

    pub(crate) fn handle_frame(
        &mut self,
        node: usize,
        (shard, serial): (ShardId, u64),
        response: Option<Response>,
    ) {
        let now = self.nodes[node].record(shard).epoch;
        let Some(mover) = self.nodes[node].movers.get_mut(&shard).filter(|mover| mover.serial == serial)
        else {
            return;
        };
        let is_changed = now != mover.incoming.record().epoch;
        match response {
            Some(Response::Frame { stream, words, is_last }) if !is_changed => {
                let at = mover.cursor;
                mover.stream = Some(stream);
                mover.cursor += words.len();
                mover.attempts = 0;
                if is_last {
                    mover.incoming.record_fetched();
                    (mover.stream, mover.cursor) = (None, 0);
                }
                self.import(node, shard, at, &words);
                self.advance_move(node, shard);
            }
            None if !is_changed && mover.attempts < ATTEMPTS_MAX => {
                mover.attempts += 1;
                mover.stream = None;
                if mover.cursor > 0 {
                    self.cover(Mark::StreamResumed);
                }
                self.advance_move(node, shard);
            }
            _ => self.pause(node, shard),
        }
    }

    /// Handles the outcome of a proposed move step.
    pub(crate) fn step_decided(
        &mut self,
        node: usize,
        shard: ShardId,
        serial: u64,
        next: Option<ShardRecord>,
    ) {
        let Some(mover) = self.nodes[node].movers.get(&shard).filter(|mover| mover.serial == serial) else {
            return;
        };
        let Some(next) = next else { return self.pause(node, shard) };
        let slots = mover.incoming.record().slots.clone();
        self.nodes[node].adopt(shard, next.clone());
        if next.moving.is_none() && self.bug != Some(Bug::SkippedBarrier) {
            for slot in slots.iter().map(crate::world::index_of).filter(|slot| *slot != node) {
                self.notify(node, slot, Request::PushRecord(shard, next.clone()));
            }
        }
        self.begin_step(node, shard, PAUSE_MIN);
    }

    /// Starts a cleanup pass over the copies of shards that have moved away.
    pub(crate) fn clean(&mut self, node: usize) {
        if self.nodes[node].cleaning.is_some() {
            return;
        }
        let placement = self.nodes[node].placement.load();
        let me = self.id(node);
        let shards = (0..).map(ShardId).zip(&placement.shards);
        let cleanup = |(shard, record): (ShardId, &ShardRecord)| {
            Some((shard, record.epoch, ReplicaCleanup::new(&me, record)?))
        };
        let queue = shards.filter_map(cleanup).collect();
        self.nodes[node].cleaning = Some(CleanupPass { serial: 0, queue });
        self.clean_first(node);
    }

    /// Continues with the first queued shard of which this node has data.
    fn clean_first(&mut self, node: usize) {
        let serial = self.nodes[node].next_serial();
        let state = &mut self.nodes[node];
        let Some(cleaning) = &mut state.cleaning else { return };
        while cleaning.queue.front().is_some_and(|(shard, ..)| state.visible[usize::from(shard.0)].is_empty())
        {
            cleaning.queue.pop_front();
        }
        if cleaning.queue.is_empty() {
            state.cleaning = None;
            return;
        }
        cleaning.serial = serial;
        self.compare_next(node);
    }

    fn clean_next(&mut self, node: usize) {
        if let Some(cleaning) = &mut self.nodes[node].cleaning {
            cleaning.queue.pop_front();
            self.clean_first(node);
        }
    }

    fn compare_next(&mut self, node: usize) {
        let Some(cleaning) = &self.nodes[node].cleaning else { return };
        let Some((shard, epoch, cleanup)) = cleaning.queue.front() else { return };
        let (shard, epoch, serial) = (*shard, *epoch, cleaning.serial);
        if let CleanupStep::Check(holder) = cleanup.next() {
            let peer = crate::world::index_of(&holder);
            return self.call(
                node,
                peer,
                Request::Digest(shard, epoch),
                Continuation::Digest { serial },
                CALL_TIMEOUT,
            );
        }
        let delay = self.drop_delay();
        self.timer(node, delay, Timer::Drop(shard, epoch));
    }

    pub(crate) fn compared(&mut self, node: usize, serial: u64, response: Option<Response>) {
        let now_ms = self.clock_ms(node);
        let Some(cleaning) = &mut self.nodes[node].cleaning else { return };
        let is_now = cleaning.serial == serial;
        let Some((shard, _, cleanup)) = cleaning.queue.front_mut().filter(|_| is_now) else { return };
        let times = &self.clients.times[usize::from(shard.0)];
        let Some(Response::Digest(bits)) = response else { return self.clean_next(node) };
        let mut over = BitSet::default();
        for sample in (0..times.len()).filter(|sample| bits.contains(*sample)) {
            if times[sample].div_euclid(WINDOW_MS) * WINDOW_MS + WINDOW_MS < now_ms {
                over.insert(sample);
            }
        }
        if cleanup.record_summary(over).is_err() {
            return self.clean_next(node);
        }
        self.compare_next(node);
    }

    /// Deletes this node's copy of a shard, if the record is still the one under which the owners were
    /// compared.
    pub(crate) fn drop_copy(&mut self, node: usize, shard: ShardId, epoch: Epoch) {
        let index = usize::from(shard.0);
        let is_at =
            self.nodes[node].placement.with_epochs_locked(&[(shard, epoch)], |still| !still.is_empty());
        if is_at || self.bug == Some(Bug::DropWithoutEpochCheck) {
            self.cover(Mark::CopyDropped);
            self.trace_action(node, "drops", u64::from(shard.0), epoch.0);
            self.nodes[node].visible[index].clear();
            self.nodes[node].durable[index].clear();
            self.check_shard(shard);
        } else {
            self.cover(Mark::DropRefused);
        }
        self.clean_next(node);
    }
}
