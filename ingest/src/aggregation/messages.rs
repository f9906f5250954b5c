//! The requests that carry the input of aggregation rules to a shard leader, and its state to the next one.

use prost::Message;

use super::window::saved::SavedWindow;

#[derive(Message)]
pub(crate) struct AddInputs {
    #[prost(string, tag = "1")]
    pub(crate) tenant: String,
    #[prost(message, repeated, tag = "2")]
    pub(crate) shards: Vec<ShardInputs>,
}

/// The input series whose outputs belong to one shard, as columns.
#[derive(Message)]
pub(crate) struct ShardInputs {
    #[prost(uint32, tag = "1")]
    pub(crate) shard: u32,
    /// For each series: the id of its rule, its fingerprint, and the sizes of its parts of the other columns.
    #[prost(fixed64, repeated, tag = "2")]
    pub(crate) rules: Vec<u64>,
    #[prost(fixed64, repeated, tag = "3")]
    pub(crate) series: Vec<u64>,
    #[prost(uint32, repeated, tag = "4")]
    pub(crate) label_bytes: Vec<u32>,
    #[prost(uint32, repeated, tag = "5")]
    pub(crate) float_counts: Vec<u32>,
    #[prost(uint32, repeated, tag = "6")]
    pub(crate) histogram_counts: Vec<u32>,
    /// The encoded labels that the rules keep, with the names of the input metrics.
    #[prost(string, tag = "7")]
    pub(crate) labels: String,
    /// The timestamps of each series' floats, and then of its histograms.
    #[prost(sfixed64, repeated, tag = "8")]
    pub(crate) times_ms: Vec<i64>,
    #[prost(double, repeated, tag = "9")]
    pub(crate) floats: Vec<f64>,
    #[prost(bytes, tag = "10")]
    pub(crate) histograms: Vec<u8>,
}

#[derive(Message)]
pub(crate) struct InputsAdded {
    #[prost(string, tag = "1")]
    pub(crate) node: String,
    /// The shards of the request that the node leads. It has ignored the others.
    #[prost(uint32, repeated, tag = "2")]
    pub(crate) shards: Vec<u32>,
    /// The number of samples that exceeded the memory limit.
    #[prost(uint64, tag = "3")]
    pub(crate) rejected: u64,
    /// The number of samples that were too old.
    #[prost(uint64, tag = "4")]
    pub(crate) too_old: u64,
}

/// Asks a former leader for its state, and ends its use there.
#[derive(Message)]
pub(crate) struct ReleaseState {
    #[prost(string, tag = "1")]
    pub(crate) tenant: String,
    #[prost(uint32, tag = "2")]
    pub(crate) shard: u32,
    /// The Raft term in which the node has led.
    #[prost(uint64, tag = "3")]
    pub(crate) term: u64,
}

#[derive(Message)]
pub(crate) struct ReleasedState {
    #[prost(message, repeated, tag = "1")]
    pub(crate) windows: Vec<SavedWindow>,
}
