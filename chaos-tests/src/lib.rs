//! Whole-cluster tests: this library starts real processes and knows what they must keep; the tests are in
//! `tests/it/`.
//!
//! * [`Cluster`]: `saturn` processes on loopback, which can be killed, stopped and restarted.
//! * [`Agent`]: a `saturn-agent`.
//! * [`Prometheus`], [`NodeExporter`]: the peers that the answers are compared with.
//! * [`Exporter`]: the metrics that the compliance queries ask for, or others.
//! * [`PowerCutDisk`]: a disk that loses everything unsynced.
//! * [`Faults`]: clocks that jump and disks that fail, in servers that run.
//! * [`PrivateNetwork`]: packets between nodes that are lost, and names that lead where the test says.
//! * [`Endpoint`], [`Answer`]: the HTTP API as a client sees it, and [`compare`] for two answers.
//! * [`crash`]: the load and the check of the storage engine's crash tests.
//! * [`fixture`]: the stored data of a release, which later versions must open.
//! * [`remote_write`]: requests, right and wrong ones.
//! * [`Writer`], [`History`]: load whose samples say who sent them, and the check that all acked ones are there.
//! * [`Reader`]: asks for all of them meanwhile, and believes an answer that calls itself complete.
//! * [`scenarios`]: what faults cost a cluster under load; [`abuse`]: what clients without manners cost a node;
//!   [`excess`]: what becomes of ten times the load.
//! * [`write_table`]: what was measured, into the documentation.
//! * [`placement`]: what shards that move come to.
//!
//! Everything listens on loopback only. Every wait has a limit and polls; nothing sleeps for a fixed time.
//! A value of any type here that owns a process ends it when it is dropped, by its process id.

mod answers;
pub mod crash;
mod endpoint;
pub mod fixture;
mod hosts;
mod load;
mod measure;
pub mod placement;
pub mod remote_write;
mod servers;
mod wait;

pub use answers::{Order, compare};
pub use endpoint::{Answer, Endpoint, Reply};
pub use hosts::faults::Faults;
pub use hosts::network::{self, NameServer, PrivateNetwork, in_private_network};
pub use hosts::ports::free_ports;
pub use hosts::power_cut::PowerCutDisk;
pub use load::history::{History, Outcome, Verdict};
pub use load::reader::Reader;
pub use load::writer::{Writer, WriterOptions};
pub use measure::tables::write_table;
pub use measure::{abuse, excess, scenarios};
pub use servers::agent::Agent;
pub use servers::binaries::SaturnBinaries;
pub use servers::cluster::{Cluster, ClusterOptions, NO_USAGE_SAMPLES, Node, short_intervals};
pub use servers::exporter::Exporter;
pub use servers::logs::Tolerance;
pub use servers::object_store::ObjectStore;
pub use servers::peers::{NodeExporter, Prometheus, PrometheusOptions, peer_binary};
pub use servers::process::{Process, Signal, resident_bytes};
pub use wait::{eventually, now_ms};
