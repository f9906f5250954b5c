//! Prometheus's API: a query in, JSON out.
//!
//! `query.rs` is the beginning of a query's way; [`crate::read_path`] fetches its series, and
//! `results.rs` writes what comes of it.

pub(crate) mod absent;
mod ast;
mod exemplars;
mod federate;
pub(crate) mod home;
mod lists;
mod query;
mod remote_read;
mod results;
pub(crate) mod routes;
mod trace;

use std::sync::Arc;

use saturn_cluster::Clock;
use saturn_model::MemoryPool;

use crate::life::NodeState;
use crate::quotas::Limiter;

/// The state of the query API's handlers.
#[derive(Clone)]
pub(crate) struct QueryApi {
    pub(crate) state: NodeState,
    pub(crate) clock: Arc<Clock>,
    /// The memory budget of all requests.
    pub(crate) memory: MemoryPool,
    pub(crate) limits: Arc<Limiter>,
}
