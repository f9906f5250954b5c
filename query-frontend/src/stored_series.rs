//! Reads stored series without PromQL.

use std::sync::Arc;

use saturn_api::ApiError;
use saturn_cluster::NodeState;
use saturn_model::{
    Fingerprint, Labels, Limits, METRIC_NAME, MemoryPool, SampleBudget, Selection, SeriesColumns,
};
use saturn_replication::{Completeness, ListBounds, ReadResult, Subset};

/// Reads from the replicas, within the node's memory for requests.
pub struct StoredSeries<'a> {
    /// The node.
    pub state: &'a NodeState,
    /// The pool that the results count against while they are read.
    pub memory: &'a MemoryPool,
}

fn complete<T>(result: ReadResult<T>) -> Result<T, ApiError> {
    match result.completeness {
        Completeness::Complete => Ok(result.value),
        Completeness::Partial { .. } => Err(ApiError::unavailable("some shards have no quorum")),
    }
}

impl StoredSeries<'_> {
    /// The tenant's limits apply only to its queries.
    fn read_budget(&self) -> Arc<SampleBudget> {
        let limits = Limits::default();
        Arc::new(SampleBudget::new(limits.query_samples_max, limits.query_memory_max, self.memory))
    }

    /// Reads all series of a selection, or only these, with their retraction markers.
    ///
    /// # Errors
    ///
    /// If the result would be incomplete or too large.
    pub async fn samples(
        &self,
        selection: &Selection,
        series: Option<&[&Labels]>,
    ) -> Result<Vec<SeriesColumns>, ApiError> {
        let serving = self.state.serving()?;
        let shards = || serving.coordinator.tenant(&selection.tenant).read_shards.ids();
        let fingerprint = |labels: &&Labels| Fingerprint::of(&selection.tenant, labels.as_encoded());
        let series = series.map(|series| Arc::new(series.iter().map(fingerprint).collect()));
        let before = shards();

        let subset = Subset { shards: before.iter().copied().collect(), series };
        let budget = self.read_budget();
        let found = serving.coordinator.select_subset(selection, &subset, usize::MAX, &budget, None).await?;
        if shards() != before {
            return Err(ApiError::unavailable("the tenant has new shards"));
        }
        complete(found)
    }

    /// Lists up to about `limit` series, and tells whether there are more.
    ///
    /// # Errors
    ///
    /// If the result would be incomplete or too large.
    pub async fn labels(&self, selection: &Selection, limit: usize) -> Result<(Vec<Labels>, bool), ApiError> {
        let bounds = ListBounds { limit, budget: &self.read_budget() };
        let listed = complete(self.state.serving()?.coordinator.series(selection, bounds).await?)?;
        Ok((listed.items, listed.truncated))
    }

    /// Lists up to about `limit` metrics.
    ///
    /// # Errors
    ///
    /// If the result would be incomplete or too large.
    pub async fn metrics(&self, selection: &Selection, limit: usize) -> Result<Vec<String>, ApiError> {
        let bounds = ListBounds { limit, budget: &self.read_budget() };
        Ok(complete(self.state.serving()?.coordinator.label_values(selection, METRIC_NAME, bounds).await?)?
            .items)
    }
}
