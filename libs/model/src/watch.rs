//! The messages with which rules learn from storage nodes that their input has changed.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::TenantId;

/// Stands for all metrics of a tenant in a [`MetricWatch`].
pub const ANY_METRIC: &str = "";

/// SLOs and aggregates count the increase of a counter across a gap of at most this length. It covers an hour's outage of
/// a sender that also has a long scrape interval.
pub const GAP_MS_MAX: i64 = 75 * 60_000;

/// Asks a node to track the late samples of some metrics, and to report the recent ones. It must be repeated.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MetricWatch {
    /// The tenant of the metrics.
    pub tenant: TenantId,
    /// The metrics to track.
    pub inputs: BTreeSet<String>,
    /// The metrics that are recomputed, so that their conflicts are no sign of a mistake.
    pub outputs: BTreeSet<String>,
    /// Samples before this time are late now. The limit advances with the node's clock, which may differ from the caller's.
    pub late_before_ms: i64,
    /// A sample also counts as late if it is this far from the previous one of its series.
    pub gap_ms: i64,
    /// The report covers the samples that arrived within this time.
    pub period_ms: i64,
}

/// Late samples of one metric that arrived at about the same time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateSamples {
    /// The earliest timestamp.
    pub first_ms: i64,
    /// The latest timestamp.
    pub last_ms: i64,
    /// Whether a sample is next to a gap in its series.
    pub has_gap: bool,
    /// The time since the last of them arrived.
    pub age_ms: i64,
}

/// A node's response to a [`MetricWatch`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct WatchReport {
    /// The late samples by metric.
    pub late: BTreeMap<String, Vec<LateSamples>>,
    /// For how long each metric has been tracked, if that is less than the period of the request.
    pub watched_ms: BTreeMap<String, i64>,
    /// The earliest timestamp of the old samples that the tenant has recently written, also before the node restarted.
    pub backfilled_from_ms: Option<i64>,
}
