//! The dependencies that all rule evaluators of a node share.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use saturn_cluster::Clock;
use saturn_ingest::{Appender, DelayHistogram, rule_wait_ms};
use saturn_model::{Labels, TenantId, TimestampMs};
use saturn_ruler::rules::ServerContext;
use tokio::sync::Semaphore;

use crate::metrics::AlertingMetrics;
use crate::notifier::AlertNotifier;
use crate::querier::Querier;

/// Everything that an evaluator needs besides its shard store.
pub(crate) struct EvaluationContext {
    pub(crate) querier: Querier,
    pub(crate) appender: Appender,
    pub(crate) notifier: AlertNotifier,
    pub(crate) clock: Arc<Clock>,
    pub(crate) metrics: Arc<AlertingMetrics>,
    pub(crate) external_labels: Labels,
    pub(crate) external_url: String,
    /// One permit for each group that may be evaluated concurrently.
    pub(crate) permits: Semaphore,
    /// How long each tenant's rules wait for late samples.
    pub(crate) waits_ms: Mutex<HashMap<TenantId, i64>>,
}

impl EvaluationContext {
    pub(crate) fn now(&self) -> TimestampMs {
        TimestampMs(self.clock.now_ms())
    }

    /// The external labels and URL, for alerts and their templates.
    pub(crate) fn server(&self) -> ServerContext<'_> {
        ServerContext { external_labels: &self.external_labels, external_url: &self.external_url }
    }

    /// How long a tenant's rules wait for late samples.
    pub(crate) fn wait_ms(&self, tenant: &TenantId) -> i64 {
        let known = self.waits_ms.lock().get(tenant).copied();
        known.unwrap_or_else(|| rule_wait_ms(&DelayHistogram::default()))
    }
}
