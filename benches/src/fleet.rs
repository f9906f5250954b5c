//! Load generator for dashboard benchmarks: a fleet of hosts with CPU time counters by core and mode, latency
//! histograms, memory gauges, `up`, and application metrics.
//!
//! Hosts are scraped in small groups, spread evenly over the scrape interval.

use saturn_chaos_tests::remote_write::{compress, encode_labels, put_series};

use crate::{Load, SCRAPE_INTERVAL_MS};

/// Number of series per host.
pub const SERIES_PER_HOST: usize = 100;
/// Series per backfill request, each with a day of samples.
const SERIES_PER_BACKFILL_REQUEST: usize = 10;
const DAY_MS: i64 = 24 * 3_600_000;
/// Hosts in one request.
const HOSTS_PER_REQUEST: usize = 20;
const MODES: [&str; 8] = ["idle", "iowait", "irq", "nice", "softirq", "steal", "system", "user"];
const BOUNDS: [&str; 12] =
    ["0.005", "0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1", "2.5", "5", "10", "+Inf"];
/// Number of application metrics, each with one series per host.
const APP_METRICS: usize = 10;

/// The pattern that determines a series' value in each round.
#[derive(Clone, Copy, Debug)]
enum Shape {
    /// Grows by about this many hundredths per round.
    Seconds(u64),
    /// Grows by about this much per round.
    Counter(u64),
    /// Varies randomly below this bound.
    Gauge(u64),
    Constant(f64),
}

/// The series of all hosts.
#[derive(Debug)]
pub struct Fleet {
    /// Encoded labels and value pattern of each series, ordered by host.
    series: Vec<(Vec<u8>, Shape)>,
}

impl Fleet {
    /// Creates a fleet of `hosts` hosts.
    pub fn new(hosts: usize) -> Self {
        Self { series: (0..hosts).flat_map(series_of).collect() }
    }

    /// Returns the number of requests per round of [`Fleet::load`]. They are evenly spaced in time.
    pub fn requests_per_round(&self) -> usize {
        self.series.len().div_ceil(SERIES_PER_HOST * HOSTS_PER_REQUEST)
    }

    /// Returns the compressed request with this number in a round.
    pub fn request(&self, round: usize, number: usize, time_ms: i64) -> Vec<u8> {
        let size = SERIES_PER_HOST * HOSTS_PER_REQUEST;
        let mut request = Vec::new();
        for (index, (labels, shape)) in self.series.iter().enumerate().skip(number * size).take(size) {
            put_series(&mut request, labels, &[(time_ms, shape.value(index, round))]);
        }
        compress(&request)
    }

    /// Returns the load for a range of scrape rounds. Round 0 is at `start_ms`.
    pub fn load(&self, rounds: std::ops::Range<usize>, start_ms: i64) -> Load {
        let (count, mut requests) = (rounds.len(), Vec::new());
        let time_of = |round: usize| start_ms + i64::try_from(round).unwrap_or(i64::MAX) * SCRAPE_INTERVAL_MS;
        let end_ms = time_of(rounds.end) - 1;
        let requests_per_round = self.requests_per_round();
        for round in rounds {
            for number in 0..requests_per_round {
                let offset_ms = SCRAPE_INTERVAL_MS * number as i64 / requests_per_round as i64;
                requests.push(self.request(round, number, time_of(round) + offset_ms));
            }
        }
        Load {
            requests,
            samples: (self.series.len() * count) as u64,
            metrics: Vec::new(),
            end_ms,
            span_ms: i64::try_from(count).unwrap_or(i64::MAX) * SCRAPE_INTERVAL_MS,
        }
    }

    /// Returns the load for a range of days, batched as a backfill client would send it. Day 0 begins at
    /// `start_ms`.
    pub fn backfill_load(&self, days: std::ops::Range<i64>, start_ms: i64) -> Load {
        self.backfill_load_every(SCRAPE_INTERVAL_MS, days, start_ms)
    }

    /// [`Fleet::backfill_load`] with another scrape interval.
    pub(crate) fn backfill_load_every(
        &self,
        interval_ms: i64,
        days: std::ops::Range<i64>,
        start_ms: i64,
    ) -> Load {
        let (rounds, count) = (DAY_MS / interval_ms, days.end - days.start);
        let mut requests = Vec::new();
        for day in days.clone() {
            for (number, chunk) in self.series.chunks(SERIES_PER_BACKFILL_REQUEST).enumerate() {
                let mut request = Vec::new();
                for (index, (labels, shape)) in chunk.iter().enumerate() {
                    let index = number * SERIES_PER_BACKFILL_REQUEST + index;
                    let sample = |round: i64| {
                        let value = shape.value(index, usize::try_from(round).unwrap_or_default());
                        (start_ms + round * interval_ms + 4321 % interval_ms, value)
                    };
                    let samples: Vec<_> = (day * rounds..(day + 1) * rounds).map(sample).collect();
                    put_series(&mut request, labels, &samples);
                }
                requests.push(compress(&request));
            }
        }
        Load {
            requests,
            samples: self.series.len() as u64 * (count * rounds).unsigned_abs(),
            metrics: Vec::new(),
            end_ms: start_ms + days.end * DAY_MS,
            span_ms: count * DAY_MS,
        }
    }
}

impl Shape {
    fn value(self, series: usize, round: usize) -> f64 {
        let (series, round) = (series as u64, round as u64);
        let noise = |below: u64| mix(series << 32 | round) % below.max(1);
        let grown = |step: u64| mix(series) % 1_000_000 + round * step + noise(step);
        match self {
            Self::Seconds(step) => grown(step) as f64 / 100.0,
            Self::Counter(step) => grown(step) as f64,
            Self::Gauge(max) => (mix(series) % max / 2 + noise(max / 2)) as f64,
            Self::Constant(value) => value,
        }
    }
}

/// A hash (the finalizer of `SplitMix64`).
fn mix(number: u64) -> u64 {
    let number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ number >> 31
}

fn series_of(host: usize) -> Vec<(Vec<u8>, Shape)> {
    let mut series = Vec::new();
    let mut add = |metric: &str, more: &[(&str, &str)], shape| {
        let instance = format!("10.{}.{}.{}:9100", host / 65_536, host / 256 % 256, host % 256);
        let region = format!("eu-{}", host % 4);
        let mut labels =
            vec![("__name__", metric), ("instance", &instance), ("job", "node"), ("region", &region)];
        labels.extend_from_slice(more);
        labels.sort_unstable();
        let labels: Vec<_> =
            labels.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        series.push((encode_labels(&labels), shape));
    };
    add("up", &[], Shape::Constant(if host % 100 == 7 { 0.0 } else { 1.0 }));
    add("node_memory_MemTotal_bytes", &[], Shape::Constant(68_719_476_736.0));
    add("node_memory_MemAvailable_bytes", &[], Shape::Gauge(68_719_476_736));
    for cpu in 0..4 {
        for (at, mode) in MODES.iter().enumerate() {
            let labels = [("cpu", &*cpu.to_string()), ("mode", mode)];
            add("node_cpu_seconds_total", &labels, Shape::Seconds(if at == 0 { 1200 } else { 40 }));
        }
    }
    for handler in ["/api", "/login"] {
        for (at, bound) in (1..).zip(BOUNDS) {
            let labels = [("handler", handler), ("le", bound)];
            add("http_request_duration_seconds_bucket", &labels, Shape::Counter(at * 10));
        }
    }
    for metric in 0..APP_METRICS {
        add(&format!("app_metric_{metric}"), &[], Shape::Gauge(100));
    }
    for device in 0..SERIES_PER_HOST - series_count() {
        let device = format!("eth{device}");
        add("node_network_receive_bytes_total", &[("device", &device)], Shape::Counter(1_000_000));
    }
    series
}

/// Returns the number of series per host, excluding the network series that pad it to [`SERIES_PER_HOST`].
fn series_count() -> usize {
    3 + 4 * MODES.len() + 2 * BOUNDS.len() + APP_METRICS
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn hosts_have_distinct_series_whose_counters_grow() {
        let fleet = Fleet::new(3);
        let labels: HashSet<&Vec<u8>> = fleet.series.iter().map(|(labels, _)| labels).collect();
        assert_eq!(labels.len(), 3 * SERIES_PER_HOST);
        for (index, (_, shape)) in fleet.series.iter().enumerate() {
            if matches!(shape, Shape::Seconds(_) | Shape::Counter(_)) {
                assert!((0..100).all(|round| shape.value(index, round) <= shape.value(index, round + 1)));
            }
        }
        let load = fleet.load(0..2, 0);
        assert_eq!((load.requests.len(), load.samples, load.span_ms), (2, 600, 30_000));
    }
}
