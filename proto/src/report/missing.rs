//! Reports of missing ranges.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A time range in which one replica of a shard may lack samples.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MissingRangeReport {
    /// The shard.
    pub shard: u16,
    /// The replica.
    pub node: String,
    /// The first sample time (Unix milliseconds), if there is a limit.
    pub start_ms: Option<i64>,
    /// The first time after the range, if there is a limit.
    pub end_ms: Option<i64>,
    /// Why the replica lacks the samples, such as `damaged_segment`.
    pub cause: String,
    /// Whether the replica is getting them.
    pub state: MissingState,
    /// Why it is not, in the other states.
    pub reason: Option<String>,
    /// The number of 2 h windows that other replicas have in the range, if any. The range shrinks as it is filled.
    pub windows_left: Option<usize>,
}

/// The state of a missing range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MissingState {
    /// The replica is copying the samples.
    Fetching,
    /// It needs a source that is unavailable now.
    Waiting,
    /// It has all that the other replicas and the archive can give, and that may not be all.
    NoSource,
}
