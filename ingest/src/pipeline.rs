//! The pipeline for decoded points: relabeling, HA deduplication, conversion of deltas to totals, and the
//! write.

use std::sync::Arc;

use saturn_formats::decoders::{DataPointCount, HaPairs, Point, Points, Temporality, WrongUnit};
use saturn_formats::prometheus::relabel::{LabelMap, RelabelRule, relabel};
use saturn_model::{append_label_pair, decode_label_pairs};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::batch_builder::{WriteSummary, allowed_times};
use super::writer::{Share, TenantWriter};
use crate::dedup::DedupInterval;
use crate::error::IngestError;
use crate::ha_tracker::replicas::{Replicas, Sender};
use crate::leader_state::total::DeltaSource;
use crate::{deltas, ha_tracker};

/// The labels that start with `__` and are kept after relabeling.
const KEPT_LABELS: [&str; 3] = ["__name__", "__type__", "__unit__"];

/// Stores points. After an error, the call may be repeated with the same points.
pub(crate) async fn write(
    writer: &TenantWriter,
    sent: &Arc<Points>,
    source: DeltaSource,
) -> Result<WriteSummary, IngestError> {
    let mut dropped = WriteSummary::default();
    let (points, replicas) = match relabeled(writer, sent, &mut dropped)? {
        Some((points, replicas)) => (Arc::new(points), replicas),
        None => (Arc::clone(sent), Replicas::default()),
    };
    let dedup = DedupInterval::of(&writer.tenant.limits);
    write_relabeled(writer, (&points, replicas), dropped, source, dedup).await
}

/// Stores some points for several tenants, without relabeling. None of them may be a delta.
pub(crate) async fn write_shared(
    writer: &TenantWriter,
    sent: &Arc<Points>,
    shares: &[Share<'_, usize>],
) -> Result<WriteSummary, IngestError> {
    // Without rules, the points keep their indexes.
    let (points, mut replicas) = match relabeled_by(writer, sent, &[], &mut WriteSummary::default())? {
        Some((points, replicas)) => (Arc::new(points), replicas),
        None => (Arc::clone(sent), Replicas::default()),
    };

    let (batches, labels) = writer.build_shared_points(&points, shares)?;
    replicas.keep(labels.indexes.iter().copied());
    ha_tracker::write(writer, batches, Arc::new(labels), replicas).await
}

/// Stores the points that remain after relabeling. `replicas` has the sender of each, and `dropped` counts the others.
pub(crate) async fn write_relabeled(
    writer: &TenantWriter,
    (points, mut replicas): (&Arc<Points>, Replicas),
    dropped: WriteSummary,
    source: DeltaSource,
    dedup: DedupInterval,
) -> Result<WriteSummary, IngestError> {
    // The batch builder rejects the other deltas with a reason. A total with a wrong timestamp would block
    // all later deltas.
    let now_ms = writer.ingest.clock.latest_ms();
    let times = allowed_times(&writer.tenant.limits, now_ms);
    let is_delta = |point: &Point| {
        matches!(point.temporality, Temporality::Delta(_))
            && times.contains(&point.time_ms)
            && WrongUnit::detect_ms(point.time_ms, now_ms).is_none()
    };
    let (mut batches, labels) = writer.build_points(points, dedup, |point| !is_delta(point))?;
    let deltas: Vec<_> = points.iter().enumerate().filter(|(_, (_, point))| is_delta(point)).collect();
    let deltas = elected_deltas(writer, deltas, &replicas, &mut batches.written).await?;
    replicas.keep(labels.indexes.iter().copied());
    let mut written = ha_tracker::write(writer, batches, Arc::new(labels), replicas).await?;
    written.join(dropped);
    written.join(add_deltas(writer, deltas, source).await?);
    written.rejects.add_skipped(points);
    writer.ingest.metrics.ignored_values.inc_by(points.skipped.ignored as u64);
    Ok(written)
}

async fn add_deltas(
    writer: &TenantWriter,
    deltas: Vec<(&str, &Point)>,
    source: DeltaSource,
) -> Result<WriteSummary, IngestError> {
    let mut sent = DataPointCount::default();
    deltas.iter().for_each(|(_, point)| sent.add(point.is_implied));
    let mut written = deltas::add(writer, deltas, source).await?;
    // Shard leaders report only samples.
    written.rejects.attributed = sent.share(written.rejects.samples);
    Ok(written)
}

/// Removes the deltas of HA standbys. Unlike a sample, a delta cannot fill a gap without the risk of counting
/// events twice, so the terms of the election decide.
async fn elected_deltas<'a>(
    writer: &TenantWriter,
    deltas: Vec<(usize, (&'a str, &'a Point))>,
    replicas: &Replicas,
    written: &mut WriteSummary,
) -> Result<Vec<(&'a str, &'a Point)>, IngestError> {
    let replica_of = |at: usize| replicas.of_series.get(at).copied().flatten().map(usize::from);
    let mut newest_ms = vec![None; replicas.names.len()];
    for (at, (_, point)) in &deltas {
        if let Some(replica) = replica_of(*at) {
            newest_ms[replica] = newest_ms[replica].max(Some(point.time_ms));
        }
    }
    let elections = ha_tracker::elections(writer, replicas, &newest_ms).await?;

    let mut elected = Vec::new();
    for (at, (labels, point)) in deltas {
        match replica_of(at).map(|replica| (&elections[replica], &replicas.names[replica][1])) {
            Some((Err(message), _)) => written.rejects.add(1, message.clone()),
            Some((Ok(election), name)) if !election.is_elected(name, point.time_ms) => {
                written.drop_point(point)
            }
            _ => elected.push((labels, point)),
        }
    }
    Ok(elected)
}

/// The points that remain after relabeling, with their new labels and their HA replicas. `None` if nothing
/// changes. The other points are counted in `dropped`.
pub(crate) fn relabeled(
    writer: &TenantWriter,
    sent: &Points,
    dropped: &mut WriteSummary,
) -> Result<Option<(Points, Replicas)>, IngestError> {
    relabeled_by(writer, sent, &sent.settings.metric_relabel_configs, dropped)
}

fn relabeled_by(
    writer: &TenantWriter,
    sent: &Points,
    rules: &[RelabelRule],
    dropped: &mut WriteSummary,
) -> Result<Option<(Points, Replicas)>, IngestError> {
    let pairs = &writer.sender_settings.ha_pairs;
    if rules.is_empty() && sent.iter().all(|(labels, _)| Sender::of(pairs, labels).is_none()) {
        return Ok(None);
    }
    let mut points = writer.buffer(sent.bytes() + writer.tenant.limits.write_decoded_bytes_max);
    (points.metadata, points.skipped) = (sent.metadata.clone(), sent.skipped.clone());
    let (mut replicas, mut encoded) = (Replicas::default(), String::new());
    for (own, point) in sent.iter() {
        let replica = Sender::of(pairs, own);
        if !relabel_series(own, pairs, replica.is_some(), rules, &mut encoded) {
            dropped.drop_point(point);
            continue;
        }
        let is_merged = matches!(point.temporality, Temporality::Delta(_)) && encoded != own;
        let origin = if is_merged {
            xxh3_64_with_seed(own.as_bytes(), point.origin) | Point::RELABELED
        } else {
            point.origin
        };
        points.push_encoded(&encoded, Point { origin, ..point.clone() })?;
        replicas.push(pairs, replica.as_ref().map(Sender::names))?;
    }
    Ok(Some((points, replicas)))
}

/// Replaces `encoded` with the labels under which a series is stored. Returns `false` if the rules drop it.
pub(crate) fn relabel_series(
    own: &str,
    pairs: &HaPairs,
    is_of_pair: bool,
    rules: &[RelabelRule],
    encoded: &mut String,
) -> bool {
    encoded.clear();
    let labels = decode_label_pairs(own).filter(|(name, _)| !is_of_pair || !pairs.is_replica_label(name));
    if rules.is_empty() {
        labels.for_each(|(name, value)| append_label_pair(encoded, name, value));
        return true;
    }

    let mut labels: LabelMap<'_> = labels.map(|(name, value)| (name.into(), value.into())).collect();
    if !relabel(rules, &mut labels) {
        return false;
    }
    let is_kept =
        |name: &str| !name.starts_with("__") || KEPT_LABELS.contains(&name) || pairs.is_replica_label(name);
    for (name, value) in labels.iter().filter(|(name, _)| is_kept(name)) {
        append_label_pair(encoded, name, value);
    }
    true
}
