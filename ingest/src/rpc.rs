//! Requests to shard leaders, for the ingestion state that one node must hold for the whole cluster: the running
//! totals of deltas, and the elected replica of each HA pair.
//!
//! Clients write to any node, and a majority confirms at most one leader of a shard.

use saturn_model::Fingerprint;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::batch_builder::WriteSummary;
use crate::error::IngestError;
use crate::leader_state::total::DeltaSource;
use crate::writer::TenantWriter;

/// The prefix of these requests. It is followed by the tenant and a [`LeaderRequest`], encoded with postcard.
pub const REQUEST_PREFIX: &[u8] = b"ingest 1\n";

/// A request to a shard leader. Variants are encoded by their index, and index 2 is taken by the fleet service.
#[derive(Serialize, Deserialize)]
pub(crate) enum LeaderRequest {
    Add(AddDeltas),
    Elect(ReplicaReport),
}

/// A request to add the deltas of one target.
#[derive(Serialize, Deserialize)]
pub(crate) struct AddDeltas {
    pub(crate) target: String,
    #[serde(rename = "sender")]
    pub(crate) source: DeltaSource,
    pub(crate) deltas: Vec<Delta>,
}

/// The wire form of a delta.
#[derive(Serialize, Deserialize)]
pub(crate) struct Delta {
    pub(crate) labels: String,
    pub(crate) times_ms: (i64, i64),
    pub(crate) layout: u32,
    pub(crate) float: f64,
    /// Empty for a float.
    pub(crate) histogram: Vec<u8>,
    pub(crate) exemplars: Vec<(i64, f64, String)>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct AddDeltasResponse {
    pub(crate) written: WriteSummary,
    /// The indexes of the deltas that are [`DeltaOutcome::Late`], each with the timestamp of its total.
    pub(crate) late: Vec<(usize, i64)>,
}

/// The newest sample of a replica, as reported to the leader.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReplicaReport {
    pub(crate) cluster: String,
    pub(crate) replica: String,
    pub(crate) newest_ms: i64,
}

/// Sends a request to the leader of the shard of `key`. A request may be delivered twice.
pub(crate) async fn call_leader<A: DeserializeOwned>(
    writer: &TenantWriter,
    key: Fingerprint,
    request: &LeaderRequest,
) -> Result<A, IngestError> {
    let request = postcard::to_extend(&(&writer.tenant.id, request), REQUEST_PREFIX.to_vec())
        .map_err(IngestError::unavailable)?;
    let response = writer
        .serving
        .cluster
        .call_leader(key.shard(writer.tenant.write_shards.cluster_shards()), request.into())
        .await;
    postcard::from_bytes(&response.map_err(IngestError::unavailable)?).map_err(IngestError::unavailable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_keep_their_released_encoding() {
        let delta = Delta {
            labels: "l".into(),
            times_ms: (1, 2),
            layout: 3,
            float: 0.0,
            histogram: Vec::new(),
            exemplars: Vec::new(),
        };
        let add = AddDeltas { target: "t".into(), source: DeltaSource::Listener(7), deltas: vec![delta] };
        let report = ReplicaReport { cluster: "c".into(), replica: "r".into(), newest_ms: 5 };
        let encode = |request| postcard::to_allocvec(&request).expect("encodes");
        assert_eq!(
            encode(LeaderRequest::Add(add)),
            b"\0\x01t\x01\x07\x01\x01l\x02\x04\x03\0\0\0\0\0\0\0\0\0\0"
        );
        assert_eq!(encode(LeaderRequest::Elect(report)), b"\x01\x01c\x01r\x0a");
    }
}
