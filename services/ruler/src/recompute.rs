//! Corrects the series of SLOs, aggregates and recording rules whose input has changed since they were evaluated.
//!
//! - A [`Plan`] says which rules of a group are recomputed, and which steps a changed sample affects.
//! - The [`Backlog`] holds the steps that wait for that, and chooses the next batch in dependency order.
//! - A [`Revision`] compares the new results of a series with its stored samples, and gives the samples to write.
//!
//! A *step* is the timestamp of a recorded sample. Each step stands for the interval that ends with it.

mod backlog;
mod plan;
mod ranges;
mod revision;
mod selectors;
mod totals;

pub use backlog::{Backlog, Change, FormerRule, RuleSteps};
pub use plan::{NEARBY_MS, Plan, PlannedRule, Role};
pub use ranges::{Steps, TimeRanges};
pub use revision::{Results, Revision, SeriesResults};
pub use selectors::Selectors;
pub use totals::CONTINUATION_MS;

#[cfg(test)]
mod tests;
