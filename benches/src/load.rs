//! Realistic remote-write load: many series from many hosts, scraped every 15 seconds, with one sample per
//! series in each request and label sets like those of node_exporter.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, anyhow};
use saturn_chaos_tests::remote_write::{compress, encode_labels, put_series};
use saturn_formats::prometheus::remote_write;
use saturn_formats::snappy;
use saturn_model::{METRIC_NAME, is_stale_nan};

use crate::recording::read_recording;

/// Tenant for all data sent to Saturn.
pub const TENANT: &str = "bench";

/// Maximum decompressed size of a recorded request, in bytes.
const REQUEST_BYTES_MAX: usize = 256 << 20;

/// Time between two samples of a series.
pub const SCRAPE_INTERVAL_MS: i64 = 15_000;

/// Series per host. They are sent together.
const SERIES_PER_HOST: usize = 500;

/// Series per metric and host.
const SERIES_PER_METRIC: usize = 10;

/// Size and time range of a generated load.
#[derive(Debug, Clone, Copy)]
pub struct LoadOptions {
    /// Total number of series.
    pub series: usize,
    /// Samples per series.
    pub rounds: usize,
    /// Series per request, with one sample each.
    pub series_per_request: usize,
    /// Timestamp of the last round, in milliseconds.
    pub end_ms: i64,
}

/// All requests of a run, compressed and in timestamp order.
#[derive(Debug)]
pub struct Load {
    /// The request bodies.
    pub requests: Vec<Vec<u8>>,
    /// Total number of samples, excluding stale markers.
    pub samples: u64,
    /// Metric names, for the queries that count the stored samples.
    pub metrics: Vec<String>,
    /// Timestamp of the last sample.
    pub end_ms: i64,
    /// Length of the time range from just before the first sample to the last.
    pub span_ms: i64,
}

impl Load {
    /// Generates and encodes a load. The same options always produce the same bytes.
    pub fn encode(options: &LoadOptions) -> Self {
        Self::of(LoadSource::new(options.series), options)
    }

    /// Like [`Load::encode`], with 11 to 16 labels instead of 9.
    pub fn with_many_labels(options: &LoadOptions) -> Self {
        Self::of(LoadSource::with_labels(options.series, |index| 2 + index / SERIES_PER_METRIC % 6), options)
    }

    fn of(mut source: LoadSource, options: &LoadOptions) -> Self {
        let mut requests = Vec::new();
        for round in 0..options.rounds {
            let rounds_left = i64::try_from(options.rounds - 1 - round).unwrap_or(i64::MAX);
            let timestamp_ms = options.end_ms - rounds_left * SCRAPE_INTERVAL_MS;
            requests.extend(source.round(timestamp_ms, options.series_per_request));
        }
        let metrics = (0..SERIES_PER_HOST / SERIES_PER_METRIC).map(metric_name).collect();
        let rounds = i64::try_from(options.rounds).unwrap_or(i64::MAX);
        Self {
            requests,
            samples: (options.series * options.rounds) as u64,
            metrics,
            end_ms: options.end_ms,
            span_ms: rounds * SCRAPE_INTERVAL_MS,
        }
    }

    /// Reads a load from a recording.
    pub fn recorded(path: &Path) -> Result<Self> {
        let requests = read_recording(path)?;
        let (mut samples, mut metrics) = (0, BTreeSet::new());
        let (mut first_ms, mut end_ms) = (i64::MAX, i64::MIN);
        for body in &requests {
            let request = snappy::decompress(body, REQUEST_BYTES_MAX)?;
            let mut labels = Vec::new();
            remote_write::walk_request(&request, |series| {
                series.labels_into(&mut labels)?;
                metrics
                    .extend(labels.iter().filter(|(name, _)| *name == METRIC_NAME).map(|l| l.1.to_owned()));
                series.walk_samples(|sample| {
                    (first_ms, end_ms) = (first_ms.min(sample.timestamp.0), end_ms.max(sample.timestamp.0));
                    samples += u64::from(!is_stale_nan(sample.value));
                })?;
                Ok(())
            })?;
        }
        let span_ms = end_ms.checked_sub(first_ms).filter(|span| *span >= 0);
        let span_ms = span_ms.ok_or_else(|| anyhow!("{} holds no sample", path.display()))? + 1;
        Ok(Self { requests, samples, metrics: metrics.into_iter().collect(), end_ms, span_ms })
    }

    /// Returns the total size of the request bodies, in bytes.
    pub fn bytes(&self) -> u64 {
        self.requests.iter().map(|body| body.len() as u64).sum()
    }
}

/// Generates the requests of a load as they are needed, for loads that do not fit into memory.
#[derive(Debug)]
pub struct LoadSource {
    generator: Generator,
    series: Vec<SeriesState>,
}

impl LoadSource {
    /// Creates a source with this many series.
    pub fn new(series: usize) -> Self {
        Self::with_labels(series, |_| 0)
    }

    /// `more` is the number of additional labels of each series.
    fn with_labels(series: usize, more: fn(usize) -> usize) -> Self {
        let mut generator = Generator { state: 0x9e37_79b9_7f4a_7c15 };
        let series = (0..series).map(|index| SeriesState::new(index, more(index), &mut generator)).collect();
        Self { series, generator }
    }

    /// The compressed requests with the next sample of each series.
    pub fn round(&mut self, timestamp_ms: i64, series_per_request: usize) -> impl Iterator<Item = Vec<u8>> {
        let (Self { generator, series }, mut request) = (self, Vec::new());
        series.chunks_mut(series_per_request).map(move |chunk| {
            request.clear();
            for series in chunk {
                let sample = (timestamp_ms, series.next_value(generator));
                put_series(&mut request, &series.labels, &[sample]);
            }
            compress(&request)
        })
    }
}

fn metric_name(index: usize) -> String {
    let kind = [
        "cpu_seconds_total",
        "network_receive_bytes_total",
        "memory_bytes",
        "disk_io_time_seconds_total",
        "up_info",
    ];
    format!("node_bench_{index}_{}", kind[index % kind.len()])
}

/// The pattern of a series' values.
#[derive(Debug, Clone, Copy)]
enum Shape {
    /// Grows by a whole number, as byte and packet counters do.
    Counter,
    /// Grows by hundredths, as CPU seconds do.
    Seconds,
    /// Follows a random walk, as memory usage does.
    Gauge,
    /// Stays constant, as most series do.
    Constant,
}

/// A series and its latest value.
#[derive(Debug)]
struct SeriesState {
    /// Labels, encoded as in a request.
    labels: Vec<u8>,
    shape: Shape,
    value: f64,
}

impl SeriesState {
    fn new(index: usize, more_labels: usize, generator: &mut Generator) -> Self {
        let (host, index_in_host) = (index / SERIES_PER_HOST, index % SERIES_PER_HOST);
        let (metric, index_in_metric) =
            (index_in_host / SERIES_PER_METRIC, index_in_host % SERIES_PER_METRIC);
        let mode = ["idle", "iowait", "irq", "nice", "softirq", "steal", "system", "user", "guest", "other"];
        let labels = [
            ("__name__", metric_name(metric)),
            ("cluster", format!("production-{}", host % 3)),
            ("cpu", (index_in_metric % 4).to_string()),
            ("datacenter", format!("eu-central-{}", host % 2)),
            ("device", format!("/dev/disk/by-id/nvme-{:08x}", host * 31 + index_in_metric)),
            ("instance", format!("10.{}.{}.{}:9100", host / 65_536, host / 256 % 256, host % 256)),
            ("job", "node-exporter".to_owned()),
            ("mode", mode[index_in_metric].to_owned()),
            ("team", format!("team-{}", host % 17)),
        ];
        let shape = match metric % 5 {
            0 | 3 => Shape::Seconds,
            1 => Shape::Counter,
            2 => Shape::Gauge,
            _ => Shape::Constant,
        };
        let more = [
            ("namespace", format!("namespace-{}", host % 23)),
            ("pod", format!("app-{}-{:09x}", host % 41, host * 2_654_435_761)),
            ("container", format!("container-{}", index_in_metric % 3)),
            ("node", format!("node-{host}")),
            ("service", format!("service-{}", host % 41)),
            ("image", format!("registry.example.com/app-{}:1.{}", host % 41, host % 5)),
            ("zone", format!("zone-{}", host % 3)),
        ];
        let labels = labels.into_iter().chain(more.into_iter().take(more_labels));
        let mut labels = Vec::from_iter(labels.map(|(name, value)| (name.to_owned(), value)));
        labels.sort_unstable();
        let value = match shape {
            Shape::Constant => 1.0,
            _ => generator.below(1_000_000_000) as f64,
        };
        Self { labels: encode_labels(&labels), shape, value }
    }

    fn next_value(&mut self, generator: &mut Generator) -> f64 {
        self.value = match self.shape {
            Shape::Counter => self.value + generator.below(100_000) as f64,
            // Rounded to whole hundredths, the unit in which the kernel counts.
            Shape::Seconds => ((self.value * 100.0).round() + generator.below(1500) as f64) / 100.0,
            Shape::Gauge => (self.value + generator.below(2_000_000) as f64 - 1e6).max(0.0),
            Shape::Constant => self.value,
        };
        self.value
    }
}

/// The xorshift64* generator: good enough for sample values, and deterministic on all platforms.
#[derive(Debug)]
struct Generator {
    state: u64,
}

impl Generator {
    fn below(&mut self, bound: u64) -> u64 {
        self.state ^= self.state >> 12;
        self.state ^= self.state << 25;
        self.state ^= self.state >> 27;
        (self.state.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 11) % bound
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> LoadOptions {
        LoadOptions { series: 1000, rounds: 3, series_per_request: 200, end_ms: 1_700_000_000_000 }
    }

    #[test]
    fn load_is_complete_and_deterministic() {
        let load = Load::encode(&options());
        assert_eq!((load.requests.len(), load.samples, load.metrics.len()), (15, 3000, 50));
        assert_eq!(load.requests, Load::encode(&options()).requests);
        assert_eq!(load.span_ms, 45_000);
    }

    #[test]
    fn series_are_distinct() {
        let mut generator = Generator { state: 1 };
        let sources: Vec<SeriesState> =
            (0..2000).map(|index| SeriesState::new(index, 0, &mut generator)).collect();
        let mut labels: Vec<_> = sources.iter().map(|source| source.labels.clone()).collect();
        labels.sort();
        labels.dedup();
        assert_eq!(labels.len(), 2000);
    }
}
