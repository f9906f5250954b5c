//! The read path: the Prometheus query API, the results cache, and the fan-out to the replicas.
//!
//! - `routes.rs` and `api/`: the HTTP endpoints. `routing.rs` forwards a range query to the node that caches it.
//! - `frontend.rs`: [`Frontend::query`] admits, plans, fetches and evaluates a query, with `admission.rs`,
//!   `results_cache.rs`, `estimate.rs`, `fetch.rs` and `evaluation.rs`.
//! - `global.rs`: queries across regions.
//! - `changes.rs`: explains a change in a result with further queries.
//! - `fanout.rs`: divides a scan among the nodes that store its series, as the frontend's [`SeriesSource`].
//!   `scans.rs` runs it there.
//!
//! Every result says whether it is complete ([`QueryResponse::missing`]).

mod admission;
mod api;
mod blocked;
mod changes;
mod error;
mod estimate;
mod evaluation;
mod fanout;
mod fetch;
mod frontend;
mod global;
mod label_usage;
mod metrics;
mod needs;
mod queried_metrics;
mod query_log;
mod restriction;
mod results_cache;
mod routes;
mod routing;
mod scans;
mod stored_series;
mod tenants;

pub use admission::QueryContext;
pub use api::{QueryApi, QueryFrontend};
pub use blocked::blocked_query;
pub use error::QueryError;
pub use frontend::{CacheMode, FrontendConfig, Gap, QueryRequest, QueryResponse, QueryTime, ReadResolution};
pub use global::GlobalView;
pub use label_usage::{LabelUsage, MetricUsage, SelectorUsage, selector_usages};
pub use needs::IngestRules;
pub use queried_metrics::{ReadTarget, has_label, selects_names};
pub use query_log::QueryLogEntry;
pub use restriction::restrict;
pub use stored_series::StoredSeries;
