//! Requests to shard leaders, for the ingestion state that one node must hold for the whole cluster: the running
//! totals of deltas, the state of each HA pair, and Pushgateway groups.
//!
//! Clients write to any node, and a majority confirms at most one leader of a shard.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use saturn_cluster::Service;
use saturn_formats::decoders::{Point, PointValue, Temporality};
use saturn_model::{Exemplar, Fingerprint, Histogram, Labels, TimestampMs};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::batch_builder::WriteSummary;
use crate::error::IngestError;
use crate::leader_state::total::DeltaSource;
use crate::writer::TenantWriter;

/// The service for deltas and HA pairs. A request has the tenant and a [`LeaderRequest`], encoded with postcard, and then
/// a protobuf extension. Responses also end with an extension.
pub(crate) const SERVICE: Service = Service::new("ingest").with_prefix(b"ingest 1\n").on_workers();

/// A request to a shard leader. Variants are encoded by their index, and index 2 is taken by the fleet service.
#[derive(Serialize, Deserialize)]
pub(crate) enum LeaderRequest<'a> {
    /// Its extension is [`DeltaOrigins`].
    Add(#[serde(borrow)] AddDeltas<'a>),
    /// Its extension is `Candidates`, and that of its response is [`Verdicts`].
    Elect(#[serde(borrow)] ReplicaReport<'a>),
}

/// A request to add the deltas of one target.
#[derive(Serialize, Deserialize)]
pub(crate) struct AddDeltas<'a> {
    pub(crate) target: &'a str,
    #[serde(rename = "sender")]
    pub(crate) source: DeltaSource,
    pub(crate) deltas: Vec<Delta<'a>>,
}

/// The origin of each delta of a request.
#[derive(Message)]
pub(crate) struct DeltaOrigins {
    #[prost(fixed64, repeated, tag = "1")]
    pub(crate) origins: Vec<u64>,
}

/// The wire form of a delta.
#[derive(Serialize, Deserialize)]
pub(crate) struct Delta<'a> {
    pub(crate) labels: &'a str,
    times_ms: (i64, i64),
    layout: u32,
    float: f64,
    /// Empty for a float.
    histogram: Vec<u8>,
    exemplars: Vec<(i64, f64, &'a str)>,
}

impl<'a> Delta<'a> {
    pub(crate) fn of(labels: &'a str, point: &'a Point) -> Self {
        let mut histogram = Vec::new();
        if let Some(PointValue::Histogram(value)) = &point.value {
            value.append_bytes(&mut histogram);
        }
        let exemplar =
            |exemplar: &'a Exemplar| (exemplar.timestamp.0, exemplar.value, exemplar.labels.as_encoded());
        Self {
            labels,
            times_ms: (point.start_ms, point.time_ms),
            layout: if let Temporality::Delta(layout) = point.temporality { layout } else { 0 },
            float: point.value.as_ref().map_or(0.0, PointValue::sum),
            histogram,
            exemplars: point.exemplars.iter().map(exemplar).collect(),
        }
    }

    pub(crate) fn point(&self) -> Option<Point> {
        let value = Some(match &self.histogram[..] {
            [] => PointValue::Float(self.float),
            mut bytes => PointValue::Histogram(Arc::new(Histogram::take_bytes(&mut bytes)?)),
        });
        let exemplars = self.exemplars.iter().filter_map(|(time_ms, value, labels)| {
            Some(Exemplar {
                timestamp: TimestampMs(*time_ms),
                value: *value,
                labels: Labels::from_encoded(labels).ok()?,
            })
        });
        let ((start_ms, time_ms), temporality) = (self.times_ms, Temporality::Delta(self.layout));
        Some(Point {
            time_ms,
            start_ms,
            value,
            temporality,
            exemplars: exemplars.collect(),
            ..Point::default()
        })
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct AddDeltasResponse {
    pub(crate) written: WriteSummary,
    /// The indexes of the deltas that are [`DeltaOutcome::Late`], each with the timestamp of its total.
    pub(crate) late: Vec<(usize, i64)>,
}

/// The newest sample of a replica, as reported to the leader.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReplicaReport<'a> {
    pub(crate) cluster: &'a str,
    pub(crate) replica: &'a str,
    pub(crate) newest_ms: i64,
}

/// The number of a `Verdict` for each candidate.
#[derive(Message)]
pub(crate) struct Verdicts {
    #[prost(bytes, tag = "1")]
    pub(crate) verdicts: Vec<u8>,
}

/// Encodes a request or a response with its extension.
pub(crate) fn encode(message: &impl Serialize, extension: &impl Message) -> Result<Bytes, IngestError> {
    let mut bytes = postcard::to_vec(message).map_err(IngestError::unavailable)?;
    bytes.reserve(extension.encoded_len());
    extension.encode(&mut bytes).map_err(IngestError::unavailable)?;
    Ok(bytes.into())
}

/// Sends a request and its extension to the leader of the shard of `key`. It may be delivered twice.
pub(crate) async fn call_leader<A: DeserializeOwned, E: Message + Default>(
    writer: &TenantWriter,
    key: Fingerprint,
    (request, extension): (LeaderRequest<'_>, &impl Message),
) -> Result<(A, E), IngestError> {
    let tenant = match request {
        LeaderRequest::Add(_) => &writer.tenant,
        LeaderRequest::Elect(_) => &writer.sender,
    };
    let request = encode(&(&tenant.id, request), extension)?;
    let shard = key.shard(tenant.write_shards.initial_cluster_shards());
    let response = writer.serving.cluster.call_leader(SERVICE, shard, request).await?;
    let (response, extension) = postcard::take_from_bytes(&response).map_err(IngestError::unavailable)?;
    Ok((response, E::decode(extension).map_err(IngestError::unavailable)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_keep_their_released_encoding() {
        let delta = Delta {
            labels: "l",
            times_ms: (1, 2),
            layout: 3,
            float: 0.0,
            histogram: Vec::new(),
            exemplars: Vec::new(),
        };
        let add = AddDeltas { target: "t", source: DeltaSource::Listener(7), deltas: vec![delta] };
        let report = ReplicaReport { cluster: "c", replica: "r", newest_ms: 5 };
        let encode = |request| postcard::to_vec(&request).expect("encodes");
        assert_eq!(
            encode(LeaderRequest::Add(add)),
            b"\0\x01t\x01\x07\x01\x01l\x02\x04\x03\0\0\0\0\0\0\0\0\0\0"
        );
        assert_eq!(encode(LeaderRequest::Elect(report)), b"\x01\x01c\x01r\x0a");
    }
}
