//! Simulated clients, which write to any node, retry unacknowledged writes, and read.
//!
//! They also keep the history that the checks use: which samples were acknowledged, and when.

use saturn_model::ShardId;
use saturn_ring::Epoch;

use crate::bitset::BitSet;
use crate::coverage::Mark;
use crate::message::Sample;
use crate::node::deletions::Deletions;
use crate::world::{Event, HEAL_AT, MS, SECOND, World};

/// The time until which clients keep going, shortly after the faults have ended.
pub(crate) const WRITE_UNTIL: u64 = HEAL_AT + 5 * SECOND;

/// One write request.
struct ClientWrite {
    samples: Vec<(ShardId, Sample)>,
    attempts: u32,
}

/// All clients.
pub(crate) struct Clients {
    writes: Vec<ClientWrite>,
    /// By shard, each sample's timestamp, from the clock of the node that first received it.
    pub(crate) times: Vec<Vec<i64>>,
    /// By shard, the acknowledged samples that no client has requested to delete.
    pub(crate) acked: Vec<BitSet>,
    pub(crate) deletions: Deletions,
}

impl Clients {
    pub(crate) fn new(shards: usize) -> Self {
        Self {
            writes: Vec::new(),
            times: vec![Vec::new(); shards],
            acked: vec![BitSet::default(); shards],
            deletions: Deletions::new(shards),
        }
    }
}

impl World {
    pub(crate) fn any_node(&mut self) -> Option<usize> {
        let up: Vec<usize> = (0..self.nodes.len()).filter(|node| self.nodes[*node].up).collect();
        self.random.client.pick(&up).copied()
    }

    /// Returns the time on a node's clock, in milliseconds.
    pub(crate) fn clock_ms(&self, node: usize) -> i64 {
        (self.now / MS) as i64 + self.nodes[node].clock_off_ms
    }

    pub(crate) fn client_write(&mut self) {
        if self.now < WRITE_UNTIL {
            let delay = self.random.client.range(1, 2 * self.params.write_every);
            self.schedule(delay, Event::Write);
        }
        let Some(node) = self.any_node() else { return };
        let time = self.clock_ms(node);
        let shards = self.nodes[node].placement.load().shard_count_at(time);
        let mut samples: Vec<(ShardId, Sample)> = Vec::new();
        for _ in 0..self.random.client.range(1, 3) {
            // Half of the samples go to one shard, so that one always has writes under way.
            let is_hot = self.random.client.percent(50);
            let last = if is_hot { 0 } else { u64::from(shards) - 1 };
            let shard = self.random.client.range(0, last);
            let times = &mut self.clients.times[shard as usize];
            let shard = ShardId(shard as u16);
            if samples.iter().all(|(other, _)| *other != shard) {
                samples.push((shard, times.len()));
                times.push(time);
            }
        }
        self.clients.writes.push(ClientWrite { samples: samples.clone(), attempts: 1 });
        self.begin_write(node, self.clients.writes.len() - 1, samples);
    }

    pub(crate) fn client_read(&mut self) {
        if self.now < WRITE_UNTIL {
            let delay = self.random.client.range(1, 2 * self.params.read_every);
            self.schedule(delay, Event::Read);
        }
        if let Some(node) = self.any_node() {
            self.begin_read(node, false);
        }
    }

    /// Handles a write without a quorum. Half of the clients retry.
    pub(crate) fn client_failed(&mut self, write: usize) {
        let attempts = &mut self.clients.writes[write].attempts;
        *attempts += 1;
        if *attempts <= 4 && self.random.client.percent(50) {
            let delay = self.random.client.range(10 * MS, 2 * SECOND);
            self.schedule(delay, Event::Retry(write));
        }
    }

    pub(crate) fn client_retry(&mut self, write: usize) {
        if let Some(node) = self.any_node() {
            let samples = self.clients.writes[write].samples.clone();
            if samples.iter().all(|(shard, _)| self.nodes[node].placement.load().record(*shard).is_some()) {
                self.begin_write(node, write, samples);
            }
        }
    }

    /// Records that a node has acknowledged a write.
    pub(crate) fn acked(
        &mut self,
        node: usize,
        write: usize,
        samples: &[(ShardId, Sample)],
        epochs: &[Epoch],
    ) {
        self.cover(Mark::WriteAcked);
        self.trace_action(node, "acks", write as u64, 0);
        for ((shard, sample), epoch) in samples.iter().zip(epochs) {
            let index = usize::from(shard.0);
            if !self.clients.deletions.requested[index].contains(*sample) {
                self.clients.acked[index].insert(*sample);
            }
            if shard.0 >= self.params.shards {
                self.cover(Mark::WriteAckedByNewShard);
            }
            let record = self.raft.record(*shard);
            if *epoch < record.epoch {
                self.marks.hit(Mark::WriteAckedUnderPastEpoch);
            } else if record.moving.is_some() {
                self.marks.hit(Mark::WriteAckedWhileMoving);
            }
            self.check_shard(*shard);
        }
    }
}
