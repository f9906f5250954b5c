//! Tests tenant limits, the isolation of tenants from each other, and usage accounting.

pub(crate) mod cardinality;
pub(crate) mod controls;
pub(crate) mod deletion;
pub(crate) mod hostile_input;
mod labels_and_patterns;
pub(crate) mod lifecycle;
pub(crate) mod limits;
mod memory_limit;
pub(crate) mod rates;
mod readers;
mod recommendations;
pub(crate) mod rule_budgets;
pub(crate) mod slow_regex;
mod stored_entries;
pub(crate) mod stored_state;
mod usage;
