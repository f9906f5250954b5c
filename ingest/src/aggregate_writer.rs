//! Receives the input of aggregation rules as a shard leader, and writes their outputs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use saturn_api::{Charge, Resource};
use saturn_model::{SeriesColumns, ShardId, TenantId};
use tokio::time::Instant;

use crate::aggregation::led::{Counts, TenantAggregates};
use crate::aggregation::messages::{AddInputs, InputsAdded};
use crate::aggregation::metrics::label;
use crate::error::IngestError;
use crate::state::Ingest;
use crate::writer::TenantWriter;

/// How often the rules are checked for outputs that are due.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long and how often a write of outputs is retried.
const RETRY_TIME: Duration = Duration::from_secs(300);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const SERIES_PER_WRITE: usize = 5000;
/// The size of an output series that waits for its write, besides its labels.
const OUTPUT_BYTES: usize = 300;

/// Handles a request with inputs, and returns the encoded response.
pub(crate) fn add(ingest: &Ingest, body: &[u8]) -> Result<Vec<u8>, IngestError> {
    let request = AddInputs::decode(body).map_err(IngestError::unavailable)?;
    let writer =
        TenantWriter::new(ingest, &TenantId::new(&request.tenant).map_err(IngestError::unavailable)?)?;
    let (cluster, aggregator) = (&writer.serving.cluster, &ingest.aggregator);
    let (mut counts, mut shards, mut samples) = (Counts::default(), Vec::new(), 0);
    for inputs in &request.shards {
        let Some(lead) =
            u16::try_from(inputs.shard).ok().and_then(|shard| cluster.leadership(ShardId(shard)))
        else {
            continue;
        };
        let shard = aggregator.led.shard(&writer.tenant, &ingest.memory, lead);
        let added = shard.lock().add(&writer.aggregation, ingest.clock.now_ms(), lead, inputs, &mut counts);
        added.ok_or_else(|| IngestError::unavailable("the aggregation rules are changing; retry later"))?;
        shards.push(inputs.shard);
        samples += inputs.times_ms.len() as u64;
    }
    let tenant = label(&writer.tenant.id);
    aggregator.metrics.samples.get_or_create(&tenant).inc_by(samples - counts.rejected);
    aggregator.metrics.late_samples.get_or_create(&tenant).inc_by(counts.late);
    aggregator.metrics.failed_writes.get_or_create(&tenant).inc_by(0);
    if counts.is_overloaded {
        return Err(IngestError::unavailable(
            "node has no memory for new input series of aggregation rules; retry later",
        ));
    }
    Ok(InputsAdded { node: cluster.id().to_string(), shards, rejected: counts.rejected }.encode_to_vec())
}

/// Writes the outputs that are due. Never returns.
pub(crate) async fn write_outputs(ingest: &Ingest) {
    let (mut running, mut busy) = (tokio::task::JoinSet::new(), BTreeMap::new());
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        while running.try_join_next().is_some() {}
        busy.retain(|_, task: &mut tokio::task::AbortHandle| !task.is_finished());
        let mut tenants = ingest.aggregator.led.0.lock();
        for (tenant, _) in tenants.extract_if(|_, state| state.shards.lock().is_empty()) {
            ingest.aggregator.metrics.input_series.remove(&label(&tenant));
        }
        for (tenant, state) in &*tenants {
            busy.entry(tenant.clone()).or_insert_with(|| {
                running.spawn_on(
                    write_of_tenant(ingest.clone(), tenant.clone(), Arc::clone(state)),
                    &ingest.workers,
                )
            });
        }
    }
}

async fn write_of_tenant(ingest: Ingest, tenant: TenantId, state: Arc<TenantAggregates>) {
    let Ok(writer) = TenantWriter::new(&ingest, &tenant) else { return };
    let (cluster, now_ms, mut due, mut series) =
        (&writer.serving.cluster, ingest.clock.now_ms(), Vec::new(), 0);
    state.shards.lock().retain(|shard, aggregates| {
        let mut locked = aggregates.lock();
        locked.windows.retain(|id, _| writer.aggregation.by_id.contains_key(id));
        if writer.is_closed() || cluster.leadership(*shard) != Some(locked.lead) {
            locked.windows.clear();
        }
        if locked.windows.values().any(|window| window.is_due(now_ms)) {
            due.push((locked.lead, Arc::clone(aggregates)));
        }
        series += locked.series;
        // A request may be about to add the first window.
        !locked.windows.is_empty() || Arc::strong_count(aggregates) > 1
    });
    ingest
        .aggregator
        .metrics
        .input_series
        .get_or_create(&label(&tenant))
        .set(series.try_into().unwrap_or(i64::MAX));
    // A former leader would write its totals between those of its successor.
    let confirmed =
        futures::future::join_all(due.iter().map(|(lead, _)| cluster.confirm_leadership(*lead))).await;
    let mut outputs = Vec::new();
    for ((lead, aggregates), _) in due.iter().zip(confirmed).filter(|(_, confirmed)| confirmed.is_ok()) {
        {
            let mut locked = aggregates.lock();
            if locked.lead == *lead {
                let windows = locked.windows.values_mut().filter(|window| window.is_due(now_ms));
                windows.for_each(|window| window.close(&mut outputs));
                locked.measure();
            }
        }
        tokio::task::yield_now().await;
    }
    let memory = ingest.memory.empty_reservation();
    memory.resize(outputs.iter().map(|series| OUTPUT_BYTES + series.labels.as_encoded().len()).sum());
    for some in outputs.chunks(SERIES_PER_WRITE) {
        write(&writer, some).await;
    }
}

async fn write(writer: &TenantWriter, outputs: &[SeriesColumns]) {
    let (tenant, began) = (&writer.tenant.id, Instant::now());
    while let Err(error) = writer.ingest.appender().append_series(tenant, outputs).await {
        if !error.is_retryable() || began.elapsed() > RETRY_TIME {
            tracing::warn!(%tenant, %error, "cannot store the output of aggregation rules");
            writer.ingest.aggregator.metrics.failed_writes.get_or_create(&label(tenant)).inc();
            return;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    let samples = outputs.iter().map(SeriesColumns::len).sum();
    writer.ingest.limits.charge(&Charge::of_tenant(&writer.tenant, Resource::Samples), samples);
}
