//! Measurements of the impact of faults, misbehaving clients and overload, for the documentation.

pub mod abuse;
pub mod excess;
pub mod latency;
pub mod migration;
pub mod scenarios;
pub(crate) mod tables;
