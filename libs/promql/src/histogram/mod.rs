//! Arithmetic on native histograms, independent of series, steps and queries.
//!
//! - `buckets`: bucket boundaries.
//! - `sum`: addition, subtraction and scaling, with reconciliation of schemas, zero buckets and custom
//!   bounds.
//! - `reset`: counter reset detection.
//! - `quantile`: quantiles, fractions and variance.
//! - `trim`: trimming at a bound.
//! - `text`: Prometheus's string format.
//! - `wire`: the encoding between nodes.
//!
//! The semantics follow Prometheus's `model/histogram/float_histogram.go` and `promql/quantile.go`.

mod buckets;
mod quantile;
mod reset;
mod sum;
mod text;
mod trim;
mod wire;

pub use buckets::{HistogramBucket, histogram_buckets};
pub(crate) use quantile::{NanObservations, histogram_fraction, histogram_quantile, variance};
pub(crate) use reset::{detect_reset, same_data};
pub(crate) use sum::{AdditionOutcome, HistogramSum, IncompatibleSchemas, divided, multiplied, with_schema};
pub use sum::{histogram_difference, histogram_sum};
pub(crate) use text::describe;
pub(crate) use trim::{KeepSide, trimmed};
pub(crate) use wire::EncodedHistogram;
