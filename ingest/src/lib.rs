//! What senders push: each protocol is a page in `protocols/` and a decoder in `formats/src/decoders/`.
//!
//! * `push.rs` takes a request of any protocol: quota, gate, body. `sources/` read listeners and Kafka instead.
//! * `in_place.rs` is the way of plain remote-write. All else takes `points.rs`: HA pairs, relabel rules and deltas, by the tenant's `settings.rs`.
//!   What needs one node to decide is in `owners/`.
//! * `intake.rs` knows no protocol: it checks series and samples, cuts them into one batch per shard, and writes them. `store.rs` calls it,
//!   and has the answers that senders get if it fails.
//! * `agents.rs` has the API of the fleet, and `dictionaries.rs` what the rows of agents refer to.
//! * `own.rs` is for what the node makes itself, `gate.rs` for more than it can take, and `delays.rs` knows how late samples arrive.

pub(crate) mod admission;
pub(crate) mod agents;
pub(crate) mod batch_builder;
pub(crate) mod delays;
pub(crate) mod dictionaries;
pub(crate) mod internal;
pub(crate) mod leaders;
pub(crate) mod metrics;
mod pipeline;
pub(crate) mod protocols;
mod push;
pub(crate) mod settings;
pub(crate) mod sources;
mod writer;
mod zero_copy;

use std::sync::Arc;

use saturn_cluster::Clock;
use saturn_model::MemoryPool;
use tokio::runtime::Handle;
use saturn_api::Limiter;
use saturn_query_frontend::QueriedMetrics;
use saturn_cluster::node_state::NodeState;

use crate::admission::WriteAdmission;
use crate::batch_builder::SeriesCache;
use crate::delays::IngestDelays;
use crate::dictionaries::DictionaryCache;
use crate::leader_state::LeaderCache;
use crate::metrics::WriteMetrics;
use crate::settings::SettingsCache;



/// Does what writes need all the time, for ever.
pub(crate) async fn look_after(ingest: Ingest) {
    tokio::join!(
        ingest.admission.adapt(),
        ingest.series_cache.evict_idle(),
        ingest.leaders.evict_idle(),
        leaders::fleet::keep(&ingest),
        internal::usage::record(ingest.clone())
    );
}

/// The shared state of the write path.
#[derive(Clone)]
pub(crate) struct Ingest {
    pub(crate) state: NodeState,
    pub(crate) clock: Arc<Clock>,
    /// The memory budget of all requests.
    pub(crate) memory: MemoryPool,
    pub(crate) series_cache: Arc<SeriesCache>,
    pub(crate) metrics: Arc<WriteMetrics>,
    pub(crate) delays: Arc<IngestDelays>,
    pub(crate) limits: Arc<Limiter>,
    pub(crate) admission: Arc<WriteAdmission>,
    pub(crate) settings: Arc<SettingsCache>,
    pub(crate) dictionaries: Arc<DictionaryCache>,
    pub(crate) leaders: Arc<LeaderCache>,
    /// The runtime that decodes and stores requests. Its threads have a lower priority than those that serve
    /// clients.
    pub(crate) workers: Handle,
    /// What queries have read, which is written down with the rest of the usage.
    pub(crate) reads: Arc<QueriedMetrics>,
}
