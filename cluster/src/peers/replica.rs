//! The local replica, which checks a request's epoch and then calls the storage engine.
//!
//! Local and remote requests take the same path, so that the same rule holds for both: a replica rejects a
//! request whose epoch differs from its own.

mod listings;

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use saturn_model::{
    Cardinality, Fingerprint, Footprint, Labels, MetricWatch, Selection, SelectionEstimate, SeriesColumns,
    ShardBatch, ShardId, TenantId, TimestampMs, WatchReport,
};
use saturn_replication::{
    AppendRequest, BatchReply, CardinalityReply, CardinalityRequest, OverLimit, PeerError, PlacementHandle,
    RejectedNewSeries, ReplicaChanges, ReplicaPosition, ReplyBatcher, SelectRequest, SelectSink,
    ShardRejection, ShardReply, Unstored,
};
use saturn_ring::{
    ALL_TIME, AccessKind, Epoch, FenceDecision, NodeId, SERIES_PER_GROUP_MAX, SHARDS_MAX, TenantSetting,
};
use saturn_storage::{
    AppendOutcome, Engine, FoundSeries, NeededSamples, ReadLimits, SeriesLimit, SeriesReader, SeriesStream,
    StorageError,
};
use tokio::sync::{OwnedRwLockWriteGuard, RwLock, RwLockReadGuard};

use crate::membership::losses::LocalLosses;
use crate::peers::arrivals::Arrivals;
use crate::runtime::shared_reads::{Threads, WorkQueue, read_shared};
use crate::runtime::tasks;

/// Maximum size of the samples in one shard's read response: 64 Mi samples.
const SHARD_BYTES_MAX: u64 = 1 << 30;

/// Number of shards that one read fetches from the archive concurrently. These threads mostly wait.
const ARCHIVE_THREADS: usize = 32;

/// A read of one shard that keeps no samples.
pub struct ShardScan<'a> {
    /// The shard.
    pub shard: ShardId,
    /// The epoch of its record, as the caller knows it.
    pub epoch: Epoch,
    /// See [`SelectRequest::members_version`].
    pub members_version: u64,
    /// Maximum number of series.
    pub series_max: usize,
    /// If set, labels with other names may be omitted.
    pub labels: Option<&'a [&'a str]>,
    /// Called for each series that is read.
    pub on_progress: &'a dyn Fn(),
}

/// Gets the series of a [`ShardScan`] one at a time.
pub type SeriesVisitor<'a> = &'a mut dyn FnMut(Fingerprint, &SeriesColumns) -> ControlFlow<()>;

/// The replica side of this node.
#[derive(Clone)]
pub struct Replica {
    pub(crate) id: NodeId,
    pub(crate) engine: Engine,
    pub(crate) placement: Arc<PlacementHandle>,
    pub(crate) losses: Arc<LocalLosses>,
    /// The series that have just received samples.
    pub arrivals: Arc<Arrivals>,
    /// Locked from an append's check of epochs until its samples are stored.
    append_locks: AppendLocks,
}

/// One lock per shard, which appends hold shared. Clones share the locks.
#[derive(Clone)]
pub(crate) struct AppendLocks(Arc<[Arc<RwLock<()>>]>);

impl AppendLocks {
    /// Creates the locks for all shards that the cluster can grow to.
    pub(crate) fn new() -> Self {
        Self((0..SHARDS_MAX).map(|_| Arc::default()).collect())
    }

    /// Waits for all appends that were admitted, and blocks new ones until the returned guard is dropped. Blocks.
    pub(crate) fn lock_all(&self) -> Vec<OwnedRwLockWriteGuard<()>> {
        let runtime = tokio::runtime::Handle::current();
        self.0.iter().map(|lock| runtime.block_on(Arc::clone(lock).write_owned())).collect()
    }

    /// Takes the locks of these shards until the returned guard is dropped. All callers take them in the same
    /// order, so that there is no deadlock.
    async fn lock_shared(&self, mut shards: Vec<ShardId>) -> Vec<RwLockReadGuard<'_, ()>> {
        shards.sort_unstable();
        let mut open = Vec::with_capacity(shards.len());
        for lock in shards.into_iter().filter_map(|shard| self.0.get(usize::from(shard.0))) {
            open.push(lock.read().await);
        }
        open
    }
}

impl Replica {
    pub(crate) fn new(
        id: NodeId,
        engine: Engine,
        placement: Arc<PlacementHandle>,
        append_locks: AppendLocks,
        losses: Arc<LocalLosses>,
    ) -> Self {
        Self { id, engine, placement, losses, arrivals: Arc::default(), append_locks }
    }

    /// Waits for all appends to the shard that were admitted under an older record. Blocks.
    pub(crate) fn drain_appends(&self, shard: ShardId) {
        if let Some(lock) = self.append_locks.0.get(usize::from(shard.0)) {
            drop(tokio::runtime::Handle::current().block_on(lock.write()));
        }
    }

    /// Rejects a query from a node whose member list is too old, because that node may not read all shards.
    fn check_members_version(&self, shard: ShardId, members_version: u64) -> Result<(), ShardRejection> {
        let placement = self.placement.load();
        let of_shard = placement.record(shard).map_or(0, |record| record.members_version_min);
        let required = placement.tenants.required_version.max(of_shard);
        if members_version < required {
            return Err(ShardRejection::Failed(format!(
                "the requesting node has version {members_version} of the member list, but {required} is \
                 required; it updates within seconds"
            )));
        }
        Ok(())
    }

    /// Checks whether a query may read a shard.
    fn admit(
        &self,
        (shard, epoch): (ShardId, Epoch),
        selection: &Selection,
        members_version: u64,
    ) -> Result<(), ShardRejection> {
        // In this order, the required version is at least that of the record with `epoch`.
        self.check_read(shard, epoch, &selection.times())?;
        self.check_members_version(shard, members_version)
    }

    /// Whether a query may read all these shards.
    pub fn admits_all(
        &self,
        shards: &[(ShardId, Epoch)],
        selection: &Selection,
        members_version: u64,
    ) -> bool {
        let times = selection.times();
        // In this order for the reason in `check_read`.
        let is_complete =
            self.losses.is_empty() || !shards.iter().any(|(shard, _)| self.losses.lacks(*shard, &times));
        is_complete && self.placement.read_roles(&self.id).admit(shards, members_version)
    }

    /// Finds the selected series of these shards in one search. Blocks, unless it is an inline attempt.
    ///
    /// # Errors
    ///
    /// If the query may not read all the shards. The caller must check [`Replica::admits_all`] again after its read,
    /// because a shard that is leaving meanwhile would seem to be empty.
    pub fn search(
        &self,
        shards: &[(ShardId, Epoch)],
        selection: &Selection,
        members_version: u64,
    ) -> Result<FoundSeries, ShardRejection> {
        if !self.admits_all(shards, selection, members_version) {
            return Err(ShardRejection::Failed(
                "a shard's record has changed, or the shard has lost data".into(),
            ));
        }
        self.engine.search(&ids_of(shards), selection).map_err(rejection_of)
    }

    /// Returns a reader for the result of a [search](Replica::search). If `labels` is set, others may be omitted.
    pub fn reader<'a>(
        &'a self,
        selection: &'a Selection,
        labels: Option<&'a [&'a str]>,
        series_max: usize,
    ) -> SeriesReader<'a> {
        self.engine.reader(selection, labels, scan_limits(series_max))
    }

    pub(crate) fn check_read(
        &self,
        shard: ShardId,
        epoch: Epoch,
        times: &Range<i64>,
    ) -> Result<(), ShardRejection> {
        // In this order, a loss that leaves the pending ones in between has changed the epoch.
        let complete = self.check_complete(shard, times);
        self.check(shard, epoch, AccessKind::Read).and(complete)
    }

    pub(crate) fn check(
        &self,
        shard: ShardId,
        epoch: Epoch,
        access: AccessKind,
    ) -> Result<(), ShardRejection> {
        let placement = self.placement.load();
        match saturn_ring::fence(placement.record(shard), &self.id, epoch, access) {
            FenceDecision::Current => Ok(()),
            FenceDecision::Stale(record) => Err(ShardRejection::Stale(record)),
            FenceDecision::Behind => Err(ShardRejection::Behind),
            FenceDecision::NotOwner => Err(ShardRejection::NotOwner),
        }
    }

    /// This replica's current position in its history of changes.
    pub(crate) fn position(&self) -> ReplicaPosition {
        let (process, at) = self.engine.read_position();
        let placement = self.placement.load();
        // The calling node may not know yet that a tenant has more shards, but one node of each quorum does.
        let epochs = placement.tenants.widened_version
            + placement.shards.iter().map(|record| record.epoch.0).sum::<u64>();
        ReplicaPosition { process, at_us: u64::try_from(at.as_micros()).unwrap_or(u64::MAX), epochs }
    }

    /// Returns this replica's position, and the earliest timestamp at which samples of these tenants were
    /// added or removed since an earlier position.
    pub fn changes(&self, tenants: &[TenantId], since: Option<ReplicaPosition>) -> ReplicaChanges {
        let now = self.position();
        let from = match since {
            Some(since) if (since.process, since.epochs) == (now.process, now.epochs) => {
                let since = Duration::from_micros(since.at_us);
                let changed = tenants.iter().filter_map(|tenant| self.engine.changed_since(tenant, since));
                changed.min().unwrap_or(TimestampMs(i64::MAX))
            }
            _ => TimestampMs(i64::MIN),
        };
        ReplicaChanges { now, from }
    }

    /// See [`Engine::watch`].
    pub fn watch(&self, request: &MetricWatch) -> WatchReport {
        self.engine.watch(request)
    }

    /// Fails if this node has lost samples of these times, and the shard's record does not say so yet.
    pub(crate) fn check_complete(&self, shard: ShardId, times: &Range<i64>) -> Result<(), ShardRejection> {
        if self.losses.lacks(shard, times) {
            let text = "its disk lost acknowledged data and is being repaired from the other replicas \
                 (err-saturn-samples-missing)";
            return Err(ShardRejection::Failed(text.into()));
        }
        Ok(())
    }

    /// As [`Replica::check`], but for copying the shard: only a node that fills a slot and has stored exactly
    /// this epoch may be a source.
    pub(crate) fn check_source(&self, shard: ShardId, epoch: Epoch) -> Result<(), ShardRejection> {
        self.check(shard, epoch, AccessKind::Write)?;
        let placement = self.placement.load();
        match placement.record(shard) {
            Some(record) if record.slots.contains(&self.id) => Ok(()),
            _ => Err(ShardRejection::NotOwner),
        }
    }

    /// Stores the batches whose epoch is current. Returns when they are durable.
    pub(crate) async fn append(&self, request: AppendRequest) -> Vec<BatchReply> {
        let shards = request.batches.iter().map(|fenced| fenced.batch.shard).collect();
        let _admitted = self.append_locks.lock_shared(shards).await;
        let mut replies = Vec::with_capacity(request.batches.len());
        let mut admitted = Vec::with_capacity(request.batches.len());
        for fenced in request.batches {
            match self.check(fenced.batch.shard, fenced.epoch, AccessKind::Write) {
                Ok(()) => {
                    replies.push(None);
                    admitted.push(fenced.batch);
                }
                Err(rejection) => replies.push(Some(rejection.into())),
            }
        }
        let stored: Vec<BatchReply> = match self.engine.append(admitted.clone()).await {
            Ok(outcomes) => {
                self.arrivals.record(&admitted);
                admitted.iter().zip(outcomes).map(|(batch, outcome)| self.reply(batch, outcome)).collect()
            }
            Err(error) => vec![BatchReply::Failed(error.to_string()); admitted.len()],
        };
        let mut stored = stored.into_iter();
        let reply = |rejection: Option<BatchReply>| rejection.or_else(|| stored.next());
        replies.into_iter().map(reply).map(|reply| reply.expect("the engine answers each batch")).collect()
    }

    /// Converts the storage engine's outcome of a batch into the reply to the coordinator.
    fn reply(&self, batch: &ShardBatch, outcome: AppendOutcome) -> BatchReply {
        let AppendOutcome { mut unknown, rejected, lost } = outcome;
        if rejected.is_empty() || !unknown.is_empty() {
            // The coordinator resends all of these series with labels, and the limit then rejects them again.
            unknown.extend(rejected.iter().map(|(index, _)| *index));
            unknown.sort_unstable();
            return BatchReply::Stored(Unstored { unknown, over_limits: Vec::new(), lost });
        }

        let mut by_tenant = BTreeMap::new();
        for (index, limit) in rejected {
            let tenant = batch.tenant_of(index as usize);
            let over_limit = by_tenant.entry(tenant).or_insert_with(|| {
                let labels = batch.labels.iter().find(|(at, _)| *at == index).map(|(_, labels)| labels);
                let (limit, reason) = self.describe_limit(tenant, limit, labels);
                OverLimit { series: Vec::new(), limit: limit.to_owned(), reason }
            });
            over_limit.series.push(index);
        }
        BatchReply::Stored(Unstored { unknown, over_limits: by_tenant.into_values().collect(), lost })
    }

    /// Returns the name of a limit and its error message.
    fn describe_limit(
        &self,
        tenant: &TenantId,
        limit: SeriesLimit,
        labels: Option<&Labels>,
    ) -> (&'static str, String) {
        let (name, what) = match limit {
            SeriesLimit::Node => {
                let text = "has reached its limit of in-memory series (--storage.max-series): add nodes or \
                     memory (err-saturn-node-series-limit)";
                return (RejectedNewSeries::NODE_FULL, format!("{} {text}", self.id));
            }
            SeriesLimit::Memory => {
                let text = format!(
                    "{} has no memory for more series of tenant {tenant} (--memory.max): add nodes or memory, \
                     or find the label responsible with `saturnctl metrics cardinality` \
                     (err-saturn-node-series-limit)",
                    self.id
                );
                return (RejectedNewSeries::NODE_FULL, text);
            }
            SeriesLimit::Downsampled => {
                let text = "the samples fall within a day that is already downsampled, so they may be \
                     duplicates (err-saturn-sample-downsampled)";
                return (RejectedNewSeries::DOWNSAMPLED, text.to_owned());
            }
            SeriesLimit::Group => {
                let tenants = &self.placement.load().tenants;
                let label = tenants.usage_label(Some(tenant)).unwrap_or_default();
                let value = labels.and_then(|labels| labels.get(label)).unwrap_or_default();
                let text = format!(
                    "{label}={:?} of tenant {tenant} has reached its limit of active series (tenant setting \
                     {SERIES_PER_GROUP_MAX}): raise the limit, or find the label responsible with `saturnctl metrics \
                     cardinality` (err-saturn-series-limit)",
                    &value[..value.floor_char_boundary(200)]
                );
                return (SERIES_PER_GROUP_MAX, text);
            }
            SeriesLimit::Tenant => ("series_max", "active series"),
            SeriesLimit::Metric => ("series_per_metric_max", "active series per metric"),
            SeriesLimit::Hosts => ("hosts_max", "hosts"),
        };
        let setting = TenantSetting::by_name(name).expect("it is in the table");
        let max = setting.format_value(self.placement.load().tenants.value(Some(tenant), setting));
        let text = format!(
            "tenant {tenant} has reached its limit of {max} {what} (tenant setting {name}): raise the \
             limit, or find the label responsible with `saturnctl metrics cardinality` \
             (err-saturn-series-limit)"
        );
        (name, text)
    }

    /// Whether a read may wait for the archive.
    pub fn needs_archive(&self, selection: &Selection) -> bool {
        self.engine.needs_archive(selection)
    }

    /// How many threads should share the shards of a read.
    pub fn threads(&self, selection: &Selection) -> Threads {
        if self.needs_archive(selection) {
            Threads::Exactly(ARCHIVE_THREADS.max(tasks::cores()))
        } else {
            Threads::UpTo(tasks::cores())
        }
    }

    /// Checks that this node may serve a scan.
    ///
    /// # Errors
    ///
    /// If the shard's record or the member list has changed, or the shard has lost data.
    pub fn check_scan(&self, scan: &ShardScan<'_>, selection: &Selection) -> Result<(), ShardRejection> {
        self.admit((scan.shard, scan.epoch), selection, scan.members_version)
    }

    /// Passes the selected series of a shard to `each`, until that breaks. Blocks.
    ///
    /// # Errors
    ///
    /// The caller must then discard the series, because this node may have deleted the shard during the read.
    pub fn scan_shard(
        &self,
        scan: &ShardScan<'_>,
        selection: &Selection,
        each: SeriesVisitor<'_>,
    ) -> Result<(), ShardRejection> {
        self.check_scan(scan, selection)?;
        let found = self.engine.search(&[scan.shard], selection).map_err(rejection_of)?;
        let visit = |fingerprint, series: &SeriesColumns| {
            (scan.on_progress)();
            each(fingerprint, series)
        };
        let mut reader = self.reader(selection, scan.labels, scan.series_max);
        reader.for_each((&found, scan.shard), NeededSamples::Selected, visit).map_err(rejection_of)?;
        self.check_read(scan.shard, scan.epoch, &selection.times())
    }

    /// Reads shards as long as the sink wants more. Blocking work: runs off the async threads.
    pub(crate) async fn select(&self, request: SelectRequest, sink: SelectSink) -> Result<(), PeerError> {
        let replica = self.clone();
        read_in_parallel(request.shards.clone(), self.threads(&request.selection), move |queue| {
            let mut batch = ReplyBatcher::default();
            while let Some((shard, epoch)) = queue.take() {
                let (held, result) = replica.collect_shard((shard, epoch), &request, &sink)?;
                if let Some(full) = batch.add(ShardReply { shard, result }, held.bytes) {
                    sink.reply_blocking(full);
                }
            }

            if let Some(rest) = batch.finish() {
                sink.reply_blocking(rest);
            }
            Ok(())
        })
        .await
    }

    fn collect_shard(
        &self,
        shard: (ShardId, Epoch),
        request: &SelectRequest,
        sink: &SelectSink,
    ) -> Result<(Footprint, Result<Vec<SeriesColumns>, ShardRejection>), PeerError> {
        let (mut found, mut held) = (Vec::new(), Footprint::default());
        let stream = match self.stream(shard, request) {
            Ok(stream) => stream,
            Err(rejection) => return Ok((held, Err(rejection))),
        };
        for series in stream {
            match series {
                Ok(series) => {
                    held += series.footprint();
                    sink.charge(shard.0, held)?;
                    found.push(series);
                }
                Err(error) => return Ok((held, Err(rejection_of(error)))),
            }
        }
        Ok((held, self.check_read(shard.0, shard.1, &request.selection.times()).map(|()| found)))
    }

    /// Reads one shard and passes its series to `each`, until that breaks. Blocks. If this returns a
    /// rejection, the caller must discard the series: for example, the record may have changed during the
    /// read, and this node may have deleted its copy.
    pub(crate) fn read_shard(
        &self,
        (shard, epoch): (ShardId, Epoch),
        request: &SelectRequest,
        each: impl FnMut(Fingerprint, &SeriesColumns) -> ControlFlow<()>,
    ) -> Result<(), ShardRejection> {
        self.stream((shard, epoch), request)?.for_each(each).map_err(rejection_of)?;
        self.check_read(shard, epoch, &request.selection.times())
    }

    /// Opens the stream of a shard's series that the request selects.
    fn stream<'a>(
        &'a self,
        shard: (ShardId, Epoch),
        request: &'a SelectRequest,
    ) -> Result<SeriesStream<'a>, ShardRejection> {
        self.admit(shard, &request.selection, request.members_version)?;
        let (selection, limits) = (&request.selection, limits(request.series_max));
        let stream = match &request.only {
            None => self.engine.select_stream(shard.0, selection, limits),
            Some(only) => self.engine.select_fingerprints(shard.0, selection, only, limits),
        };
        stream.map_err(rejection_of)
    }

    /// Estimates the size of a selection in these shards, by extrapolating from those that this node has.
    /// Returns `None` if it has none.
    pub async fn estimate(
        &self,
        selection: Selection,
        mut shards: Vec<ShardId>,
    ) -> Option<SelectionEstimate> {
        let (all, placement, engine) = (shards.len() as u64, self.placement.load(), self.engine.clone());
        let is_own = |shard: &ShardId| {
            placement.record(*shard).is_some_and(|record| record.readers().any(|node| *node == self.id))
        };
        shards.retain(is_own);
        let own = shards.len() as u64;
        let estimating = tasks::read_blocking(move || {
            let mut each = shards.iter().map(|shard| engine.estimate(*shard, &selection).ok());
            each.try_fold(SelectionEstimate::default(), |sum, one| {
                let SelectionEstimate { series, samples } = one?;
                Some(SelectionEstimate { series: sum.series + series, samples: sum.samples + samples })
            })
        });
        let SelectionEstimate { series, samples } = estimating.await.ok()??;
        Some(SelectionEstimate {
            series: (series * all).checked_div(own)?,
            samples: (samples * all).checked_div(own)?,
        })
    }

    /// Frees the space of deleted samples. Blocking work: runs off the async threads.
    pub(crate) async fn clean_tombstones(&self) -> Result<(), PeerError> {
        let engine = self.engine.clone();
        let cleaned = tokio::task::spawn_blocking(move || engine.clean_tombstones()).await;
        let failed = |error: &dyn std::error::Error| PeerError::Failed(error.to_string());
        cleaned.map_err(|e| failed(&e))?.map_err(|e| failed(&e))
    }

    /// Counts the series in memory of the shards whose epoch is current, off the async threads.
    pub(crate) async fn cardinality(&self, request: CardinalityRequest) -> CardinalityReply {
        let mut rejected = Vec::new();
        let mut shards = Vec::with_capacity(request.shards.len());
        for (shard, epoch) in &request.shards {
            match self.check_read(*shard, *epoch, &ALL_TIME) {
                Ok(()) => shards.push(*shard),
                Err(rejection) => rejected.push((*shard, rejection.to_string())),
            }
        }
        let engine = self.engine.clone();
        let counting = shards.clone();
        let counted = tasks::read_blocking(move || {
            engine.cardinality(&request.tenant, &counting, &request.counted, request.top)
        });
        let counted = counted
            .await
            .map_err(|error| error.to_string())
            .and_then(|counted| counted.map_err(|error| error.to_string()));
        let counted = counted.unwrap_or_else(|error| {
            let reason = format!("the task that counts series failed: {error}");
            rejected.extend(shards.into_iter().map(|shard| (shard, reason.clone())));
            Cardinality::default()
        });
        CardinalityReply { counted, rejected }
    }
}

fn ids_of(shards: &[(ShardId, Epoch)]) -> Vec<ShardId> {
    shards.iter().map(|(shard, _)| *shard).collect()
}

fn limits(series_max: usize) -> ReadLimits {
    ReadLimits { series_max, bytes_max: SHARD_BYTES_MAX }
}

/// The limits of a read that holds one series at a time.
fn scan_limits(series_max: usize) -> ReadLimits {
    ReadLimits { series_max, bytes_max: u64::MAX }
}

async fn read_in_parallel<T: Send + 'static>(
    items: Vec<T>,
    threads: Threads,
    read: impl Fn(&WorkQueue<T>) -> Result<(), PeerError> + Send + Sync + 'static,
) -> Result<(), PeerError> {
    let done = read_shared(items, threads, read).await;
    done.map_err(|error| PeerError::Failed(format!("read task failed: {error}")))?.map(drop)
}

/// The reply to a read that the storage engine has failed.
pub fn rejection_of(error: StorageError) -> ShardRejection {
    match error {
        StorageError::TooManySeries { .. } => ShardRejection::TooManySeries(format!(
            "{error} (tenant setting query_series_max) (err-saturn-query-series-limit)"
        )),
        StorageError::TooManyBytes { .. } => ShardRejection::TooManySeries(error.to_string()),
        other => ShardRejection::Failed(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn locked_shard_blocks_only_its_own_appends() {
        let locks = AppendLocks::new();
        let closed = Arc::clone(&locks.0[1]).write_owned().await;
        let enter = |shards: &[u16]| {
            let shards = shards.iter().copied().map(ShardId).collect();
            let locks = locks.clone();
            async move { locks.lock_shared(shards).await.len() }
        };
        assert_eq!(enter(&[2, 0, SHARDS_MAX]).await, 2);
        let mut waiting = std::pin::pin!(enter(&[2, 1]));
        assert!(futures::poll!(&mut waiting).is_pending());
        drop(closed);
        assert_eq!(waiting.await, 2);
    }
}
