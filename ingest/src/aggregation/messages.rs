//! The request that carries the input of aggregation rules to a shard leader, and its response.

use prost::Message;

#[derive(Message)]
pub(super) struct AddInputs {
    #[prost(string, tag = "1")]
    pub(super) tenant: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) shards: Vec<ShardInputs>,
}

/// The input series whose outputs belong to one shard, as columns.
#[derive(Message)]
pub(super) struct ShardInputs {
    #[prost(uint32, tag = "1")]
    pub(super) shard: u32,
    /// For each series: the id of its rule, its fingerprint, and the sizes of its parts of the other columns.
    #[prost(fixed64, repeated, tag = "2")]
    pub(super) rules: Vec<u64>,
    #[prost(fixed64, repeated, tag = "3")]
    pub(super) series: Vec<u64>,
    #[prost(uint32, repeated, tag = "4")]
    pub(super) label_bytes: Vec<u32>,
    #[prost(uint32, repeated, tag = "5")]
    pub(super) float_counts: Vec<u32>,
    #[prost(uint32, repeated, tag = "6")]
    pub(super) histogram_counts: Vec<u32>,
    /// The encoded labels that the rules keep, with the names of the input metrics.
    #[prost(string, tag = "7")]
    pub(super) labels: String,
    /// The timestamps of each series' floats, and then of its histograms.
    #[prost(sfixed64, repeated, tag = "8")]
    pub(super) times_ms: Vec<i64>,
    #[prost(double, repeated, tag = "9")]
    pub(super) floats: Vec<f64>,
    #[prost(bytes, tag = "10")]
    pub(super) histograms: Vec<u8>,
}

#[derive(Message)]
pub(super) struct InputsAdded {
    #[prost(string, tag = "1")]
    pub(super) node: String,
    /// The shards of the request that the node leads. It has ignored the others.
    #[prost(uint32, repeated, tag = "2")]
    pub(super) shards: Vec<u32>,
    /// The number of samples that exceeded the memory limit.
    #[prost(uint64, tag = "3")]
    pub(super) rejected: u64,
}
