//! Reports of the resources that tenants use.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::RejectedCount;

/// The usage of a tenant, or of one of its groups, in a time range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UsageReport {
    /// The tenant.
    pub tenant: String,
    /// In a report by label. It counts only samples, series and bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<UsageGroupReport>,
    /// In a report by tenant, its current `usage_label`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage_label: Option<String>,
    /// Start of the time range, in RFC 3339.
    pub from: String,
    /// End of the time range, in RFC 3339.
    pub until: String,
    /// Ingested samples.
    pub samples: u64,
    /// Read requests.
    pub queries: u64,
    /// Samples that queries have read.
    pub read_samples: u64,
    /// Samples of new series that a limit rejected.
    pub refused_samples: u64,
    /// Rejections, by the limit that the tenant or its key exceeded.
    pub refused: BTreeMap<String, RejectedCount>,
    /// Peak number of active series.
    pub series: u64,
    /// The sum over all series of the hours for which each was active.
    #[serde(default)]
    pub series_hours: u64,
    /// The estimated size of one replica at the end: the samples within the retention, times the mean size of a sample.
    #[serde(default)]
    pub stored_bytes: u64,
    /// Peak number of hosts.
    pub hosts: u64,
}

/// The series of a tenant that have one value of its usage label.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UsageGroupReport {
    /// The name of the label.
    pub label: String,
    /// Its value. It is empty for the series without the label, and `__other__` for all but the 500 largest groups.
    pub value: String,
    /// The group's current limit of active series, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub series_max: Option<u64>,
}

/// The disk space that all replicas will take once the retention is reached, at the rate of the last hour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProjectedDiskReport {
    /// With the former retention.
    pub before_bytes: u64,
    /// With the new one.
    pub after_bytes: u64,
}
