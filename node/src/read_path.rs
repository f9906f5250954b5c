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

pub(crate) mod parts;

use std::collections::{BTreeMap, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use saturn_cluster::{Cluster, Coordinator, Replica};
use saturn_model::{
    Estimate, Fingerprint, OverBudget, Selection, SeriesColumns, ShardId, TenantId, TimestampMs, Unread,
};
use saturn_promql::{PartialGroups, SelectorAggregate, SeriesFold};
use saturn_query_frontend::{FetchError, Fetched, SeriesSource, Within};
use saturn_replication::{
    Completeness, Differing, Freshness, Moment, Others, ReadError, Readers, SelectRequest,
};
use saturn_ring::Subset;
use tracing::Instrument as _;

use crate::quotas::reads::Reads;
use parts::Part;

/// Maximum number of shards that a warning names per reason.
const SHARDS_NAMED_MAX: usize = 8;

/// Maximum number of series that may differ between replicas in a pushed-down aggregation.
const APART_MAX: usize = 10_000;

/// Reads series from a quorum of replicas.
pub(crate) struct QuorumSource {
    pub(crate) coordinator: Coordinator,
    pub(crate) replica: Replica,
    pub(crate) cluster: Cluster,
    pub(crate) reads: Arc<Reads>,
}

/// Stops a thread when its result is no longer needed.
struct StopOnDrop(Arc<AtomicBool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl SeriesSource for QuorumSource {
    type Moment = Moment;

    async fn begin(&self, tenants: &[TenantId], earlier: Option<&Moment>) -> (Moment, Option<TimestampMs>) {
        self.coordinator.begin(tenants, earlier).await
    }

    fn is_known(moment: &Moment) -> bool {
        moment.is_known()
    }

    async fn select(
        &self,
        selection: Selection,
        series_max: usize,
        Within { budget, moment, age_max }: Within<'_, Moment>,
    ) -> Result<Fetched, FetchError> {
        let answer = self
            .coordinator
            .select(&selection, series_max, budget, Freshness { moment, age_max })
            .await
            .map_err(|e| match e {
                ReadError::TooManySeries { .. } | ReadError::OverBudget(OverBudget::Bytes { .. }) => {
                    FetchError::TooLarge(e.to_string())
                }
                ReadError::OverBudget(OverBudget::Samples { .. }) => FetchError::TooManySamples,
                ReadError::OverBudget(OverBudget::Memory(error)) => error.into(),
                other => FetchError::Unavailable(other.to_string()),
            })?;
        let asked = self.coordinator.tenant(&selection.tenant).read.len();
        if nothing_answered(&answer.completeness, asked) {
            return Err(FetchError::Unavailable(describe_missing(&answer.completeness).join("; ")));
        }
        let metrics = answer.value.iter().map(|series| series.labels.metric_name());
        self.reads.note(&selection.tenant, metrics);
        let mut missing = describe_missing(&answer.completeness);
        missing.extend(describe_unread(&answer.value));
        missing.extend(describe_restore(&self.cluster, &selection));
        Ok(Fetched { series: answer.value, missing })
    }

    async fn estimate(&self, selection: Selection) -> Option<Estimate> {
        let shards = self.coordinator.tenant(&selection.tenant).read.ids();
        self.replica.estimate(selection, shards.into_iter().collect()).await
    }

    async fn aggregate(
        &self,
        selection: Selection,
        aggregate: &SelectorAggregate,
        series_max: usize,
        within: Within<'_, Moment>,
    ) -> Result<Option<PartialGroups>, FetchError> {
        // Only a plain read can carry the warning about a restore.
        let readers = self
            .coordinator
            .readers(&selection.tenant)
            .filter(|_| describe_restore(&self.cluster, &selection).is_none());
        let Some(Readers { members, shards }) = readers else {
            return Ok(None);
        };
        let written = self.coordinator.tenant(&selection.tenant).written.len();
        let written_shards =
            (shards.len() > 1).then(|| u16::try_from(written).expect("shard ids are 16 bits"));
        let parts = shards.into_iter().map(async |(node, shards)| {
            let (selection, aggregate, age_max) = (selection.clone(), aggregate.clone(), within.age_max);
            let windows = selection.windows;
            let part =
                Part { selection, windows, aggregate, shards, series_max, members, age_max, written_shards };
            if node == *self.cluster.id() {
                self.aggregate_here(&part, within).await
            } else {
                Ok(parts::ask(&self.cluster, &node, &part, within.moment).await)
            }
        });
        // The results are in node order, so that floating-point sums are reproducible.
        let parts = futures::future::try_join_all(parts).await?;
        let Some(parts) = parts.into_iter().collect::<Option<Vec<_>>>() else { return Ok(None) };
        let mut parts = parts.into_iter();
        let Some(mut whole) = parts.next() else { return Ok(None) };
        let all_fit = parts.all(|part| whole.merge(&part).is_ok());
        Ok(all_fit.then_some(whole))
    }
}

impl QuorumSource {
    /// Aggregates the series of shards that this node has. `None` means that they must be read normally,
    /// which also reports any error.
    pub(crate) async fn aggregate_here(
        &self,
        part: &Part,
        Within { budget, moment, age_max }: Within<'_, Moment>,
    ) -> Result<Option<PartialGroups>, FetchError> {
        let Part { selection, aggregate, shards, series_max, members, .. } = part;
        let (series_max, freshness) = (*series_max, Freshness { moment, age_max });
        let others = self.coordinator.others(selection, series_max, shards.clone(), freshness).await;
        let Ok(Some(shards)) = others else { return Ok(None) };
        let stopped = Arc::new(AtomicBool::new(false));
        let _stop = StopOnDrop(Arc::clone(&stopped));
        let (selection, members) = (selection.clone(), *members);
        let request = SelectRequest { selection, shards: Vec::new(), members, series_max, only: None };
        let request = Arc::new(request);
        // Rules are not interactive, so they use one thread.
        let threads = if age_max.is_zero() { self.replica.threads(&part.selection) } else { 1 };
        let parts = threads.min(shards.len().max(1));
        let mut shares: Vec<Vec<Others>> = (0..parts).map(|_| Vec::new()).collect();
        shards.into_iter().enumerate().for_each(|(at, shard)| shares[at % parts].push(shard));
        let tenant = self.coordinator.tenant(&part.selection.tenant);
        let written =
            part.written_shards.map(|size| Subset::of(&tenant.id, size, tenant.read.cluster_shards()));
        let folding = shares.into_iter().map(|shards| {
            let fold = Folding::new(aggregate.clone(), written.clone());
            let (replica, request, stopped) =
                (self.replica.clone(), Arc::clone(&request), Arc::clone(&stopped));
            tokio::task::spawn_blocking(move || fold.read(&replica, &request, shards, &stopped))
        });
        let folding = futures::future::try_join_all(folding);
        let folded = folding.instrument(tracing::info_span!("aggregate on this node")).await;
        let folded = folded.map_err(|e| FetchError::Unavailable(format!("the aggregation failed: {e}")))?;
        let Some(mut whole) = folded.into_iter().reduce(Folding::join).flatten() else { return Ok(None) };
        if !whole.differing.is_empty() {
            let own = (std::mem::take(&mut whole.apart), std::mem::take(&mut whole.differing));
            let settled = self.coordinator.settle(&part.selection, series_max, own, budget).await;
            let Ok(Some(series)) = settled else { return Ok(None) };
            if series
                .iter()
                .any(|series| series.left_out.unread.0.is_some() || whole.fold.add(series).is_err())
            {
                return Ok(None);
            }
        }
        self.reads.note(&part.selection.tenant, whole.metrics.iter().map(String::as_str));
        Ok(whole.finish())
    }
}

/// The aggregation of some shards' series on one thread.
struct Folding {
    fold: SeriesFold,
    /// The results of other threads.
    others: Vec<PartialGroups>,
    seen: HashSet<Fingerprint>,
    /// The shards that writes use, if other nodes aggregate some of the tenant's shards.
    written: Option<Subset>,
    metrics: HashSet<String>,
    /// This node's samples of the series that differ between replicas.
    apart: Vec<SeriesColumns>,
    differing: Differing,
}

impl Folding {
    fn new(aggregate: SelectorAggregate, written: Option<Subset>) -> Self {
        Self {
            fold: SeriesFold::new(aggregate),
            others: Vec::new(),
            seen: HashSet::new(),
            written,
            metrics: HashSet::new(),
            apart: Vec::new(),
            differing: Differing::default(),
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
        replica: &Replica,
        request: &SelectRequest,
        shards: Vec<Others>,
        stopped: &AtomicBool,
    ) -> Option<Self> {
        for mut others in shards {
            let mut goes_on = true;
            let read = replica.read_shard((others.shard, others.epoch), request, |fingerprint, series| {
                let metric = series.labels.metric_name();
                if !self.metrics.contains(metric) {
                    self.metrics.insert(metric.to_owned());
                }
                goes_on = self.claim(fingerprint, others.shard) && !stopped.load(Ordering::Relaxed);
                goes_on &= series.left_out.unread.0.is_none();
                if !others.agree(series, fingerprint) {
                    self.apart.push(series.clone());
                    goes_on &= self.apart.len() <= APART_MAX;
                } else if goes_on {
                    goes_on = self.fold.add(series).is_ok();
                }
                if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            if read.is_err() || !goes_on {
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
        one.apart.extend(other.apart);
        one.differing.join(other.differing);
        one.others.push(other.fold.finish());
        one.others.extend(other.others);
        Some(one)
    }

    /// The groups of all series, or `None` if there are too many.
    fn finish(self) -> Option<PartialGroups> {
        let mut groups = self.fold.finish();
        self.others.iter().try_for_each(|other| groups.merge(other)).ok()?;
        Some(groups)
    }
}

/// Whether none of the `shards` that were asked responded. If some did, a partial result is still useful.
pub(crate) fn nothing_answered(completeness: &Completeness, asked: usize) -> bool {
    let Completeness::Partial { missing } = completeness else { return false };
    missing.len() == asked && missing.iter().all(|shard| !shard.is_partly_read)
}

/// The warning for the time range whose samples could not be read from the archive.
pub(crate) fn describe_unread(series: &[SeriesColumns]) -> Option<String> {
    let (first, last) = series.iter().map(|series| series.left_out.unread).reduce(Unread::join)?.0?;
    let [first, last] = [first, last].map(|ms| jiff::Timestamp::from_millisecond(ms).unwrap_or_default());
    Some(format!(
        "incomplete answer: cannot read the archive, so most samples from {first:.0} to {last:.0} are missing: see \
         `saturnctl archive status`"
    ))
}

/// The warning for a selection whose samples are still being restored from the archive.
pub(crate) fn describe_restore(cluster: &Cluster, selection: &Selection) -> Option<String> {
    let before = cluster.restoring_before().filter(|before| selection.start < *before)?;
    let before = jiff::Timestamp::from_millisecond(before.0).unwrap_or_default();
    Some(format!(
        "incomplete answer: samples before {before:.0} are still being restored: see `saturnctl archive status`"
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
        format!("incomplete answer: {count} shards ({named}{more}) have no quorum: {reason}")
    };
    by_reason.into_iter().map(describe).collect()
}
