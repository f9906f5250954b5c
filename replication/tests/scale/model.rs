//! The cost model: CPU time is a sum of unit costs, and memory and disk are proportional to series.

/// CPU seconds of each unit of work, as `make bench NAME=scale` has fitted them (`docs/reference/benchmarks.md`).
pub(crate) const WRITE_REQUEST: f64 = 464e-6;
pub(crate) const WRITE_CALL: f64 = 732e-6;
pub(crate) const BATCH: f64 = 10.9e-6;
/// With three replicas.
pub(crate) const SAMPLE: f64 = 1.55e-6;
pub(crate) const QUERY: f64 = 597e-6;
pub(crate) const READ_CALL: f64 = 726e-6;
/// A query's visit of one shard, on two replicas.
pub(crate) const READ_SHARD: f64 = 23.5e-6;

pub(crate) const REPLICAS: usize = 3;
pub(crate) const SAMPLES_PER_REQUEST: usize = 1000;
/// `make bench NAME=node` runs ten million series in 8 GiB.
const SERIES_PER_GIB: f64 = 1e7 / 8.0;
/// With the default retention (`docs/operate/retention.md`).
const DISK_PER_SERIES: f64 = 600e3;
/// From this size on, a group of requests always waits this many seconds (`src/write/groups.rs`).
const COMBINING: (usize, f64) = (7, 0.025);

/// A cluster with three zones, and its load. Each series has a sample every 10 s, and there is one uncached panel query a
/// minute for each 1,000 series.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deployment {
    pub(crate) nodes: usize,
    pub(crate) shards: u16,
    pub(crate) series: f64,
}

impl Deployment {
    pub(crate) fn requests_per_second(self) -> f64 {
        self.series / 10.0 / SAMPLES_PER_REQUEST as f64
    }

    pub(crate) fn queries_per_second(self) -> f64 {
        self.series / 1000.0 / 60.0
    }

    /// The cores that the load keeps busy. Small clusters are assumed to combine no requests.
    pub(crate) fn cores(self) -> f64 {
        let (nodes, shards, requests) =
            (self.nodes as f64, f64::from(self.shards), self.requests_per_second());
        let group = 1.0 + if self.nodes >= COMBINING.0 { requests / nodes * COMBINING.1 } else { 0.0 };
        let touched = shards * (1.0 - (-group * SAMPLES_PER_REQUEST as f64 / shards).exp());
        let per_group = nodes * WRITE_CALL + touched * REPLICAS as f64 * BATCH;
        let per_request = WRITE_REQUEST + SAMPLES_PER_REQUEST as f64 * SAMPLE + per_group / group;
        let per_query = QUERY + 2.0 * nodes / REPLICAS as f64 * READ_CALL + shards * READ_SHARD;
        requests * per_request + self.queries_per_second() * per_query
    }

    pub(crate) fn series_per_node(self) -> f64 {
        self.series * REPLICAS as f64 / self.nodes as f64
    }

    /// The memory that a node needs at least, in GiB.
    pub(crate) fn memory_per_node(self) -> f64 {
        self.series_per_node() / SERIES_PER_GIB
    }

    /// In GB.
    pub(crate) fn disk_per_node(self) -> f64 {
        self.series_per_node() * DISK_PER_SERIES / 1e9
    }

    /// The cores and the GiB of memory to give a node: twice what the load needs.
    pub(crate) fn node_size(self) -> (f64, f64) {
        (2.0 * self.cores() / self.nodes as f64, 2.0 * self.memory_per_node())
    }
}
