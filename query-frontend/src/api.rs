//! The handlers of Prometheus's query API, and the state that they share.

mod ast;
pub(crate) mod exemplars;
pub(crate) mod export;
pub(crate) mod federate;
pub(crate) mod lists;
pub(crate) mod query;
pub(crate) mod remote_read;
mod results;
mod scan;
mod trace;
pub(crate) mod unsupported;
pub(crate) mod user_limits;

use std::sync::Arc;

use prometheus_client::registry::Registry;
use saturn_api::{Limiter, WorkPool};
use saturn_cluster::{Clock, NodeContext, NodeState};
use saturn_model::TenantId;

use crate::fanout::QuorumSource;
use crate::frontend::{Frontend, FrontendConfig};
use crate::queried_metrics::QueriedMetrics;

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
}

impl QueryApi {
    /// Creates the read path. Queries fail as unavailable until the node has joined its cluster.
    pub fn new(
        node: NodeContext,
        config: FrontendConfig,
        limiter: Arc<Limiter>,
        pool: WorkPool,
        registry: &mut Registry,
    ) -> Self {
        let NodeContext { state, clock, memory } = node;
        let source =
            Arc::new(QuorumSource { state: state.clone(), queried_metrics: QueriedMetrics::default() });
        let frontend = Arc::new(Frontend::new(source, config, &memory, registry));
        Self { state, clock, pool, limiter, frontend }
    }

    /// The frontend, for the queries of rules and other services.
    pub fn frontend(&self) -> &Arc<QueryFrontend> {
        &self.frontend
    }

    /// Returns the metrics that queries have read and that have not been recorded as used yet.
    pub fn take_queried_metrics(&self) -> Vec<(TenantId, String)> {
        self.frontend.source.queried_metrics.take()
    }
}
