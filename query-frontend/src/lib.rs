//! A query's life, from text to answer.
//!
//! [`Frontend::query`] does everything: parse, admit, plan, fetch, evaluate, answer. The crate does not know the
//! network or the storage: data comes through [`SeriesSource`], which the node implements with quorum reads.
//! Every answer says whether it is complete ([`QueryResponse::missing`]).

mod admission;
mod answers;
mod cores;
mod error;
mod estimate;
mod fetch;
mod filters;
mod frontend;
mod journal;
mod line;
mod metrics;
pub mod tenants;

pub use admission::{QueryContext, QueryPermit};
pub use error::QueryError;
pub use estimate::{PlannedRead, QueryPlan};
pub use filters::LabelFilters;
pub use frontend::{
    CacheMode, FetchError, FetchedSeries, Frontend, FrontendConfig, QueryRequest, QueryResponse, QueryTime,
    QueryTimings, ReadResolution, ReadScope, SeriesSource,
};
pub use journal::{QueryLogEntry, QueryOutcome};
pub use line::{FairQueue, Permit, QueueFull, Requester};
