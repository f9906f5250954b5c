//! Receives the input of aggregation rules as a shard leader, and writes their outputs.

use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message as _;
use saturn_api::{Charge, Resource};
use saturn_cluster::{Leadership, Protobuf, ServiceCall, ServiceError, ServiceResult};
use saturn_model::{SeriesColumns, ShardId, TenantId};
use tokio::time::Instant;

use crate::aggregation::led::{Counts, ShardAggregates};
use crate::aggregation::messages::{AddInputs, InputsAdded};
use crate::aggregation::metrics::label;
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
pub(crate) async fn add(
    ingest: Ingest,
    Protobuf(request): Protobuf<AddInputs>,
    _: ServiceCall,
) -> ServiceResult {
    let writer =
        TenantWriter::new(&ingest, &TenantId::new(&request.tenant).map_err(ServiceError::unavailable)?)?;
    let (cluster, aggregator) = (&writer.serving.cluster, &ingest.aggregator);
    let (mut counts, mut shards, mut samples) = (Counts::default(), Vec::new(), 0);
    // This applies a changed limit.
    aggregator.led.budget(&writer.tenant);
    for inputs in &request.shards {
        let Some(lead) =
            u16::try_from(inputs.shard).ok().and_then(|shard| cluster.leadership(ShardId(shard)))
        else {
            continue;
        };
        let create = || ShardAggregates::new(&aggregator.led.budget(&writer.tenant), &ingest.memory);
        let mut shard = aggregator.led.shards.lock_or_create(lead, writer.tenant.id.clone(), create).await;
        let added = shard.add(&writer.aggregation, ingest.clock.now_ms(), inputs, &mut counts);
        shard.keep();
        added.ok_or_else(|| ServiceError::unavailable("the aggregation rules are changing; retry later"))?;
        shards.push(inputs.shard);
        samples += inputs.times_ms.len() as u64;
    }
    let tenant = label(&writer.tenant.id);
    aggregator.metrics.samples.get_or_create(&tenant).inc_by(samples - counts.rejected);
    aggregator.metrics.late_samples.get_or_create(&tenant).inc_by(counts.late);
    aggregator.metrics.failed_writes.get_or_create(&tenant).inc_by(0);
    if counts.is_overloaded {
        return Err(ServiceError::unavailable(
            "node has no memory for new input series of aggregation rules; retry later",
        ));
    }
    let added = InputsAdded { node: cluster.id().to_string(), shards, rejected: counts.rejected };
    Ok(added.encode_to_vec().into())
}

/// Writes the outputs that are due. Never returns. A write outlasts its leadership, because no other node has its samples.
pub(crate) async fn write_outputs(ingest: &Ingest) {
    let (mut running, mut busy) = (tokio::task::JoinSet::new(), BTreeMap::new());
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        while running.try_join_next().is_some() {}
        busy.retain(|_, task: &mut tokio::task::AbortHandle| !task.is_finished());

        let mut budgets = ingest.aggregator.led.budgets.lock();
        let mut tenants: BTreeMap<TenantId, Vec<Leadership>> = BTreeMap::new();
        for (lead, tenant) in ingest.aggregator.led.shards.keys() {
            tenants.entry(tenant).or_default().push(lead);
        }
        for (tenant, _) in budgets.extract_if(|tenant, _| !tenants.contains_key(tenant)) {
            ingest.aggregator.metrics.input_series.remove(&label(&tenant));
        }
        for (tenant, leads) in tenants {
            let writing = write_of_tenant(ingest.clone(), tenant.clone(), leads);
            busy.entry(tenant).or_insert_with(|| running.spawn_on(writing, &ingest.workers));
        }
    }
}

async fn write_of_tenant(ingest: Ingest, tenant: TenantId, leads: Vec<Leadership>) {
    let Ok(writer) = TenantWriter::new(&ingest, &tenant) else { return };
    let shards = &ingest.aggregator.led.shards;
    let now_ms = ingest.clock.now_ms();
    let mut due = Vec::new();
    let mut series = 0;
    for lead in leads {
        let Some(mut shard) = shards.lock_loaded(lead, tenant.clone()).await else { continue };
        shard.windows.retain(|id, _| !writer.is_closed() && writer.aggregation.by_id.contains_key(id));
        if shard.windows.values().any(|window| window.is_due(now_ms)) {
            due.push(lead);
        }
        series += i64::try_from(shard.series).unwrap_or_default();
        if !shard.windows.is_empty() {
            shard.keep();
        }
    }
    ingest.aggregator.metrics.input_series.get_or_create(&label(&tenant)).set(series);

    // A former leader would write its totals between those of its successor.
    let confirming = due.iter().map(|lead| writer.serving.cluster.confirm_leadership(*lead));
    let confirmed = futures::future::join_all(confirming).await;
    let mut outputs = Vec::new();
    for (lead, confirmed) in due.into_iter().zip(confirmed) {
        if confirmed.is_ok()
            && let Some(mut shard) = shards.lock_loaded(lead, tenant.clone()).await
        {
            for window in shard.windows.values_mut().filter(|window| window.is_due(now_ms)) {
                window.close(&mut outputs);
            }
            shard.measure();
            shard.keep();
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
