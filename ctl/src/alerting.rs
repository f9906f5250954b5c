//! Commands for rules and alerts: offline checks of their files, and their state in a running cluster.

pub(crate) mod alerts;
pub(crate) mod rules;
