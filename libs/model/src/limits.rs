//! Per-tenant limits for writes, queries, rules and stored state.

use std::time::Duration;

use crate::work::WorkLimits;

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
    /// Ingestion rate limit of each agent or client address, in samples per second.
    pub agent_write_rate_max: u64,
    /// Maximum memory for the regular expressions, syntax trees, generated labels and template output of one
    /// request or rule evaluation.
    pub work_memory_max: usize,
    /// Maximum parsing, compilation and template steps of one request or rule evaluation.
    pub work_steps_max: u64,
    /// Maximum memory for the alerts and recorded series of the tenant's rules, per node.
    pub rule_memory_max: usize,
    /// Minimum evaluation interval of a rule group that is saved.
    pub rule_interval_min: Duration,
    /// Maximum size of the stored rule groups and Alertmanager configuration.
    pub rules_bytes_max: u64,
    /// Maximum size of the stored dashboards, after compression.
    pub dashboards_bytes_max: u64,
    /// Maximum size of the earlier versions of rules, dashboards and the Alertmanager configuration. The
    /// oldest are deleted.
    pub versions_bytes_max: u64,
    /// Maximum size of the Alertmanager's alerts and notification log. The tenant's own rules may use twice
    /// as much.
    pub alerts_bytes_max: u64,
    /// Maximum size of the stored silences. Expired silences are deleted to make room.
    pub silences_bytes_max: u64,
    /// Maximum size of the stored graph annotations.
    pub annotations_bytes_max: u64,
    /// Maximum size of the alert history per shard. The oldest events are deleted.
    pub history_bytes_max: u64,
    /// Maximum size of the agent inventory, remote configurations and HA elections, per shard.
    pub agents_bytes_max: u64,
    /// Maximum size of the stored Pushgateway groups, per shard.
    pub pushed_bytes_max: u64,
    /// The interval at which the values of Pushgateway groups are written again. Zero: never.
    pub push_keep_alive: Duration,
    /// Maximum samples per second of bulk imports.
    pub import_rate: u64,
    /// Maximum number of series that a bulk import may leave in one day of history.
    pub import_series_per_day_max: u64,
    /// Each series keeps one sample per interval of this length. Zero: all samples.
    pub dedup_interval: Duration,
    /// How far an instant selector looks back, unless the request says so.
    pub query_lookback: Duration,
    /// Whether a request that asks for it may get an incomplete result with a warning, instead of an error.
    pub partial_response: bool,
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

impl Limit for bool {
    fn get(&self) -> u64 {
        u64::from(*self)
    }

    fn set(&mut self, value: u64) {
        *self = value != 0;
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
    pub fn by_name(&mut self) -> [(&'static str, &mut dyn Limit); 41] {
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
            ("agent_write_rate_max", &mut self.agent_write_rate_max),
            ("work_memory_max", &mut self.work_memory_max),
            ("work_steps_max", &mut self.work_steps_max),
            ("rule_memory_max", &mut self.rule_memory_max),
            ("rule_interval_min", &mut self.rule_interval_min),
            ("rules_bytes_max", &mut self.rules_bytes_max),
            ("dashboards_bytes_max", &mut self.dashboards_bytes_max),
            ("versions_bytes_max", &mut self.versions_bytes_max),
            ("alerts_bytes_max", &mut self.alerts_bytes_max),
            ("silences_bytes_max", &mut self.silences_bytes_max),
            ("annotations_bytes_max", &mut self.annotations_bytes_max),
            ("history_bytes_max", &mut self.history_bytes_max),
            ("agents_bytes_max", &mut self.agents_bytes_max),
            ("pushed_bytes_max", &mut self.pushed_bytes_max),
            ("push_keep_alive", &mut self.push_keep_alive),
            ("import_rate", &mut self.import_rate),
            ("import_series_per_day_max", &mut self.import_series_per_day_max),
            ("dedup_interval", &mut self.dedup_interval),
            ("query_lookback", &mut self.query_lookback),
            ("partial_response", &mut self.partial_response),
        ]
    }

    /// The default lookback of queries, in milliseconds.
    pub fn lookback_ms(&self) -> i64 {
        i64::try_from(self.query_lookback.as_millis()).unwrap_or(i64::MAX)
    }

    /// The limits of the work budget of one request or rule evaluation.
    pub fn work(&self) -> WorkLimits {
        WorkLimits { bytes_max: self.work_memory_max, steps_max: self.work_steps_max }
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
            agent_write_rate_max: u64::MAX,
            work_memory_max: 64 << 20,
            work_steps_max: 10_000_000,
            rule_memory_max: 128 << 20,
            rule_interval_min: Duration::from_secs(1),
            rules_bytes_max: 24 << 20,
            dashboards_bytes_max: 24 << 20,
            versions_bytes_max: 24 << 20,
            alerts_bytes_max: 24 << 20,
            silences_bytes_max: 8 << 20,
            annotations_bytes_max: 8 << 20,
            history_bytes_max: 24 << 20,
            agents_bytes_max: 128 << 20,
            pushed_bytes_max: 8 << 20,
            push_keep_alive: Duration::from_secs(60),
            import_rate: 50_000_000,
            import_series_per_day_max: 100_000_000,
            dedup_interval: Duration::ZERO,
            query_lookback: Duration::from_secs(300),
            partial_response: true,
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
        for (name, limit) in limits.by_name() {
            let values = if name == "partial_response" { [0, 1] } else { [5, u64::MAX] };
            for value in values {
                limit.set(value);
                assert_eq!(limit.get(), value, "{name}");
            }
        }
    }
}
