//! Metrics of the query frontend.

use std::fmt::Write as _;

use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue, LabelValueEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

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

saturn_model::metrics! {
    #[derive(Clone)]
    pub(crate) struct Metrics {
        /// Queries by result.
        pub(crate) queries: Family<OutcomeLabel, Counter> => "saturn_query_frontend_queries",
        /// Queries currently running.
        pub(crate) running: Gauge => "saturn_query_frontend_queries_running",
        /// Queries retried because concurrent queries left too little memory.
        pub(crate) retried: Counter => "saturn_query_frontend_queries_repeated",
        /// Duration of queries, from arrival to response.
        pub(crate) duration_seconds: Histogram => "saturn_query_frontend_query_duration_seconds"
            = Histogram::new(exponential_buckets(0.001, 2.0, 16)),
        /// Samples read by selectors without aggregation pushdown, after replica deduplication.
        pub(crate) fetched_samples: Counter => "saturn_query_frontend_fetched_samples",
        /// Selectors evaluated by aggregation pushdown, without fetching their samples.
        pub(crate) aggregated_selectors: Counter => "saturn_query_frontend_aggregated_selectors",
        /// Queries of rules that used a standing plan.
        pub(crate) standing: Counter => "saturn_query_frontend_standing_queries",
        /// Partial aggregations that this node computed for queries of other nodes.
        pub(crate) pushdowns: Counter => "saturn_query_frontend_partial_aggregations",
        /// Steps of range queries that were looked up in the results cache.
        pub(crate) steps: Counter => "saturn_query_frontend_steps",
        /// Steps of range queries that were results cache hits.
        pub(crate) cached_steps: Counter => "saturn_query_frontend_known_steps",
    }
}

impl Metrics {
    pub(crate) fn count(&self, outcome: Outcome) {
        self.queries.get_or_create(&OutcomeLabel { outcome }).inc();
    }
}

saturn_model::metrics! {
    #[derive(Clone)]
    pub(crate) struct ScanMetrics {
        /// Scans that queries on this node assigned to a node that stores their series.
        pub(crate) parts: Counter => "saturn_query_frontend_scans",
        /// Scans that fetched raw samples instead, because the assigned node declined or stalled.
        pub(crate) fallbacks: Counter => "saturn_query_frontend_scan_fallbacks",
        /// Reads of a shard that were looked up in the cache of long windows.
        pub(crate) window_lookups: Counter => "saturn_query_frontend_window_cache_requests",
        /// Reads of a shard that were hits in the cache of long windows.
        pub(crate) window_hits: Counter => "saturn_query_frontend_window_cache_hits",
    }
}
