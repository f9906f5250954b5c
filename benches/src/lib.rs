//! Benchmarks of Saturn, including side-by-side runs against peers (Prometheus and VictoriaMetrics).
//!
//! - [`Load`]: realistic remote-write requests, encoded before the measurement. [`Fleet`] generates loads for
//!   dashboard queries.
//! - [`send_all`]: sends a load and records the latencies.
//! - [`SystemUnderTest`]: Saturn or a peer, with its processes and data directories.
//! - [`record`]: records real remote-write traffic for use as a load.
//! - [`measure_engine`]: benchmarks the storage engine in this process. [`measure_downsampling`] measures the
//!   savings of downsampling.
//! - [`measure`]: performs one ingestion run and returns a [`RunResult`].
//!
//! The benchmarks are the subcommands in `src/bin/saturn-bench/`.

mod backfill;
mod comparison_table;
mod downsampling;
mod engine;
mod engine_query;
mod fleet;
mod load;
mod load_client;
mod peer;
mod plain_client;
mod recording;
mod report;
mod run;
mod scan;
mod system_under_test;
mod tier_sizes;
mod unit_costs;
mod usage;
mod victoria_metrics_cluster;
mod vmalert;

pub use backfill::{BackfillCost, BackfillResult, measure_backfill};
pub use comparison_table::{Better, ComparisonTable};
pub use downsampling::{DownsamplingResult, QueryCost, measure_downsampling};
pub use engine::{EngineResult, measure_engine};
pub use fleet::{Fleet, SERIES_PER_HOST};
pub use load::{Load, LoadOptions, LoadSource, SCRAPE_INTERVAL_MS, TENANT};
pub use load_client::{SendStats, call_at_rate, send_all};
pub use peer::{Peer, PeerKind};
pub use plain_client::PlainClient;
pub use recording::{read_recording, record};
pub use report::{RunResult, describe_machine, format_table, geometric_mean, median};
pub use run::{check_count, measure};
pub use scan::{ScanResult, measure_scan};
pub use system_under_test::{PeerSystem, SystemUnderTest};
pub use tier_sizes::measure_tier_sizes;
pub use unit_costs::{Observation, UnitCosts};
pub use usage::process_cpu_seconds;
pub use victoria_metrics_cluster::VictoriaMetricsCluster;
pub use vmalert::Vmalert;
