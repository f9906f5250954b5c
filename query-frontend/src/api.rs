//! Prometheus's API: a query in, JSON out.
//!
//! `query.rs` is the beginning of a query's way; [`crate::read_path`] fetches its series, and
//! `results.rs` writes what comes of it.

mod ast;
mod exemplars;
mod federate;
mod lists;
mod query;
mod remote_read;
mod results;
pub(crate) mod routes;
pub(crate) mod routing;
mod trace;
pub(crate) mod unsupported;

use std::sync::Arc;

use saturn_cluster::Clock;
use saturn_model::MemoryPool;
use saturn_api::Limiter;
use saturn_cluster::node_state::NodeState;



/// The state of the query API's handlers.
#[derive(Clone)]
pub(crate) struct QueryApi {
    pub(crate) state: NodeState,
    pub(crate) clock: Arc<Clock>,
    /// The memory budget of all requests.
    pub(crate) memory: MemoryPool,
    pub(crate) limits: Arc<Limiter>,
}
