//! Scatter-gather reads: calls a quorum of every shard's replicas and merges their responses.
//!
//! [`ReadProgress`] decides which replicas to call; this module sends, waits, and hedges. One request per
//! replica covers all shards that are read from it. Responses arrive shard by shard, and several responses
//! for one shard are merged at once, to hold as few copies as possible. When the read has enough responses,
//! or the caller is gone, the remaining requests are dropped.

use std::collections::{BTreeSet, HashSet};
use std::ops::Range;
use std::sync::Arc;

use foldhash::HashMap;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use saturn_model::{Fingerprint, Footprint, OverBudget, Selection, SeriesColumns, ShardId, format_duration};
use saturn_ring::{Epoch, NodeId};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::context::CoordinatorContext;
use crate::reads::budget::{BudgetTracker, SelectSink};
use crate::reads::merge;
use crate::reads::position::{ReadPosition, recorder_of};
use crate::reads::progress::{ReadProgress, ReplicaCall, rotation_of};
use crate::{
    Completeness, MissingShard, PeerError, Peers, ReadError, ReadResult, Replies, SelectRequest,
    ShardRejection, ShardReply,
};

/// Maximum number of queued reply batches, per replica and in total.
pub(super) const REPLIES_WAITING_MAX: usize = 16;

/// Merging or comparing this many items takes less than 0.1 ms, so it runs inline.
const INLINE_ITEMS_MAX: usize = 1000;
/// Number of samples that cost as much work as one series.
const ITEM_SAMPLES: usize = 10;

/// A function that calls a replica for some shards, and sends its replies to the channel.
pub(super) type CallFn<T> = dyn Fn(ReplicaCall, Round, mpsc::Sender<Replies<T>>) -> BoxFuture<'static, Result<(), PeerError>>
    + Send
    + Sync;

/// The reason for calling a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Round {
    /// The replica belongs to the initial quorum.
    First,
    /// Another replica failed, is slow, or has a newer record.
    Later,
}

/// Merges several responses for a shard into one.
type CombineFn<T> = dyn Fn(ShardId, Vec<T>) -> Result<T, OverBudget> + Send + Sync;

/// Charges an arriving response to the query's budget, and may take a part of it.
pub(super) type ChargeFn<T> = dyn Fn(&mut T) -> Result<(), OverBudget> + Send + Sync;

/// Describes a quorum read: its shards, how to call a replica, and how to process the responses.
pub(super) struct QuorumRead<'a, T> {
    pub(super) call: Arc<CallFn<T>>,
    /// `None` if the call charges the budget itself.
    pub(super) charge: Option<Box<ChargeFn<T>>>,
    /// With `None`, several responses for a shard are kept separately.
    pub(super) combine: Option<Arc<CombineFn<T>>>,
    /// Whether each call gets a task, so that large responses are decoded in parallel. That wakes other threads.
    pub(super) spawns_calls: bool,
    /// The shards to read.
    pub(super) shards: BTreeSet<ShardId>,
    /// The sample times that are read.
    pub(super) times: Range<i64>,
    /// Decides which replicas are called first (`progress.rs`).
    pub(super) rotation: usize,
    /// Produces the local response for a shard, if that needs no call.
    pub(super) local: Option<fn(ShardId, Epoch) -> T>,
    /// The read position in which the responding nodes are recorded.
    pub(super) position: Option<&'a ReadPosition>,
}

/// An event from a call to a replica.
enum CallEvent<T> {
    Replies {
        node: NodeId,
        replies: Vec<(Epoch, ShardReply<T>)>,
    },
    /// The call has ended without a reply for these shards.
    Ended {
        node: NodeId,
        unanswered: HashMap<ShardId, Epoch>,
        error: Option<PeerError>,
    },
}

/// Samples of the selected series in some shards, from a quorum of each shard's replicas.
pub(super) async fn select<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    (selection, series_max): (&Selection, usize),
    (shards, started): (BTreeSet<ShardId>, Instant),
    only: Option<Arc<HashSet<Fingerprint>>>,
    (budget_tracker, position): (&Arc<BudgetTracker>, Option<&ReadPosition>),
) -> Result<(Vec<Vec<SeriesColumns>>, Vec<MissingShard>), ReadError> {
    let (_, members_version) = core.tenant(&selection.tenant);
    let (rotation, positions) = (rotation_of(selection), recorder_of(position));
    let times = selection.times();
    let (peers, selection, tracker) =
        (Arc::clone(&core.peers), selection.clone(), Arc::clone(budget_tracker));
    let call = move |ReplicaCall { node, shards }, _, replies| {
        let (peers, sink) = (Arc::clone(&peers), SelectSink::new(Arc::clone(&tracker), replies));
        let request = SelectRequest {
            selection: selection.clone(),
            shards,
            members_version,
            series_max,
            only: only.clone(),
        };
        let positions = positions.clone();
        Box::pin(async move { peers.select(&node, request, sink, &positions).await }) as BoxFuture<'static, _>
    };
    let budget_tracker = Arc::clone(budget_tracker);
    let combine = move |shard, responses| {
        let merged = merge::merge_series(responses);
        budget_tracker.charge(shard, footprint_of(&merged))?;
        Ok(merged)
    };
    let (call, combine) = (Arc::new(call), Some(Arc::new(combine) as Arc<CombineFn<_>>));
    gather(
        core,
        &QuorumRead {
            call,
            charge: None,
            combine,
            spawns_calls: true,
            shards,
            times,
            rotation,
            local: None,
            position,
        },
        started,
    )
    .await
}

fn footprint_of(series: &[SeriesColumns]) -> Footprint {
    let mut held = Footprint::default();
    series.iter().for_each(|series| held += series.footprint());
    held
}

/// Estimates the work of merging these series, in items.
pub(super) fn series_work_items(series: &[SeriesColumns]) -> usize {
    series.iter().map(|series| 1 + series.weight() / ITEM_SAMPLES).sum()
}

/// Runs `work` inline if `items` is small, and otherwise on a blocking thread.
pub(super) async fn compute<R: Send + 'static>(
    items: usize,
    work: impl FnOnce() -> R + Send + 'static,
) -> Result<R, ReadError> {
    if items <= INLINE_ITEMS_MAX {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(|error| ReadError::Internal(error.to_string()))
}

/// Records the metrics of a finished read and merges its responses. `items` estimates the work.
pub(super) async fn finish<P: Peers, R: Send + 'static>(
    core: &CoordinatorContext<P>,
    started: Instant,
    missing: Vec<MissingShard>,
    (items, merge): (usize, impl FnOnce() -> R + Send + 'static),
) -> Result<ReadResult<R>, ReadError> {
    core.metrics.reads.inc();
    core.metrics.read_duration.observe(started.elapsed().as_secs_f64());
    let completeness = if missing.is_empty() {
        Completeness::Complete
    } else {
        core.metrics.incomplete_reads.inc();
        Completeness::Partial { missing }
    };
    Ok(ReadResult { value: compute(items, merge).await?, completeness })
}

/// Calls replicas until every shard has its quorum, no replica is left, or the read times out.
pub(super) async fn gather<P: Peers, T: Send + 'static>(
    core: &Arc<CoordinatorContext<P>>,
    query: &QuorumRead<'_, T>,
    started: Instant,
) -> Result<(Vec<T>, Vec<MissingShard>), ReadError> {
    let settings = &core.settings;
    let hedge_at = started + core.read_latency.hedge_after(settings.hedge_delay);
    let deadline = started + settings.read_timeout;
    let placement = core.placement.load();
    let shards = query.shards.iter().copied();
    let reach = |node: &NodeId| core.reach(node);
    let mut progress =
        ReadProgress::new(&placement, shards, query.times.clone(), (&core.me, query.rotation), reach);
    let (events, mut event_receiver) = mpsc::channel(REPLIES_WAITING_MAX);
    let mut requests: JoinSet<()> = JoinSet::new();
    let mut in_place = FuturesUnordered::new();
    let send = |(requests, in_place): (&mut JoinSet<()>, &FuturesUnordered<_>),
                replica_call: ReplicaCall,
                round| {
        let call = Arc::clone(&query.call);
        let span = tracing::info_span!("ask", node = %replica_call.node, shards = replica_call.shards.len());
        let calling = call_replica(Arc::clone(core), call, (replica_call, round), events.clone());
        if query.spawns_calls {
            requests.spawn(calling.instrument(span));
        } else {
            in_place.push(calling.instrument(span));
        }
    };
    let mut hedged = false;
    let mut round = Round::First;
    loop {
        // The other nodes can work while this one does.
        let mut calls = progress.needed_calls();
        calls.sort_by_key(|call| call.node == core.me);
        for replica_call in calls {
            match query.local {
                Some(local) if replica_call.node == core.me => {
                    for (shard, epoch) in replica_call.shards {
                        progress.record_response(shard, epoch, &core.me, local(shard, epoch));
                    }
                }
                _ => send((&mut requests, &in_place), replica_call, round),
            }
        }
        round = Round::Later;
        if progress.is_done() {
            break;
        }
        tokio::select! {
            biased;
            event = event_receiver.recv() => {
                let event = event.expect("this function holds a sender");
                handle_event(core, query, &mut progress, event).await?;
            }
            Some(()) = in_place.next() => {}
            Some(ended) = requests.join_next() => {
                ended.map_err(|error| ReadError::Internal(error.to_string()))?;
            }
            () = tokio::time::sleep_until(hedge_at), if !hedged => {
                hedged = true;
                let spare = progress.hedge_calls();
                if !spare.is_empty() {
                    core.metrics.hedged_reads.inc();
                }
                for replica_call in spare {
                    send((&mut requests, &in_place), replica_call, round);
                }
            }
            () = tokio::time::sleep_until(deadline) => break,
        }
    }
    if let Some(position) = query.position {
        position.record_nodes(progress.responders().clone());
    }
    Ok(progress.finish(&format!("no response within {}", format_duration(settings.read_timeout))))
}

/// Calls one replica. If its placement is older, it receives this node's placement and is called once more.
async fn call_replica<P: Peers, T: Send + 'static>(
    core: Arc<CoordinatorContext<P>>,
    call: Arc<CallFn<T>>,
    (ReplicaCall { node, shards }, round): (ReplicaCall, Round),
    events: mpsc::Sender<CallEvent<T>>,
) {
    let started = Instant::now();
    let mut unanswered: HashMap<ShardId, Epoch> = shards.iter().copied().collect();
    let mut wanted = shards;
    let mut pushed = false;
    let error = loop {
        let (replies, mut arriving) = mpsc::channel(REPLIES_WAITING_MAX);
        core.metrics.read_calls.inc();
        let calling = call(ReplicaCall { node: node.clone(), shards: wanted }, round, replies);
        let forwarding = async {
            let mut behind = Vec::new();
            while let Some(arrived) = arriving.recv().await {
                let mut replies = Vec::with_capacity(arrived.len());
                for reply in arrived {
                    let Some(epoch) = unanswered.get(&reply.shard).copied() else { continue };
                    if !pushed && matches!(reply.result, Err(ShardRejection::Behind)) {
                        behind.push((reply.shard, epoch));
                        continue;
                    }
                    unanswered.remove(&reply.shard);
                    replies.push((epoch, reply));
                }
                // The receiver is dropped once the read has enough responses.
                let _ = events.send(CallEvent::Replies { node: node.clone(), replies }).await;
            }
            behind
        };
        let (result, behind) = tokio::join!(calling, forwarding);
        if behind.is_empty() {
            if result.is_ok() && node != core.me {
                core.read_latency.observe(started.elapsed());
            }
            break result.err();
        }
        pushed = true;
        if core.peers.push_placement(&node, &core.placement.load()).await.is_err() {
            let rejected =
                |(shard, epoch)| (epoch, ShardReply { shard, result: Err(ShardRejection::Behind) });
            unanswered.retain(|shard, _| !behind.iter().any(|(rejected, _)| rejected == shard));
            let replies = behind.into_iter().map(rejected).collect();
            let _ = events.send(CallEvent::Replies { node: node.clone(), replies }).await;
            break result.err();
        }
        wanted = behind;
    };
    let _ = events.send(CallEvent::Ended { node, unanswered, error }).await;
}

/// Passes a replica's responses to the progress, and adopts newer records from it.
async fn handle_event<P: Peers, T: Send + 'static>(
    core: &CoordinatorContext<P>,
    query: &QuorumRead<'_, T>,
    progress: &mut ReadProgress<T>,
    event: CallEvent<T>,
) -> Result<(), ReadError> {
    match event {
        CallEvent::Replies { node, replies } => {
            for (epoch, reply) in replies {
                handle_reply(core, query, progress, (&node, epoch, reply)).await?;
            }
        }
        CallEvent::Ended { error: Some(PeerError::OverBudget(over)), .. } => return Err(over.into()),
        CallEvent::Ended { node, unanswered, error } => {
            if let Some(error) = &error {
                tracing::debug!(
                    %node, %error, shards = unanswered.len(),
                    "a replica did not respond to a read"
                );
            }
            let omitted = || "omitted the shard from its response".to_owned();
            let reason = error.map_or_else(omitted, |error| error.to_string());
            unanswered
                .into_iter()
                .for_each(|(shard, epoch)| progress.record_failure(shard, epoch, &node, &reason));
        }
    }
    Ok(())
}

async fn handle_reply<P: Peers, T: Send + 'static>(
    core: &CoordinatorContext<P>,
    query: &QuorumRead<'_, T>,
    progress: &mut ReadProgress<T>,
    (node, epoch, ShardReply { shard, result }): (&NodeId, Epoch, ShardReply<T>),
) -> Result<(), ReadError> {
    match result {
        Ok(mut response) => {
            query.charge.as_ref().map_or(Ok(()), |charge| charge(&mut response))?;
            progress.record_response(shard, epoch, node, response);
            if let Some(combine) = &query.combine
                && let Some(several) = progress.take_several(shard)
            {
                let combine = Arc::clone(combine);
                let one = tokio::task::spawn_blocking(move || combine(shard, several)).await;
                progress.put_back(shard, one.map_err(|e| ReadError::Internal(e.to_string()))??);
            }
        }
        Err(ShardRejection::TooManySeries(reason)) => return Err(ReadError::TooManySeries { reason }),
        Err(ShardRejection::Stale(record)) => {
            let failure = match core.adopt(shard, record.clone()).await {
                Ok(_) => "the shard's record keeps changing".to_owned(),
                Err(reason) => reason,
            };
            if !progress.restart(shard, &record, &core.me, |node| core.reach(node)) {
                progress.record_failure(shard, epoch, node, &failure);
            }
        }
        Err(rejection) => progress.record_failure(shard, epoch, node, &rejection.to_string()),
    }
    Ok(())
}
