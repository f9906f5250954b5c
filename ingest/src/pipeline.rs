//! The pipeline for decoded points: HA deduplication, relabeling, conversion of deltas to totals, and the
//! write.

use std::sync::Arc;

use saturn_formats::decoders::{Point, Points, Temporality};
use saturn_formats::prometheus::relabel::{LabelMap, relabel};
use saturn_model::{append_label_pair, decode_label_pairs};

use super::batch_builder::{WriteSummary, allowed_times};
use super::writer::TenantWriter;
use crate::deltas;
use crate::error::IngestError;
use crate::ha_tracker::{self, RequestElections};
use crate::leader_state::total::DeltaSource;

/// The labels that start with `__` and are kept after relabeling.
const KEPT_LABELS: [&str; 3] = ["__name__", "__type__", "__unit__"];

/// Stores points. After an error, the call may be repeated with the same points.
pub(crate) async fn write(
    writer: &TenantWriter,
    sent: &Arc<Points>,
    source: DeltaSource,
) -> Result<WriteSummary, IngestError> {
    let elections = ha_tracker::elect(writer, sent).await?;
    let is_unchanged = elections.is_empty() && sent.settings.metric_relabel_configs.is_empty();
    let points = if is_unchanged { Arc::clone(sent) } else { Arc::new(relabeled(writer, sent, &elections)?) };
    // The batch builder rejects the other deltas with a reason. A total with a wrong timestamp would block
    // all later deltas.
    let times = allowed_times(&writer.tenant.limits, writer.ingest.clock.latest_ms());
    let is_delta =
        |point: &Point| matches!(point.temporality, Temporality::Delta(_)) && times.contains(&point.time_ms);
    let mut written = writer.write_points(&points, |point| !is_delta(point)).await?;
    let deltas = points.iter().filter(|(_, point)| is_delta(point)).collect();
    written.join(deltas::add(writer, deltas, source).await?);
    written.rejects.add_several(sent.skipped.count, &sent.skipped.messages);
    written.dropped = sent.iter().len() - points.iter().len();
    writer.ingest.metrics.ignored_values.inc_by(sent.skipped.ignored as u64);
    Ok(written)
}

/// The points that remain after deduplication and relabeling, with their new labels.
fn relabeled(
    writer: &TenantWriter,
    sent: &Points,
    elections: &RequestElections<'_>,
) -> Result<Points, IngestError> {
    let (rules, pairs) = (&sent.settings.metric_relabel_configs, &sent.settings.ha_pairs);
    let mut points = writer.buffer(sent.bytes() + writer.tenant.limits.write_decoded_bytes_max);
    points.metadata.clone_from(&sent.metadata);
    let mut encoded = String::new();
    for (labels, point) in sent.iter() {
        let counts = elections.is_elected(labels, point.time_ms);
        if counts == Some(false) {
            continue;
        }
        let labels =
            decode_label_pairs(labels).filter(|(name, _)| counts.is_none() || *name != pairs.replica_label);
        encoded.clear();
        if rules.is_empty() {
            labels.for_each(|(name, value)| append_label_pair(&mut encoded, name, value));
        } else {
            let mut labels: LabelMap<'_> = labels.map(|(name, value)| (name.into(), value.into())).collect();
            if !relabel(rules, &mut labels) {
                continue;
            }
            let kept = labels.iter().filter(|(name, _)| {
                !name.starts_with("__")
                    || KEPT_LABELS.contains(&name.as_ref())
                    || **name == pairs.replica_label
            });
            kept.for_each(|(name, value)| append_label_pair(&mut encoded, name, value));
        }
        points.push_encoded(&encoded, point.clone())?;
    }
    Ok(points)
}
