//! The coordinator of this node, with boxed futures.
//!
//! The body of an `async fn` is compiled again wherever it is awaited, with everything that it awaits. These
//! wrappers are neither generic nor inlined, so the quorum paths are compiled once, at the cost of one
//! allocation per call.

use std::sync::Arc;

use futures::future::BoxFuture;
use saturn_model::{
    Cardinality, CardinalityFilter, Labels, LimitedList, MetricMetadata, SampleBudget, Selection,
    SeriesColumns, SeriesExemplars, ShardId, TenantId, TimestampMs,
};
use saturn_replication::{
    Coordinator as Generic, FailedNodes, Freshness, LabelSource, ListBounds, PeerDigests, ReadError,
    ReadPosition, ReadResult, RejectedNewSeries, SeriesLocations, ShardWrite, Subset, WriteError,
};
use saturn_ring::ShardRecord;

use crate::peers::clients::NodePeers;

/// Reads from and writes to the replicas of all shards. Clones share their state.
#[derive(Clone, derive_more::Deref)]
pub struct Coordinator(pub(crate) Generic<NodePeers>);

impl Coordinator {
    /// See [`Generic::write`].
    #[inline(never)]
    pub fn write(
        &self,
        shards: Vec<ShardWrite>,
        labels: Arc<dyn LabelSource>,
    ) -> BoxFuture<'_, Result<Vec<RejectedNewSeries>, WriteError>> {
        Box::pin(self.0.write(shards, labels))
    }

    /// See [`Generic::select`].
    #[inline(never)]
    pub fn select<'a>(
        &'a self,
        selection: &'a Selection,
        series_max: usize,
        budget: &'a Arc<SampleBudget>,
        position: Option<&'a ReadPosition>,
    ) -> BoxFuture<'a, Result<ReadResult<Vec<SeriesColumns>>, ReadError>> {
        Box::pin(self.0.select(selection, series_max, budget, position))
    }

    /// See [`Generic::peer_digests`].
    #[inline(never)]
    pub fn peer_digests<'a>(
        &'a self,
        selection: &'a Selection,
        series_max: usize,
        shards: &'a [ShardId],
        freshness: Freshness<'a>,
    ) -> BoxFuture<'a, Result<Option<Vec<PeerDigests>>, ReadError>> {
        Box::pin(self.0.peer_digests(selection, series_max, shards, freshness))
    }

    /// See [`Generic::select_subset`].
    #[inline(never)]
    pub fn select_subset<'a>(
        &'a self,
        selection: &'a Selection,
        subset: &'a Subset,
        series_max: usize,
        budget: &'a Arc<SampleBudget>,
        position: Option<&'a ReadPosition>,
    ) -> BoxFuture<'a, Result<ReadResult<Vec<SeriesColumns>>, ReadError>> {
        Box::pin(self.0.select_subset(selection, subset, series_max, budget, position))
    }

    /// See [`Generic::locate`].
    #[inline(never)]
    pub fn locate<'a>(
        &'a self,
        selection: &'a Selection,
        shards: &'a [ShardId],
        bounds: ListBounds<'a>,
        position: Option<&'a ReadPosition>,
    ) -> BoxFuture<'a, Result<ReadResult<SeriesLocations>, ReadError>> {
        Box::pin(self.0.locate(selection, shards, bounds, position))
    }

    /// See [`Generic::begin_read`].
    #[inline(never)]
    pub fn begin_read<'a>(
        &'a self,
        tenants: &'a [TenantId],
        earlier: Option<&'a ReadPosition>,
    ) -> BoxFuture<'a, (ReadPosition, Option<TimestampMs>)> {
        Box::pin(self.0.begin_read(tenants, earlier))
    }

    /// See [`Generic::label_names`].
    #[inline(never)]
    pub fn label_names<'a>(
        &'a self,
        selection: &'a Selection,
        bounds: ListBounds<'a>,
    ) -> BoxFuture<'a, Result<ReadResult<LimitedList<String>>, ReadError>> {
        Box::pin(self.0.label_names(selection, bounds))
    }

    /// See [`Generic::label_values`].
    #[inline(never)]
    pub fn label_values<'a>(
        &'a self,
        selection: &'a Selection,
        name: &'a str,
        bounds: ListBounds<'a>,
    ) -> BoxFuture<'a, Result<ReadResult<LimitedList<String>>, ReadError>> {
        Box::pin(self.0.label_values(selection, name, bounds))
    }

    /// See [`Generic::series`].
    #[inline(never)]
    pub fn series<'a>(
        &'a self,
        selection: &'a Selection,
        bounds: ListBounds<'a>,
    ) -> BoxFuture<'a, Result<ReadResult<LimitedList<Labels>>, ReadError>> {
        Box::pin(self.0.series(selection, bounds))
    }

    /// See [`Generic::exemplars`].
    #[inline(never)]
    pub fn exemplars<'a>(
        &'a self,
        selection: &'a Selection,
        budget: &'a Arc<SampleBudget>,
    ) -> BoxFuture<'a, Result<ReadResult<Vec<SeriesExemplars>>, ReadError>> {
        Box::pin(self.0.exemplars(selection, budget))
    }

    /// See [`Generic::metadata`].
    #[inline(never)]
    pub fn metadata<'a>(
        &'a self,
        tenant: &'a TenantId,
        metric: Option<&'a str>,
        bounds: ListBounds<'a>,
    ) -> BoxFuture<'a, Result<ReadResult<LimitedList<MetricMetadata>>, ReadError>> {
        Box::pin(self.0.metadata(tenant, metric, bounds))
    }

    /// See [`Generic::cardinality`].
    #[inline(never)]
    pub fn cardinality<'a>(
        &'a self,
        tenant: &'a TenantId,
        counted: &'a CardinalityFilter,
        top: usize,
    ) -> BoxFuture<'a, Result<ReadResult<Cardinality>, ReadError>> {
        Box::pin(self.0.cardinality(tenant, counted, top))
    }

    /// See [`Generic::push_records`].
    #[inline(never)]
    pub fn push_records<'a>(&'a self, records: &'a [(ShardId, ShardRecord)]) -> BoxFuture<'a, FailedNodes> {
        Box::pin(self.0.push_records(records))
    }

    /// See [`Generic::clean_tombstones`].
    #[inline(never)]
    pub fn clean_tombstones(&self) -> BoxFuture<'_, FailedNodes> {
        Box::pin(self.0.clean_tombstones())
    }
}
