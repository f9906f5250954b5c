//! The PromQL implementation: lexer, parser, printer, type checker and evaluator. It does no IO, and reads
//! data through a trait.
//!
//! - [`parse`] parses a query into an [`ast::Expr`]. Its `Display` prints the query back, with macros such as
//!   `anomaly_score` expanded.
//! - [`Execution`] plans a query and computes its [`QueryResult`]. The caller reads the series of each [`Scan`], and
//!   passes them to a [`Scanner`] on any thread or node.
//! - [`evaluate`] does all that on one thread, for a [`Queryable`].
//! - [`fuzz`] has the fuzz targets.
//! - [`promqltest`] runs scripts in the format of Prometheus's own PromQL tests.
//! - [`parse_duration`], [`format_duration`] and [`format_value`] implement the formats of Prometheus's API.
//!
//! The crate is pure: it uses no tokio, clock, randomness or threads of its own.

#![warn(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss
)]

mod annotations;
mod duration;
mod error;
mod eval;
mod functions;
pub mod fuzz;
mod go_compat;
mod histogram;
mod kahan;
mod limits;
pub mod promqltest;
mod span;
mod syntax;

pub use annotations::{Annotation, Annotations, RenderedAnnotations};
pub use duration::{InvalidDuration, format_duration, parse_duration};
pub use error::{EvalError, ParseError, ParseErrorKind};
pub use eval::{
    EvalParams, Execution, IsCancelled, NameRemoval, Progress, QueryPart, QueryResult, Queryable,
    SampleStats, SampleValue, Scan, ScanPlan, ScanResult, Scanner, SelectorHints, SelectorRequest,
    SourceError, SplitQuery, StagePlan, StandingPlans, StartTimestamps, Value, VectorSample, condensed,
    evaluate, is_range_independent, swap_source_label, without_source_labels,
};
pub use functions::{Function, FunctionId, Variadic, function_named};
pub use go_compat::{
    format_value, is_printable, parse_integer, push_value, quote, quote_as, unescape, unquote_char,
};
pub use histogram::{HistogramBucket, histogram_buckets, histogram_difference, histogram_sum};
pub use limits::ParseLimits;
pub use span::{LineColumn, Span};
pub use syntax::ast;
pub use syntax::{calls_macro, parse, parse_label_filter, parse_selector, parse_with_limits};
