//! Fan-out: divides a scan among nodes that store its shards, and merges their results.
//!
//! If such a node declines or stalls, this node evaluates the samples of its shards instead. An incomplete result says
//! which shards it lacks, and the label endpoints use [`describe_missing`] to do the same.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use saturn_cluster::{NodeState, Serving};
use saturn_model::{
    METRIC_NAME, Matcher, MetricAliases, SampleBudget, Selection, SelectionEstimate, SeriesColumns, ShardId,
    TenantId, TimestampMs, UnreadRange,
};
use saturn_promql::ScanResult;
use saturn_replication::{Completeness, ListBounds, ReadPosition, ShardAssignment, Tenant};
use saturn_ring::NodeId;
use saturn_ring::{Replication, WidenedDeletion};
use tracing::{Instrument as _, info_span};

use crate::error::QueryError;
use crate::evaluation::merge;
use crate::frontend::{Gap, SeriesSource};
use crate::needs::IngestRules;
use crate::scans::job::{ScanError, ScanJob, ScanOutcome};
use crate::scans::owners::Owners;
use crate::scans::part::{Gaps, Part, ScanContext, ScanResources};
use crate::scans::{local, overlaps, quorum, remote};

/// Maximum number of shards that a warning names per reason.
const SHARDS_NAMED_MAX: usize = 8;

/// A node that shows no progress for this long has stalled.
const STALL_TIME: Duration = Duration::from_secs(1);

/// Reads series from a quorum of replicas. It is unavailable until the node has joined its cluster.
pub struct QuorumSource {
    pub(crate) state: NodeState,
    pub(crate) resources: Arc<ScanResources>,
    pub(crate) ingest_rules: Arc<dyn IngestRules>,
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

    fn gaps(&self, selection: &Selection) -> Vec<Gap> {
        let Ok(serving) = self.state.serving() else { return Vec::new() };
        let tenant = serving.coordinator.tenant(&selection.tenant);
        let widened =
            tenant.widened_deletions.iter().filter_map(|deletion| describe_widened(deletion, selection));
        let unverified = tenant.replication.iter().flat_map(|state| describe_unverified(state, selection));
        widened.map(Gap::Unexpected).chain(unverified).collect()
    }

    fn is_comparable(position: &ReadPosition) -> bool {
        position.is_complete()
    }

    async fn scan(&self, job: ScanJob, position: Option<&ReadPosition>) -> Result<ScanOutcome, QueryError> {
        let tenant = &job.selection.tenant;
        if self.aliases(tenant).selected_by(&job.selection.matchers).is_some()
            && let Some(merged) = Box::pin(self.scan_overlapping(job.clone(), &[tenant], position)).await?
        {
            return Ok(merged);
        }

        let serving = self.state.serving()?;
        let mut locates = false;
        loop {
            let assignment = serving.coordinator.assign_shards(&job.selection);
            let outcome = self.scan_once(&serving, &job, &assignment, locates, position).await;

            // Later calls carry the newer version of the member list, so replicas do not notice missed shards.
            let has_new_shards = serving.coordinator.tenant(&job.selection.tenant).read_shards
                != assignment.tenant.read_shards;
            match outcome {
                _ if has_new_shards => {}
                Ok(outcome) => return Ok(outcome),
                Err(ScanError::Misplaced) if !locates => locates = true,
                Err(error) => return Err(error.into_final()),
            }
        }
    }

    async fn scan_overlapping(
        &self,
        job: ScanJob,
        tenants: &[&TenantId],
        position: Option<&ReadPosition>,
    ) -> Result<Option<ScanOutcome>, QueryError> {
        let serving = self.state.serving()?;
        let owners = owners_of(&job, &serving.coordinator.assign_shards(&job.selection));
        let context = Arc::new(ScanContext { job, owners, serving, resources: Arc::clone(&self.resources) });
        let part = Part::new(&context, &[], None);
        let sources = Vec::from_iter(tenants.iter().map(|tenant| (*tenant, self.aliases(tenant))));
        if !Box::pin(overlaps::scan(&part, &sources, position)).await.map_err(ScanError::into_final)? {
            return Ok(None);
        }

        let result = part.take_result().unwrap_or_else(|| ScanResult::new(&context.job.scan));
        let missing = describe_gaps(std::mem::take(&mut *part.gaps.lock()), usize::MAX)?;
        Ok(Some(ScanOutcome { result, missing, is_pushed_down: false }))
    }

    fn removal_warning(&self, tenant: &TenantId, matchers: &[Matcher], labels: &[&str]) -> Option<String> {
        self.ingest_rules.removal_warning(tenant, matchers, labels)
    }

    fn aliases(&self, tenant: &TenantId) -> MetricAliases {
        self.ingest_rules.aliases(tenant)
    }

    async fn estimate(&self, selection: Selection) -> Option<SelectionEstimate> {
        let serving = self.state.serving().ok()?;
        let shards = serving.coordinator.tenant(&selection.tenant).read_shards.ids();
        serving.replica.estimate(selection, shards.into_iter().collect()).await
    }

    fn readers(&self, selection: &Selection) -> Vec<String> {
        let Ok(serving) = self.state.serving() else { return Vec::new() };
        serving
            .coordinator
            .assign_shards(selection)
            .shards
            .keys()
            .flatten()
            .map(ToString::to_string)
            .collect()
    }

    fn is_local(&self, selection: &Selection) -> bool {
        self.state.serving().is_ok_and(|serving| {
            let mut readers = serving.coordinator.assign_shards(selection).shards.into_keys();
            readers.all(|node| node.as_ref() == Some(serving.cluster.id()))
        })
    }
}

impl QuorumSource {
    /// Runs all parts of a scan. If it `locates` its series first, they may be in any shards.
    #[inline(never)]
    fn scan_once<'a>(
        &'a self,
        serving: &'a Arc<Serving>,
        job: &'a ScanJob,
        assignment: &'a ShardAssignment,
        locates: bool,
        position: Option<&'a ReadPosition>,
    ) -> BoxFuture<'a, Result<ScanOutcome, ScanError>> {
        Box::pin(async move {
            let tenant = &assignment.tenant;
            let mut owners = owners_of(job, assignment);
            let mut gaps = Gaps::default();

            let memory = self.resources.memory.for_request(job.is_critical);
            let budget = Arc::new(SampleBudget::new(0, job.bytes_max, &memory));
            if locates {
                let bounds = ListBounds { limit: job.series_max, budget: &budget };
                let shards = tenant.read_shards.ids();
                let locating = serving.coordinator.locate(&job.selection, &shards, bounds, position);
                let located =
                    locating.instrument(info_span!("locate series")).await.map_err(QueryError::from)?;
                owners = owners.with_locations(&located.value);
                if let Completeness::Partial { missing } = located.completeness {
                    gaps.shards = missing;
                }
            }

            let resources = Arc::clone(&self.resources);
            let context =
                Arc::new(ScanContext { job: job.clone(), owners, serving: Arc::clone(serving), resources });
            let parts = assignment.shards.iter().map(|(node, shards)| {
                scan_part(&context, node.as_ref(), shards, assignment.is_replicated, position)
            });

            let mut result = ScanResult::new(&job.scan);
            let mut is_pushed_down = true;
            for scanned in try_join_all(parts).await? {
                let own = std::mem::take(&mut *scanned.part.gaps.lock());
                gaps.shards.extend(own.shards);
                gaps.archive.join(&own.archive);
                is_pushed_down &= scanned.is_pushed_down;
                if let Some(more) = scanned.part.take_result() {
                    result = merge(&job.query, result, more).await?;
                }
            }

            let missing = describe_gaps(gaps, tenant.read_shards.len())?;
            Ok(ScanOutcome { result, missing, is_pushed_down })
        })
    }
}

fn owners_of(job: &ScanJob, assignment: &ShardAssignment) -> Owners {
    let written = assignment.tenant.write_shards.at(job.selection.end.0).clone();
    Owners { written, members_version: assignment.members_version, moved: None }
}

/// The attempt that has scanned some shards.
struct Scanned {
    part: Arc<Part>,
    is_pushed_down: bool,
}

/// Scans shards on `node`, or else from the samples of a quorum.
async fn scan_part(
    context: &Arc<ScanContext>,
    node: Option<&NodeId>,
    shards: &[ShardId],
    is_replicated: bool,
    position: Option<&ReadPosition>,
) -> Result<Scanned, ScanError> {
    let is_local = node == Some(context.serving.cluster.id());
    let encoded = if is_local { None } else { context.job.scan.encode().map(Bytes::from) };
    let remote = node.zip(encoded.as_ref());
    if !is_local && remote.is_none() {
        return scan_samples(context, shards, position).await;
    }

    let metrics = &context.resources.metrics;
    metrics.parts.inc();
    let part = Part::new(context, shards, None);
    let pushed_down = async {
        match remote {
            Some((node, encoded)) => {
                remote::scan(&part, node, encoded, position).instrument(info_span!("scan", %node)).await
            }
            None => local::scan(&part, position).await,
        }
    };

    let outcome = tokio::select! {
        outcome = pushed_down => outcome,
        hedged = hedge(&part, position), if is_replicated => {
            metrics.fallbacks.inc();
            return hedged;
        }
    };
    if !matches!(outcome, Err(ScanError::Declined)) {
        return outcome.map(|()| Scanned { part, is_pushed_down: true });
    }

    drop(part);
    metrics.fallbacks.inc();
    scan_samples(context, shards, position).await
}

/// Scans the samples of a part's shards whenever the part is stalled.
async fn hedge(part: &Part, position: Option<&ReadPosition>) -> Result<Scanned, ScanError> {
    loop {
        wait_until(part, Part::is_stalled).await;
        tokio::select! {
            outcome = scan_samples(&part.context, &part.shards, position) => return outcome,
            () = wait_until(part, |part| !part.is_stalled()) => {}
        }
    }
}

async fn wait_until(part: &Part, condition: fn(&Part) -> bool) {
    loop {
        tokio::time::sleep(STALL_TIME).await;
        if condition(part) {
            return;
        }
    }
}

#[inline(never)]
fn scan_samples<'a>(
    context: &'a Arc<ScanContext>,
    shards: &'a [ShardId],
    position: Option<&'a ReadPosition>,
) -> BoxFuture<'a, Result<Scanned, ScanError>> {
    Box::pin(async move {
        let part = Part::new(context, shards, None);
        quorum::scan(&part, position).instrument(info_span!("fetch samples", shards = shards.len())).await?;
        Ok(Scanned { part, is_pushed_down: false })
    })
}

/// The warnings for a scan of this many shards. Fails if none of them responded.
fn describe_gaps(
    Gaps { shards: mut missing, archive }: Gaps,
    shards: usize,
) -> Result<Vec<String>, QueryError> {
    missing.sort_by_key(|shard| (shard.shard, !shard.is_partly_read));
    missing.dedup_by_key(|shard| shard.shard);

    let completeness = Completeness::Partial { missing };
    let mut warnings = describe_missing(&completeness);
    if no_shard_responded(&completeness, shards) {
        return Err(QueryError::Unavailable(warnings.join("; ")));
    }
    warnings.extend(describe_unread_range(&archive));
    Ok(warnings)
}

/// Whether none of the `shards` that were asked responded. If some did, a partial result is still useful.
pub(crate) fn no_shard_responded(completeness: &Completeness, shards: usize) -> bool {
    let Completeness::Partial { missing } = completeness else { return false };
    missing.len() == shards && missing.iter().all(|shard| !shard.is_partly_read)
}

/// The warning for the time range whose samples could not be read from the archive.
pub(crate) fn describe_unread(series: &[SeriesColumns]) -> Option<String> {
    let mut unread = UnreadRange::default();
    series.iter().for_each(|series| unread.join(&series.omitted.unread));
    describe_unread_range(&unread)
}

fn describe_unread_range(UnreadRange { span, offline }: &UnreadRange) -> Option<String> {
    let (first, last) = (*span)?;
    if !offline.is_empty() {
        return Some(format!(
            "incomplete result: most samples of {offline} are offline in the archive: thaw these days \
             (err-saturn-archive-offline)"
        ));
    }

    let [first, last] = [first, last].map(|ms| jiff::Timestamp::from_millisecond(ms).unwrap_or_default());
    Some(format!(
        "incomplete result: cannot read the archive, so most samples from {first:.0} to {last:.0} are \
         missing: see `saturnctl archive status` (err-saturn-archive-unavailable)"
    ))
}

/// The warning for a deletion that has removed more than was asked, if a selection may have such samples.
fn describe_widened(deletion: &WidenedDeletion, selection: &Selection) -> Option<String> {
    let WidenedDeletion { times, metric } = deletion;
    let mut names = selection.matchers.iter().filter(|matcher| matcher.name() == METRIC_NAME);
    let is_selected = metric.as_ref().is_none_or(|metric| names.all(|matcher| matcher.matches(metric)));
    if !is_selected || selection.end.0 < times.start || times.end <= selection.start.0 {
        return None;
    }

    let [from, to] =
        [times.start, times.end].map(|ms| jiff::Timestamp::from_millisecond(ms).unwrap_or_default());
    Some(format!(
        "approximate result: a deletion in downsampled data may have removed more samples from {from:.0} to {to:.0} \
         than it selected"
    ))
}

/// The times of a selection in which a replicated tenant may lack samples of its other region.
fn describe_unverified(state: &Replication, selection: &Selection) -> Vec<Gap> {
    let time = |ms: i64| format!("{:.0}", jiff::Timestamp::from_millisecond(ms).unwrap_or_default());
    let describe = |times: Range<i64>| {
        let when = match (times.start, times.end) {
            (i64::MIN, i64::MAX) => "of any time".to_owned(),
            (i64::MIN, end) => format!("before {}", time(end)),
            (start, i64::MAX) => format!("after {}", time(start)),
            (start, end) => format!("from {} to {}", time(start), time(end)),
        };
        let text = format!(
            "this region may lack samples {when} that region {} has accepted: see `saturnctl region ls` \
             (err-saturn-region-unverified)",
            state.peer
        );

        // The plan of a forced failover names the lag.
        let is_lag =
            state.is_primary() && state.promotion.is_some_and(|promotion| promotion.at_ms == times.end);
        if state.is_primary() && times.start > i64::MIN {
            Gap::Accepted(text)
        } else if !is_lag && state.copy.unverified.contains(&times) {
            Gap::Missing(text)
        } else {
            // An operator has set a shorter retention, or promoted a standby before its first copy.
            Gap::Unexpected(text)
        }
    };

    let is_selected = |times: &Range<i64>| times.start <= selection.end.0 && selection.start.0 < times.end;
    state.incomplete_times().filter(is_selected).map(describe).collect()
}

/// Why a replicated tenant's result for a selection is incomplete, although all its shards respond.
pub(crate) fn describe_lag(tenant: &Tenant, selection: &Selection) -> Vec<String> {
    let gaps = tenant.replication.iter().flat_map(|state| describe_unverified(state, selection));
    gaps.filter_map(|gap| if let Gap::Missing(text) = gap { Some(text) } else { None }).collect()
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
