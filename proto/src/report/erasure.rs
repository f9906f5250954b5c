//! Reports of deletions and erasures of series.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The series that a deletion affects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SeriesDeletionReport {
    /// The number of series on the nodes, by metric.
    pub series: BTreeMap<String, u64>,
    /// Whether there are more series than were counted.
    pub is_truncated: bool,
    /// The series that have a sample in the last five minutes, as far as that is deleted.
    pub active_series: u64,
    /// The labels of a few series.
    pub examples: Vec<BTreeMap<String, String>>,
    /// Further effects.
    pub notes: Vec<String>,
    /// The erasure that has begun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erasure: Option<ErasureReport>,
}

/// An erasure, and when it has reached each copy of its series.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ErasureReport {
    /// Identifies it, also in the standby region.
    pub id: String,
    /// The tenant.
    pub tenant: String,
    /// The selectors, with the SHA-256 digest of each value instead of the value.
    pub selectors: Vec<String>,
    /// The caller that has requested it.
    pub by: String,
    /// When it was requested, in RFC 3339.
    pub requested: String,
    /// When the last copy was done, in RFC 3339.
    pub finished: Option<String>,
    /// The copies, in the order in which they are erased.
    pub copies: Vec<ErasedCopyReport>,
}

/// One copy of erased series.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ErasedCopyReport {
    /// `samples`, `alerts`, `archive`, `node NAME` or `region NAME`.
    pub name: String,
    /// When it was done, in RFC 3339.
    pub finished: Option<String>,
    /// Why it is not done yet, once that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<String>,
}
