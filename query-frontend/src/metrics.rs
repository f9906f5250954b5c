//! Metrics of the query frontend.

use std::fmt::Write as _;

use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue, LabelValueEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// The outcome of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Outcome {
    Complete,
    Incomplete,
    Rejected,
    Failed,
}

impl EncodeLabelValue for Outcome {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> Result<(), std::fmt::Error> {
        encoder.write_str(match self {
            Self::Complete => "complete",
            Self::Incomplete => "incomplete",
            Self::Rejected => "refused",
            Self::Failed => "failed",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct OutcomeLabel {
    pub(crate) outcome: Outcome,
}

#[derive(Clone)]
pub(crate) struct Metrics {
    pub(crate) queries: Family<OutcomeLabel, Counter>,
    pub(crate) running: Gauge,
    pub(crate) retried: Counter,
    pub(crate) duration_seconds: Histogram,
    pub(crate) fetched_samples: Counter,
    pub(crate) aggregated_selectors: Counter,
    pub(crate) pushdowns: Counter,
    pub(crate) steps: Counter,
    pub(crate) cached_steps: Counter,
}

impl Metrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let metrics = Self {
            queries: Family::default(),
            running: Gauge::default(),
            retried: Counter::default(),
            duration_seconds: Histogram::new(exponential_buckets(0.001, 2.0, 16)),
            fetched_samples: Counter::default(),
            aggregated_selectors: Counter::default(),
            pushdowns: Counter::default(),
            steps: Counter::default(),
            cached_steps: Counter::default(),
        };
        let registry = registry.sub_registry_with_prefix("saturn_query_frontend");
        registry.register("queries", "Queries by result", metrics.queries.clone());
        registry.register("queries_running", "Queries currently running", metrics.running.clone());
        registry.register(
            "queries_repeated",
            "Queries retried because concurrent queries left too little memory",
            metrics.retried.clone(),
        );
        registry.register(
            "query_duration_seconds",
            "Duration of queries, from arrival to response",
            metrics.duration_seconds.clone(),
        );
        registry.register(
            "fetched_samples",
            "Samples read by selectors without aggregation pushdown, after replica deduplication",
            metrics.fetched_samples.clone(),
        );
        registry.register(
            "aggregated_selectors",
            "Selectors evaluated by aggregation pushdown, without fetching their samples",
            metrics.aggregated_selectors.clone(),
        );
        let help = "Partial aggregations that this node computed for queries of other nodes";
        registry.register("partial_aggregations", help, metrics.pushdowns.clone());
        let help = "Steps of range queries that were looked up in the results cache";
        registry.register("steps", help, metrics.steps.clone());
        let help = "Steps of range queries that were results cache hits";
        registry.register("known_steps", help, metrics.cached_steps.clone());
        metrics
    }

    pub(crate) fn count(&self, outcome: Outcome) {
        self.queries.get_or_create(&OutcomeLabel { outcome }).inc();
    }
}

#[derive(Clone, Default)]
pub(crate) struct ScanMetrics {
    pub(crate) parts: Counter,
    pub(crate) fallbacks: Counter,
    pub(crate) window_lookups: Counter,
    pub(crate) window_hits: Counter,
}

impl ScanMetrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        let registry = registry.sub_registry_with_prefix("saturn_query_frontend");

        let help = "Scans that queries on this node assigned to a node that stores their series";
        registry.register("scans", help, metrics.parts.clone());
        let help = "Scans that fetched raw samples instead, because the assigned node declined or stalled";
        registry.register("scan_fallbacks", help, metrics.fallbacks.clone());
        let help = "Reads of a shard that were looked up in the cache of long windows";
        registry.register("window_cache_requests", help, metrics.window_lookups.clone());
        let help = "Reads of a shard that were hits in the cache of long windows";
        registry.register("window_cache_hits", help, metrics.window_hits.clone());
        metrics
    }
}
