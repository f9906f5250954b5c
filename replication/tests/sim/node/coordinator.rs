//! The simulated coordinator. It drives [`QuorumTracker`] and [`ReadProgress`] like
//! `replication/src/write.rs` and `replication/src/reads/scatter_gather.rs`, with calls and timers in place
//! of tasks.

use std::collections::BTreeMap;
use std::rc::Rc;

use saturn_model::ShardId;
use saturn_replication::{QuorumState, QuorumTracker, RESTARTS_MAX, ReadProgress, ReplicaCall};
use saturn_ring::{Epoch, NodeId, ShardRecord};

use crate::bitset::BitSet;
use crate::coverage::Mark;
use crate::injected_bugs::Bug;
use crate::message::{Rejection, Request, Response, Sample};
use crate::node::{CALL_TIMEOUT, Continuation, PendingBatch, Timer};
use crate::world::{Micros, SECOND, World};

const WRITE_TIMEOUT: Micros = 4 * SECOND;
const READ_TIMEOUT: Micros = 15 * SECOND;
const READ_CALL_TIMEOUT: Micros = 8 * SECOND;
const HEDGE_AFTER: Micros = SECOND;

/// A write under way.
pub(crate) struct WriteOp {
    /// The write's index in the client history.
    pub(crate) client: usize,
    samples: Vec<(ShardId, Sample)>,
    tracker: QuorumTracker,
    restarts: Vec<u8>,
    /// The nodes that have stored each batch, for the bug that counts nodes instead of slots.
    stored: Vec<Vec<NodeId>>,
}

/// A read under way, of all shards.
pub(crate) struct ReadOp {
    progress: ReadProgress<(ShardId, BitSet)>,
    /// The samples that were acknowledged before the read began.
    before: Vec<BitSet>,
    /// The samples that were deleted before the read began.
    gone: Vec<BitSet>,
    /// The version of the member list and the number of shards with which the read began.
    known: (u64, usize),
    pub(crate) is_final: bool,
}

impl World {
    /// A client's write arrives at a node.
    pub(crate) fn begin_write(&mut self, node: usize, client: usize, samples: Vec<(ShardId, Sample)>) {
        let records: Vec<ShardRecord> =
            samples.iter().map(|(shard, _)| self.nodes[node].record(*shard)).collect();
        let count = samples.len();
        let write = self.nodes[node].next_serial();
        let op = WriteOp {
            client,
            samples,
            tracker: QuorumTracker::new(&records),
            restarts: vec![0; count],
            stored: vec![Vec::new(); count],
        };
        self.trace_action(node, "writes", client as u64, write);
        self.nodes[node].writes.insert(write, op);
        self.timer(node, WRITE_TIMEOUT, Timer::WriteTimeout(write));
        self.send_batches(node, write, records.iter().enumerate());
    }

    fn send_batches<'a>(
        &mut self,
        node: usize,
        write: u64,
        records: impl Iterator<Item = (usize, &'a ShardRecord)>,
    ) {
        let mut by_node: BTreeMap<usize, Vec<PendingBatch>> = BTreeMap::new();
        for (index, record) in records {
            for writer in record.writers() {
                let item = PendingBatch { index, epoch: record.epoch, pushed: false };
                by_node.entry(self.index(writer)).or_default().push(item);
            }
        }
        for (peer, items) in by_node {
            self.send_items(node, peer, write, items);
        }
    }

    fn send_items(&mut self, node: usize, peer: usize, write: u64, items: Vec<PendingBatch>) {
        let Some(op) = self.nodes[node].writes.get(&write) else { return };
        let batch = |item: &PendingBatch| {
            let (shard, sample) = op.samples[item.index];
            (shard, item.epoch, sample)
        };
        let batches = items.iter().map(batch).collect();
        self.call(node, peer, Request::Append(batches), Continuation::Append { write, items }, CALL_TIMEOUT);
    }

    pub(crate) fn appended(
        &mut self,
        node: usize,
        peer: usize,
        (write, items): (u64, Vec<PendingBatch>),
        response: Option<Response>,
    ) {
        let Some(Response::Appended(replies)) = response else {
            return self.report_failed(node, peer, write, &items);
        };
        let mut behind = Vec::new();
        let mut again: Vec<(usize, ShardRecord)> = Vec::new();
        let id = self.id(peer);
        for (item, reply) in items.into_iter().zip(replies) {
            if reply == Err(Rejection::Behind) && !item.pushed {
                behind.push(PendingBatch { pushed: true, ..item });
                continue;
            }
            if let Err(Rejection::Stale(record)) = &reply {
                let shard = self.nodes[node].writes.get(&write).map(|op| op.samples[item.index].0);
                if let Some(shard) = shard {
                    self.nodes[node].adopt(shard, record.clone());
                }
            }
            let Some(op) = self.nodes[node].writes.get_mut(&write) else { continue };
            if op.tracker.epoch(item.index) != item.epoch {
                continue;
            }
            match reply {
                Ok(()) => {
                    op.tracker.stored(item.index, &id);
                    op.stored[item.index].push(id.clone());
                }
                Err(Rejection::Stale(record))
                    if op.restarts[item.index] < RESTARTS_MAX && record.epoch > item.epoch =>
                {
                    op.restarts[item.index] += 1;
                    op.tracker.restart(item.index, &record);
                    op.stored[item.index].clear();
                    again.push((item.index, record));
                }
                Err(_) => op.tracker.failed(item.index, &id, String::new()),
            }
        }
        if !again.is_empty() {
            self.cover(Mark::WriteStartedAgain);
            self.send_batches(node, write, again.iter().map(|(index, record)| (*index, record)));
        }
        if !behind.is_empty() {
            self.cover(Mark::ReplicaBehind);
            let placement = Rc::new((*self.nodes[node].placement.load()).clone());
            let continuation = Continuation::AppendAgain { write, items: behind };
            self.call(node, peer, Request::PushPlacement(placement), continuation, CALL_TIMEOUT);
        }
        self.check_write_quorum(node, write);
    }

    pub(crate) fn append_again(
        &mut self,
        node: usize,
        peer: usize,
        (write, items): (u64, Vec<PendingBatch>),
        response: Option<Response>,
    ) {
        match response {
            Some(Response::Adopted) => self.send_items(node, peer, write, items),
            _ => self.report_failed(node, peer, write, &items),
        }
    }

    fn report_failed(&mut self, node: usize, peer: usize, write: u64, items: &[PendingBatch]) {
        let id = self.id(peer);
        if let Some(op) = self.nodes[node].writes.get_mut(&write) {
            for item in items {
                if op.tracker.epoch(item.index) == item.epoch {
                    op.tracker.failed(item.index, &id, String::new());
                }
            }
        }
        self.check_write_quorum(node, write);
    }

    fn check_write_quorum(&mut self, node: usize, write: u64) {
        let Some(op) = self.nodes[node].writes.get(&write) else { return };
        let any_two = self.bug == Some(Bug::AnyTwoOfFour) && op.stored.iter().all(|nodes| nodes.len() >= 2);
        let standing = if any_two { QuorumState::Acked } else { op.tracker.state() };
        match standing {
            QuorumState::Pending => {}
            QuorumState::Acked => {
                let op = self.nodes[node].writes.remove(&write).expect("it was there");
                let epochs: Vec<Epoch> = (0..op.samples.len()).map(|index| op.tracker.epoch(index)).collect();
                self.acked(node, op.client, &op.samples, &epochs);
            }
            QuorumState::Impossible => self.end_write(node, write),
        }
    }

    /// Fails a write without a quorum. It is unknown whether its samples were stored.
    pub(crate) fn end_write(&mut self, node: usize, write: u64) {
        if let Some(op) = self.nodes[node].writes.remove(&write) {
            self.cover(Mark::WriteWithoutQuorum);
            self.trace_action(node, "has no quorum", op.client as u64, write);
            self.client_failed(op.client);
        }
    }

    /// A client reads all shards from a node.
    pub(crate) fn begin_read(&mut self, node: usize, is_final: bool) {
        let read = self.nodes[node].next_serial();
        let placement = self.nodes[node].placement.load();
        let me = self.id(node);
        let shards = (0..placement.shard_count()).map(ShardId);
        let progress =
            ReadProgress::new(&placement, shards, saturn_ring::ALL_TIME, (&me, read as usize), |other| {
                saturn_replication::Reach::of(self.sees_alive(node, other))
            });
        let before = self.clients.acked.clone();
        let gone = self.clients.deletions.gone.clone();
        self.trace_action(node, "reads", read, 0);
        self.nodes[node].reads.insert(
            read,
            ReadOp { progress, before, gone, known: (placement.version, placement.shards.len()), is_final },
        );
        self.timer(node, READ_TIMEOUT, Timer::ReadTimeout(read));
        self.timer(node, HEDGE_AFTER, Timer::Hedge(read));
        self.advance_read(node, read);
    }

    fn send_calls(&mut self, node: usize, read: u64, calls: Vec<ReplicaCall>) {
        for ReplicaCall { node: peer, shards } in calls {
            let peer = self.index(&peer);
            let continuation = Continuation::Select { read, shards: shards.clone(), pushed: false };
            self.call(node, peer, self.select_request(node, read, shards), continuation, READ_CALL_TIMEOUT);
        }
    }

    fn select_request(&self, node: usize, read: u64, shards: Vec<(ShardId, Epoch)>) -> Request {
        Request::Select(shards, self.nodes[node].reads[&read].known.0)
    }

    fn advance_read(&mut self, node: usize, read: u64) {
        let Some(op) = self.nodes[node].reads.get_mut(&read) else { return };
        let calls = op.progress.needed_calls();
        let is_done = op.progress.is_done();
        self.send_calls(node, read, calls);
        if is_done {
            self.end_read(node, read);
        }
    }

    pub(crate) fn hedge(&mut self, node: usize, read: u64) {
        let Some(op) = self.nodes[node].reads.get_mut(&read) else { return };
        let calls = op.progress.hedge_calls();
        if !calls.is_empty() {
            self.cover(Mark::ReadHedged);
        }
        self.send_calls(node, read, calls);
    }

    pub(crate) fn selected(
        &mut self,
        node: usize,
        peer: usize,
        (read, shards, pushed): (u64, Vec<(ShardId, Epoch)>, bool),
        response: Option<Response>,
    ) {
        let responses = match response {
            Some(Response::Selected(responses)) => responses,
            _ => Vec::new(),
        };
        let mut silent: BTreeMap<ShardId, Epoch> = shards.into_iter().collect();
        let mut behind = Vec::new();
        let id = self.id(peer);
        for (shard, result) in responses {
            let Some(epoch) = silent.remove(&shard) else { continue };
            match result {
                Ok(found) => {
                    if let Some(op) = self.nodes[node].reads.get_mut(&read) {
                        op.progress.record_response(shard, epoch, &id, (shard, found));
                    }
                }
                Err(Rejection::Behind) if !pushed => behind.push((shard, epoch)),
                Err(Rejection::Stale(record)) => self.read_again(node, peer, read, (shard, epoch), &record),
                Err(_) => self.read_failed(node, peer, read, (shard, epoch)),
            }
        }
        for (shard, epoch) in silent {
            self.read_failed(node, peer, read, (shard, epoch));
        }
        if !behind.is_empty() && self.nodes[node].reads.contains_key(&read) {
            self.cover(Mark::ReplicaBehind);
            let placement = Rc::new((*self.nodes[node].placement.load()).clone());
            let continuation = Continuation::SelectAgain { read, shards: behind };
            self.call(node, peer, Request::PushPlacement(placement), continuation, CALL_TIMEOUT);
        }
        self.advance_read(node, read);
    }

    fn read_again(
        &mut self,
        node: usize,
        peer: usize,
        read: u64,
        (shard, epoch): (ShardId, Epoch),
        record: &ShardRecord,
    ) {
        self.nodes[node].adopt(shard, record.clone());
        let me = self.id(node);
        let Some(mut op) = self.nodes[node].reads.remove(&read) else { return };
        if op
            .progress
            .restart(shard, record, &me, |other| saturn_replication::Reach::of(self.sees_alive(node, other)))
        {
            self.cover(Mark::ReadStartedAgain);
        } else {
            op.progress.record_failure(shard, epoch, &self.id(peer), "");
        }
        self.nodes[node].reads.insert(read, op);
    }

    fn read_failed(&mut self, node: usize, peer: usize, read: u64, (shard, epoch): (ShardId, Epoch)) {
        let id = self.id(peer);
        if let Some(op) = self.nodes[node].reads.get_mut(&read) {
            op.progress.record_failure(shard, epoch, &id, "");
        }
    }

    pub(crate) fn select_again(
        &mut self,
        node: usize,
        peer: usize,
        (read, shards): (u64, Vec<(ShardId, Epoch)>),
        response: Option<Response>,
    ) {
        if matches!(response, Some(Response::Adopted)) && self.nodes[node].reads.contains_key(&read) {
            let continuation = Continuation::Select { read, shards: shards.clone(), pushed: true };
            return self.call(
                node,
                peer,
                self.select_request(node, read, shards),
                continuation,
                READ_CALL_TIMEOUT,
            );
        }
        for shard in shards {
            self.read_failed(node, peer, read, shard);
        }
        self.advance_read(node, read);
    }

    /// Finishes a read, and checks that each shard that it reports complete has all previously acknowledged
    /// samples.
    pub(crate) fn end_read(&mut self, node: usize, read: u64) {
        let Some(ReadOp { progress, before, gone, known, is_final }) = self.nodes[node].reads.remove(&read)
        else {
            return;
        };
        let (responses, missing) = progress.finish("");
        let mut found = vec![BitSet::default(); before.len()];
        for (shard, bits) in &responses {
            found[usize::from(shard.0)].union(bits);
        }
        self.trace_action(node, "has read", read, missing.len() as u64);
        self.cover(if missing.is_empty() { Mark::ReadComplete } else { Mark::ReadIncomplete });
        for (index, acked) in before.iter().enumerate() {
            let is_missing = missing.iter().any(|shard| usize::from(shard.shard.0) == index);
            // A result without any warning must also cover the shards that the node does not know.
            if is_missing || (index >= known.1 && !missing.is_empty()) {
                continue;
            }
            // Samples with a concurrent deletion may or may not be present.
            if let Some(sample) =
                acked.first_missing_in(&[&found[index], &self.clients.deletions.requested[index]])
            {
                self.fail(format!(
                    "n{node} read shard {index} completely, without sample {sample}, which was acknowledged before"
                ));
            }
            if let Some(sample) = found[index].first_shared(&gone[index]) {
                self.fail(format!(
                    "n{node} read shard {index} completely, with sample {sample}, which was deleted before"
                ));
            }
        }
        if is_final {
            self.final_read_ended(node, missing.is_empty());
        }
    }
}
