//! The timestamps and values of one series.

use std::ops::Range;

use fastrand::Rng;

use crate::remote_write::NativeHistogram;

pub(super) const STALE_MARKER: f64 = f64::from_bits(0x7ff0_0000_0000_0002);
/// The share of scrapes that are a few milliseconds late.
const LATE_SHARE: f64 = 0.02;
const LATENESS_MS: i64 = 3;
/// The share of processes that keep restarting, and the scrapes between their restarts.
const RESTARTING_SHARE: f64 = 0.2;
const SCRAPES_PER_RESTART: i64 = 173;
/// The share of observations in each bucket of a native histogram.
const BUCKET_SHARES: [f64; 6] = [0.1, 0.3, 0.35, 0.15, 0.07, 0.03];
/// A native histogram begins with the observations of this time, or of five scrapes. Near zero, `rate` differs between
/// Prometheus 3.5 and the later versions that Saturn follows.
const HEAD_START_SECONDS: f64 = 300.0;

/// The kind of values. The level of a series is between 0.2 and 1.8 times the given number.
#[derive(Clone, Copy, Debug)]
pub(super) enum Signal {
    /// Exactly this value.
    Constant(f64),
    /// A whole number that varies around a level.
    Gauge(f64),
    /// A counter with three decimals, and its increase per second.
    Seconds(f64),
    /// A counter of whole numbers, and its increase per second.
    Events(f64),
    /// A native histogram, and its observations per second.
    Histogram(f64),
}

/// A series of the workload.
#[derive(Clone, Debug)]
pub struct WorkloadSeries {
    /// Sorted by name.
    pub labels: Vec<(String, String)>,
    /// The time between scrapes. A longer one makes history cheaper to write.
    pub interval_ms: i64,
    /// The first scrape after this range is a stale marker.
    pub(super) life: Range<i64>,
    /// Scrapes are numbered from this time, so that a seed gives the same values on any date.
    pub(super) origin_ms: i64,
    pub(super) signal: Signal,
    /// Series of one scrape target share this seed, and so their timestamps.
    pub(super) target_seed: u64,
    /// Series of one process share this seed, so that the buckets of a classic histogram are consistent.
    pub(super) value_seed: u64,
}

impl WorkloadSeries {
    /// Returns the value of a label, or the empty string.
    pub fn label(&self, name: &str) -> &str {
        self.labels.iter().find(|(own, _)| own == name).map_or("", |(_, value)| value)
    }

    /// Returns the float samples in a time range, including the stale marker.
    pub fn floats(&self, times: Range<i64>) -> Vec<(i64, f64)> {
        let sample = |(scrape, time): (i64, i64)| {
            let value = match self.signal {
                _ if time >= self.life.end => STALE_MARKER,
                Signal::Constant(value) => value,
                Signal::Gauge(level) => self.gauge(level, scrape),
                Signal::Seconds(rate) => self.counter(rate * 1000.0, scrape) / 1000.0,
                Signal::Events(rate) => self.counter(rate, scrape),
                Signal::Histogram(_) => return None,
            };
            Some((time, value))
        };
        self.scrapes(times).filter_map(sample).collect()
    }

    /// Returns the native histograms in a time range.
    pub fn histograms(&self, times: Range<i64>) -> Vec<NativeHistogram> {
        let Signal::Histogram(rate) = self.signal else { return Vec::new() };
        let head_start = HEAD_START_SECONDS.max(5.0 * self.interval_ms as f64 / 1000.0);
        let sample = |(scrape, timestamp_ms): (i64, i64)| {
            let buckets = BUCKET_SHARES
                .map(|share| self.counter(rate * share, scrape) + (rate * share * head_start).ceil());
            let count: f64 = buckets.iter().sum();
            NativeHistogram {
                timestamp_ms,
                schema: (self.value_seed % 2).cast_signed(),
                is_integer: true,
                count,
                sum: count / 8.0,
                first_index: -6,
                buckets: buckets.to_vec(),
                ..NativeHistogram::default()
            }
        };
        self.scrapes(times).filter(|(_, time)| *time < self.life.end).map(sample).collect()
    }

    /// The numbers and times of the scrapes in a range, up to that of the stale marker.
    fn scrapes(&self, times: Range<i64>) -> impl Iterator<Item = (i64, i64)> {
        let start = times.start.max(self.life.start);
        ((start - self.origin_ms) / self.interval_ms..)
            .take_while(|scrape| self.time_of(scrape - 1) < self.life.end)
            .map(|scrape| (scrape, self.time_of(scrape)))
            .take_while(move |(_, time)| *time < times.end)
            .filter(move |(_, time)| *time >= start)
    }

    fn time_of(&self, scrape: i64) -> i64 {
        let offset = self.target_seed.cast_signed().rem_euclid(self.interval_ms - LATENESS_MS);
        let lateness = if random(self.target_seed, scrape) < LATE_SHARE { LATENESS_MS } else { 0 };
        self.origin_ms + scrape * self.interval_ms + offset + lateness
    }

    fn level(&self, typical: f64) -> f64 {
        typical * (0.2 + 1.6 * random(self.value_seed, -1))
    }

    fn gauge(&self, typical: f64, scrape: i64) -> f64 {
        let drift = 0.3 * random(!self.value_seed, scrape / 40);
        let noise = 0.001 * random(self.value_seed, scrape);
        (self.level(typical) * (1.0 + drift + noise)).floor()
    }

    fn counter(&self, typical_rate: f64, scrape: i64) -> f64 {
        let mut age = scrape - (self.life.start - self.origin_ms) / self.interval_ms;
        if random(self.value_seed, -2) < RESTARTING_SHARE {
            age %= SCRAPES_PER_RESTART;
        }

        let per_scrape = self.level(typical_rate) * self.interval_ms as f64 / 1000.0;
        (per_scrape * (age as f64 + random(self.value_seed, scrape))).ceil()
    }
}

/// A number from 0 to 1 that depends only on the arguments.
pub(super) fn random(seed: u64, index: i64) -> f64 {
    Rng::with_seed(seed ^ Rng::with_seed(index.cast_unsigned()).u64(..)).f64()
}

/// A seed that depends only on the arguments.
pub(super) fn derive_seed(seed: u64, text: &str) -> u64 {
    text.bytes().fold(seed, |seed, byte| Rng::with_seed(seed ^ u64::from(byte)).u64(..))
}
