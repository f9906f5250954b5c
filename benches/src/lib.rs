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
mod engine;
mod figures;
mod fleet;
mod kept;
mod load;
mod peer;
mod recording;
mod run;
mod scan;
mod sending;
mod subject;
mod usage;

pub use backfill::{Backfill, BackfillFigures, measure_backfill};
pub use engine::{EngineFigures, measure_engine};
pub use figures::{Figures, machine, median, table};
pub use fleet::{Fleet, SERIES_PER_HOST};
pub use kept::{Cost, KeptFigures, measure_kept};
pub use load::{Load, LoadOptions, SCRAPE_INTERVAL_MS};
pub use peer::{Peer, PeerKind};
pub use recording::{read_recording, record};
pub use run::{check_count, measure};
pub use scan::{ScanFigures, measure_scan};
pub use sending::{Sent, send_all};
pub use subject::Subject;
pub use usage::process_cpu_seconds;
