//! Runs scripts in Prometheus's `promqltest` format, which consist of data, queries and expected results.
//!
//! [`run_script`] runs one script. As in Prometheus's runner, every instant evaluation is repeated at other
//! times with `@` pinning, and as a range query. The settings are the same too: start timestamps are used,
//! and at most 10,000 samples are held. Scripts load their series into a [`TestStore`]. [`parse_metric`] and
//! [`parse_series_values`] parse the series notation, which rule tests also use.
//!
//! Source: `promql/promqltest/test.go`.

mod check;
mod runner;
mod script;
mod series;
mod store;
mod strategies;

pub use check::{almost_equal, points, same_histogram};
pub use runner::{ScriptReport, run_script};
pub use script::ScriptFailure;
pub use series::{parse_metric, parse_series_values};
pub use store::TestStore;
pub use strategies::Strategy;
