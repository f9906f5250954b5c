//! The requests and responses of the bulk import API, which `saturnctl import` uses.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Stores a batch of samples.
pub const SAMPLES_PATH: &str = "/api/v1/imports/samples";
/// Counts the stored samples of a day.
pub const COUNTS_PATH: &str = "/api/v1/imports/counts";
/// Reads or saves the progress of one import.
pub const PROGRESS_PATH: &str = "/api/v1/imports/progress";
/// Lists the imports of a tenant.
pub const LIST_PATH: &str = "/api/v1/imports";
/// The content type of a batch (`storage/src/history/batch.rs`).
pub const BATCH_TYPE: &str = "application/vnd.saturn.history.v1";
/// Maximum number of samples in a batch, with native histograms counted by their size.
pub const BATCH_WEIGHT_MAX: usize = 1 << 25;
/// Maximum number of records in a batch.
pub const BATCH_SERIES_MAX: usize = 100_000;
/// The samples of a batch belong to one day in UTC.
pub const DAY_MS: i64 = 86_400_000;

/// The URL parameters of a batch.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct BatchParameters {
    /// The start of the day, in milliseconds.
    pub day: i64,
    /// Whether to add samples between those of another writer, instead of only filling its gaps.
    #[serde(default)]
    pub interleave: bool,
    /// Whether to replace stored samples. The batch must then have all samples of its series from `start` to `end`.
    #[serde(default)]
    pub replace: bool,
    /// The first millisecond in which to replace samples, if that is not the day's.
    pub start: Option<i64>,
    /// The last one.
    pub end: Option<i64>,
    /// Whether the source has rounded the values.
    #[serde(default)]
    pub rounded: bool,
    /// Whether to store nothing, and only report what would be stored.
    #[serde(default)]
    pub dry_run: bool,
}

/// Sample counts by outcome. Each sample counts once.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema, derive_more::AddAssign,
)]
#[serde(default, rename_all = "camelCase")]
pub struct SampleCounts {
    /// They were new.
    pub stored: u64,
    /// They were already stored.
    pub present: u64,
    /// Another writer of the series has samples in their place.
    pub covered: u64,
    /// They are rounded, and the live writer of the series is still to deliver them.
    pub awaited: u64,
    /// The tenant's relabeling, aggregation or deduplication settings dropped them.
    pub dropped: u64,
    /// They are invalid, or over a limit.
    pub rejected: u64,
}

impl SampleCounts {
    /// The counts by their names.
    pub fn by_outcome(self) -> [(&'static str, u64); 6] {
        [
            ("stored", self.stored),
            ("present", self.present),
            ("covered", self.covered),
            ("awaited", self.awaited),
            ("dropped", self.dropped),
            ("rejected", self.rejected),
        ]
    }

    /// The number of all samples.
    pub fn total(self) -> u64 {
        self.by_outcome().iter().map(|(_, count)| count).sum()
    }
}

/// The outcome of a batch.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct BatchReport {
    /// The outcome of its samples.
    pub samples: SampleCounts,
    /// The samples that Saturn has now, by metric after relabeling.
    pub metrics: BTreeMap<String, MetricCounts>,
    /// The labels that all of its series share after relabeling.
    pub common_labels: BTreeMap<String, String>,
    /// With `replace`, the number of stored samples that were changed or removed.
    pub replaced: Option<u64>,
    /// The reasons for the first few rejections.
    pub rejections: Vec<String>,
}

/// The samples of one metric in a batch.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MetricCounts {
    /// They were new.
    pub stored: u64,
    /// They were already stored.
    pub present: u64,
}

/// A request for the numbers of samples in a time range within one day.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct CountRequest {
    /// The first millisecond.
    pub start_ms: i64,
    /// The last millisecond.
    pub end_ms: i64,
    /// Only series with these labels count.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The `next` of the previous response.
    #[serde(default)]
    pub from: u16,
}

/// The counts of some shards.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CountReport {
    /// Samples by metric.
    pub metrics: BTreeMap<String, u64>,
    /// Where to continue, unless these were the last shards.
    pub next: Option<u16>,
}

/// How far an import has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ImportState {
    /// It sends samples.
    #[default]
    Importing,
    /// It compares Saturn with the source.
    Verifying,
    /// It has ended, and nothing is missing.
    Complete,
    /// It has ended with problems.
    Failed,
    /// It has stopped reporting before its end.
    Interrupted,
}

/// The status of an import.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ImportStatus {
    /// The name under which its progress is saved.
    pub name: String,
    /// A description of its source.
    pub source: String,
    /// How far it has come.
    pub state: ImportState,
    /// The finished share of the work, from 0 to 1.
    pub progress: f64,
    /// The samples that it has sent.
    pub samples: u64,
    /// An estimate of the remaining time.
    pub remaining_seconds: Option<u64>,
    /// Its first few problems.
    pub problems: Vec<String>,
    /// The time of its last report, by the cluster's clock.
    pub updated_ms: i64,
}

/// Saves the progress of an import.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ProgressUpdate {
    /// The new status.
    pub status: ImportStatus,
    /// Whether to remove all earlier checkpoints.
    pub reset: bool,
    /// The changed checkpoints by task. Only the client interprets them.
    pub checkpoints: BTreeMap<String, String>,
}
