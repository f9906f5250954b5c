//! `POST /api/v1/imports/samples`: stores one batch.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use axum::extract::{Query, Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use bytes::Bytes;
use prost::Message as _;
use saturn_api::{Caller, Charge, Resource, Tenant, Warnings, read_body, success_of};
use saturn_cluster::imports::protocol::{BATCH_TYPE, BatchParameters, BatchReport, DAY_MS};
use saturn_cluster::imports::{ColumnCodec, HistoryKey};
use saturn_cluster::{HistoryClient, tasks};
use saturn_formats::decoders::isolation::ExtraLabels;
use saturn_model::{Selection, SeriesColumns, ShardId, TenantId, TimestampMs};

use super::batch::{Batch, BatchRequest};
use super::day_lease::DayLease;
use super::reconcile::{Reconciled, Reconciler, Stored};
use super::replace::ROOM_MS;
use super::tier_marks;
use crate::dedup::DedupInterval;
use crate::error::IngestError;
use crate::import_admission::delayed;
use crate::push::body_error;
use crate::state::Ingest;
use crate::writer::TenantWriter;

pub(super) async fn import(
    State(ingest): State<Ingest>,
    Tenant(tenant): Tenant,
    caller: Caller,
    request: Request,
) -> Response {
    let (parts, body) = request.into_parts();
    let result = receive(&ingest, &tenant.id, &caller, Request::from_parts(parts.clone(), body)).await;
    ingest.imports.count_batch(result.as_ref().err());
    // Temporary errors set the pace of an import.
    if let Err(error @ IngestError { wait_seconds: None, .. }) = &result {
        error.record(&ingest.limits.rejections, &parts);
    }

    match result {
        Ok(report) => success_of(&report, &Warnings::default()),
        Err(error) => error.response(format!("{}\n", error.message)),
    }
}

async fn receive(
    ingest: &Ingest,
    tenant: &TenantId,
    caller: &Caller,
    request: Request,
) -> Result<BatchReport, IngestError> {
    let parameters = parameters(&request)?;
    let extra =
        ExtraLabels::from_query(request.uri().query().unwrap_or_default()).map_err(IngestError::invalid)?;
    if caller.grant_with_tenant_label().is_some() {
        return Err(IngestError::invalid(
            "an import belongs to one tenant: use a key without a tenant label (err-saturn-tenant-label)",
        ));
    }

    let writer = TenantWriter::new(ingest, tenant)?;
    let history = writer.serving.cluster.history_client()?;
    let charge = Charge::new(&writer.tenant, caller, Resource::ImportedSamples);

    // A client that is still sending may not receive a rejection.
    let bytes_max = writer.tenant.limits.write_body_bytes_max;
    let (body, memory) =
        read_body(request.into_body(), bytes_max, &ingest.memory.low_priority()).await.map_err(body_error)?;
    let turn = ingest.imports.acquire(tenant, &ingest.admission).await?;
    if parameters.dry_run {
        ingest.limits.admit(&charge).map_err(|error| writer.over_limit(&error))?;
    } else {
        writer.admit(&charge)?;
        writer.serving.cluster.list_tenant(tenant).await?;
    }

    // The task finishes even if the client is gone, so that replicas learn what they have missed.
    let ingest = ingest.clone();
    let storing = tokio::spawn(async move {
        let _turn = turn;
        let report = store(&history, BatchRequest { writer, parameters, extra, body, memory }).await?;

        let stored = if parameters.dry_run { 0 } else { report.samples.stored };
        ingest.limits.charge(&charge, stored as usize);
        ingest.limits.charge_rate(&charge, (report.samples.total() - stored) as usize);
        if !parameters.dry_run {
            ingest.imports.count_samples(report.samples);
        }
        Ok(report)
    });
    storing.await.map_err(IngestError::unavailable)?
}

fn parameters(request: &Request) -> Result<BatchParameters, IngestError> {
    if request.headers().get(CONTENT_TYPE).is_none_or(|media_type| media_type != BATCH_TYPE) {
        return Err(IngestError::unsupported(format!(
            "expected the content type {BATCH_TYPE}: use `saturnctl import`"
        )));
    }

    let Query::<BatchParameters>(parameters) =
        Query::try_from_uri(request.uri()).map_err(IngestError::invalid)?;
    if parameters.day % DAY_MS != 0 {
        return Err(IngestError::invalid(format!(
            "invalid day {}: expected midnight in UTC, in milliseconds",
            parameters.day
        )));
    }
    let day = parameters.day..parameters.day.saturating_add(DAY_MS);
    if [parameters.start, parameters.end].iter().flatten().any(|time_ms| !day.contains(time_ms)) {
        return Err(IngestError::invalid("start and end must lie within the day"));
    }
    if parameters.replace && parameters.interleave {
        return Err(IngestError::invalid("replace and interleave exclude each other"));
    }
    Ok(parameters)
}

async fn store(history: &HistoryClient, request: BatchRequest) -> Result<BatchReport, IngestError> {
    let parsed = tasks::run_low_priority(move || Batch::parse(request)).await;
    let (batch, mut report) = parsed.map_err(IngestError::unavailable)??;
    let batch = Arc::new(batch);
    let BatchRequest { writer, parameters, .. } = &batch.request;
    report.replaced = parameters.replace.then_some(0);

    // The shards of a tenant can change within a day.
    let mut from_ms = parameters.day;
    while !batch.series.is_empty() && batch.day().contains(&from_ms) {
        let (generation, _) = writer.tenant.write_shards.generation_at(from_ms);
        let last_ms = *generation.end().min(batch.day().end());
        let times = from_ms..=last_ms;
        report = if parameters.dry_run {
            store_times(history, &batch, times, None, report).await?
        } else {
            let lease = DayLease::acquire(&writer.serving, &writer.tenant.id, parameters.day).await?;
            lease.during(store_times(history, &batch, times, Some(&lease), report)).await?
        };
        from_ms = last_ms + 1;
    }
    Ok(report)
}

/// Stores the samples of a time range in which each series has one shard. Only a dry run has no lease.
async fn store_times(
    history: &HistoryClient,
    batch: &Arc<Batch>,
    times: RangeInclusive<i64>,
    lease: Option<&DayLease<'_>>,
    report: BatchReport,
) -> Result<BatchReport, IngestError> {
    let BatchRequest { writer, parameters, .. } = &batch.request;
    let selection = selection_of(writer, &times);
    let keys = by_shard(writer, *times.start(), batch.series.keys());

    // Deduplication moves the last live samples of the range past its end.
    let end = DedupInterval::of(&writer.tenant.limits).stored_time(selection.end, true);
    let lookup = Selection { end, ..selection.clone() };
    let copies = history.look_up(&lookup, keys.clone(), parameters.rounded).await?;
    if !parameters.dry_run && copies.values().flatten().any(|copy| copy.is_backlogged) {
        return Err(delayed("compaction is behind"));
    }
    batch.request.reserve(copies.values().flatten().map(|copy| copy.encoded_len()).sum())?;

    let room = times.start() - ROOM_MS..=times.start() - 1;
    let has_stored = copies.values().flatten().any(|copy| !copy.series.is_empty());
    let earlier = if has_stored { look_up(history, batch, &room).await? } else { BTreeMap::new() };

    let shared = Arc::clone(batch);
    let reconciled = tasks::run_low_priority(move || {
        let mut reconciler = Reconciler::new(&shared, times, earlier, report)?;
        for (shard, copies) in copies {
            reconciler.add_shard(shard, &keys[&shard], &copies)?;
        }
        Ok::<_, IngestError>(reconciler.result)
    });
    let Reconciled { segments, with_tiers, moved, report } =
        reconciled.await.map_err(IngestError::unavailable)??;

    if !segments.is_empty() {
        // The request may have waited for a long time.
        writer.check_role(&writer.tenant.id)?;
        if TenantWriter::new(&writer.ingest, &writer.tenant.id)?.is_closed() {
            return Err(IngestError::new(
                StatusCode::FORBIDDEN,
                format!("tenant {} no longer accepts samples", writer.tenant.id),
            ));
        }
        if let Some(lease) = lease {
            lease.check()?;
        }
        // The markers come second, so that no failure hides a sample that has no replacement.
        if !moved.is_empty() {
            history.store(&selection_of(writer, &room), encode(writer, *room.start(), &moved)?).await?;
        }
        history.store(&selection, segments).await?;
        writer.check_role(&writer.tenant.id)?;
    }

    tier_marks::set(&writer.serving.cluster, with_tiers, parameters.day).await?;
    Ok(report)
}

fn selection_of(writer: &TenantWriter, times: &RangeInclusive<i64>) -> Selection {
    Selection {
        start: TimestampMs(*times.start()),
        end: TimestampMs(*times.end()),
        ..Selection::whole_tenant(writer.tenant.id.clone())
    }
}

/// Groups series by the shards that they have at a time.
fn by_shard<'a>(
    writer: &TenantWriter,
    time_ms: i64,
    series: impl Iterator<Item = &'a HistoryKey>,
) -> BTreeMap<ShardId, Vec<HistoryKey>> {
    let shards = writer.tenant.write_shards.at(time_ms);
    let mut keys: BTreeMap<ShardId, Vec<_>> = BTreeMap::new();
    for key in series {
        keys.entry(shards.shard_of(key.fingerprint())).or_default().push(*key);
    }
    keys
}

/// Reads the stored samples of the batch's series in a short time range.
async fn look_up(
    history: &HistoryClient,
    batch: &Batch,
    times: &RangeInclusive<i64>,
) -> Result<BTreeMap<HistoryKey, Stored>, IngestError> {
    let writer = &batch.request.writer;
    let keys = by_shard(writer, *times.start(), batch.series.keys());
    let (mut stored, mut codec) = (BTreeMap::new(), ColumnCodec::default());
    for (shard, copies) in history.look_up(&selection_of(writer, times), keys.clone(), false).await? {
        let listed = copies.iter().map(|copy| copy.series.len()).max().unwrap_or(0);
        for (at, key) in keys[&shard].iter().enumerate().take(listed) {
            stored.insert(*key, Stored::of(&copies, at, &mut codec)?);
        }
    }
    Ok(stored)
}

/// Encodes a few samples of the day and shard generation that contain `time_ms`.
fn encode(
    writer: &TenantWriter,
    time_ms: i64,
    series: &BTreeMap<HistoryKey, SeriesColumns>,
) -> Result<BTreeMap<ShardId, Bytes>, IngestError> {
    let encoder = writer.serving.engine.history_encoder(&writer.tenant.id, TimestampMs(time_ms));
    let mut encoder = encoder.map_err(IngestError::invalid)?;
    let of_shard = |(shard, keys): (ShardId, Vec<HistoryKey>)| {
        keys.iter().for_each(|key| encoder.push(*key, &series[key]));
        (shard, encoder.finish_shard().into())
    };
    Ok(by_shard(writer, time_ms, series.keys()).into_iter().map(of_shard).collect())
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[test]
    fn the_range_of_a_replacement_must_lie_within_its_day() {
        let is_accepted = |range: &str| {
            let request = Request::post(format!("/?day=0&replace=true&{range}"));
            parameters(&request.header(CONTENT_TYPE, BATCH_TYPE).body(Body::empty()).unwrap()).is_ok()
        };
        assert!(is_accepted("start=0&end=86399999"));
        assert!(!is_accepted("start=86400000"));
        assert!(!is_accepted(&format!("end={}", i64::MIN)));
    }
}
