//! Scatter-gather reads: calls a quorum of every shard's replicas and merges their responses.
//!
//! [`ReadProgress`] decides which replicas to call; this module sends, waits, and hedges. One request per
//! replica covers all shards that are read from it. Responses arrive shard by shard, and several responses
//! for one shard are merged at once, to hold as few copies as possible. When the read has enough responses,
//! or the caller is gone, the remaining requests are dropped.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use saturn_model::{Footprint, Listed, OverBudget, Selection, SeriesColumns, ShardId};
use saturn_ring::{Epoch, NodeId};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::core::Core;
use crate::reads::changes::Moment;
use crate::reads::merge;
use crate::reads::progress::{Ask, ReadProgress};
use crate::reads::taking::{SelectSink, Taking};
use crate::{
    Completeness, LabelItems, LabelsAnswer, LabelsQuestion, LabelsRequest, ListBounds, MissingShard,
    PeerError, Peers, ReadAnswer, ReadError, Replies, SelectRequest, ShardRefusal, ShardReply,
};

/// Maximum number of queued reply batches, per replica and in total.
pub(super) const REPLIES_WAITING_MAX: usize = 16;

/// Merging or comparing this many items takes less than 0.1 ms, so it runs inline.
const ITEMS_QUICK: usize = 1000;
/// Approximate size of one item of a label response.
const ITEM_BYTES: usize = 100;
/// Number of samples that cost as much work as one series.
const ITEM_SAMPLES: usize = 10;

/// A function that calls a replica for some shards, and sends its replies to the channel.
pub(super) type Call<T> =
    dyn Fn(Ask, Round, mpsc::Sender<Replies<T>>) -> BoxFuture<'static, Result<(), PeerError>> + Send + Sync;

/// The reason for calling a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Round {
    /// The replica belongs to the initial quorum.
    First,
    /// Another replica failed, is slow, or has a newer record.
    Later,
}

/// Merges several responses for a shard into one.
type Combine<T> = dyn Fn(ShardId, Vec<T>) -> Result<T, OverBudget> + Send + Sync;

/// Charges an arriving response to the query's budget, and may take a part of it.
type Charge<T> = dyn Fn(&mut T) -> Result<(), OverBudget> + Send + Sync;

/// Describes a quorum read: its shards, how to call a replica, and how to process the responses.
pub(super) struct Question<'a, T> {
    pub(super) call: Arc<Call<T>>,
    /// `None` if the call charges the budget itself.
    pub(super) charge: Option<Box<Charge<T>>>,
    /// With `None`, several responses for a shard are kept separately.
    pub(super) combine: Option<Arc<Combine<T>>>,
    /// The shards to read.
    pub(super) shards: BTreeSet<ShardId>,
    /// Produces the local response for a shard, if that needs no call.
    pub(super) own: Option<fn(ShardId, Epoch) -> T>,
    /// The read position in which the responding nodes are recorded.
    pub(super) moment: Option<&'a Moment>,
}

/// An event from a call to a replica.
enum Event<T> {
    Replies {
        node: NodeId,
        replies: Vec<(Epoch, ShardReply<T>)>,
    },
    /// The call has ended without a reply for these shards.
    Ended {
        node: NodeId,
        silent: HashMap<ShardId, Epoch>,
        error: Option<PeerError>,
    },
}

/// Samples of the selected series in some shards, from a quorum of each shard's replicas.
pub(super) async fn select<P: Peers>(
    core: &Arc<Core<P>>,
    (selection, series_max): (&Selection, usize),
    (shards, started): (BTreeSet<ShardId>, Instant),
    (taking, moment): (&Arc<Taking>, Option<&Moment>),
) -> Result<(Vec<Vec<SeriesColumns>>, Vec<MissingShard>), ReadError> {
    let (_, members) = core.tenant(&selection.tenant);
    let (peers, selection, taken) = (Arc::clone(&core.peers), selection.clone(), Arc::clone(taking));
    let call = move |Ask { node, shards }, _, replies| {
        let (peers, sink) = (Arc::clone(&peers), SelectSink::new(Arc::clone(&taken), replies));
        let request = SelectRequest { selection: selection.clone(), shards, members, series_max, only: None };
        Box::pin(async move { peers.select(&node, request, sink).await }) as BoxFuture<'static, _>
    };
    let taking = Arc::clone(taking);
    let combine = move |shard, answers| {
        let merged = merge::merge_series(answers);
        taking.hold(shard, footprint_of(&merged))?;
        Ok(merged)
    };
    let (call, combine) = (Arc::new(call), Some(Arc::new(combine) as Arc<Combine<_>>));
    gather(core, &Question { call, charge: None, combine, shards, own: None, moment }, started).await
}

fn footprint_of(series: &[SeriesColumns]) -> Footprint {
    let mut held = Footprint::default();
    series.iter().for_each(|series| held += series.footprint());
    held
}

/// Reads the label names or values of the selected series. Returns at least `limit` of them, if that many
/// exist.
pub(crate) async fn texts<P: Peers>(
    core: &Arc<Core<P>>,
    selection: &Selection,
    question: (LabelsQuestion, ListBounds<'_>),
) -> Result<ReadAnswer<Listed<String>>, ReadError> {
    // A replica sends the strings of all its shards with one shard's reply. They stay valid if that shard is
    // read again.
    let found: Arc<Mutex<Vec<String>>> = Arc::default();
    let keep = Arc::clone(&found);
    let keep = move |answer: &mut LabelsAnswer| {
        if let LabelItems::Texts(texts) = &mut answer.items {
            keep.lock().append(texts);
        }
    };
    let truncated = |answers: Vec<LabelsAnswer>| answers.iter().any(|answer| answer.truncated);
    let ReadAnswer { value: truncated, completeness } =
        ask_labels(core, selection, question, keep, truncated).await?;
    let mut items = std::mem::take(&mut *found.lock());
    items.sort_unstable();
    items.dedup();
    Ok(ReadAnswer { value: Listed { items, truncated }, completeness })
}

/// Reads label data of the selected series, at most `limit` items per shard. `merge` combines the responses.
pub(crate) async fn labels<P: Peers, R: Send + 'static>(
    core: &Arc<Core<P>>,
    selection: &Selection,
    question: (LabelsQuestion, ListBounds<'_>),
    merge: fn(Vec<LabelsAnswer>) -> R,
) -> Result<ReadAnswer<R>, ReadError> {
    ask_labels(core, selection, question, |_| {}, merge).await
}

/// Reads label data from a quorum, and passes each response to `keep` as it arrives.
async fn ask_labels<P: Peers, R: Send + 'static>(
    core: &Arc<Core<P>>,
    selection: &Selection,
    (question, ListBounds { limit, budget }): (LabelsQuestion, ListBounds<'_>),
    keep: impl Fn(&mut LabelsAnswer) + Send + Sync + 'static,
    merge: fn(Vec<LabelsAnswer>) -> R,
) -> Result<ReadAnswer<R>, ReadError> {
    let (tenant, members) = core.tenant(&selection.tenant);
    let shards = tenant.read.ids().into_iter().collect();
    let (peers, selection) = (Arc::clone(&core.peers), selection.clone());
    let call = move |Ask { node, shards }, _, replies: mpsc::Sender<_>| {
        let peers = Arc::clone(&peers);
        let (selection, question) = (selection.clone(), question.clone());
        let request = LabelsRequest { selection, question, shards, members, limit };
        Box::pin(async move { peers.labels(&node, request, replies).await }) as BoxFuture<'static, _>
    };
    let budget = Arc::clone(budget);
    let charge: Box<Charge<LabelsAnswer>> = Box::new(move |answer| {
        budget.grow(answer.footprint())?;
        keep(answer);
        Ok(())
    });
    let question = Question {
        call: Arc::new(call),
        charge: Some(charge),
        combine: None,
        shards,
        own: None,
        moment: None,
    };
    let started = Instant::now();
    let (answers, missing) = gather(core, &question, started).await?;
    let items = answers.iter().map(|answer| answer.footprint().bytes / ITEM_BYTES).sum();
    finish(core, started, missing, (items, move || merge(answers))).await
}

/// Estimates the work of merging these series, in items.
pub(super) fn items_of(series: &[SeriesColumns]) -> usize {
    series.iter().map(|series| 1 + series.weight() / ITEM_SAMPLES).sum()
}

/// Runs `work` inline if `items` is small, and otherwise on a blocking thread.
pub(super) async fn compute<R: Send + 'static>(
    items: usize,
    work: impl FnOnce() -> R + Send + 'static,
) -> Result<R, ReadError> {
    if items <= ITEMS_QUICK {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(|error| ReadError::Internal(error.to_string()))
}

/// Records the metrics of a finished read and merges its responses. `items` estimates the work.
pub(super) async fn finish<P: Peers, R: Send + 'static>(
    core: &Core<P>,
    started: Instant,
    missing: Vec<MissingShard>,
    (items, merge): (usize, impl FnOnce() -> R + Send + 'static),
) -> Result<ReadAnswer<R>, ReadError> {
    core.metrics.reads.inc();
    core.metrics.read_duration.0.observe(started.elapsed().as_secs_f64());
    let completeness = if missing.is_empty() {
        Completeness::Complete
    } else {
        core.metrics.incomplete_reads.inc();
        Completeness::Partial { missing }
    };
    Ok(ReadAnswer { value: compute(items, merge).await?, completeness })
}

/// Calls replicas until every shard has its quorum, no replica is left, or the read times out.
pub(super) async fn gather<P: Peers, T: Send + 'static>(
    core: &Arc<Core<P>>,
    question: &Question<'_, T>,
    started: Instant,
) -> Result<(Vec<T>, Vec<MissingShard>), ReadError> {
    let settings = &core.settings;
    let hedge_at = started + core.pace.hedge_after(settings.hedge_delay);
    let deadline = started + settings.read_timeout;
    let placement = core.placement.load();
    let mut progress = ReadProgress::new(&placement, &core.me, |node| core.peers.is_alive(node));
    progress.leave_out(|shard| !question.shards.contains(&shard));
    let (events, mut news) = mpsc::channel(REPLIES_WAITING_MAX);
    let mut requests: JoinSet<()> = JoinSet::new();
    let send = |requests: &mut JoinSet<()>, ask: Ask, round| {
        let call = Arc::clone(&question.call);
        let span = tracing::info_span!("ask", node = %ask.node, shards = ask.shards.len());
        let asking = ask_replica(Arc::clone(core), call, (ask, round), events.clone());
        requests.spawn(asking.instrument(span));
    };
    let mut hedged = false;
    let mut round = Round::First;
    loop {
        for ask in progress.ask_needed() {
            match question.own {
                Some(own) if ask.node == core.me => {
                    for (shard, epoch) in ask.shards {
                        progress.answered(shard, epoch, &core.me, own(shard, epoch));
                    }
                }
                _ => send(&mut requests, ask, round),
            }
        }
        round = Round::Later;
        if progress.is_done() {
            break;
        }
        tokio::select! {
            event = news.recv() => {
                let event = event.expect("this function holds a sender");
                take(core, question, &mut progress, event).await?;
            }
            Some(ended) = requests.join_next() => {
                ended.map_err(|error| ReadError::Internal(error.to_string()))?;
            }
            () = tokio::time::sleep_until(hedge_at), if !hedged => {
                hedged = true;
                let spare = progress.ask_spare();
                if !spare.is_empty() {
                    core.metrics.hedged_reads.inc();
                }
                for ask in spare {
                    send(&mut requests, ask, round);
                }
            }
            () = tokio::time::sleep_until(deadline) => break,
        }
    }
    if let Some(moment) = question.moment {
        moment.note(progress.heard().clone());
    }
    Ok(progress.finish(&format!("no answer within {:?}", settings.read_timeout)))
}

/// Calls one replica. If its placement is older, it receives this node's placement and is called once more.
async fn ask_replica<P: Peers, T: Send + 'static>(
    core: Arc<Core<P>>,
    call: Arc<Call<T>>,
    (Ask { node, shards }, round): (Ask, Round),
    events: mpsc::Sender<Event<T>>,
) {
    let asked = Instant::now();
    let mut silent: HashMap<ShardId, Epoch> = shards.iter().copied().collect();
    let mut wanted = shards;
    let mut pushed = false;
    let error = loop {
        let (replies, mut arriving) = mpsc::channel(REPLIES_WAITING_MAX);
        let calling = call(Ask { node: node.clone(), shards: wanted }, round, replies);
        let forwarding = async {
            let mut behind = Vec::new();
            while let Some(arrived) = arriving.recv().await {
                let mut replies = Vec::with_capacity(arrived.len());
                for reply in arrived {
                    let Some(epoch) = silent.get(&reply.shard).copied() else { continue };
                    if !pushed && matches!(reply.result, Err(ShardRefusal::Behind)) {
                        behind.push((reply.shard, epoch));
                        continue;
                    }
                    silent.remove(&reply.shard);
                    replies.push((epoch, reply));
                }
                // The receiver is dropped once the read has enough responses.
                let _ = events.send(Event::Replies { node: node.clone(), replies }).await;
            }
            behind
        };
        let (result, behind) = tokio::join!(calling, forwarding);
        if behind.is_empty() {
            if result.is_ok() && node != core.me {
                core.pace.answered(asked.elapsed());
            }
            break result.err();
        }
        pushed = true;
        if core.peers.push_placement(&node, &core.placement.load()).await.is_err() {
            let refused = |(shard, epoch)| (epoch, ShardReply { shard, result: Err(ShardRefusal::Behind) });
            silent.retain(|shard, _| !behind.iter().any(|(refused, _)| refused == shard));
            let replies = behind.into_iter().map(refused).collect();
            let _ = events.send(Event::Replies { node: node.clone(), replies }).await;
            break result.err();
        }
        wanted = behind;
    };
    let _ = events.send(Event::Ended { node, silent, error }).await;
}

/// Passes a replica's responses to the progress, and adopts newer records from it.
async fn take<P: Peers, T: Send + 'static>(
    core: &Core<P>,
    question: &Question<'_, T>,
    progress: &mut ReadProgress<T>,
    event: Event<T>,
) -> Result<(), ReadError> {
    match event {
        Event::Replies { node, replies } => {
            for (epoch, reply) in replies {
                take_one(core, question, progress, (&node, epoch, reply)).await?;
            }
        }
        Event::Ended { error: Some(PeerError::OverBudget(over)), .. } => return Err(over.into()),
        Event::Ended { node, silent, error } => {
            if let Some(error) = &error {
                tracing::debug!(%node, %error, shards = silent.len(), "a replica did not answer a read");
            }
            let left_out = || "left the shard out of its answer".to_owned();
            let reason = error.map_or_else(left_out, |error| error.to_string());
            silent.into_iter().for_each(|(shard, epoch)| progress.failed(shard, epoch, &node, &reason));
        }
    }
    Ok(())
}

async fn take_one<P: Peers, T: Send + 'static>(
    core: &Core<P>,
    question: &Question<'_, T>,
    progress: &mut ReadProgress<T>,
    (node, epoch, ShardReply { shard, result }): (&NodeId, Epoch, ShardReply<T>),
) -> Result<(), ReadError> {
    match result {
        Ok(mut answer) => {
            question.charge.as_ref().map_or(Ok(()), |charge| charge(&mut answer))?;
            progress.answered(shard, epoch, node, answer);
            if let Some(combine) = &question.combine
                && let Some(several) = progress.take_several(shard)
            {
                let combine = Arc::clone(combine);
                let one = tokio::task::spawn_blocking(move || combine(shard, several)).await;
                progress.put_back(shard, one.map_err(|e| ReadError::Internal(e.to_string()))??);
            }
        }
        Err(ShardRefusal::TooManySeries(reason)) => return Err(ReadError::TooManySeries { reason }),
        Err(ShardRefusal::Stale(record)) => {
            let failure = match core.adopt(shard, record.clone()).await {
                Ok(_) => "the shard's record keeps changing".to_owned(),
                Err(reason) => reason,
            };
            let is_alive = |node: &NodeId| core.peers.is_alive(node);
            if !progress.restart(shard, &record, &core.me, is_alive) {
                progress.failed(shard, epoch, node, &failure);
            }
        }
        Err(refusal) => progress.failed(shard, epoch, node, &refusal.to_string()),
    }
    Ok(())
}
