//! The coordinator: the interface of the write path and the read path to the replicas.
//!
//! Every node is a coordinator. Coordinators share no state and need no agreement: the epochs of the records
//! fence those that are out of date.

use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_model::{
    Cardinality, CardinalityFilter, Fingerprint, Labels, LimitedList, MetricMetadata, SampleBudget,
    Selection, SeriesColumns, SeriesExemplars, ShardId, TenantId, TimestampMs,
};
use saturn_ring::{NodeId, ShardRecord, TenantConfigs};

use crate::context::{CoordinatorContext, CoordinatorSettings};
use crate::metrics::Metrics;
use crate::reads::agreements::Agreements;
use crate::reads::compare::{Freshness, PeerDigests, ShardAssignment, Subset};
use crate::reads::hedging::ReadLatency;
use crate::reads::locate::{self, SeriesLocations};
use crate::reads::position::ReadPosition;
use crate::reads::{compare, listings, merge, position};
use crate::tenants::{Tenant, TenantCache};
use crate::types::{
    LabelSource, ListBounds, ReadError, ReadResult, RejectedNewSeries, ShardWrite, WriteError,
};
use crate::write::groups::WriteGroups;
use crate::{FailedNodes, LabelsQuery, Peers, PlacementHandle, cardinality, delete, write};

/// Writes to and reads from the replicas of all shards. Clones share their state.
pub struct Coordinator<P> {
    core: Arc<CoordinatorContext<P>>,
}

impl<P> Clone for Coordinator<P> {
    fn clone(&self) -> Self {
        Self { core: Arc::clone(&self.core) }
    }
}

impl<P: Peers> Coordinator<P> {
    /// Creates the coordinator of node `me`.
    pub fn new(
        peers: Arc<P>,
        me: NodeId,
        placement: Arc<PlacementHandle>,
        settings: CoordinatorSettings,
        registry: &mut Registry,
    ) -> Self {
        let metrics = Metrics::new(registry).with_zeros();
        let tenants = TenantCache::new(Arc::clone(&settings.tenants));
        let core = CoordinatorContext {
            peers,
            me,
            placement,
            settings,
            metrics,
            read_latency: ReadLatency::default(),
            agreements: Agreements::default(),
            tenants,
            write_groups: WriteGroups::default(),
            background: Mutex::default(),
            missed: Mutex::default(),
        };
        Self { core: Arc::new(core) }
    }

    /// Returns the number of batches that this node sent to `node` and that were not stored there. That node
    /// lacks them until it repairs its shards.
    pub fn missed_by(&self, node: &NodeId) -> u64 {
        self.core.missed.lock().get(node).copied().unwrap_or(0)
    }

    /// Records that `node` did not store samples that were sent to it other than by [`Self::write`].
    pub fn count_missed(&self, node: &NodeId) {
        self.core.count_missed(node);
    }

    /// Returns a tenant with its current settings.
    pub fn tenant(&self, id: &TenantId) -> Arc<Tenant> {
        self.core.tenant(id).0
    }

    /// Returns the current settings of all tenants.
    pub fn tenants(&self) -> Arc<TenantConfigs> {
        Arc::clone(self.core.tenants.configs(&self.core.placement.load()))
    }

    /// Stores a tenant's request on the replicas of its shards (at most one [`ShardWrite`] per shard). Returns when a
    /// quorum of each shard's replicas has stored every series, or when that has become impossible. The
    /// remaining replicas get a little more time in the background.
    ///
    /// New series are rejected if too many replicas have reached a limit, so an immediate retry does not
    /// help. The result lists them by limit.
    pub async fn write(
        &self,
        shards: Vec<ShardWrite>,
        labels: Arc<dyn LabelSource>,
    ) -> Result<Vec<RejectedNewSeries>, WriteError> {
        write::write(&self.core, shards, labels).await
    }

    /// The selected series, sorted by labels: at most `series_max`, and at most as many samples as the budget has
    /// left. Samples are charged as the replicas send them, so at most a quorum of copies is held at any time,
    /// and usually one.
    pub async fn select(
        &self,
        selection: &Selection,
        series_max: usize,
        budget: &Arc<SampleBudget>,
        position: Option<&ReadPosition>,
    ) -> Result<ReadResult<Vec<SeriesColumns>>, ReadError> {
        let mut result =
            compare::select_all_shards(&self.core, (selection, series_max), budget, position).await?;
        result.value.retain_mut(|series| {
            let samples = series.len();
            series.remove_retractions();
            samples == 0 || !series.is_empty()
        });
        if result.value.len() > series_max {
            let reason = format!(
                "the selection matches {} series, over the limit of {series_max} (tenant setting \
                 query_series_max) (err-saturn-query-series-limit)",
                result.value.len()
            );
            return Err(ReadError::TooManySeries { reason });
        }
        Ok(result)
    }

    /// Chooses a node to scan each shard of a selection, preferring this node.
    pub fn assign_shards(&self, selection: &Selection) -> ShardAssignment {
        compare::assign_shards(&self.core, selection)
    }

    /// Fetches other replicas' digests of the selected series, for a caller that reads these shards locally.
    /// Together with the local replica they form a quorum of each shard. Returns `None` if this node does not
    /// have all the shards, or if too few other replicas respond.
    pub async fn peer_digests(
        &self,
        selection: &Selection,
        series_max: usize,
        shards: &[ShardId],
        freshness: Freshness<'_>,
    ) -> Result<Option<Vec<PeerDigests>>, ReadError> {
        compare::peer_digests(&self.core, (selection, series_max), shards, freshness).await
    }

    /// Records that this many series differed from the digests of other replicas.
    pub fn count_differing(&self, series: usize) {
        self.core.metrics.differing_series.inc_by(series as u64);
    }

    /// Like [`Self::select`], for a part of the selection. `series_max` applies to each shard. The caller must check
    /// that the tenant has not gained shards meanwhile.
    pub async fn select_subset(
        &self,
        selection: &Selection,
        subset: &Subset,
        series_max: usize,
        budget: &Arc<SampleBudget>,
        position: Option<&ReadPosition>,
    ) -> Result<ReadResult<Vec<SeriesColumns>>, ReadError> {
        compare::select(&self.core, (selection, series_max), subset, budget, position).await
    }

    /// Finds the selected series of these shards in the index. The limit applies to each shard.
    pub async fn locate(
        &self,
        selection: &Selection,
        shards: &[ShardId],
        bounds: ListBounds<'_>,
        position: Option<&ReadPosition>,
    ) -> Result<ReadResult<SeriesLocations>, ReadError> {
        locate::locate(&self.core, selection, shards, bounds, position).await
    }

    /// Returns the node to which a tenant's query string is routed. All nodes that see the same live nodes
    /// choose the same one.
    pub fn route_query(&self, tenant: &TenantId, text: &str) -> Option<NodeId> {
        let placement = self.core.placement.load();
        let shard = self.core.tenant(tenant).0.read_shards.shard_of(Fingerprint::of(tenant, text));
        let readers = placement.record(shard)?.readers();
        let alive = readers.filter(|node| **node == self.core.me || self.core.peers.is_alive(node));
        // Rendezvous hashing: a failed node's queries spread over the others, and no other query moves.
        alive.max_by_key(|node| Fingerprint::of(tenant, &format!("{node} {text}")).0).cloned()
    }

    /// Takes the read position for a new read. Also returns the timestamp before which the tenants' samples
    /// are unchanged since the `earlier` position, or `None` if that is unknown.
    pub async fn begin_read(
        &self,
        tenants: &[TenantId],
        earlier: Option<&ReadPosition>,
    ) -> (ReadPosition, Option<TimestampMs>) {
        position::begin_read(&self.core, tenants, earlier).await
    }

    /// The names of all labels of the selected series, sorted.
    pub async fn label_names(
        &self,
        selection: &Selection,
        bounds: ListBounds<'_>,
    ) -> Result<ReadResult<LimitedList<String>>, ReadError> {
        listings::label_strings(&self.core, selection, (LabelsQuery::Names, bounds)).await
    }

    /// The values of label `name` of the selected series, sorted.
    pub async fn label_values(
        &self,
        selection: &Selection,
        name: &str,
        bounds: ListBounds<'_>,
    ) -> Result<ReadResult<LimitedList<String>>, ReadError> {
        let query = LabelsQuery::ValuesOf(name.to_owned());
        listings::label_strings(&self.core, selection, (query, bounds)).await
    }

    /// The label sets of the selected series, sorted.
    pub async fn series(
        &self,
        selection: &Selection,
        bounds: ListBounds<'_>,
    ) -> Result<ReadResult<LimitedList<Labels>>, ReadError> {
        listings::labels(&self.core, selection, (LabelsQuery::Series, bounds), merge::merge_label_sets).await
    }

    /// The exemplars of the selected series in the selection's range, by series.
    pub async fn exemplars(
        &self,
        selection: &Selection,
        budget: &Arc<SampleBudget>,
    ) -> Result<ReadResult<Vec<SeriesExemplars>>, ReadError> {
        let query = (LabelsQuery::Exemplars, ListBounds { limit: usize::MAX, budget });
        listings::labels(&self.core, selection, query, merge::merge_exemplars).await
    }

    /// Metadata of the tenant's metrics, or of one of them, by metric. The limit counts metrics.
    pub async fn metadata(
        &self,
        tenant: &TenantId,
        metric: Option<&str>,
        bounds: ListBounds<'_>,
    ) -> Result<ReadResult<LimitedList<MetricMetadata>>, ReadError> {
        let query = metric.map_or(LabelsQuery::Metadata, |m| LabelsQuery::MetadataOf(m.to_owned()));
        let (start, end) = (TimestampMs(i64::MIN), TimestampMs(i64::MAX));
        let everything =
            Selection { tenant: tenant.clone(), matchers: Vec::new(), start, end, windows: None };
        listings::labels(&self.core, &everything, (query, bounds), merge::merge_metadata).await
    }

    /// The number of series per label of the tenant, among the series in memory. One replica per shard counts.
    /// Each list has the `top` entries; with several nodes, entries near the end may be missing.
    pub async fn cardinality(
        &self,
        tenant: &TenantId,
        counted: &CardinalityFilter,
        top: usize,
    ) -> Result<ReadResult<Cardinality>, ReadError> {
        Ok(cardinality::count(&self.core, tenant, counted, top).await)
    }

    /// Makes the nodes of shards adopt the shards' records, which contain the deletions. Returns the nodes that
    /// did not.
    pub async fn push_records(&self, records: &[(ShardId, ShardRecord)]) -> FailedNodes {
        delete::push_records(&self.core, records).await
    }

    /// Makes all nodes free the space of deleted samples. Returns the nodes that did not.
    pub async fn clean_tombstones(&self) -> FailedNodes {
        delete::clean(&self.core).await
    }
}
