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
    Fingerprint, GapAggregate, Labels, MemoryPool, SampleBudget, Selection, SeriesColumns, ShardHashes,
    ShardId, TenantId,
};
use saturn_ring::{Epoch, NodeId};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::context::CoordinatorContext;
use crate::reads::budget::{BudgetTracker, SelectSink, StopOnDrop};
use crate::reads::position::{ReadPosition, recorder_of};
use crate::reads::progress::{ReplicaCall, preference_order, rotation_of};
use crate::reads::scatter_gather::{
    self, QuorumRead, REPLIES_WAITING_MAX, Round, compute, gather, series_work_items,
};
use crate::reads::summed::{self, SummedComparison};
use crate::{
    LabelItems, LabelsQuery, LabelsRequest, LabelsResponse, MissingShard, PeerError, Peers, ReadError,
    ReadResult, Replies, SelectRequest, ShardRejection, ShardReply, Tenant,
};

/// The freshness requirements of a read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Freshness<'a> {
    /// The position from [`crate::Coordinator::begin_read`], if the read belongs to one.
    pub position: Option<&'a ReadPosition>,
    /// The read may miss samples that arrived within this time.
    pub age_max: Duration,
}

/// A part of a selection.
#[derive(Clone, Debug)]
pub struct Subset {
    /// The shards to read.
    pub shards: BTreeSet<ShardId>,
    /// If set, only these series are read. They are expected to differ, so a whole quorum sends them.
    pub series: Option<Arc<HashSet<Fingerprint>>>,
}

/// One replica's response for a shard.
struct ReplicaResponse {
    shard: ShardId,
    epoch: Epoch,
    data: ReplicaData,
}

enum ReplicaData {
    Series(NodeId, Vec<SeriesColumns>),
    Digests(NodeId, Digests),
    /// The caller reads the shard from the local replica.
    Local,
}

/// The digests of a replica's series.
#[derive(Clone, Debug)]
struct Digests {
    /// The digests cover the samples from this timestamp on. Window hashes have shown that earlier samples
    /// match the local ones.
    from_ms: i64,
    series: HashMap<Fingerprint, u64>,
}

/// Other replicas' digests for a shard that is being read, and the series found to differ so far.
#[derive(Clone, Debug)]
pub struct PeerDigests {
    /// The shard.
    pub shard: ShardId,
    /// The epoch of the shard's record, as the other replicas confirmed it.
    pub epoch: Epoch,
    replicas: Vec<(NodeId, Digests)>,
    differing: Vec<(NodeId, Fingerprint)>,
}

/// The series that must be read from other replicas, by node.
#[derive(Debug, Default)]
struct DifferingSeries(HashMap<NodeId, (BTreeMap<ShardId, Epoch>, HashSet<Fingerprint>)>);

impl PeerDigests {
    fn new(shard: ShardId, epoch: Epoch) -> Self {
        Self { shard, epoch, replicas: Vec::new(), differing: Vec::new() }
    }

    /// Returns whether no other replica has different samples for a series. Call it for each series that is
    /// read.
    pub fn check_series(&mut self, series: &SeriesColumns, fingerprint: Fingerprint) -> bool {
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

    /// Whether no other replica has reported a series.
    pub fn is_empty(&self) -> bool {
        self.replicas.iter().all(|(_, digests)| digests.series.is_empty())
    }

    /// The timestamp before which all replicas are known to have the same samples.
    pub fn compared_from(&self) -> i64 {
        let with_series = self.replicas.iter().filter(|(_, digests)| !digests.series.is_empty());
        with_series.map(|(_, digests)| digests.from_ms).min().unwrap_or(i64::MAX)
    }

    /// Returns the series that differ or that only other replicas have, once [`Self::check_series`] has seen all
    /// series of the shard.
    pub fn into_differing(self) -> BTreeSet<Fingerprint> {
        let unseen = self.replicas.into_iter().flat_map(|(_, digests)| digests.series.into_keys());
        unseen.chain(self.differing.into_iter().map(|(_, series)| series)).collect()
    }
}

impl DifferingSeries {
    /// Adds the differing series of a fully read shard, including those that only other replicas have.
    fn add(&mut self, digests_of_peers: PeerDigests) {
        let PeerDigests { shard, epoch, replicas, differing } = digests_of_peers;
        let unseen = replicas.into_iter().flat_map(|(node, digests)| {
            digests.series.into_keys().map(move |series| (node.clone(), series)).collect::<Vec<_>>()
        });
        for (node, series) in differing.into_iter().chain(unseen) {
            let (shards, only) = self.0.entry(node).or_default();
            shards.insert(shard, epoch);
            only.insert(series);
        }
    }

    /// Returns whether all replicas match.
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn shards(&self) -> Vec<ShardId> {
        self.0.values().flat_map(|(shards, _)| shards.keys().copied()).collect()
    }
}

/// Implements [`crate::Coordinator::select_subset`].
pub(crate) async fn select<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    (selection, series_max): (&Selection, usize),
    subset: &Subset,
    budget: &Arc<SampleBudget>,
    position: Option<&ReadPosition>,
) -> Result<ReadResult<Vec<SeriesColumns>>, ReadError> {
    let result = select_once(core, (selection, series_max), subset, budget, position).await?;
    if !differ_in_part(&result.value) {
        return Ok(result);
    }
    // One replica has downsampled a day, and another has not yet.
    let windows = selection.windows.filter(|windows| windows.aggregate == Some(GapAggregate::Values));
    let selection = Selection { windows, ..selection.clone() };
    let mut raw = select_once(core, (&selection, series_max), subset, budget, position).await?;
    // Where raw samples are gone, the first result is better, because it has the aggregates that the caller
    // requested.
    let mut first: HashMap<Labels, SeriesColumns> =
        result.value.into_iter().map(|series| (series.labels.clone(), series)).collect();
    for series in raw.value.iter_mut().filter(|series| series.has_gaps()) {
        if let Some(with_aggregates) = first.remove(&series.labels) {
            *series = with_aggregates;
        }
    }
    Ok(raw)
}

/// Returns whether replicas have different samples in a range where some samples were omitted.
fn differ_in_part(series: &[SeriesColumns]) -> bool {
    series.iter().any(SeriesColumns::has_downsampled_conflict)
}

/// Repeats a read if this node has learned of more shards meanwhile. Its later calls carry the newer version of the
/// member list, so the replicas would not notice that it missed some.
pub(crate) async fn select_all_shards<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    query: (&Selection, usize),
    budget: &Arc<SampleBudget>,
    position: Option<&ReadPosition>,
) -> Result<ReadResult<Vec<SeriesColumns>>, ReadError> {
    loop {
        let (before, _) = core.tenant(&query.0.tenant);
        let all = Subset { shards: before.read_shards.ids().into_iter().collect(), series: None };
        let result = select(core, query, &all, budget, position).await?;
        if core.tenant(&query.0.tenant).0.read_shards == before.read_shards {
            return Ok(result);
        }
    }
}

async fn select_once<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    query: (&Selection, usize),
    subset: &Subset,
    budget: &Arc<SampleBudget>,
    position: Option<&ReadPosition>,
) -> Result<ReadResult<Vec<SeriesColumns>>, ReadError> {
    let started = Instant::now();
    let budget_tracker = Arc::new(BudgetTracker::new(Arc::clone(budget)));
    let _stop = StopOnDrop(Arc::clone(&budget_tracker));
    let shards = subset.shards.clone();
    let Comparison { mut series, differing, mut reread, mut missing } =
        if subset.series.is_some() || shards.is_empty() {
            Comparison { reread: shards, ..Comparison::default() }
        } else {
            read_and_compare(core, query, (shards, started), (&budget_tracker, position)).await?
        };
    if !differing.is_empty() {
        let shards = differing.shards();
        match fetch_differing(core, query, differing, &budget_tracker).await? {
            Some(more) => series.extend(more),
            None => reread.extend(shards),
        }
    }
    if !reread.is_empty() {
        missing.retain(|missing| !reread.contains(&missing.shard));
        let (more, more_missing) = scatter_gather::select(
            core,
            query,
            (reread, started),
            subset.series.clone(),
            (&budget_tracker, position),
        )
        .await?;
        series.extend(more);
        missing.extend(more_missing);
        missing.sort_by_key(|missing: &MissingShard| missing.shard);
    }
    let items = series.iter().map(|series| series_work_items(series)).sum();
    scatter_gather::finish(core, started, missing, (items, move || crate::reads::merge::join_series(series)))
        .await
}

/// The nodes that scan the shards of a tenant.
#[derive(Debug)]
pub struct ShardAssignment {
    /// The tenant's settings in the member list by which the shards were chosen.
    pub tenant: Arc<Tenant>,
    /// Version of that member list.
    pub members_version: u64,
    /// The shards of each node. `None` has those without a reader.
    pub shards: BTreeMap<Option<NodeId>, Vec<ShardId>>,
    /// Whether the shards have other replicas.
    pub is_replicated: bool,
}

/// Implements [`crate::Coordinator::assign_shards`].
pub(crate) fn assign_shards<P: Peers>(
    core: &CoordinatorContext<P>,
    selection: &Selection,
) -> ShardAssignment {
    let (tenant, members_version) = core.tenant(&selection.tenant);
    let roles = core.placement.read_roles(&core.me);
    let mut shards: BTreeMap<Option<NodeId>, Vec<ShardId>> = BTreeMap::new();

    let times = selection.times();
    let mut own = tenant.read_shards.ids();
    let is_elsewhere = |shard: &mut ShardId| !roles.is_intact_reader(*shard, &times);
    for (shard, node) in first_replicas(core, selection, own.extract_if(.., is_elsewhere)) {
        shards.entry(node).or_default().push(shard);
    }
    if !own.is_empty() {
        let all = shards.entry(Some(core.me.clone())).or_default();
        all.append(&mut own);
        all.sort_unstable();
    }

    ShardAssignment { tenant, members_version, shards, is_replicated: roles.is_replicated() }
}

/// The replica that reads each shard's samples.
fn first_replicas<P: Peers>(
    core: &CoordinatorContext<P>,
    selection: &Selection,
    shards: impl IntoIterator<Item = ShardId>,
) -> BTreeMap<ShardId, Option<NodeId>> {
    let (placement, rotation) = (core.placement.load(), rotation_of(selection));
    let times = selection.times();
    let first = |shard| {
        let record = placement.record(shard)?;
        if record.is_intact_reader(&core.me, &times) {
            return Some(core.me.clone());
        }

        let order = preference_order(record, (&core.me, rotation), &times, |node| core.reach(node));
        order.into_iter().next().map(|(node, _)| node)
    };
    shards.into_iter().map(|shard| (shard, first(shard))).collect()
}

/// Reads shards from one replica each, and compares their series with those of others.
async fn read_and_compare<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    (selection, series_max): (&Selection, usize),
    (shards, started): (BTreeSet<ShardId>, Instant),
    (budget_tracker, position): (&Arc<BudgetTracker>, Option<&ReadPosition>),
) -> Result<Comparison, ReadError> {
    let firsts = first_replicas(core, selection, shards.iter().copied());
    let is_whole = move |node: &NodeId, shard: ShardId, round| {
        round == Round::Later || firsts.get(&shard).is_some_and(|first| first.as_ref() == Some(node))
    };
    let query = build_read(core, (selection, series_max, shards), (budget_tracker, position), is_whole);
    let (responses, missing) = gather(core, &query, started).await?;
    let (tenant, me, items) = (selection.tenant.clone(), core.me.clone(), work_items(&responses));
    let compared = compute(items, move || compare(&tenant, &me, responses)).await?;
    Ok(Comparison { missing, ..compared })
}

/// Implements [`crate::Coordinator::peer_digests`].
pub(crate) async fn peer_digests<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    (selection, series_max): (&Selection, usize),
    shards: &[ShardId],
    Freshness { position, age_max }: Freshness<'_>,
) -> Result<Option<Vec<PeerDigests>>, ReadError> {
    let roles = core.placement.read_roles(&core.me);
    let times = selection.times();
    if !shards.iter().all(|shard| roles.is_intact_reader(*shard, &times)) {
        return Ok(None);
    }
    // The caller reads this node's replica without a call that would report its position.
    if let Some(position) = position {
        let own = core.peers.changes(&core.me, &[], None).await.ok();
        position.add_node(core.me.clone(), own.map(|changes| changes.now));
    }

    let mut found = Vec::with_capacity(shards.len());
    let without_peers =
        |shard: &ShardId| Some(PeerDigests::new(*shard, roles.epoch_if_alone(*shard, &times)?));
    found.extend(shards.iter().map_while(without_peers));
    if found.len() == shards.len() {
        return Ok(Some(found));
    }
    found.clear();

    // A replica that is slow in the first step is hedged at once in the second.
    let started = Instant::now();
    let partners = summed::by_partner(core, selection, shards.iter().copied());
    let query = LabelsQuery::Digests(BTreeMap::new());
    for compared in summed::compare(core, partners, selection, &query, series_max, age_max).await {
        position.inspect(|position| position.add_node(compared.node.clone(), Some(compared.reply.position)));
        let is_unread = compared.reply.from_ms > selection.end.0;
        let decided = decided_shards(compared);
        core.metrics.unread_shards.inc_by(if is_unread { decided.len() as u64 } else { 0 });
        found.extend(decided);
    }
    if found.len() == shards.len() {
        return Ok(Some(found));
    }
    let shards =
        &BTreeSet::from_iter(shards.iter().copied()) - &found.iter().map(|digests| digests.shard).collect();

    // No replica sends samples, so the budget can be empty.
    let budget_tracker =
        Arc::new(BudgetTracker::new(Arc::new(SampleBudget::new(0, 0, &MemoryPool::unlimited()))));
    let query = QuorumRead {
        local: Some(|shard, epoch| ReplicaResponse { shard, epoch, data: ReplicaData::Local }),
        ..build_read(core, (selection, series_max, shards), (&budget_tracker, position), |_, _, _| false)
    };
    let (responses, missing) = gather(core, &query, started).await?;
    let all = compute(work_items(&responses), move || group_by_shard(responses)).await?;
    // A record that changed meanwhile may have taken a shard from this node.
    let is_whole =
        missing.is_empty() && all.len() == query.shards.len() && all.values().all(|found| found.is_local);
    found.extend(all.into_values().map(|found| found.peer_digests));
    Ok(is_whole.then_some(found))
}

fn decided_shards(SummedComparison { node, decided, reply }: SummedComparison) -> Vec<PeerDigests> {
    let mut responses = BTreeMap::from_iter(reply.found);
    let decided = decided.into_iter().map(|(shard, epoch)| {
        let mut found = PeerDigests::new(shard, epoch);
        if let Some(LabelItems::Digests { from_ms, series }) =
            responses.remove(&shard).map(|response| response.items)
        {
            found.replicas.push((node.clone(), Digests { from_ms, series: series.into_iter().collect() }));
        }
        found
    });
    decided.collect()
}

/// Builds a read that requests a shard's series where `is_whole` returns true, and its digests otherwise.
fn build_read<'a, P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    (selection, series_max, shards): (&Selection, usize, BTreeSet<ShardId>),
    (budget_tracker, position): (&Arc<BudgetTracker>, Option<&'a ReadPosition>),
    is_whole: impl Fn(&NodeId, ShardId, Round) -> bool + Send + Sync + 'static,
) -> QuorumRead<'a, ReplicaResponse> {
    let (rotation, positions) = (rotation_of(selection), recorder_of(position));
    let (_, members_version) = core.tenant(&selection.tenant);
    let times = selection.times();
    // Take the hashes before the local read. Samples that arrive in between are no evidence that other
    // replicas match.
    let hashes = Arc::new(local_hashes(core, selection, &shards));
    let (peers, selection, tracker) =
        (Arc::clone(&core.peers), selection.clone(), Arc::clone(budget_tracker));
    let unread = core.metrics.unread_shards.clone();
    let call = move |ReplicaCall { node, shards }: ReplicaCall,
                     round,
                     replies: mpsc::Sender<Replies<ReplicaResponse>>| {
        let epochs: HashMap<ShardId, Epoch> = shards.iter().copied().collect();
        let (whole, compared): (Vec<_>, Vec<_>) =
            shards.into_iter().partition(|(shard, _)| is_whole(&node, *shard, round));
        let (peers, tracker, selection) = (Arc::clone(&peers), Arc::clone(&tracker), selection.clone());
        let hashes = compared.iter().filter_map(|(shard, _)| Some((*shard, hashes.get(shard)?.clone())));
        let hashes = LabelsQuery::Digests(hashes.collect());
        let (unread, positions, end_ms) = (unread.clone(), positions.clone(), selection.end.0);
        Box::pin(async move {
            let copy = |shard: ShardId, data| ReplicaResponse { shard, epoch: epochs[&shard], data };
            let (sink, series) = mpsc::channel(REPLIES_WAITING_MAX);
            let sink = SelectSink::new(tracker, sink);
            let sending = async {
                let (selection, shards) = (selection.clone(), whole);
                let request = SelectRequest { selection, shards, members_version, series_max, only: None };
                if request.shards.is_empty() {
                    Ok(())
                } else {
                    peers.select(&node, request, sink, &positions).await
                }
            };
            let (to, digests) = mpsc::channel(REPLIES_WAITING_MAX);
            let comparing = async {
                let (selection, query) = (selection.clone(), hashes);
                let request =
                    LabelsRequest { selection, query, shards: compared, members_version, limit: series_max };
                if request.shards.is_empty() {
                    Ok(())
                } else {
                    peers.labels(&node, request, to, &positions).await
                }
            };
            let digests_of = |shard, result: LabelsResponse| match result.items {
                LabelItems::Digests { from_ms, series } => {
                    unread.inc_by(u64::from(from_ms > end_ms));
                    let digests = Digests { from_ms, series: series.into_iter().collect() };
                    Ok(copy(shard, ReplicaData::Digests(node.clone(), digests)))
                }
                _ => Err(ShardRejection::Failed("unexpected response: expected digests".into())),
            };
            let (sent, compared, (), ()) = tokio::join!(
                sending,
                comparing,
                forward(series, &replies, |shard, series| {
                    Ok(copy(shard, ReplicaData::Series(node.clone(), series)))
                }),
                forward(digests, &replies, digests_of),
            );
            sent.and(compared)
        }) as BoxFuture<'static, Result<(), PeerError>>
    };
    QuorumRead {
        call: Arc::new(call),
        charge: None,
        spawns_calls: true,
        combine: None,
        shards,
        times,
        rotation,
        local: None,
        position,
    }
}

/// Returns the local hashes of the selected time range, for those of `shards` for which this node serves
/// reads of all that time and needs another replica.
fn local_hashes<P: Peers>(
    core: &CoordinatorContext<P>,
    selection: &Selection,
    shards: &BTreeSet<ShardId>,
) -> BTreeMap<ShardId, ShardHashes> {
    let placement = core.placement.load();
    let is_own = |shard: &ShardId| {
        let replicated = placement.record(*shard).filter(|record| record.quorum() > 1);
        replicated.is_some_and(|record| record.is_intact_reader(&core.me, &selection.times()))
    };
    let own = shards.iter().copied().filter(is_own);
    own.map(|shard| (shard, core.peers.local_hashes(shard, selection)))
        .filter(|(_, hashes)| !hashes.is_empty())
        .collect()
}

/// Converts replies and forwards them to another channel.
pub(super) async fn forward<A, T>(
    mut from: mpsc::Receiver<Replies<A>>,
    to: &mpsc::Sender<Replies<T>>,
    convert: impl Fn(ShardId, A) -> Result<T, ShardRejection>,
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
struct ShardResponses {
    /// The series, by the node that sent them.
    series: Vec<(NodeId, Vec<SeriesColumns>)>,
    is_local: bool,
    peer_digests: PeerDigests,
}

/// Estimates the work of comparing the responses, in items.
fn work_items(responses: &[ReplicaResponse]) -> usize {
    let of = |copy: &ReplicaResponse| match &copy.data {
        ReplicaData::Series(_, series) => series_work_items(series),
        ReplicaData::Digests(_, digests) => digests.series.len(),
        ReplicaData::Local => 0,
    };
    responses.iter().map(of).sum()
}

fn group_by_shard(responses: Vec<ReplicaResponse>) -> BTreeMap<ShardId, ShardResponses> {
    let mut shards = BTreeMap::new();
    for ReplicaResponse { shard, epoch, data } in responses {
        let new = || ShardResponses {
            series: Vec::new(),
            is_local: false,
            peer_digests: PeerDigests::new(shard, epoch),
        };
        let found = shards.entry(shard).or_insert_with(new);
        match data {
            ReplicaData::Series(node, series) => found.series.push((node, series)),
            ReplicaData::Digests(node, digests) => found.peer_digests.replicas.push((node, digests)),
            ReplicaData::Local => found.is_local = true,
        }
    }
    shards
}

/// The result of comparing replicas.
#[derive(Default)]
struct Comparison {
    series: Vec<Vec<SeriesColumns>>,
    /// Series of which other replicas have other samples.
    differing: DifferingSeries,
    /// Shards that have to be read in full.
    reread: BTreeSet<ShardId>,
    missing: Vec<MissingShard>,
}

fn compare(tenant: &TenantId, me: &NodeId, responses: Vec<ReplicaResponse>) -> Comparison {
    let mut compared = Comparison::default();
    for (shard, ShardResponses { series: read, peer_digests: mut digests_of_peers, .. }) in
        group_by_shard(responses)
    {
        // A match between this node and a second one says nothing about a third.
        let is_partly_compared =
            digests_of_peers.replicas.iter().any(|(_, digests)| digests.from_ms > i64::MIN);
        if read.is_empty() || is_partly_compared && read.iter().any(|(node, _)| node != me) {
            compared.reread.insert(shard);
            continue;
        }
        if !digests_of_peers.replicas.is_empty() {
            for series in read.iter().flat_map(|(_, series)| series) {
                digests_of_peers.check_series(series, Fingerprint::of(tenant, series.labels.as_encoded()));
            }
        }
        compared.differing.add(digests_of_peers);
        compared.series.extend(read.into_iter().map(|(_, series)| series));
    }
    compared
}

/// Reads series from the replicas on which they differ. Returns `None` if one of them does not respond in
/// time.
async fn fetch_differing<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    (selection, series_max): (&Selection, usize),
    differing: DifferingSeries,
    budget_tracker: &Arc<BudgetTracker>,
) -> Result<Option<Vec<Vec<SeriesColumns>>>, ReadError> {
    let (_, members_version) = core.tenant(&selection.tenant);
    let count = differing.0.values().map(|(_, only)| only.len() as u64).sum();
    core.metrics.differing_series.inc_by(count);
    let calls = differing.0.into_iter().map(|(node, (shards, only))| {
        let span = tracing::info_span!("read differing series", %node, series = only.len());
        let (shards, only) = (shards.into_iter().collect(), Some(Arc::new(only)));
        let request =
            SelectRequest { selection: selection.clone(), shards, members_version, series_max, only };
        async move { select_from(core, &node, request, budget_tracker).await }.instrument(span)
    });
    let timeout = core.settings.hedge_delay;
    let Ok(found) = tokio::time::timeout(timeout, futures::future::try_join_all(calls)).await else {
        return Ok(None);
    };
    let found: Option<Vec<Vec<Vec<SeriesColumns>>>> = found?.into_iter().collect();
    Ok(found.map(|found| found.into_iter().flatten().collect()))
}

/// Reads series from one replica. Returns `None` if it does not respond for all shards.
async fn select_from<P: Peers>(
    core: &CoordinatorContext<P>,
    node: &NodeId,
    request: SelectRequest,
    budget_tracker: &Arc<BudgetTracker>,
) -> Result<Option<Vec<Vec<SeriesColumns>>>, ReadError> {
    let (replies, mut arriving) = mpsc::channel(REPLIES_WAITING_MAX);
    // The replica has reported its position in an earlier call.
    let (sink, positions) = (SelectSink::new(Arc::clone(budget_tracker), replies), recorder_of(None));
    core.metrics.read_calls.inc();
    let calling = core.peers.select(node, request, sink, &positions);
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
