//! Black-box tests of the write and query APIs.

pub(crate) mod ack;
pub(crate) mod aggregation;
pub(crate) mod answers;
pub(crate) mod bad_input;
pub(crate) mod clients;
pub(crate) mod compliance;
pub(crate) mod deletion;
pub(crate) mod exemplars;
pub(crate) mod histograms;
pub(crate) mod hostile;
pub(crate) mod queries;
pub(crate) mod query_api;
pub(crate) mod remote_write2;
pub(crate) mod results_cache;
pub(crate) mod road;
pub(crate) mod traces;
