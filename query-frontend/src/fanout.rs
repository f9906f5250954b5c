//! Fan-out: fetches the series of a query from a quorum of each shard's replicas, and merges them.
//!
//! The frontend calls [`QuorumSource`] for each selector of a query. An incomplete result says which shards
//! it lacks, and the label endpoints use [`describe_missing`] to do the same.
//!
//! An aggregation of a single selector is pushed down to where the samples are: to this node for the shards
//! that it has, and otherwise to nodes that have them (`pushdown.rs`). The other replicas only report the
//! series for which they have different samples.
//!
//! After a change of a tenant's shuffle shard size, a series can have samples in two shards, and must not be
//! aggregated twice. If several nodes share an aggregation, each checks that its series are in the shards
//! that writes use now, so that no other node has them. The time of the change would not be enough, because
//! late samples go to the new shard. If a check fails, the series are read and merged instead.

use std::collections::{BTreeMap, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use saturn_cluster::tasks::{Pace, read_parts};
use saturn_cluster::{Cluster, NodeState, NotReady, Replica};
use saturn_model::{
    Fingerprint, METRIC_NAME, MatchOp, Matcher, OverBudget, Selection, SelectionEstimate, SeriesColumns,
    ShardId, TenantId, TimestampMs, UnreadRange, work,
};
use saturn_promql::{PartialAggregate, SelectorAggregate, SeriesAggregator};
use saturn_replication::{
    Completeness, DifferingSeries, Freshness, PeerDigests, ReadError, ReadPosition, SelectRequest,
    ShardAssignment,
};
use saturn_ring::ShuffleShard;
use tracing::Instrument as _;

use crate::frontend::{FetchError, FetchedSeries, ReadScope, SeriesSource};
use crate::label_usage::LabelUsage;
use crate::pushdown::{self, PushdownRequest};
use crate::queried_metrics::QueriedMetrics;

/// Maximum number of shards that a warning names per reason.
const SHARDS_NAMED_MAX: usize = 8;

/// Maximum number of series that may differ between replicas in a pushed-down aggregation.
const DIVERGENT_MAX: usize = 10_000;

/// Reads series from a quorum of replicas. It is unavailable until the node has joined its cluster.
pub struct QuorumSource {
    pub(crate) state: NodeState,
    pub(crate) queried_metrics: QueriedMetrics,
}

impl From<NotReady> for FetchError {
    fn from(error: NotReady) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl SeriesSource for QuorumSource {
    type Position = ReadPosition;

    async fn begin(
        &self,
        tenants: &[TenantId],
        earlier: Option<&ReadPosition>,
    ) -> (ReadPosition, Option<TimestampMs>) {
        let Ok(serving) = self.state.serving() else { return (ReadPosition::default(), None) };
        serving.coordinator.begin_read(tenants, earlier).await
    }

    fn is_comparable(position: &ReadPosition) -> bool {
        position.is_complete()
    }

    async fn select(
        &self,
        selection: Selection,
        series_max: usize,
        ReadScope { budget, position, age_max, usage }: ReadScope<'_, ReadPosition>,
    ) -> Result<FetchedSeries, FetchError> {
        let serving = self.state.serving()?;
        let response = serving
            .coordinator
            .select(&selection, series_max, budget, Freshness { position, age_max })
            .await
            .map_err(|e| match e {
                ReadError::TooManySeries { .. } | ReadError::OverBudget(OverBudget::Bytes { .. }) => {
                    FetchError::TooLarge(e.to_string())
                }
                ReadError::OverBudget(OverBudget::Samples { .. }) => FetchError::TooManySamples,
                ReadError::OverBudget(OverBudget::Memory(error)) => error.into(),
                other => FetchError::Unavailable(other.to_string()),
            })?;
        let shards = serving.coordinator.tenant(&selection.tenant).read_shards.len();
        if no_shard_responded(&response.completeness, shards) {
            return Err(FetchError::Unavailable(describe_missing(&response.completeness).join("; ")));
        }
        if let Some(usage) = usage {
            let metrics = response.value.iter().map(|series| series.labels.metric_name());
            self.queried_metrics.observe(&selection.tenant, metrics, usage);
        }
        let mut missing = describe_missing(&response.completeness);
        missing.extend(describe_unread(&response.value));
        missing.extend(describe_restore(&serving.cluster, &selection));
        Ok(FetchedSeries { series: response.value, missing })
    }

    async fn estimate(&self, selection: Selection) -> Option<SelectionEstimate> {
        let serving = self.state.serving().ok()?;
        let shards = serving.coordinator.tenant(&selection.tenant).read_shards.ids();
        serving.replica.estimate(selection, shards.into_iter().collect()).await
    }

    async fn aggregate(
        &self,
        selection: Selection,
        aggregate: &SelectorAggregate,
        series_max: usize,
        scope: ReadScope<'_, ReadPosition>,
    ) -> Result<Option<PartialAggregate>, FetchError> {
        let serving = self.state.serving()?;
        // Only a plain read can carry the warning about a restore.
        let readers = serving
            .coordinator
            .assign_shards(&selection)
            .filter(|_| describe_restore(&serving.cluster, &selection).is_none());
        let Some(ShardAssignment { members_version: members, shards }) = readers else {
            return Ok(None);
        };
        let tenant = serving.coordinator.tenant(&selection.tenant);
        let (times, written) = tenant.write_shards.generation_at(selection.end.0);
        // Across the start of a shard generation, most series are in two shards.
        if !times.contains(&selection.start.0) {
            return Ok(None);
        }
        let written_shards =
            (shards.len() > 1).then(|| u16::try_from(written.len()).expect("shard ids are 16 bits"));
        let cluster_shards = written.cluster_shards();
        let parts = shards.into_iter().map(async |(node, shards)| {
            let (selection, aggregate, age_max) = (selection.clone(), aggregate.clone(), scope.age_max);
            let windows = selection.windows;
            let pushdown = PushdownRequest {
                selection,
                windows,
                aggregate,
                shards,
                series_max,
                members,
                age_max,
                written_shards,
                cluster_shards,
            };
            if node == *serving.cluster.id() {
                self.aggregate_locally(&pushdown, scope).await
            } else {
                Ok(pushdown::call(&serving.cluster, &node, &pushdown, scope.position).await)
            }
        });
        // The results are in node order, so that floating-point sums are reproducible.
        let parts = futures::future::try_join_all(parts).await?;
        let Some(parts) = parts.into_iter().collect::<Option<Vec<_>>>() else { return Ok(None) };
        let mut parts = parts.into_iter();
        let Some(mut whole) = parts.next() else { return Ok(None) };
        let all_fit = parts.all(|pushdown| whole.merge(pushdown).is_ok());
        if let Some(usage) = scope.usage.filter(|_| !whole.is_empty()) {
            self.queried_metrics.observe(&selection.tenant, metric_of(&selection).into_iter(), usage);
        }
        Ok(all_fit.then_some(whole))
    }
}

impl QuorumSource {
    /// Aggregates the series of shards that this node has. `None` means that they must be read normally,
    /// which also reports any error.
    pub(crate) async fn aggregate_locally(
        &self,
        pushdown: &PushdownRequest,
        ReadScope { budget, position, age_max, .. }: ReadScope<'_, ReadPosition>,
    ) -> Result<Option<PartialAggregate>, FetchError> {
        let serving = self.state.serving()?;
        let PushdownRequest { selection, aggregate, shards, series_max, members, .. } = pushdown;
        let (series_max, freshness) = (*series_max, Freshness { position, age_max });
        let others = serving.coordinator.peer_digests(selection, series_max, shards.clone(), freshness).await;
        let Ok(Some(shards)) = others else { return Ok(None) };
        let (selection, members) = (selection.clone(), *members);
        let request =
            SelectRequest { selection, shards: Vec::new(), members_version: members, series_max, only: None };
        let request = Arc::new(request);
        // Rules are not interactive, so they use one thread.
        let threads = if age_max.is_zero() { serving.replica.threads(&pushdown.selection) } else { 1 };
        let parts = threads.min(shards.len().max(1));
        let mut shares: Vec<Vec<PeerDigests>> = (0..parts).map(|_| Vec::new()).collect();
        shards.into_iter().enumerate().for_each(|(at, shard)| shares[at % parts].push(shard));
        let written = pushdown
            .written_shards
            .map(|size| ShuffleShard::for_tenant(&pushdown.selection.tenant, size, pushdown.cluster_shards));
        let tasks = shares.into_iter().map(|shards| {
            let fold = LocalAggregation::new(aggregate.clone(), written.clone());
            let (replica, request) = (serving.replica.clone(), Arc::clone(&request));
            move |pace: &Pace| fold.read((&replica, pace), &request, shards)
        });
        let tasks = read_parts(tasks.collect(), serving.replica.needs_archive(&pushdown.selection));
        let folded = tasks.instrument(tracing::info_span!("aggregate locally")).await;
        let folded = folded.map_err(|e| FetchError::Unavailable(format!("aggregation failed: {e}")))?;
        let Some(mut whole) = folded.into_iter().reduce(LocalAggregation::join).flatten() else {
            return Ok(None);
        };
        if !whole.differing.is_empty() {
            let own = (std::mem::take(&mut whole.divergent), std::mem::take(&mut whole.differing));
            let settled =
                serving.coordinator.merge_differing(&pushdown.selection, series_max, own, budget).await;
            let Ok(Some(series)) = settled else { return Ok(None) };
            if series
                .iter()
                .any(|series| series.omitted.unread.0.is_some() || whole.fold.add(series).is_err())
            {
                return Ok(None);
            }
        }
        // The node that runs the query records a metric that the selector names.
        if metric_of(&pushdown.selection).is_none() {
            let metrics = whole.metrics.iter().map(String::as_str);
            self.queried_metrics.observe(&pushdown.selection.tenant, metrics, &LabelUsage::ALL);
        }
        Ok(whole.finish())
    }
}

/// The metric of a selection, if it names exactly one.
fn metric_of(selection: &Selection) -> Option<&str> {
    let is_name = |matcher: &&Matcher| matcher.name() == METRIC_NAME && matcher.op() == MatchOp::Equal;
    selection.matchers.iter().find(is_name).map(Matcher::value)
}

/// The aggregation of some shards' series on one thread.
struct LocalAggregation {
    fold: SeriesAggregator,
    /// The results of other threads.
    others: Vec<PartialAggregate>,
    seen: HashSet<Fingerprint>,
    /// The shards that writes use, if other nodes aggregate some of the tenant's shards.
    written: Option<ShuffleShard>,
    metrics: HashSet<String>,
    /// This node's samples of the series that differ between replicas.
    divergent: Vec<SeriesColumns>,
    differing: DifferingSeries,
}

impl LocalAggregation {
    fn new(aggregate: SelectorAggregate, written: Option<ShuffleShard>) -> Self {
        Self {
            fold: SeriesAggregator::new(aggregate),
            others: Vec::new(),
            seen: HashSet::new(),
            written,
            metrics: HashSet::new(),
            divergent: Vec::new(),
            differing: DifferingSeries::default(),
        }
    }

    /// Records a series of a shard. Returns false if another shard has it too, or may have it.
    fn claim(&mut self, fingerprint: Fingerprint, shard: ShardId) -> bool {
        self.seen.insert(fingerprint)
            && self.written.as_ref().is_none_or(|written| written.shard_of(fingerprint) == shard)
    }

    /// Reads and aggregates shards of this node. Returns `None` if they cannot be aggregated this way.
    fn read(
        mut self,
        (replica, pace): (&Replica, &Pace),
        request: &SelectRequest,
        shards: Vec<PeerDigests>,
    ) -> Option<Self> {
        for mut others in shards {
            pace.check();
            let mut proceeds = true;
            let read = replica.read_shard((others.shard, others.epoch), request, |fingerprint, series| {
                pace.check();
                let metric = series.labels.metric_name();
                if !self.metrics.contains(metric) {
                    self.metrics.insert(metric.to_owned());
                }
                proceeds = self.claim(fingerprint, others.shard) && !work::is_cancelled();
                proceeds &= series.omitted.unread.0.is_none();
                if !others.check_series(series, fingerprint) {
                    self.divergent.push(series.clone());
                    proceeds &= self.divergent.len() <= DIVERGENT_MAX;
                } else if proceeds {
                    proceeds = self.fold.add(series).is_ok();
                }
                if proceeds { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            if read.is_err() || !proceeds {
                return None;
            }
            if !others.unseen().into_iter().all(|fingerprint| self.claim(fingerprint, others.shard)) {
                return None;
            }
            self.differing.add(others);
        }
        Some(self)
    }

    /// Combines two aggregations. Returns `None` if either failed, or if a series is in both.
    fn join(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        let (mut one, other) = (one?, other?);
        if !one.seen.is_disjoint(&other.seen) {
            return None;
        }
        one.seen.extend(other.seen);
        one.metrics.extend(other.metrics);
        one.divergent.extend(other.divergent);
        one.differing.merge(other.differing);
        one.others.push(other.fold.finish());
        one.others.extend(other.others);
        Some(one)
    }

    /// The groups of all series, or `None` if there are too many.
    fn finish(self) -> Option<PartialAggregate> {
        let mut groups = self.fold.finish();
        self.others.into_iter().try_for_each(|other| groups.merge(other)).ok()?;
        Some(groups)
    }
}

/// Whether none of the `shards` that were asked responded. If some did, a partial result is still useful.
pub(crate) fn no_shard_responded(completeness: &Completeness, shards: usize) -> bool {
    let Completeness::Partial { missing } = completeness else { return false };
    missing.len() == shards && missing.iter().all(|shard| !shard.is_partly_read)
}

/// The warning for the time range whose samples could not be read from the archive.
pub(crate) fn describe_unread(series: &[SeriesColumns]) -> Option<String> {
    let (first, last) = series.iter().map(|series| series.omitted.unread).reduce(UnreadRange::join)?.0?;
    let [first, last] = [first, last].map(|ms| jiff::Timestamp::from_millisecond(ms).unwrap_or_default());
    Some(format!(
        "incomplete result: cannot read the archive, so most samples from {first:.0} to {last:.0} are \
         missing: see `saturnctl archive status` (err-saturn-archive-unavailable)"
    ))
}

/// The warning for a selection whose samples are still being restored from the archive.
pub(crate) fn describe_restore(cluster: &Cluster, selection: &Selection) -> Option<String> {
    let before = cluster.restoring_before().filter(|before| selection.start < *before)?;
    let before = jiff::Timestamp::from_millisecond(before.0).unwrap_or_default();
    Some(format!(
        "incomplete result: samples before {before:.0} are still being restored: see `saturnctl archive \
         status`"
    ))
}

/// The warnings for the shards that a result lacks, one per reason. Empty if it is complete.
pub(crate) fn describe_missing(completeness: &Completeness) -> Vec<String> {
    let Completeness::Partial { missing } = completeness else { return Vec::new() };
    let mut by_reason: BTreeMap<&str, Vec<u16>> = BTreeMap::new();
    for shard in missing {
        by_reason.entry(shard.reason.as_str()).or_default().push(shard.shard.0);
    }
    let describe = |(reason, shards): (&str, Vec<u16>)| {
        let named: Vec<String> = shards.iter().take(SHARDS_NAMED_MAX).map(u16::to_string).collect();
        let more = if shards.len() > named.len() { ", ..." } else { "" };
        let (count, named) = (shards.len(), named.join(", "));
        format!("incomplete result: {count} shards ({named}{more}) have no quorum: {reason}")
    };
    by_reason.into_iter().map(describe).collect()
}
