//! The simulated replica, which checks the fence and then accesses its disk. It mirrors
//! `cluster/src/peers/replica.rs` and `cluster/src/shards/transfer/source.rs`, with the same `fence`.

use std::rc::Rc;

use saturn_model::ShardId;
use saturn_ring::{AccessKind, Epoch, FenceDecision, fence};

use crate::bitset::BitSet;
use crate::coverage::Mark;
use crate::injected_bugs::Bug;
use crate::message::{Rejection, Request, Response, Sample};
use crate::node::Timer;
use crate::world::{CallId, MS, Micros, World};

/// Words of a frame: 64 samples each.
const FRAME_WORDS: usize = 2;

/// Maximum duration of an occasional WAL stall.
const STALL_MAX: Micros = 1_500 * MS;

/// The caller, the call, and the result of each batch.
type AppendReply = (usize, CallId, Vec<Result<(), Rejection>>);

/// An append that has passed the fence and is not durable yet.
#[derive(Clone, Debug)]
pub(crate) struct AdmittedAppend {
    pub(crate) samples: Vec<(ShardId, Sample)>,
    reply: Option<AppendReply>,
}

/// A shard of a read, with its rejection if the initial fence check failed.
pub(crate) type CheckedShard = (ShardId, Epoch, Option<Rejection>);

/// A stream that waits for the appends under way before it begins.
#[derive(Clone, Debug)]
pub(crate) struct WaitingStream {
    /// Appends with a lower number must be over.
    before: u64,
    from: usize,
    call: CallId,
    shard: ShardId,
    epoch: Epoch,
    cursor: usize,
}

impl World {
    /// Handles an incoming request.
    pub(crate) fn serve(&mut self, from: usize, to: usize, call: CallId, request: Request) {
        match request {
            Request::Append(batches) => self.append(to, (from, call), batches),
            Request::Select(shards, members_version) => {
                let mut judged = Vec::with_capacity(shards.len());
                for (shard, epoch) in shards {
                    let rejection =
                        self.check_fence(to, shard, epoch, AccessKind::Read).err().or_else(|| {
                            let is_old = members_version < self.nodes[to].record(shard).members_version_min;
                            (is_old && self.bug != Some(Bug::OutdatedReaderServed))
                                .then_some(Rejection::OldMemberList)
                        });
                    judged.push((shard, epoch, rejection));
                }
                let is_refused = judged.iter().all(|(_, _, rejection)| rejection.is_some());
                let longest = if is_refused { 50 } else { self.params.read_max };
                let delay = self.random.disk.scale(50, longest);
                self.timer(to, delay, Timer::SelectDone { from, call, shards: judged });
            }
            request @ (Request::PushPlacement(_) | Request::PushRecord(..)) => {
                let delay = self.random.disk.range(20, self.params.fsync_max);
                self.timer(to, delay, Timer::Adopt { from, call, request });
            }
            Request::PullPlacement => {
                let placement = Rc::new((*self.nodes[to].placement.load()).clone());
                self.reply(to, from, call, Response::Placement(placement));
            }
            Request::Frame { shard, epoch, stream, cursor } => {
                self.serve_frame(to, (from, call), (shard, epoch), (stream, cursor));
            }
            Request::Digest(shard, epoch) => {
                let response = match self.check_source(to, shard, epoch) {
                    Ok(()) => Response::Digest(self.nodes[to].visible[usize::from(shard.0)].clone()),
                    Err(_) => Response::Rejected,
                };
                self.reply(to, from, call, response);
            }
            Request::Propose(shard, command) => self.lead_proposal(to, (from, call), shard, command),
        }
    }

    /// Checks the fence. A node that admits a request acts under its record from then on.
    fn check_fence(
        &mut self,
        node: usize,
        shard: ShardId,
        epoch: Epoch,
        access: AccessKind,
    ) -> Result<(), Rejection> {
        let record = self.nodes[node].placement.load().record(shard).cloned().ok_or(Rejection::Behind)?;
        let serves = match access {
            AccessKind::Write => record.is_writer(&self.nodes[node].id),
            AccessKind::Read => record.is_reader(&self.nodes[node].id),
        };
        let verdict = fence(Some(&record), &self.nodes[node].id, epoch, access);
        let unfenced = match access {
            AccessKind::Write => self.bug == Some(Bug::StaleEpochAccepted),
            AccessKind::Read => self.bug == Some(Bug::SkippedFence),
        };
        let verdict = match verdict {
            FenceDecision::Stale(_) if unfenced && (serves || access == AccessKind::Read) => {
                FenceDecision::Current
            }
            verdict => verdict,
        };
        match verdict {
            FenceDecision::Current => {
                self.act_under(node, shard, record.epoch);
                Ok(())
            }
            FenceDecision::Stale(record) => Err(Rejection::Stale(record)),
            FenceDecision::Behind => Err(Rejection::Behind),
            FenceDecision::NotOwner => Err(Rejection::NotOwner),
        }
    }

    fn check_source(&mut self, node: usize, shard: ShardId, epoch: Epoch) -> Result<(), Rejection> {
        if self.bug == Some(Bug::UnfencedSource) {
            return Ok(());
        }
        self.check_fence(node, shard, epoch, AccessKind::Write)?;
        let record = self.nodes[node].record(shard);
        if record.slots.contains(&self.nodes[node].id) { Ok(()) } else { Err(Rejection::NotOwner) }
    }

    fn append(&mut self, node: usize, (from, call): (usize, CallId), batches: Vec<(ShardId, Epoch, Sample)>) {
        let mut replies = Vec::with_capacity(batches.len());
        let mut samples = Vec::new();
        for (shard, epoch, sample) in batches {
            let verdict = self.check_fence(node, shard, epoch, AccessKind::Write);
            if verdict.is_ok() {
                samples.push((shard, sample));
            }
            replies.push(verdict);
        }
        if samples.is_empty() {
            return self.reply(node, from, call, Response::Appended(replies));
        }
        let append = self.nodes[node].next_serial();
        self.nodes[node]
            .admitted
            .insert(append, AdmittedAppend { samples, reply: Some((from, call, replies)) });
        let is_stalled = self.params.stalls && !self.healed && self.random.disk.percent(4);
        let longest = if is_stalled { STALL_MAX } else { self.params.fsync_max };
        let visible = self.random.disk.range(1, longest);
        let durable = visible + self.random.disk.range(1, self.params.fsync_max);
        self.timer(node, visible, Timer::AppendVisible(append));
        self.timer(node, durable, Timer::AppendDurable(append));
    }

    pub(crate) fn append_visible(&mut self, node: usize, append: u64) {
        let is_early = self.bug == Some(Bug::AckBeforeSync);
        let state = &mut self.nodes[node];
        let Some(admitted) = state.admitted.get_mut(&append) else { return };
        for (shard, sample) in &admitted.samples {
            state.visible[usize::from(shard.0)].insert(*sample);
        }
        let reply = if is_early { admitted.reply.take() } else { None };
        if let Some((from, call, replies)) = reply {
            self.reply(node, from, call, Response::Appended(replies));
        }
    }

    pub(crate) fn append_durable(&mut self, node: usize, append: u64) {
        let Some(admitted) = self.nodes[node].admitted.remove(&append) else { return };
        for (shard, sample) in &admitted.samples {
            self.nodes[node].store(*shard, *sample);
            self.trace_action(node, "stores", u64::from(shard.0), *sample as u64);
        }
        if let Some((from, call, replies)) = admitted.reply {
            self.reply(node, from, call, Response::Appended(replies));
        }
        let oldest = self.nodes[node].admitted.keys().next().copied().unwrap_or(u64::MAX);
        let waiting = std::mem::take(&mut self.nodes[node].waiting_streams);
        let (settled, waiting) = waiting.into_iter().partition(|settling| settling.before <= oldest);
        self.nodes[node].waiting_streams = waiting;
        for WaitingStream { from, call, shard, epoch, cursor, .. } in settled {
            self.cover(Mark::SourceSettled);
            self.open_stream(node, (from, call), (shard, epoch), cursor);
        }
    }

    /// Stores and adopts a pushed record or placement.
    pub(crate) fn adopt_pushed(&mut self, node: usize, (from, call): (usize, CallId), request: Request) {
        match request {
            Request::PushRecord(shard, _) if self.nodes[node].placement.load().record(shard).is_none() => {
                return self.reply(node, from, call, Response::Rejected);
            }
            Request::PushRecord(shard, record) => self.nodes[node].adopt(shard, record),
            Request::PushPlacement(placement) => {
                self.nodes[node].adopt_placement(&placement);
            }
            _ => return,
        }
        self.reply(node, from, call, Response::Adopted);
    }

    /// Finishes a read. Its result counts only if the record is unchanged.
    pub(crate) fn select_done(
        &mut self,
        node: usize,
        (from, call): (usize, CallId),
        shards: Vec<CheckedShard>,
    ) {
        let mut responses = Vec::with_capacity(shards.len());
        for (shard, epoch, rejection) in shards {
            if let Some(rejection) = rejection {
                responses.push((shard, Err(rejection)));
                continue;
            }
            let verdict = match self.bug {
                Some(Bug::ReadWithoutFinalCheck) => Ok(()),
                _ => self.check_fence(node, shard, epoch, AccessKind::Read),
            };
            if verdict.is_err() {
                self.cover(Mark::ReadRefusedAtItsEnd);
            }
            let found: Result<BitSet, Rejection> =
                verdict.map(|()| self.nodes[node].visible[usize::from(shard.0)].clone());
            responses.push((shard, found));
        }
        self.reply(node, from, call, Response::Selected(responses));
    }

    fn serve_frame(
        &mut self,
        node: usize,
        (from, call): (usize, CallId),
        (shard, epoch): (ShardId, Epoch),
        (stream, cursor): (Option<u64>, usize),
    ) {
        if self.check_source(node, shard, epoch).is_err() {
            self.cover(Mark::StreamRefused);
            return self.reply(node, from, call, Response::Rejected);
        }
        if let Some(stream) = stream {
            return self.send_frame(node, (from, call), stream, cursor);
        }
        let unsettled = matches!(self.bug, Some(Bug::UndrainedSource | Bug::UnfencedSource));
        if self.nodes[node].admitted.is_empty() || unsettled {
            return self.open_stream(node, (from, call), (shard, epoch), cursor);
        }
        let before = self.nodes[node].serial + 1;
        self.nodes[node].waiting_streams.push(WaitingStream { before, from, call, shard, epoch, cursor });
    }

    fn open_stream(
        &mut self,
        node: usize,
        (from, call): (usize, CallId),
        (shard, epoch): (ShardId, Epoch),
        cursor: usize,
    ) {
        if self.check_source(node, shard, epoch).is_err() {
            self.cover(Mark::StreamRefused);
            return self.reply(node, from, call, Response::Rejected);
        }
        let snapshot = self.nodes[node].visible[usize::from(shard.0)].clone();
        let stream = self.nodes[node].next_serial();
        self.nodes[node].streams.insert(stream, snapshot);
        self.trace_action(node, "gives out", u64::from(shard.0), stream);
        self.send_frame(node, (from, call), stream, cursor);
    }

    fn send_frame(&mut self, node: usize, (from, call): (usize, CallId), stream: u64, cursor: usize) {
        let Some(snapshot) = self.nodes[node].streams.get(&stream) else {
            return self.reply(node, from, call, Response::Rejected);
        };
        let words = snapshot.words(cursor, FRAME_WORDS);
        let is_last = cursor + FRAME_WORDS >= snapshot.word_count();
        if is_last {
            self.nodes[node].streams.remove(&stream);
        }
        self.reply(node, from, call, Response::Frame { stream, words, is_last });
    }

    /// Stores a frame durably on the target, before it requests the next one.
    pub(crate) fn import(&mut self, node: usize, shard: ShardId, from: usize, words: &[u64]) {
        let index = usize::from(shard.0);
        self.nodes[node].visible[index].put_words(from, words);
        self.nodes[node].durable[index].put_words(from, words);
    }

    /// How long a node takes to delete a shard: it waits for a thread, and for a flush.
    pub(crate) fn drop_delay(&mut self) -> u64 {
        self.random.disk.scale(50, self.params.drop_max)
    }
}
