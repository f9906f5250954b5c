//! Benchmarks, and side-by-side runs against peers.
//!
//! * [`Load`]: the requests of real senders, encoded before anything is measured; [`Fleet`]: those of hosts as dashboards show them.
//! * [`send_all`]: sends them and keeps the time.
//! * [`Subject`]: what is measured, Saturn or a peer, by its processes and folders.
//! * [`record`]: real data, for a load of its requests.
//! * [`measure_engine`]: the storage engine alone, in this process; [`measure_kept`]: what its kept samples save.
//! * [`measure`]: one run; [`Figures`]: what came out, and the table of several.
//!
//! The benchmarks are the subcommands of `src/bin/saturn-bench/`.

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
