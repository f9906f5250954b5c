//! The harness of the black-box tests: it starts real processes, injects faults, and checks what they must
//! preserve. The tests are in `tests/it/`.
//!
//! - [`Cluster`]: `saturn` processes on loopback, which can be killed, stopped and restarted.
//! - [`Agent`]: a `saturn-agent`.
//! - [`Prometheus`], [`Alertmanager`], [`NodeExporter`]: the reference servers that results are compared with.
//! - [`Exporter`]: serves the metrics of the compliance queries, or custom ones.
//! - [`PowerCutDisk`]: a disk that loses everything unsynced.
//! - [`Faults`]: clock jumps and disk failures in running servers. [`damage`]: flipped bits and truncated files.
//! - [`PrivateNetwork`]: packet loss between nodes, and DNS under the test's control.
//! - [`TwoRegions`]: two clusters with a slow link between them, in a [`WideAreaNetwork`].
//! - [`Endpoint`], [`QueryResponse`]: a client for the HTTP API. [`compare`] compares two query results.
//! - [`alerting`]: rules, and a webhook that records notifications.
//! - [`crash`]: the workload and the check of the storage engine's crash tests.
//! - [`fixture`]: the stored data of a release, which later versions must open.
//! - [`workload`]: the metrics of a Kubernetes cluster, for tests and benchmarks.
//! - [`remote_write`]: an encoder for valid and invalid requests.
//! - [`Writer`], [`History`]: write load with traceable samples, and the check that all acknowledged ones
//!   exist.
//! - [`Reader`]: queries during the load, and checks that results without warnings are complete.
//! - [`scenarios`], [`abuse`], [`excess`]: measure the impact of faults, of misbehaving clients, and of
//!   overload.
//! - [`drill`]: upgrades the reference deployment, and checks it through seeded faults and a failover.
//! - [`latency`]: reports latencies, whose limits a benchmark checks.
//! - [`write_table`]: writes measurements into the documentation.
//! - [`placement`]: waits for shard moves and checks their outcome.
//!
//! Everything listens on loopback only. Every wait has a limit and polls; nothing sleeps for a fixed time. A
//! value of any type here that owns a process ends it when it is dropped, by its process id.

pub mod alerting;
mod comparison;
pub mod crash;
pub mod drill;
mod endpoint;
pub mod fixture;
mod hosts;
mod load;
mod measure;
pub mod placement;
pub mod remote_write;
mod servers;
mod wait;
pub mod workload;

pub use comparison::{SeriesOrder, compare};
pub use endpoint::{Endpoint, HttpResponse, QueryResponse};
pub use hosts::damage;
pub use hosts::faults::Faults;
pub use hosts::network::{self, Links, NameServer, PrivateNetwork, in_private_network};
pub use hosts::ports::free_ports;
pub use hosts::power_cut::PowerCutDisk;
pub use hosts::wide_area::{Site, WideAreaNetwork};
pub use load::history::{Discrepancies, History, WriteOutcome};
pub use load::reader::Reader;
pub use load::writer::{Writer, WriterOptions};
pub use measure::tables::write_table;
pub use measure::{abuse, excess, latency, migration, scenarios};
pub use servers::agent::Agent;
pub use servers::binaries::SaturnBinaries;
pub use servers::cluster::{Cluster, ClusterOptions, NO_USAGE_SAMPLES, Node, short_intervals};
pub use servers::exporter::Exporter;
pub use servers::key_file::KeyFile;
pub use servers::logs::LogTolerance;
pub use servers::object_store::ObjectStore;
pub use servers::process::{Process, Signal, cpu_time, peak_bytes, reset_peak, resident_bytes};
pub use servers::reference::{
    Alertmanager, NodeExporter, Prometheus, PrometheusOptions, VictoriaMetrics, external_binary, search_path,
};
pub use servers::region_proxy::RegionProxy;
pub use servers::regions::{REGION_NAMES, TwoRegions};
pub use wait::{eventually, now_ms};
