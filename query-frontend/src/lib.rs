//! A query's life, from text to answer.
//!
//! [`Frontend::query`] does everything: parse, admit, plan, fetch, evaluate, answer. The crate does not know the
//! network or the storage: data comes through [`SeriesSource`], which the node implements with quorum reads.
//! Every answer says whether it is complete ([`QueryResponse::missing`]).

mod admission;
mod error;
mod estimate;
mod executor;
mod fair_queue;
mod fetch;
mod filters;
mod frontend;
mod metrics;
mod query_log;
mod results_cache;
pub mod tenants;

pub use admission::{QueryContext, QueryPermit};
pub use error::QueryError;
pub use estimate::{PlannedRead, QueryPlan};
pub use saturn_api::{FairQueue, Permit, QueueFull, Requester};
pub use saturn_api::LabelFilters;
pub use frontend::{
    CacheMode, FetchError, FetchedSeries, Frontend, FrontendConfig, QueryRequest, QueryResponse, QueryTime,
    QueryTimings, ReadResolution, ReadScope, SeriesSource,
};
pub use query_log::{QueryLogEntry, QueryOutcome};
