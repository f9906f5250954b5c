//! Durations in configuration files.

use saturn_promql::{format_duration, parse_duration};
use serde::{Deserialize, Serialize};

pub(crate) const MINUTE_MS: i64 = 60_000;
pub(crate) const HOUR_MS: i64 = 60 * MINUTE_MS;
pub(crate) const DAY_MS: i64 = 24 * HOUR_MS;

/// A duration in Prometheus's syntax, as milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct ConfigDuration(pub(crate) i64);

impl TryFrom<String> for ConfigDuration {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let invalid = |_| {
            format!("invalid duration {:?}: expected a value such as 30s, 5m or 28d", format!("{text:.80}"))
        };
        parse_duration(&text).map(Self).map_err(invalid)
    }
}

impl From<ConfigDuration> for String {
    fn from(duration: ConfigDuration) -> Self {
        format_duration(duration.0)
    }
}
