//! Aggregation rules, from the key `aggregation` of a tenant's ingest settings.
//!
//! `ruler` turns a rule whose input is stored into recording rules. `ingest` computes the same outputs for a rule that
//! drops its input at once.

mod rule;
mod rules;
mod spec;

pub use rule::{AggregateOutput, AggregationRule, InputStorage, LOOKBACK_MS, RETAINED_PREFIX};
pub use rules::{AggregationRules, read_aggregation_rules};
pub use spec::{RETAIN_MS_MAX, RETAIN_MS_MIN};
