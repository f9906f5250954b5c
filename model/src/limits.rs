//! Per-tenant limits for writes and queries.

use std::time::Duration;

/// The limits of one tenant. Sizes are in bytes. The maximum value of a type means no limit.
#[derive(Clone, Debug, PartialEq)]
pub struct Limits {
    /// Maximum samples per second, across all nodes.
    pub write_rate_max: u64,
    /// Maximum burst of samples after a period below the rate.
    pub write_burst_max: u64,
    /// Largest remote-write body as sent (compressed).
    pub write_body_bytes_max: usize,
    /// Largest remote-write body after decompression.
    pub write_decoded_bytes_max: usize,
    /// Maximum number of labels per series, including the metric name.
    pub labels_per_series_max: usize,
    /// Longest label name.
    pub label_name_bytes_max: usize,
    /// Longest label value.
    pub label_value_bytes_max: usize,
    /// Maximum age of a sample when it arrives.
    pub past_max: Duration,
    /// Maximum time by which a sample may be ahead of the node's clock.
    pub future_max: Duration,
    /// Maximum number of active series. It is approximate, because each shard enforces its own share.
    pub series_max: u64,
    /// Approximate maximum number of active series with the same metric name.
    pub series_per_metric_max: u64,
    /// Maximum number of hosts with active series.
    pub hosts_max: u64,
    /// Approximate maximum size of the tenant's samples on disk, counting one replica.
    pub stored_bytes_max: u64,
    /// Maximum read requests per second, across all nodes.
    pub query_rate_max: u64,
    /// Maximum number of concurrent read requests per node.
    pub queries_running_max: usize,
    /// Maximum length of a query string.
    pub query_bytes_max: usize,
    /// Longest time between the first and the last step of a query.
    pub query_range_max: Duration,
    /// Maximum number of samples that one query may hold in memory (Prometheus: `query.max-samples`).
    pub query_samples_max: usize,
    /// Maximum memory for the series of one query.
    pub query_memory_max: usize,
    /// Maximum run time of one query.
    pub query_timeout: Duration,
    /// Maximum number of series that one selector may match.
    pub query_series_max: usize,
}

/// Numeric access to a limit of any type. Durations are in milliseconds.
pub trait Limit {
    /// Returns the value of the limit.
    fn get(&self) -> u64;

    /// Sets the value of the limit.
    fn set(&mut self, value: u64);
}

impl Limit for u64 {
    fn get(&self) -> u64 {
        *self
    }

    fn set(&mut self, value: u64) {
        *self = value;
    }
}

impl Limit for usize {
    fn get(&self) -> u64 {
        *self as u64
    }

    fn set(&mut self, value: u64) {
        *self = Self::try_from(value).unwrap_or(Self::MAX);
    }
}

impl Limit for Duration {
    fn get(&self) -> u64 {
        u64::try_from(self.as_millis()).unwrap_or(u64::MAX)
    }

    fn set(&mut self, value: u64) {
        *self = Self::from_millis(value);
    }
}

impl Limits {
    /// Every limit with the name of its setting.
    pub fn by_name(&mut self) -> [(&'static str, &mut dyn Limit); 21] {
        [
            ("write_rate_max", &mut self.write_rate_max),
            ("write_burst_max", &mut self.write_burst_max),
            ("write_body_bytes_max", &mut self.write_body_bytes_max),
            ("write_decoded_bytes_max", &mut self.write_decoded_bytes_max),
            ("labels_per_series_max", &mut self.labels_per_series_max),
            ("label_name_bytes_max", &mut self.label_name_bytes_max),
            ("label_value_bytes_max", &mut self.label_value_bytes_max),
            ("past_max", &mut self.past_max),
            ("future_max", &mut self.future_max),
            ("series_max", &mut self.series_max),
            ("series_per_metric_max", &mut self.series_per_metric_max),
            ("hosts_max", &mut self.hosts_max),
            ("stored_bytes_max", &mut self.stored_bytes_max),
            ("query_rate_max", &mut self.query_rate_max),
            ("queries_running_max", &mut self.queries_running_max),
            ("query_bytes_max", &mut self.query_bytes_max),
            ("query_range_max", &mut self.query_range_max),
            ("query_samples_max", &mut self.query_samples_max),
            ("query_memory_max", &mut self.query_memory_max),
            ("query_timeout", &mut self.query_timeout),
            ("query_series_max", &mut self.query_series_max),
        ]
    }

    /// Returns the smaller of each limit. These limits apply to a query over the data of two tenants.
    #[must_use]
    pub fn strictest(&self, other: &Self) -> Self {
        let (mut strictest, mut other) = (self.clone(), other.clone());
        for ((_, limit), (_, other)) in strictest.by_name().into_iter().zip(other.by_name()) {
            limit.set(limit.get().min(other.get()));
        }
        strictest
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            write_rate_max: 1_000_000,
            write_burst_max: 60_000_000,
            write_body_bytes_max: 32 << 20,
            write_decoded_bytes_max: 32 << 20,
            labels_per_series_max: 64,
            label_name_bytes_max: 1024,
            label_value_bytes_max: 8192,
            past_max: Duration::from_millis(u64::MAX),
            future_max: Duration::from_secs(600),
            series_max: 5_000_000,
            series_per_metric_max: 2_000_000,
            hosts_max: 100_000,
            stored_bytes_max: u64::MAX,
            query_rate_max: 1000,
            queries_running_max: 20,
            query_bytes_max: 16 << 10,
            query_range_max: Duration::from_millis(u64::MAX),
            query_samples_max: 50_000_000,
            query_memory_max: 2 << 30,
            query_timeout: Duration::from_secs(120),
            query_series_max: 1_000_000,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_over_two_tenants_has_the_smaller_of_each_limit() {
        let one = Limits { query_samples_max: 7, ..Limits::default() };
        let other = Limits { query_timeout: Duration::from_secs(3), ..Limits::default() };
        let both = Limits { query_timeout: Duration::from_secs(3), ..one.clone() };
        assert_eq!(one.strictest(&other), both);
    }

    #[test]
    fn set_and_get_round_trip() {
        let mut limits = Limits::default();
        for (_, limit) in limits.by_name() {
            limit.set(5);
            assert_eq!(limit.get(), 5);
            limit.set(u64::MAX);
            assert_eq!(limit.get(), u64::MAX);
        }
    }
}
