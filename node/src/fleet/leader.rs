//! The leader of a tenant's agent inventory. It loads and stores the inventory's entries, and writes the
//! series that record when each agent was last seen.
//!
//! ```text
//! fleets/TENANT               the last version of a remote configuration; the row also says that there is a fleet
//! fleet/TENANT/agents/NAME    an agent
//! fleet/TENANT/configs/NAME   a remote configuration and its rollout
//! ```

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use saturn_cluster::{Leadership, StoreEntry};
use saturn_model::{Fingerprint, TenantId, TimestampMs};
use saturn_promql::{SampleValue, VectorSample};
use serde_json::{Value, json};
use saturn_ingest::{LeaderRequest, LoadedFleet, IngestError, TenantWriter, Ingest, appender as internal};

use super::inventory::{FleetRequest, Inventory, InventoryError};



const FLEETS: &str = "fleets/";
const TICK_INTERVAL: Duration = Duration::from_secs(5);
/// Series are written on every third tick.
const WRITE_AFTER: Duration = Duration::from_secs(14);
const ENTRIES_PER_COMMIT: usize = 128;
const SAMPLES_PER_WRITE: usize = 10_000;
const FLEET_CONCURRENCY: usize = 16;

/// Sends a request to the leader of the tenant's inventory.
pub(crate) async fn ask(
    store: &TenantWriter,
    request: &FleetRequest,
) -> Result<Result<Value, InventoryError>, IngestError> {
    let response: String = saturn_ingest::call_leader(
        store,
        Fingerprint::of(&store.tenant.id, FLEETS),
        &LeaderRequest::Fleet(json!(request).to_string()),
    )
    .await?;
    serde_json::from_str(&response).map_err(IngestError::unavailable)
}

fn place_of(store: &TenantWriter) -> Arc<tokio::sync::Mutex<Option<LoadedFleet>>> {
    Arc::clone(store.ingest.leaders.fleets.lock().entry(store.tenant.id.clone()).or_default())
}

fn stored_version(store: &TenantWriter, lead: Leadership) -> Result<u64, IngestError> {
    let key = format!("{FLEETS}{}", store.tenant.id);
    let entries = store.serving.cluster.read_entries(lead.shard, &key).map_err(IngestError::unavailable)?;
    entries
        .iter()
        .find(|(found, _)| found == key.as_bytes())
        .map_or(Ok(0), |(_, entry)| serde_json::from_slice(entry))
        .map_err(IngestError::unavailable)
}

/// Takes the fleet out of the cache, or loads it. After an error the caller does not put it back, so that it
/// is loaded again.
async fn take(
    cached: &mut Option<LoadedFleet>,
    store: &TenantWriter,
    lead: Leadership,
) -> Result<LoadedFleet, IngestError> {
    if let Some(fleet) = cached.take().filter(|fleet| fleet.lead == lead) {
        return Ok(fleet);
    }
    let (cluster, prefix, mut inventory) =
        (&store.serving.cluster, format!("fleet/{}/", store.tenant.id), Inventory::default());
    cluster.confirm_leadership(lead).await.map_err(IngestError::unavailable)?;
    inventory.last_version = stored_version(store, lead)?;
    for (key, entry) in cluster.read_entries(lead.shard, &prefix).map_err(IngestError::unavailable)? {
        inventory
            .load(&String::from_utf8_lossy(&key[prefix.len()..]), &entry, store.ingest.clock.now_ms())
            .map_err(IngestError::unavailable)?;
    }
    // The previous leader wrote these series, so they need stale markers when they end.
    inventory.samples();
    Ok(LoadedFleet { lead, inventory, written_at: None })
}

async fn save(
    LoadedFleet { lead, inventory, .. }: &mut LoadedFleet,
    store: &TenantWriter,
) -> Result<(), IngestError> {
    let (tenant, entry) = (&store.tenant.id, |key: String, value: Option<String>| StoreEntry {
        key: key.into(),
        value: value.map(Into::into),
    });
    for changes in inventory.take_changes().chunks(ENTRIES_PER_COMMIT) {
        let entries =
            changes.iter().map(|(key, value)| entry(format!("fleet/{tenant}/{key}"), value.clone()));
        let entries =
            entries.chain([entry(format!("{FLEETS}{tenant}"), Some(inventory.last_version.to_string()))]);
        store
            .serving
            .cluster
            .write_entries(*lead, entries.collect())
            .await
            .map_err(IngestError::unavailable)?;
    }
    Ok(())
}

/// Handles a request as the leader. Changes from heartbeats are stored on the next tick, unless the fleet is
/// new.
pub(super) async fn answer(
    store: &TenantWriter,
    lead: Leadership,
    request: &str,
) -> Result<String, IngestError> {
    let request: FleetRequest = serde_json::from_str(request).map_err(IngestError::unavailable)?;
    let can_wait = matches!(&request, FleetRequest::Heartbeat(heartbeat) if !heartbeat.retires);
    let mut cached = place_of(store).lock_owned().await;
    let mut fleet = take(&mut cached, store, lead).await?;
    let response =
        fleet.inventory.handle(request, store.tenant.limits.hosts_max, store.ingest.clock.now_ms());
    if !can_wait || fleet.written_at.is_none() {
        save(&mut fleet, store).await?;
    }
    *cached = Some(fleet);
    Ok(json!(response).to_string())
}

async fn tick(ingest: &Ingest, tenant: &TenantId, lead: Leadership) -> Result<(), IngestError> {
    let store = TenantWriter::new(ingest, tenant)?;
    let mut cached = place_of(&store).lock_owned().await;
    let mut fleet = take(&mut cached, &store, lead).await?;
    store.serving.cluster.confirm_leadership(lead).await.map_err(IngestError::unavailable)?;
    // The agents of a suspended tenant cannot send heartbeats. A different version means that the entries
    // were restored from the archive.
    if store.tenant.is_suspended || stored_version(&store, lead)? != fleet.inventory.last_version {
        return Ok(());
    }
    let (timestamp, mut samples) = (TimestampMs(ingest.clock.now_ms()), Vec::new());
    fleet.inventory.advance(timestamp.0);
    save(&mut fleet, &store).await?;
    if fleet.written_at.is_none_or(|at| at.elapsed() > WRITE_AFTER) {
        fleet.written_at = Some(Instant::now());
        samples.extend(fleet.inventory.samples().into_iter().map(|(labels, value)| VectorSample {
            labels,
            timestamp,
            value: SampleValue::Float(value),
        }));
    }
    *cached = Some(fleet);
    drop(cached);
    let mut outcome = Ok(());
    for samples in samples.chunks(SAMPLES_PER_WRITE) {
        outcome = outcome.and(internal::write(ingest, &store.serving, tenant, samples).await);
    }
    outcome.map_err(IngestError::unavailable)
}

/// Maintains the fleets of the shards that this node leads, including those whose agents are all silent.
/// Never returns.
pub(crate) async fn keep(ingest: &Ingest) {
    loop {
        tokio::time::sleep(TICK_INTERVAL).await;
        let Ok(serving) = ingest.state.serving() else { continue };
        let mut owned = std::collections::HashMap::new();
        for lead in serving.cluster.leaderships() {
            let entries = serving.cluster.read_entries(lead.shard, FLEETS).unwrap_or_default();
            owned.extend(entries.iter().filter_map(|(key, _)| {
                Some((TenantId::new(str::from_utf8(&key[FLEETS.len()..]).ok()?).ok()?, lead))
            }));
        }
        ingest
            .leaders
            .fleets
            .lock()
            .retain(|tenant, cached| owned.contains_key(tenant) || Arc::strong_count(cached) > 1);
        let one = |(tenant, lead)| async move {
            if let Err(error) = tick(ingest, &tenant, lead).await {
                tracing::info!(%tenant, error = error.message, "cannot record which agents are there; trying again");
            }
        };
        futures::stream::iter(owned).for_each_concurrent(FLEET_CONCURRENCY, one).await;
    }
}
