//! Digest reads: reads a shard's series from one replica, and compares them with digests from the rest of its
//! quorum.
//!
//! Replicas mostly have the same samples, so only the series that differ are also read from the other
//! replicas. These are series with a write in flight, and series of which a replica missed a write. The
//! result is the same as if all replicas were read in full.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use saturn_model::{
    Figure, Fingerprint, Labels, Memory, SampleBudget, Selection, SeriesColumns, ShardId, TenantId,
};
use saturn_ring::{Epoch, NodeId};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::core::Core;
use crate::reads::changes::Moment;
use crate::reads::confirm::{confirmed, known};
use crate::reads::progress::{Ask, preference};
use crate::reads::read::{self, Question, REPLIES_WAITING_MAX, Round, compute, gather, items_of};
use crate::reads::taking::{SelectSink, StopOnDrop, Taking};
use crate::{
    LabelItems, LabelsAnswer, LabelsQuestion, LabelsRequest, MissingShard, PeerError, Peers, ReadAnswer,
    ReadError, Replies, SelectRequest, ShardRefusal, ShardReply,
};

/// The freshness requirements of a read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Freshness<'a> {
    /// The position from [`crate::Coordinator::begin_read`], if the read belongs to one.
    pub moment: Option<&'a Moment>,
    /// The read may miss samples that arrived within this time.
    pub age_max: Duration,
}

/// One replica's response for a shard.
struct ShardCopy {
    shard: ShardId,
    epoch: Epoch,
    part: Part,
}

enum Part {
    Series(NodeId, Vec<SeriesColumns>),
    Digests(NodeId, Digests),
    /// The caller reads the shard from the local replica.
    Own,
}

/// The digests of a replica's series.
#[derive(Debug)]
struct Digests {
    /// The digests cover the samples from this timestamp on. Window hashes have shown that earlier samples
    /// match the local ones.
    from_ms: i64,
    series: HashMap<Fingerprint, u64>,
}

/// Other replicas' digests for a shard that is being read, and the series found to differ so far.
#[derive(Debug)]
pub struct Others {
    /// The shard.
    pub shard: ShardId,
    /// The epoch of the shard's record, as the other replicas confirmed it.
    pub epoch: Epoch,
    replicas: Vec<(NodeId, Digests)>,
    differing: Vec<(NodeId, Fingerprint)>,
}

/// The series that must be read from other replicas, by node.
#[derive(Debug, Default)]
pub struct Differing(HashMap<NodeId, (BTreeMap<ShardId, Epoch>, HashSet<Fingerprint>)>);

impl Others {
    fn new(shard: ShardId, epoch: Epoch) -> Self {
        Self { shard, epoch, replicas: Vec::new(), differing: Vec::new() }
    }

    /// Returns whether no other replica has different samples for a series. Call it for each series that is
    /// read.
    pub fn agree(&mut self, series: &SeriesColumns, fingerprint: Fingerprint) -> bool {
        let differing = self.differing.len();
        for (node, Digests { from_ms, series: digests }) in &mut self.replicas {
            // A replica that lacks the series has nothing to contribute.
            if let Some(other) = digests.remove(&fingerprint)
                && other != series.digest(*from_ms)
            {
                self.differing.push((node.clone(), fingerprint));
            }
        }
        self.differing.len() == differing
    }

    /// Returns the series that only other replicas have, once [`Self::check_series`] has seen all series of
    /// the shard.
    pub fn unseen(&self) -> BTreeSet<Fingerprint> {
        self.replicas.iter().flat_map(|(_, digests)| digests.series.keys().copied()).collect()
    }
}

impl Differing {
    /// Adds the differing series of a fully read shard, including those that only other replicas have.
    pub fn add(&mut self, others: Others) {
        let Others { shard, epoch, replicas, differing } = others;
        let unseen = replicas.into_iter().flat_map(|(node, digests)| {
            digests.series.into_keys().map(move |series| (node.clone(), series)).collect::<Vec<_>>()
        });
        for (node, series) in differing.into_iter().chain(unseen) {
            let (shards, only) = self.0.entry(node).or_default();
            shards.insert(shard, epoch);
            only.insert(series);
        }
    }

    /// Adds the differing series of other shards.
    pub fn join(&mut self, other: Self) {
        for (node, (shards, only)) in other.0 {
            let own = self.0.entry(node).or_default();
            own.0.extend(shards);
            own.1.extend(only);
        }
    }

    /// Returns whether all replicas match.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn shards(&self) -> Vec<ShardId> {
        self.0.values().flat_map(|(shards, _)| shards.keys().copied()).collect()
    }
}

/// Implements [`crate::Coordinator::select`].
pub(crate) async fn select<P: Peers>(
    core: &Arc<Core<P>>,
    (selection, series_max): (&Selection, usize),
    budget: &Arc<SampleBudget>,
    freshness: Freshness<'_>,
) -> Result<ReadAnswer<Vec<SeriesColumns>>, ReadError> {
    let answer = select_once(core, (selection, series_max), budget, freshness).await?;
    if !differ_in_part(&answer.value) {
        return Ok(answer);
    }
    // One replica has downsampled a day, and another has not yet.
    let windows = selection.windows.filter(|windows| windows.figure == Some(Figure::Values));
    let selection = Selection { windows, ..selection.clone() };
    let mut raw = select_once(core, (&selection, series_max), budget, freshness).await?;
    // Where raw samples are gone, the first result is better, because it has the aggregates that the caller
    // requested.
    let mut first: HashMap<Labels, SeriesColumns> =
        answer.value.into_iter().map(|series| (series.labels.clone(), series)).collect();
    for series in raw.value.iter_mut().filter(|series| series.has_gaps()) {
        if let Some(with_figures) = first.remove(&series.labels) {
            *series = with_figures;
        }
    }
    Ok(raw)
}

/// Returns whether replicas have different samples in a range where some samples were omitted.
fn differ_in_part(series: &[SeriesColumns]) -> bool {
    series.iter().any(SeriesColumns::differs_in_part)
}

async fn select_once<P: Peers>(
    core: &Arc<Core<P>>,
    question: (&Selection, usize),
    budget: &Arc<SampleBudget>,
    Freshness { moment, age_max }: Freshness<'_>,
) -> Result<ReadAnswer<Vec<SeriesColumns>>, ReadError> {
    let started = Instant::now();
    let taking = Arc::new(Taking::new(Arc::clone(budget)));
    let _stop = StopOnDrop(Arc::clone(&taking));
    let shards = core.tenant(&question.0.tenant).0.read.ids().into_iter().collect();
    let (confirmed, shards) = unconfirmed(core, question.0, shards, age_max).await?;
    let mut found = Compared::default();
    if !shards.is_empty() {
        found = read_and_compare(core, question, (shards, started), (&taking, moment)).await?;
    }
    let Compared { mut series, differing, mut again, mut missing } = found;
    if !confirmed.is_empty() {
        let (_, members) = core.tenant(&question.0.tenant);
        let shards = confirmed.iter().map(|(shard, epoch)| (*shard, *epoch)).collect();
        let (selection, series_max) = (question.0.clone(), question.1);
        let request = SelectRequest { selection, shards, members, series_max, only: None };
        match ask(core, &core.me, request, &taking).await? {
            Some(own) => series.extend(own),
            None => again.extend(confirmed.into_keys()),
        }
    }
    if !differing.is_empty() {
        let shards = differing.shards();
        match fetch(core, question, differing, &taking).await? {
            Some(more) => series.extend(more),
            None => again.extend(shards),
        }
    }
    if !again.is_empty() {
        missing.retain(|missing| !again.contains(&missing.shard));
        let (more, more_missing) = read::select(core, question, (again, started), (&taking, moment)).await?;
        series.extend(more);
        missing.extend(more_missing);
        missing.sort_by_key(|missing: &MissingShard| missing.shard);
    }
    let items = series.iter().map(|series| items_of(series)).sum();
    read::finish(core, started, missing, (items, move || crate::reads::merge::join_series(series))).await
}

/// Splits `shards` into those that a confirmation within `age_max` covers, and those that must be compared.
async fn unconfirmed<P: Peers>(
    core: &Arc<Core<P>>,
    selection: &Selection,
    mut shards: BTreeSet<ShardId>,
    age_max: Duration,
) -> Result<(BTreeMap<ShardId, Epoch>, BTreeSet<ShardId>), ReadError> {
    let confirmed = confirmed(core, selection, age_max).await?;
    let mut confirmed = confirmed.map(|confirmed| confirmed.shards.clone()).unwrap_or_default();
    confirmed.retain(|shard, _| shards.remove(shard));
    Ok((confirmed, shards))
}

/// The nodes that aggregate the shards of a tenant.
#[derive(Debug)]
pub struct Readers {
    /// Version of the member list by which the shards were chosen.
    pub members: u64,
    /// The shards of each node.
    pub shards: BTreeMap<NodeId, BTreeSet<ShardId>>,
}

/// Implements [`crate::Coordinator::assign_shards`].
pub(crate) fn readers<P: Peers>(core: &Core<P>, tenant: &TenantId) -> Option<Readers> {
    let (tenant, members) = core.tenant(tenant);
    let placement = core.placement.load();
    let mut shards: BTreeMap<NodeId, BTreeSet<ShardId>> = BTreeMap::new();
    for shard in tenant.read.ids() {
        let order = preference(shard, placement.record(shard)?, &core.me, |node| core.peers.is_alive(node));
        shards.entry(order.into_iter().next()?.0).or_default().insert(shard);
    }
    Some(Readers { members, shards })
}

/// Reads shards from one replica each, and compares their series with those of others.
async fn read_and_compare<P: Peers>(
    core: &Arc<Core<P>>,
    (selection, series_max): (&Selection, usize),
    (shards, started): (BTreeSet<ShardId>, Instant),
    (taking, moment): (&Arc<Taking>, Option<&Moment>),
) -> Result<Compared, ReadError> {
    let placement = core.placement.load();
    let first = |(shard, record)| {
        let order = preference(shard, record, &core.me, |node| core.peers.is_alive(node));
        order.into_iter().next().map(|(node, _)| node)
    };
    let firsts: Vec<Option<NodeId>> = (0..).map(ShardId).zip(&placement.shards).map(first).collect();
    let is_whole = move |node: &NodeId, shard: ShardId, round| {
        round == Round::Later
            || firsts.get(usize::from(shard.0)).is_some_and(|first| first.as_ref() == Some(node))
    };
    let question = Question { moment, ..question(core, (selection, series_max, shards), taking, is_whole) };
    let (copies, missing) = gather(core, &question, started).await?;
    let (tenant, me, items) = (selection.tenant.clone(), core.me.clone(), items(&copies));
    let compared = compute(items, move || compare(&tenant, &me, copies)).await?;
    Ok(Compared { missing, ..compared })
}

/// Implements [`crate::Coordinator::peer_digests`].
pub(crate) async fn others<P: Peers>(
    core: &Arc<Core<P>>,
    (selection, series_max): (&Selection, usize),
    shards: BTreeSet<ShardId>,
    Freshness { moment, age_max }: Freshness<'_>,
) -> Result<Option<Vec<Others>>, ReadError> {
    let placement = core.placement.load();
    let is_own = |shard: &ShardId| {
        placement.record(*shard).is_some_and(|record| record.readers().any(|node| *node == core.me))
    };
    if !shards.iter().all(is_own) {
        return Ok(None);
    }
    let (confirmed, shards) = unconfirmed(core, selection, shards, age_max).await?;
    let mut found: Vec<Others> =
        confirmed.into_iter().map(|(shard, epoch)| Others::new(shard, epoch)).collect();
    if shards.is_empty() {
        return Ok(Some(found));
    }
    // No replica sends samples, so the budget can be empty.
    let taking = Arc::new(Taking::new(Arc::new(SampleBudget::new(0, 0, &Memory::unlimited()))));
    let question = Question {
        own: Some(|shard, epoch| ShardCopy { shard, epoch, part: Part::Own }),
        moment,
        ..question(core, (selection, series_max, shards), &taking, |_, _, _| false)
    };
    let (copies, missing) = gather(core, &question, Instant::now()).await?;
    let all = compute(items(&copies), move || by_shard(copies)).await?;
    // A record that changed meanwhile may have taken a shard from this node.
    let is_whole =
        missing.is_empty() && all.len() == question.shards.len() && all.values().all(|found| found.is_own);
    found.extend(all.into_values().map(|found| found.others));
    Ok(is_whole.then_some(found))
}

/// Implements [`crate::Coordinator::merge_differing`].
pub(crate) async fn settle<P: Peers>(
    core: &Arc<Core<P>>,
    question: (&Selection, usize),
    (own, differing): (Vec<SeriesColumns>, Differing),
    budget: &Arc<SampleBudget>,
) -> Result<Option<Vec<SeriesColumns>>, ReadError> {
    let taking = Arc::new(Taking::new(Arc::clone(budget)));
    let _stop = StopOnDrop(Arc::clone(&taking));
    let Some(mut series) = fetch(core, question, differing, &taking).await? else { return Ok(None) };
    series.push(own);
    let joined = crate::reads::merge::join_series(series);
    Ok((!differ_in_part(&joined)).then_some(joined))
}

/// Builds a read that requests a shard's series where `is_whole` returns true, and its digests otherwise.
fn question<P: Peers>(
    core: &Arc<Core<P>>,
    (selection, series_max, shards): (&Selection, usize, BTreeSet<ShardId>),
    taking: &Arc<Taking>,
    is_whole: impl Fn(&NodeId, ShardId, Round) -> bool + Send + Sync + 'static,
) -> Question<'static, ShardCopy> {
    let (_, members) = core.tenant(&selection.tenant);
    // Take the hashes before the local read. Samples that arrive in between are no evidence that other
    // replicas match.
    let known = Arc::new(known(core, selection, &shards));
    let (peers, selection, taken) = (Arc::clone(&core.peers), selection.clone(), Arc::clone(taking));
    let unread = core.metrics.unread_shards.clone();
    let call = move |Ask { node, shards }: Ask, round, replies: mpsc::Sender<Replies<ShardCopy>>| {
        let epochs: HashMap<ShardId, Epoch> = shards.iter().copied().collect();
        let (whole, compared): (Vec<_>, Vec<_>) =
            shards.into_iter().partition(|(shard, _)| is_whole(&node, *shard, round));
        let (peers, taken, selection) = (Arc::clone(&peers), Arc::clone(&taken), selection.clone());
        let known = compared.iter().filter_map(|(shard, _)| Some((*shard, known.get(shard)?.clone())));
        let known = LabelsQuestion::Digests(known.collect());
        let (unread, end_ms) = (unread.clone(), selection.end.0);
        Box::pin(async move {
            let copy = |shard: ShardId, part| ShardCopy { shard, epoch: epochs[&shard], part };
            let (sink, series) = mpsc::channel(REPLIES_WAITING_MAX);
            let sink = SelectSink::new(taken, sink);
            let sending = async {
                let (selection, shards) = (selection.clone(), whole);
                let request = SelectRequest { selection, shards, members, series_max, only: None };
                if request.shards.is_empty() { Ok(()) } else { peers.select(&node, request, sink).await }
            };
            let (to, digests) = mpsc::channel(REPLIES_WAITING_MAX);
            let comparing = async {
                let (selection, question) = (selection.clone(), known);
                let request =
                    LabelsRequest { selection, question, shards: compared, members, limit: series_max };
                if request.shards.is_empty() { Ok(()) } else { peers.labels(&node, request, to).await }
            };
            let digests_of = |shard, answer: LabelsAnswer| match answer.items {
                LabelItems::Digests { from_ms, series } => {
                    unread.inc_by(u64::from(from_ms > end_ms));
                    let digests = Digests { from_ms, series: series.into_iter().collect() };
                    Ok(copy(shard, Part::Digests(node.clone(), digests)))
                }
                _ => Err(ShardRefusal::Failed("answered something else than digests".into())),
            };
            let (sent, compared, (), ()) = tokio::join!(
                sending,
                comparing,
                pass_on(series, &replies, |shard, series| {
                    Ok(copy(shard, Part::Series(node.clone(), series)))
                }),
                pass_on(digests, &replies, digests_of),
            );
            sent.and(compared)
        }) as BoxFuture<'static, Result<(), PeerError>>
    };
    Question { call: Arc::new(call), charge: None, combine: None, shards, own: None, moment: None }
}

/// Converts replies and forwards them to another channel.
async fn pass_on<A, T>(
    mut from: mpsc::Receiver<Replies<A>>,
    to: &mpsc::Sender<Replies<T>>,
    convert: impl Fn(ShardId, A) -> Result<T, ShardRefusal>,
) {
    while let Some(replies) = from.recv().await {
        let converted = replies.into_iter().map(|ShardReply { shard, result }| {
            let result = result.and_then(|answer| convert(shard, answer));
            ShardReply { shard, result }
        });
        if to.send(converted.collect()).await.is_err() {
            return;
        }
    }
}

/// The responses of all replicas for one shard.
struct Found {
    /// The series, by the node that sent them.
    series: Vec<(NodeId, Vec<SeriesColumns>)>,
    is_own: bool,
    others: Others,
}

/// Estimates the work of comparing the responses, in items.
fn items(copies: &[ShardCopy]) -> usize {
    let of = |copy: &ShardCopy| match &copy.part {
        Part::Series(_, series) => items_of(series),
        Part::Digests(_, digests) => digests.series.len(),
        Part::Own => 0,
    };
    copies.iter().map(of).sum()
}

fn by_shard(copies: Vec<ShardCopy>) -> BTreeMap<ShardId, Found> {
    let mut shards = BTreeMap::new();
    for ShardCopy { shard, epoch, part } in copies {
        let new = || Found { series: Vec::new(), is_own: false, others: Others::new(shard, epoch) };
        let found = shards.entry(shard).or_insert_with(new);
        match part {
            Part::Series(node, series) => found.series.push((node, series)),
            Part::Digests(node, digests) => found.others.replicas.push((node, digests)),
            Part::Own => found.is_own = true,
        }
    }
    shards
}

/// The result of comparing replicas.
#[derive(Default)]
struct Compared {
    series: Vec<Vec<SeriesColumns>>,
    /// Series of which other replicas have other samples.
    differing: Differing,
    /// Shards that have to be read in full.
    again: BTreeSet<ShardId>,
    missing: Vec<MissingShard>,
}

fn compare(tenant: &TenantId, me: &NodeId, copies: Vec<ShardCopy>) -> Compared {
    let mut compared = Compared::default();
    for (shard, Found { series: read, mut others, .. }) in by_shard(copies) {
        // A match between this node and a second one says nothing about a third.
        let is_partly_compared = others.replicas.iter().any(|(_, digests)| digests.from_ms > i64::MIN);
        if read.is_empty() || is_partly_compared && read.iter().any(|(node, _)| node != me) {
            compared.again.insert(shard);
            continue;
        }
        if !others.replicas.is_empty() {
            for series in read.iter().flat_map(|(_, series)| series) {
                others.agree(series, Fingerprint::of(tenant, series.labels.as_encoded()));
            }
        }
        compared.differing.add(others);
        compared.series.extend(read.into_iter().map(|(_, series)| series));
    }
    compared
}

/// Reads series from the replicas on which they differ. Returns `None` if one of them does not respond in
/// time.
async fn fetch<P: Peers>(
    core: &Arc<Core<P>>,
    (selection, series_max): (&Selection, usize),
    differing: Differing,
    taking: &Arc<Taking>,
) -> Result<Option<Vec<Vec<SeriesColumns>>>, ReadError> {
    let (_, members) = core.tenant(&selection.tenant);
    let count = differing.0.values().map(|(_, only)| only.len() as u64).sum();
    core.metrics.differing_series.inc_by(count);
    let calls = differing.0.into_iter().map(|(node, (shards, only))| {
        let span = tracing::info_span!("read what differs", %node, series = only.len());
        let (shards, only) = (shards.into_iter().collect(), Some(Arc::new(only)));
        let request = SelectRequest { selection: selection.clone(), shards, members, series_max, only };
        async move { ask(core, &node, request, taking).await }.instrument(span)
    });
    let patience = core.settings.hedge_delay;
    let Ok(found) = tokio::time::timeout(patience, futures::future::try_join_all(calls)).await else {
        return Ok(None);
    };
    let found: Option<Vec<Vec<Vec<SeriesColumns>>>> = found?.into_iter().collect();
    Ok(found.map(|found| found.into_iter().flatten().collect()))
}

/// Reads series from one replica. Returns `None` if it does not respond for all shards.
async fn ask<P: Peers>(
    core: &Core<P>,
    node: &NodeId,
    request: SelectRequest,
    taking: &Arc<Taking>,
) -> Result<Option<Vec<Vec<SeriesColumns>>>, ReadError> {
    let (replies, mut arriving) = mpsc::channel(REPLIES_WAITING_MAX);
    let calling = core.peers.select(node, request, SelectSink::new(Arc::clone(taking), replies));
    let collecting = async {
        let mut found = Vec::new();
        while let Some(replies) = arriving.recv().await {
            found.extend(replies.into_iter().map(|reply| reply.result));
        }
        found
    };
    match tokio::join!(calling, collecting) {
        (Err(PeerError::OverBudget(over)), _) => Err(ReadError::from(over)),
        (Err(_), _) => Ok(None),
        (Ok(()), found) => Ok(found.into_iter().collect::<Result<Vec<_>, _>>().ok()),
    }
}
