//! The write path: from a request in any protocol to the quorum of each shard.
//!
//! 1. `protocols/` has a handler for each protocol. `sources/` reads sockets and Kafka instead.
//! 2. `push.rs` applies the rate limits and admission control, and reads the body. `tenant_label.rs` splits a
//!    request among tenants.
//! 3. `zero_copy.rs` decodes remote write. All other formats become points, which `pipeline.rs` passes through
//!    relabeling and the conversion of deltas (`deltas.rs`).
//! 4. `batch_builder.rs` validates the series and splits them by shard. `ha_tracker.rs` removes the duplicates of
//!    HA pairs from the batches, `aggregation.rs` takes out the input of aggregation rules, and `writer.rs`
//!    writes them.
//!
//! Delta totals, HA pairs and Pushgateway groups (`pushgateway.rs`) live on shard leaders: `rpc.rs` calls them,
//! `service.rs` handles the calls, and `leader_state/` has their state.
//! [`Appender`] writes the samples that a node produces itself. `import/` stores history in bulk, past all of these steps.

mod admission;
mod aggregate_handover;
mod aggregate_writer;
mod aggregation;
mod appender;
mod batch_builder;
mod decoded_memory;
mod dedup;
mod delays;
mod deltas;
mod dictionaries;
mod ended_series;
mod error;
mod expiry;
mod ha_tracker;
mod import;
mod import_admission;
mod import_pace;
mod leader_state;
mod metrics;
mod pipeline;
mod protocols;
mod push;
mod pushgateway;
mod read_ahead;
mod rejections;
mod removals;
mod rpc;
mod service;
mod settings;
mod sources;
mod state;
mod stored_samples;
mod tenant_label;
mod unrecognized;
mod writer;
mod zero_copy;

pub use appender::{AppendError, Appender};
pub use delays::{CountedRequests, DelayHistogram, IngestDelays, add_delays, late_percent, rule_wait_ms};
pub use import::copied::{CopiedHistory, PreparedHistory};
pub use settings::{effective_settings, parse_settings, retained_inputs, settings_text};
pub use sources::Sources;
pub use sources::config::SourcesConfig;
pub use state::{Ingest, IngestConfig};
