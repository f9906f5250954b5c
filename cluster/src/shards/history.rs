//! Bulk imports: reads and writes whole days of series on a quorum of each shard.
//!
//! Unlike a live write, an import waits for all healthy replicas, so that the slowest one sets its pace and need not be
//! repaired afterwards.

pub(crate) mod replica;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use saturn_model::{MemoryPool, Selection, ShardId};
use saturn_proto::convert;
use saturn_proto::peer::history_request::Step;
use saturn_proto::peer::{HistoryReply, HistoryRequest, history_reply, history_request};
use saturn_replication::{PeerError, Peers as _, ShardRejection};
use saturn_ring::{NodeId, ShardRecord};
use saturn_storage::HistoryKey;
use tokio::time::Instant;

use crate::peers::clients::NodePeers;
use crate::peers::coordinator::Coordinator;
use crate::peers::wire;

/// How long a replica may take for one step.
const TIMEOUT: Duration = Duration::from_secs(100);
/// How long a step that has its quorums waits for the other healthy replicas.
const STRAGGLER_WAIT: Duration = Duration::from_secs(20);
/// The pause between checks of their health, and before a shard is tried again under a newer record.
const PAUSE: Duration = Duration::from_millis(250);
const ATTEMPTS: usize = 3;

/// One replica's response for one shard.
pub type ShardCopy = history_reply::Shard;

/// The reason why a step of an import failed. A part of it may have taken effect.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The caller should retry later.
    #[error("shard {shard} has no quorum for the import: {reasons} (err-saturn-import-unavailable)")]
    NoQuorum {
        /// The first such shard.
        shard: ShardId,
        /// The errors of its replicas.
        reasons: String,
    },
    /// The caller should split the batch.
    #[error(
        "the series of the batch have too many samples: send smaller batches (err-saturn-write-too-large)"
    )]
    TooLarge,
}

/// Runs the steps of bulk imports.
#[derive(Clone)]
pub struct HistoryClient {
    pub(crate) peers: Arc<NodePeers>,
    pub(crate) coordinator: Coordinator,
}

/// The responses for one shard under one record.
struct ShardProgress<'a> {
    record: &'a ShardRecord,
    copies: BTreeMap<&'a NodeId, ShardCopy>,
    failures: Vec<String>,
}

impl ShardProgress<'_> {
    fn has_quorum(&self, step: Step) -> bool {
        let has_responded = |node: &&NodeId| self.copies.contains_key(*node);
        let slots = match step {
            Step::Store => self
                .record
                .slot_members()
                .filter(|nodes| nodes.clone().all(|node| has_responded(&node)))
                .count(),
            _ => self.record.readers().filter(has_responded).count(),
        };
        slots >= self.record.quorum()
    }
}

/// A step, with its data for each shard that has no quorum yet.
struct Call<'a> {
    step: Step,
    selection: &'a Selection,
    with_neighbors: bool,
    shards: BTreeMap<ShardId, Bytes>,
}

type Copies = BTreeMap<ShardId, Vec<ShardCopy>>;

impl HistoryClient {
    /// Maximum size of the segments of one call of [`Self::store`].
    pub const BYTES_MAX: usize = replica::PAYLOAD_BYTES_MAX;

    /// Returns what at least a quorum of each shard has of these series in the selected time range.
    ///
    /// # Errors
    ///
    /// See [`HistoryError`].
    pub async fn look_up(
        &self,
        selection: &Selection,
        series: BTreeMap<ShardId, Vec<HistoryKey>>,
        with_neighbors: bool,
    ) -> Result<Copies, HistoryError> {
        let shards =
            series.into_iter().map(|(shard, keys)| (shard, keys.iter().flat_map(|key| key.0).collect()));
        self.run(Call { step: Step::LookUp, selection, with_neighbors, shards: shards.collect() }).await
    }

    /// Stores the segments of a [`saturn_storage::HistoryEncoder`] on at least a quorum of each shard.
    ///
    /// # Errors
    ///
    /// See [`HistoryError`].
    pub async fn store(
        &self,
        selection: &Selection,
        shards: BTreeMap<ShardId, Bytes>,
    ) -> Result<(), HistoryError> {
        self.run(Call { step: Step::Store, selection, with_neighbors: false, shards }).await.map(drop)
    }

    /// Counts the selected samples of these shards by metric. Where replicas differ, the highest count applies.
    ///
    /// # Errors
    ///
    /// See [`HistoryError`].
    pub async fn count(
        &self,
        selection: &Selection,
        shards: &[ShardId],
    ) -> Result<BTreeMap<String, u64>, HistoryError> {
        let shards = shards.iter().map(|shard| (*shard, Bytes::new())).collect();
        let copies = self.run(Call { step: Step::Count, selection, with_neighbors: false, shards }).await?;

        let mut totals: BTreeMap<String, u64> = BTreeMap::new();
        for of_shard in copies.into_values() {
            let mut highest: BTreeMap<String, u64> = BTreeMap::new();
            for (metric, count) in of_shard.into_iter().flat_map(|copy| copy.counts) {
                let known = highest.entry(metric).or_default();
                *known = count.max(*known);
            }
            for (metric, count) in highest {
                *totals.entry(metric).or_default() += count;
            }
        }
        Ok(totals)
    }

    #[inline(never)]
    fn run<'a>(&'a self, mut call: Call<'a>) -> BoxFuture<'a, Result<Copies, HistoryError>> {
        Box::pin(async move {
            let deadline = Instant::now() + TIMEOUT;
            let mut copies = Copies::new();
            for attempt in 1.. {
                match self.attempt(&mut call, &mut copies, attempt == 1, deadline).await {
                    Ok(()) => break,
                    Err(HistoryError::NoQuorum { .. }) if attempt < ATTEMPTS && Instant::now() < deadline => {
                        tokio::time::sleep(PAUSE).await
                    }
                    Err(error) => return Err(error),
                }
            }
            Ok(copies)
        })
    }

    /// Calls the replicas once, and moves the shards that get a quorum from `call` to `copies`.
    async fn attempt(
        &self,
        call: &mut Call<'_>,
        copies: &mut Copies,
        is_first: bool,
        deadline: Instant,
    ) -> Result<(), HistoryError> {
        let placement = self.peers.replica.placement.load();
        let mut progress = BTreeMap::new();
        let mut waiting: BTreeMap<&NodeId, Vec<ShardId>> = BTreeMap::new();
        for shard in call.shards.keys().copied() {
            let unknown = || HistoryError::NoQuorum { shard, reasons: "the shard does not exist".into() };
            let record = placement.record(shard).ok_or_else(unknown)?;
            for node in self.nodes_to_call(call, shard, record, is_first) {
                waiting.entry(node).or_default().push(shard);
            }

            let lacking = record.readers().filter(|node| record.missing.lacks(node, &call.selection.times()));
            let failures = lacking
                .map(|node| format!("{node}: lacks samples of this time; see `saturnctl shard missing`"))
                .collect();
            progress.insert(shard, ShardProgress { record, copies: BTreeMap::new(), failures });
        }

        self.collect(call, waiting, &mut progress, deadline).await?;

        let mut outcome = Ok(());
        for (shard, progress) in progress {
            if call.step == Step::Store {
                for node in progress.record.writers().filter(|node| !progress.copies.contains_key(node)) {
                    self.coordinator.count_missed(node);
                }
            }

            if progress.has_quorum(call.step) {
                call.shards.remove(&shard);
                copies.insert(shard, progress.copies.into_values().collect());
            } else if outcome.is_ok() {
                outcome = Err(HistoryError::NoQuorum { shard, reasons: progress.failures.join("; ") });
            }
        }
        outcome
    }

    fn nodes_to_call<'r>(
        &self,
        call: &Call<'_>,
        shard: ShardId,
        record: &'r ShardRecord,
        is_first: bool,
    ) -> Vec<&'r NodeId> {
        let mut nodes: Vec<&NodeId> = match call.step {
            Step::Store => record.writers().collect(),
            _ => {
                record.readers().filter(|node| !record.missing.lacks(node, &call.selection.times())).collect()
            }
        };
        nodes.sort_unstable();
        nodes.dedup();

        // Counting reads all samples, so the replicas take turns.
        if call.step == Step::Count && is_first {
            let turn = usize::from(shard.0).checked_rem(nodes.len()).unwrap_or(0);
            nodes.rotate_left(turn);
            nodes.sort_by_key(|node| !self.peers.is_alive(node));
            nodes.truncate(record.quorum());
        }
        nodes
    }

    /// Sends each node its shards, and adds the responses to `progress`.
    async fn collect<'r>(
        &self,
        call: &Call<'_>,
        mut waiting: BTreeMap<&'r NodeId, Vec<ShardId>>,
        progress: &mut BTreeMap<ShardId, ShardProgress<'r>>,
        mut deadline: Instant,
    ) -> Result<(), HistoryError> {
        let mut responses = FuturesUnordered::new();
        for (&node, shards) in &waiting {
            let message = |shard: &ShardId| history_request::Shard {
                shard: shard.0.into(),
                epoch: progress[shard].record.epoch.0,
                data: call.shards[shard].clone(),
            };
            let request = HistoryRequest {
                cluster: self.peers.cluster_bytes(),
                step: call.step.into(),
                selection: Some(convert::selection_to_message(call.selection)),
                shards: shards.iter().map(message).collect(),
                with_neighbors: call.with_neighbors,
            };
            responses.push(async move { (node, self.send(node, request).await) });
        }

        while !waiting.is_empty() && Instant::now() < deadline {
            if let Ok(Some((node, response))) = tokio::time::timeout(PAUSE, responses.next()).await {
                add_response(progress, node, &waiting.remove(node).unwrap_or_default(), response)?;
            }
            if progress.values().all(|shard| shard.has_quorum(call.step)) {
                let is_worth_waiting = waiting.keys().any(|node| self.peers.is_alive(node));
                deadline = deadline
                    .min(Instant::now() + if is_worth_waiting { STRAGGLER_WAIT } else { Duration::ZERO });
            }
        }

        for (node, shards) in waiting {
            add_response(progress, node, &shards, Err(PeerError::Timeout))?;
        }
        Ok(())
    }

    async fn send(&self, node: &NodeId, request: HistoryRequest) -> Result<HistoryReply, PeerError> {
        let reply = if *node == self.peers.replica.id {
            // The caller has reserved the memory.
            replica::handle(self.peers.replica.clone(), request, MemoryPool::unlimited().empty_reservation())
                .await
        } else {
            let mut client =
                self.peers.transfer_client(node)?.max_decoding_message_size(wire::MESSAGE_BYTES_MAX);
            client.history(request).await.map(tonic::Response::into_inner)
        };
        reply.map_err(|status| wire::peer_error(&status))
    }
}

fn add_response<'r>(
    progress: &mut BTreeMap<ShardId, ShardProgress<'r>>,
    node: &'r NodeId,
    shards: &[ShardId],
    response: Result<HistoryReply, PeerError>,
) -> Result<(), HistoryError> {
    let failure =
        response.as_ref().err().map_or_else(|| "its response is incomplete".to_owned(), ToString::to_string);
    let mut copies = response.unwrap_or_default().shards.into_iter();
    for shard in shards {
        let progress = progress.get_mut(shard).expect("the shard was requested");
        let Some(mut copy) = copies.next() else {
            progress.failures.push(format!("{node}: {failure}"));
            continue;
        };

        match copy.refusal.take().map(wire::rejection_from) {
            None => _ = progress.copies.insert(node, copy),
            Some(Ok(ShardRejection::TooManySeries(_))) => return Err(HistoryError::TooLarge),
            Some(Ok(rejection)) => progress.failures.push(format!("{node}: {rejection}")),
            Some(Err(error)) => progress.failures.push(format!("{node}: {error}")),
        }
    }
    Ok(())
}
