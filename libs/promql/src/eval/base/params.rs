//! The parameters, data source and result types of an evaluation.

use std::sync::Arc;

pub use saturn_model::SampleValue;
use saturn_model::{Labels, Matcher, QueryWindows, Resolutions, SeriesColumns, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::annotations::Annotations;
use crate::syntax::durations::DurationContext;

/// Tells whether the caller has cancelled an evaluation.
pub type IsCancelled<'a> = &'a (dyn Fn() -> bool + Sync);

/// Time range and settings of one evaluation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvalParams {
    /// The time of the first step.
    pub start: TimestampMs,
    /// The upper bound for the steps, inclusive.
    pub end: TimestampMs,
    /// The interval between steps; 0 for an instant query, whose only step is `start`.
    pub step_ms: i64,
    /// How far an instant selector looks back for a sample.
    pub lookback_ms: i64,
    /// The step of subqueries that do not specify one.
    pub default_subquery_step_ms: i64,
    /// Maximum number of samples held at one time (`query.max-samples`).
    pub samples_max: usize,
    /// Maximum memory of these samples and their labels, in bytes.
    pub bytes_max: usize,
    /// Whether the caller ignores the order of an instant query's groups, which depends on all labels of their members.
    pub ignores_order: bool,
    /// When functions drop the metric's name.
    pub name_removal: NameRemoval,
    /// Whether counter functions use start timestamps.
    pub start_timestamps: StartTimestamps,
    /// The time from which the source has all raw samples. Earlier data may be downsampled, so requests for
    /// it describe the windows that the evaluation needs.
    pub raw_since: TimestampMs,
    /// The time ranges in which the source has only downsampled data. There, instant selectors read the end
    /// of the previous period, and windows are widened.
    pub resolutions: Resolutions,
}

/// Whether counter functions use start timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StartTimestamps {
    /// Start timestamps are ignored, as in Prometheus by default.
    Ignored,
    /// Start timestamps are used (Prometheus's `use-start-timestamps`).
    Used,
}

/// When functions drop the metric's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NameRemoval {
    /// In each operation that drops it, as in Prometheus by default.
    Immediate,
    /// Once, at the very end (Prometheus's `promql-delayed-name-removal`).
    Delayed,
}

/// A read request of an evaluation: the series that satisfy all matchers, with their samples in an inclusive
/// time range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelectorRequest {
    /// The matchers, all of which must hold.
    pub matchers: Vec<Matcher>,
    /// First millisecond, inclusive.
    pub start: TimestampMs,
    /// Last millisecond, inclusive.
    pub end: TimestampMs,
    /// How the samples will be used; a source may ignore it.
    pub hints: SelectorHints,
}

/// How the samples of a selector will be used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SelectorHints {
    /// The interval between the steps at which the selector is evaluated; 0 for a single step.
    pub step_ms: i64,
    /// The range of a range selector; 0 for an instant selector.
    pub range_ms: i64,
    /// The windows that the evaluation reads, if it does not need every sample.
    pub windows: Option<QueryWindows>,
}

/// The data source of [`evaluate`](crate::evaluate).
pub trait Queryable: Sync {
    /// Returns the series for a request, each at most once, in any order. Samples outside the requested range
    /// are allowed. Stale markers must be included.
    fn select(&self, request: &SelectorRequest) -> Result<Arc<[SeriesColumns]>, SourceError>;
}

/// An error from a data source.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct SourceError {
    /// The error message.
    pub message: String,
    /// The underlying error, for logs and for the caller to inspect.
    #[source]
    pub source: Option<Arc<dyn std::error::Error + Send + Sync>>,
}

/// The result of a query, with its annotations and statistics.
#[derive(Clone, Debug)]
pub struct QueryResult {
    /// The result value.
    pub value: Value,
    /// Warnings and infos.
    pub annotations: Annotations,
    /// Statistics about the samples that the evaluation read.
    pub samples: SampleStats,
}

/// Sample statistics of an evaluation, matching Prometheus's `stats`. A native histogram counts as several
/// samples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SampleStats {
    /// For each step, its time and the number of samples in its windows.
    pub queryable_per_step: Vec<(i64, u64)>,
    /// For each step, its time and the number of samples that it was the first to read. Samples read by
    /// subqueries count at the first step.
    pub read_per_step: Vec<(i64, u64)>,
    /// The peak number of samples held in memory.
    pub peak: usize,
}

/// The value of a query.
#[derive(Clone, Debug)]
pub enum Value {
    /// One number.
    Scalar {
        /// The evaluation time.
        timestamp: TimestampMs,
        /// The number.
        value: f64,
    },
    /// A string. Invalid UTF-8 is replaced with replacement characters.
    String {
        /// The evaluation time.
        timestamp: TimestampMs,
        /// The string.
        value: String,
    },
    /// An instant vector: one sample per series. Only the sort functions, `topk` and `bottomk` define an order.
    Vector(Vec<VectorSample>),
    /// A range vector or range query result, sorted by labels.
    Matrix(Vec<SeriesColumns>),
}

/// One sample of an instant vector.
#[derive(Clone, Debug)]
pub struct VectorSample {
    /// The series' labels.
    pub labels: Labels,
    /// The evaluation time.
    pub timestamp: TimestampMs,
    /// The value.
    pub value: SampleValue,
}

impl EvalParams {
    /// An instant query at `time`, with Prometheus's defaults.
    pub fn instant(time: TimestampMs) -> Self {
        Self::range(time, time, 0)
    }

    /// A range query, with Prometheus's defaults.
    pub fn range(start: TimestampMs, end: TimestampMs, step_ms: i64) -> Self {
        Self {
            start,
            end,
            step_ms,
            lookback_ms: 5 * 60_000,
            default_subquery_step_ms: 60_000,
            samples_max: 50_000_000,
            bytes_max: usize::MAX,
            ignores_order: false,
            name_removal: NameRemoval::Immediate,
            start_timestamps: StartTimestamps::Ignored,
            raw_since: TimestampMs(i64::MIN),
            resolutions: Resolutions::NONE,
        }
    }

    /// Whether this is an instant query.
    pub(crate) fn is_instant(&self) -> bool {
        self.step_ms == 0
    }

    pub(crate) fn duration_context(&self) -> DurationContext {
        let range_ms = self.end.0.saturating_sub(self.start.0);
        DurationContext { step_ms: self.step_ms, range_ms }
    }
}

impl SourceError {
    /// Creates an error without an underlying cause.
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), source: None }
    }
}

impl SampleStats {
    /// The total number of samples in the windows of all steps.
    pub fn queryable(&self) -> u64 {
        self.queryable_per_step.iter().map(|(_, count)| count).sum()
    }

    /// The total number of samples read.
    pub fn read(&self) -> u64 {
        self.read_per_step.iter().map(|(_, count)| count).sum()
    }
}
