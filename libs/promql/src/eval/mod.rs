//! The PromQL engine, which streams the series of each selector.
//!
//! `plan` finds the operations that can be applied to a few series at a time, `scan` runs them wherever the series
//! are read, and `execution` evaluates the rest of the query from their results. All three use the one evaluator in
//! `engine`, whose vectors have a row of step values for each series. An instant query has one step. `standing` saves
//! the work on labels for queries that are repeated.
//!
//! The semantics follow Prometheus's `promql/engine.go` and `functions.go` (3.x). Each submodule names its
//! source.

mod aggregate;
mod base;
mod binary;
mod call;
mod condense;
mod element;
mod engine;
mod execution;
mod explain;
mod functions;
mod info;
mod invariance;
mod plan;
mod ranges;
mod root;
mod scan;
mod select;
mod sort;
mod split;
mod standing;

pub use base::params::{
    EvalParams, IsCancelled, NameRemoval, QueryResult, Queryable, SampleStats, SampleValue, SelectorHints,
    SelectorRequest, SourceError, StartTimestamps, Value, VectorSample,
};
pub use condense::condensed;
pub use execution::{Execution, Progress, evaluate};
pub use explain::{ScanPlan, StagePlan};
pub(crate) use functions::calendar::format_rfc3339;
pub use invariance::is_range_independent;
pub(crate) use plan::Optimizations;
pub use scan::{Scan, ScanResult, Scanner};
pub use split::{QueryPart, SplitQuery, swap_source_label, without_source_labels};
pub use standing::StandingPlans;
