//! Black-box tests of the write and query APIs.

mod agreements;
mod allocations;
pub(crate) mod bad_input;
pub(crate) mod cache_consistency;
pub(crate) mod clients;
pub(crate) mod deletion;
pub(crate) mod durability;
pub(crate) mod expensive_queries;
pub(crate) mod histograms;
mod kubernetes;
mod long_windows;
pub(crate) mod migration;
pub(crate) mod pushdown;
pub(crate) mod queries;
pub(crate) mod query_api;
pub(crate) mod remote_write2;
pub(crate) mod results_cache;
pub(crate) mod saved_text;
mod system;
pub(crate) mod traces;
