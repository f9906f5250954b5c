//! The request and the response of a query.

use std::sync::Arc;
use std::time::Duration;

use saturn_api::LabelFilters;
use saturn_model::{GapAggregate, MemoryReservation, QueryWindows, TimestampMs};
use saturn_promql::{SampleStats, SelectorHints, StandingPlans, Value};

use crate::admission::QueryContext;

/// A PromQL query and its options.
#[derive(Clone, Debug)]
pub struct QueryRequest {
    /// The tenants, limits and caller.
    pub context: QueryContext,
    /// The PromQL expression.
    pub text: String,
    /// The evaluation time or range.
    pub time: QueryTime,
    /// The requested timeout, which the tenant's limit caps.
    pub timeout: Option<Duration>,
    /// How far an instant selector looks back, in milliseconds; the tenant's `query_lookback` if not given.
    pub lookback_ms: Option<i64>,
    /// Whether the results cache is used.
    pub cache: CacheMode,
    /// Samples written within this time may be missing from the result, which makes the query cheaper.
    pub age_max: Duration,
    /// Whether downsampled data may be read.
    pub resolution: ReadResolution,
    /// Restricts every selector of the query.
    pub filters: LabelFilters,
    /// Whether this is a part of a query across regions, which may have the many steps of a subquery.
    pub is_part: bool,
    /// The standing plans of the rule group that repeats this query. Only for one tenant, without filters.
    pub plans: Option<Arc<StandingPlans>>,
}

/// The choice between downsampled data and raw samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadResolution {
    /// Downsampled data where it gives the same result.
    #[default]
    Auto,
    /// Raw samples only.
    Raw,
}

impl ReadResolution {
    /// The evaluation windows that a selection passes to its source.
    pub(crate) fn windows(self, hints: SelectorHints) -> Option<QueryWindows> {
        match self {
            Self::Auto => hints.windows,
            Self::Raw => {
                hints.windows.map(|windows| QueryWindows { aggregate: Some(GapAggregate::Values), ..windows })
            }
        }
    }
}

/// Whether a query uses the results cache. The result is the same either way; only statistics and traces
/// differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CacheMode {
    /// Cached steps are used if their samples are unchanged.
    Use,
    /// All steps are computed.
    Bypass,
}

/// The times at which a query is evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryTime {
    /// An instant query.
    Instant(TimestampMs),
    /// At each step from start to end, both included.
    Range {
        /// First evaluation.
        start: TimestampMs,
        /// No evaluation is later than this.
        end: TimestampMs,
        /// Milliseconds between evaluations.
        step_ms: i64,
    },
}

/// The result of a query, with annotations and statistics.
#[derive(Debug)]
pub struct QueryResponse {
    /// The result.
    pub value: Value,
    /// Warnings that the user should act on, with their positions in the query.
    pub warnings: Vec<String>,
    /// Informational annotations.
    pub infos: Vec<String>,
    /// The data that the result does not cover. Empty if the result is complete. An incomplete result must
    /// not be cached, and must neither fire nor resolve an alert.
    pub missing: Vec<String>,
    /// Duration of each stage.
    pub timings: QueryTimings,
    /// Number of samples read.
    pub samples: SampleStats,
    /// The memory reservation of the result. Drop both together.
    pub memory: MemoryReservation,
}

/// Duration of each stage of a query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueryTimings {
    /// Waiting in the queue.
    pub queue: Duration,
    /// Reading the series, with the operations that are applied meanwhile.
    pub preparation: Duration,
    /// Evaluating the rest of the expression, the sorting of its result included.
    pub evaluation: Duration,
    /// The whole query.
    pub total: Duration,
}
