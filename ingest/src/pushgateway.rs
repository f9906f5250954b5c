//! Pushgateway groups. A push replaces the series of its group, and the replaced series get stale markers.
//!
//! The group's shard leader knows its series and orders its changes (`pushgateway/leader.rs`). The node that
//! receives a push first has the leader apply it, and then writes the samples at the time that the leader chose.

mod leader;
mod messages;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::Method;
use prost::Message as _;
use saturn_cluster::Service;
use saturn_formats::decoders::isolation::ExtraLabels;
use saturn_formats::decoders::{PointValue, Points};
use saturn_formats::prometheus::histogram::PbHistogram;
use saturn_model::{Fingerprint, LabelsBuilder, resolve, resolve_histograms};

pub(crate) use self::leader::{change_group, keep_alive};
use self::messages::{GroupChange, GroupChanged, Replaces};
use crate::batch_builder::WriteSummary;
use crate::dedup::DedupInterval;
use crate::error::IngestError;
use crate::leader_state::total::DeltaSource;
use crate::pipeline;
use crate::writer::TenantWriter;

pub(crate) const SERVICE: Service = Service::new("pushgateway").with_prefix(b"pushgateway 1\n").on_workers();

/// Applies a push or a deletion to its group, and stores the pushed points.
pub(crate) async fn write(
    writer: &TenantWriter,
    method: &Method,
    (labels, extra): (Vec<(String, String)>, &ExtraLabels),
    sent: Points,
) -> Result<WriteSummary, IngestError> {
    let time_ms = sent.now_ms;
    let mut dropped = WriteSummary::default();
    let (mut points, replicas) =
        pipeline::relabeled(writer, &sent, &mut dropped)?.unwrap_or((sent, Default::default()));
    // The pushes of an HA pair would end each other's series.
    if replicas.is_empty() {
        let (mut builder, mut group) = (LabelsBuilder::new(), String::new());
        labels.iter().for_each(|(name, value)| _ = builder.set(name, value));
        extra.encode_with(builder.build().as_encoded(), &mut group);
        let replaces = match *method {
            _ if points.skipped.count > 0 => Replaces::Nothing,
            Method::POST => Replaces::SameNames,
            _ => Replaces::All,
        };
        let key = Fingerprint::of(&writer.tenant.id, &group);
        let tenant = writer.tenant.id.to_string();
        let mut change =
            GroupChange { tenant, group, replaces: replaces.into(), time_ms, ..Default::default() };
        change.add_values(&points);
        let shard = key.shard(writer.tenant.write_shards.initial_cluster_shards());
        match writer.serving.cluster.call_leader_protobuf(SERVICE, shard, &change).await? {
            GroupChanged { rejection: Some(reason), .. } => return Err(IngestError::invalid(reason)),
            GroupChanged { time_ms, .. } => points.set_time(time_ms),
        }
    }

    // A push replaces the previous value, even a larger one.
    let dedup = DedupInterval::OFF;
    pipeline::write_relabeled(writer, (&Arc::new(points), replicas), dropped, DeltaSource::Client, dedup)
        .await
}

impl GroupChange {
    /// Of several values for one series, the group keeps the one that is stored.
    fn add_values(&mut self, points: &Points) {
        let mut histograms = BTreeMap::new();
        for (labels, point) in points.iter() {
            match &point.value {
                Some(PointValue::Float(value)) => {
                    let kept = self.series.entry(labels.to_owned()).or_insert(*value);
                    *kept = resolve(*kept, *value);
                }
                Some(PointValue::Histogram(histogram)) => {
                    let kept = histograms.entry(labels).or_insert(histogram);
                    *kept = resolve_histograms(kept, histogram);
                }
                None => {}
            }
        }
        for (labels, histogram) in histograms {
            self.series.remove(labels);
            self.histograms.insert(labels.to_owned(), PbHistogram::from_model(0, histogram).encode_to_vec());
        }
    }
}
