//! Per-tenant limits for writes, queries, rules and stored state.

pub mod settings;

use std::time::Duration;

use crate::work::WorkLimits;
use settings::{DAY_MS, FOREVER, SettingUnit, TenantSetting, UNLIMITED};

/// Declares each limit as a field of [`Limits`] and as a tenant setting: `name: Type = default, Unit(min, max)`. Its doc
/// comment is its help text.
macro_rules! limits {
    ($($(#[doc = $help:literal])+ $name:ident: $type:ty = $default:expr, $unit:ident($min:expr, $max:expr);)*) => {
        /// The limits of one tenant. Sizes are in bytes. The maximum value of a type means no limit.
        #[derive(Clone, Debug, PartialEq)]
        pub struct Limits {
            $($(#[doc = $help])+ pub $name: $type,)*
        }

        impl Default for Limits {
            fn default() -> Self {
                Self { $($name: $default,)* }
            }
        }

        impl Limits {
            /// Every limit with the name of its setting.
            pub fn by_name(&mut self) -> [(&'static str, &mut dyn Limit); LIMIT_SETTINGS.len()] {
                [$((stringify!($name), &mut self.$name),)*]
            }
        }

        const LIMIT_SETTINGS: &[TenantSetting] = &[$(TenantSetting {
            name: stringify!($name),
            unit: SettingUnit::$unit,
            min: $min,
            max: $max,
            help: concat!($($help),+).trim_ascii_start(),
        },)*];
    };
}

limits! {
    /// Round timestamps up to a multiple of this interval and keep the largest value, for HA pairs without a
    /// replica label. 0s: disabled.
    dedup_interval: Duration = Duration::ZERO, Duration(0, 4 * 60_000);
    /// How far queries and rules look back for the latest sample of a series.
    query_lookback: Duration = Duration::from_secs(300), Duration(1000, 7 * DAY_MS);
    /// Evaluation interval of the rule groups that set none, and the step of subqueries that have none.
    evaluation_interval: Duration = Duration::from_secs(15), Duration(1000, DAY_MS);
    /// Evaluation interval of the alerting rules in the groups that set no alert_interval. 0s: that of their group.
    alert_interval: Duration = Duration::ZERO, Duration(0, DAY_MS);
    /// Whether a query with partial_response=true gets the available data, with a warning, while some is
    /// unavailable. no: it gets 503, like all others.
    partial_response: bool = true, Boolean(0, 1);
    /// Ingestion rate limit in samples per second, across all nodes.
    write_rate_max: u64 = 1_000_000, Count(1, UNLIMITED);
    /// Ingestion burst size: the number of samples allowed above the rate limit.
    write_burst_max: u64 = 60_000_000, Count(1, UNLIMITED);
    /// Ingestion rate limit of each agent or client address, in samples per second.
    agent_write_rate_max: u64 = u64::MAX, Count(1, UNLIMITED);
    /// Maximum size of a write request before decompression.
    write_body_bytes_max: usize = 32 << 20, Bytes(1024, 1 << 30);
    /// Maximum size of a write request after decompression.
    write_decoded_bytes_max: usize = 32 << 20, Bytes(1024, 1 << 30);
    /// Maximum number of labels per series, including the metric name.
    labels_per_series_max: usize = 64, Count(1, 1000);
    /// Maximum length of a label name.
    label_name_bytes_max: usize = 1024, Bytes(1, 65_536);
    /// Maximum length of a label value.
    label_value_bytes_max: usize = 8192, Bytes(1, 65_536);
    /// Maximum age of a sample on arrival.
    past_max: Duration = Duration::from_millis(u64::MAX), Retention(60_000, FOREVER);
    /// How far in the future the timestamp of a sample may be.
    future_max: Duration = Duration::from_secs(600), Duration(0, 7 * DAY_MS);
    /// Maximum number of active series. At the limit, new series are rejected.
    series_max: u64 = 5_000_000, Count(0, UNLIMITED);
    /// Maximum number of active series per metric name.
    series_per_metric_max: u64 = 2_000_000, Count(0, UNLIMITED);
    /// Maximum number of active series per value of usage_label. A selector sets it for some values.
    series_per_group_max: u64 = u64::MAX, Count(0, UNLIMITED);
    /// Maximum number of distinct hosts in the instance label of active series, ignoring ports.
    hosts_max: u64 = 100_000, Count(0, UNLIMITED);
    /// Maximum size of the tenant's samples on disk, before replication. At the limit, writes are rejected.
    stored_bytes_max: u64 = u64::MAX, Bytes(0, UNLIMITED);
    /// Rate limit of saturnctl import in samples per second, separate from write_rate_max.
    import_rate: u64 = 50_000_000, Count(1, UNLIMITED);
    /// Maximum number of series that saturnctl import may leave in one day of history, separate from
    /// series_max.
    import_series_per_day_max: u64 = 100_000_000, Count(0, UNLIMITED);
    /// Rate limit for queries and other read requests per second, across all nodes.
    query_rate_max: u64 = 1000, Count(1, UNLIMITED);
    /// Maximum number of concurrent queries per node. Additional queries are queued.
    queries_running_max: usize = 20, Count(1, UNLIMITED);
    /// Maximum length of a query expression.
    query_bytes_max: usize = 16 << 10, Bytes(1, 1 << 20);
    /// Maximum number of samples that a query may hold in memory.
    query_samples_max: usize = 50_000_000, Count(1, 10_000_000_000);
    /// Maximum memory for the series that one query loads.
    query_memory_max: usize = 2 << 30, Bytes(1 << 20, UNLIMITED);
    /// Maximum time range of a query.
    query_range_max: Duration = Duration::from_millis(u64::MAX), Retention(60_000, FOREVER);
    /// Maximum run time of a query.
    query_timeout: Duration = Duration::from_secs(120), Duration(1, 3_600_000);
    /// Maximum number of series that a selector may match.
    query_series_max: usize = 1_000_000, Count(1, 1_000_000_000);
    /// Maximum memory for the regular expressions, syntax trees, generated labels and template output of one
    /// request or rule evaluation.
    work_memory_max: usize = 64 << 20, Bytes(1 << 20, UNLIMITED);
    /// Maximum parsing, compilation and template steps of one request or rule evaluation.
    work_steps_max: u64 = 10_000_000, Count(100_000, UNLIMITED);
    /// Maximum memory for the alerts and recorded series of the tenant's rules, per node.
    rule_memory_max: usize = 128 << 20, Bytes(1 << 10, UNLIMITED);
    /// Minimum evaluation interval of a rule group that is saved.
    rule_interval_min: Duration = Duration::from_secs(1), Duration(1, DAY_MS);
    /// Maximum size of the stored rule groups and Alertmanager configuration.
    rules_bytes_max: u64 = 24 << 20, Bytes(0, UNLIMITED);
    /// Maximum size of the stored dashboards, after compression.
    dashboards_bytes_max: u64 = 24 << 20, Bytes(0, UNLIMITED);
    /// Maximum size of the earlier versions of rules, dashboards and the Alertmanager configuration. The
    /// oldest are deleted.
    versions_bytes_max: u64 = 24 << 20, Bytes(0, UNLIMITED);
    /// Maximum size of the Alertmanager's alerts and notification log. The tenant's own rules may use twice
    /// as much.
    alerts_bytes_max: u64 = 24 << 20, Bytes(0, UNLIMITED);
    /// Maximum size of the stored silences. Expired silences are deleted to make room.
    silences_bytes_max: u64 = 8 << 20, Bytes(0, UNLIMITED);
    /// Maximum size of the stored graph annotations.
    annotations_bytes_max: u64 = 8 << 20, Bytes(0, UNLIMITED);
    /// Maximum size of the alert history per shard. The oldest events are deleted.
    history_bytes_max: u64 = 24 << 20, Bytes(0, UNLIMITED);
    /// Maximum size of the agent inventory, remote configurations and HA elections, per shard.
    agents_bytes_max: u64 = 128 << 20, Bytes(0, UNLIMITED);
    /// Maximum size of the stored Pushgateway groups, per shard.
    pushed_bytes_max: u64 = 8 << 20, Bytes(0, UNLIMITED);
    /// Interval at which values pushed to the Pushgateway routes are written again, until they are replaced
    /// or deleted. 0s: disabled.
    push_keep_alive: Duration = Duration::from_secs(60), Duration(0, 4 * 60_000);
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
    /// The default lookback of queries, in milliseconds.
    pub fn lookback_ms(&self) -> i64 {
        i64::try_from(self.query_lookback.as_millis()).unwrap_or(i64::MAX)
    }

    /// The default interval of rule groups and step of subqueries, in milliseconds.
    pub fn evaluation_interval_ms(&self) -> i64 {
        i64::try_from(self.evaluation_interval.as_millis()).unwrap_or(i64::MAX)
    }

    /// The default interval of alerting rules in milliseconds, or 0 for that of their group.
    pub fn alert_interval_ms(&self) -> i64 {
        i64::try_from(self.alert_interval.as_millis()).unwrap_or(i64::MAX)
    }

    /// The shortest interval of rules, in milliseconds.
    pub fn rule_interval_min_ms(&self) -> i64 {
        i64::try_from(self.rule_interval_min.as_millis()).unwrap_or(i64::MAX)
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
