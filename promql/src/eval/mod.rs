//! The PromQL evaluator, which processes one series at a time across all steps.
//!
//! Every vector is a dense [`base::block::Block`] of series by steps, and an instant query is a range query
//! with one step. Selectors decode each series once and slide their window along it. This module does no IO:
//! data comes from a [`Queryable`] source, which receives exactly the requests that [`selector_requests`]
//! lists.
//!
//! The semantics follow Prometheus's `promql/engine.go` and `functions.go` (3.x). Each submodule names its
//! source.

mod aggregate;
mod base;
mod binary;
mod call;
mod element;
mod engine;
mod executor;
mod functions;
mod info;
mod invariance;
mod pushdown;
mod requests;
mod select;
mod sort;
mod split;

pub use base::params::{
    EvalParams, NameRemoval, QueryResult, Queryable, SampleStats, SampleValue, SelectorHints,
    SelectorRequest, SourceError, StartTimestamps, Value, VectorSample,
};
pub use engine::{evaluate, evaluate_on};
pub use executor::{Executor, SequentialExecutor};
pub(crate) use functions::calendar::format_rfc3339;
pub use invariance::is_range_independent;
pub use pushdown::{PartialAggregate, PushdownUnsupported, SelectorAggregate, SeriesAggregator};
pub use requests::{DataRequest, data_requests, selector_requests};
pub use split::{QueryPart, SplitQuery, without_source_labels};
