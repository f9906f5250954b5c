//! The handlers of Prometheus's query API, and the state that they share.

mod ast;
pub(crate) mod changes;
pub(crate) mod exemplars;
pub(crate) mod export;
pub(crate) mod federate;
pub(crate) mod lists;
mod partial;
pub(crate) mod query;
pub(crate) mod regions;
pub(crate) mod remote_read;
mod results;
mod scan;
pub(crate) mod schema;
mod stats;
mod trace;
pub(crate) mod unsupported;
pub(crate) mod user_limits;

use std::sync::Arc;

use prometheus_client::registry::Registry;
use saturn_api::{Limiter, Regions, WorkPool};
use saturn_cluster::{Clock, NodeContext, NodeState};
use saturn_model::{Matcher, TenantId};

use crate::fanout::QuorumSource;
use crate::frontend::{Frontend, FrontendConfig};
use crate::global::GlobalView;
use crate::label_usage::MetricUsage;
use crate::metrics::ScanMetrics;
use crate::needs::IngestRules;
use crate::queried_metrics::ReadTarget;
use crate::scans::comparison_cache::ComparisonCache;
use crate::scans::part::ScanResources;
use crate::scans::window_cache::WindowCache;

/// The query frontend over the replicas of the cluster.
pub type QueryFrontend = Frontend<QuorumSource>;

/// The read path of a node. Clones share the same state.
#[derive(Clone)]
pub struct QueryApi {
    pub(crate) state: NodeState,
    pub(crate) clock: Arc<Clock>,
    pub(crate) pool: WorkPool,
    pub(crate) limiter: Arc<Limiter>,
    pub(crate) frontend: Arc<QueryFrontend>,
    pub(crate) view: Arc<GlobalView>,
}

impl QueryApi {
    /// Creates the read path. Queries fail as unavailable until the node has joined its cluster.
    pub fn new(
        node: NodeContext,
        config: FrontendConfig,
        (limiter, pool): (Arc<Limiter>, WorkPool),
        regions: Arc<Regions>,
        ingest_rules: Arc<dyn IngestRules>,
        registry: &mut Registry,
    ) -> Self {
        let NodeContext { state, clock, memory, .. } = node;
        let metrics = ScanMetrics::new(registry);
        let resources = Arc::new(ScanResources {
            memory: memory.low_priority(),
            window_cache: WindowCache::new(
                config.results_cache_bytes_max,
                memory.low_priority(),
                metrics.clone(),
            ),
            comparisons: ComparisonCache::default(),
            metrics,
        });
        let source = Arc::new(QuorumSource { state: state.clone(), resources, ingest_rules });
        let frontend = Arc::new(Frontend::new(source, config, &memory, registry));
        let view = Arc::new(GlobalView { state: state.clone(), frontend: Arc::clone(&frontend), regions });
        Self { state, clock, pool, limiter, frontend, view }
    }

    /// The entry point for queries that may span regions.
    pub fn global_view(&self) -> &Arc<GlobalView> {
        &self.view
    }

    /// The frontend, for the queries of rules and other services.
    pub fn frontend(&self) -> &Arc<QueryFrontend> {
        &self.frontend
    }

    /// Returns the reads that have not been recorded yet.
    pub fn take_queried_metrics(&self) -> Vec<(TenantId, ReadTarget, MetricUsage)> {
        self.frontend.queried_metrics.take()
    }

    /// Records that a client copies the series of a selector.
    pub(crate) fn observe_copy(&self, tenant: &TenantId, matchers: &[Matcher]) {
        self.frontend.queried_metrics.observe(tenant, matchers, &MetricUsage::ALL);
    }
}
