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
use saturn_cluster::{Lead, Row};
use saturn_model::{Fingerprint, TenantId, TimestampMs};
use saturn_promql::{SampleValue, VectorSample};
use serde_json::{Value, json};

use super::Question;
use super::inventory::{Inventory, Refusal, Request};
use super::known::Fleet;
use crate::ingest::store::{Refused, Store};
use crate::ingest::{Ingest, own};

const FLEETS: &str = "fleets/";
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// Series are written on every third tick.
const WRITE_AFTER: Duration = Duration::from_secs(14);
const ROWS_AT_ONCE: usize = 128;
const SAMPLES_AT_ONCE: usize = 10_000;
const FLEETS_AT_ONCE: usize = 16;

/// Sends a request to the leader of the tenant's inventory.
pub(in crate::ingest) async fn ask(
    store: &Store,
    request: &Request,
) -> Result<Result<Value, Refusal>, Refused> {
    let answer: String = super::ask(
        store,
        Fingerprint::of(&store.tenant.id, FLEETS),
        &Question::Fleet(json!(request).to_string()),
    )
    .await?;
    serde_json::from_str(&answer).map_err(Refused::unavailable)
}

fn place_of(store: &Store) -> Arc<tokio::sync::Mutex<Option<Fleet>>> {
    Arc::clone(store.ingest.owners.fleets.lock().entry(store.tenant.id.clone()).or_default())
}

fn stored_version(store: &Store, lead: Lead) -> Result<u64, Refused> {
    let key = format!("{FLEETS}{}", store.tenant.id);
    let rows = store.serving.cluster.rows(lead.shard, &key).map_err(Refused::unavailable)?;
    rows.iter()
        .find(|(found, _)| found == key.as_bytes())
        .map_or(Ok(0), |(_, row)| serde_json::from_slice(row))
        .map_err(Refused::unavailable)
}

/// Takes the fleet out of the cache, or loads it. After an error the caller does not put it back, so that it
/// is loaded again.
async fn take(place: &mut Option<Fleet>, store: &Store, lead: Lead) -> Result<Fleet, Refused> {
    if let Some(fleet) = place.take().filter(|fleet| fleet.lead == lead) {
        return Ok(fleet);
    }
    let (cluster, prefix, mut inventory) =
        (&store.serving.cluster, format!("fleet/{}/", store.tenant.id), Inventory::default());
    cluster.confirm(lead).await.map_err(Refused::unavailable)?;
    inventory.last_version = stored_version(store, lead)?;
    for (key, row) in cluster.rows(lead.shard, &prefix).map_err(Refused::unavailable)? {
        inventory
            .load(&String::from_utf8_lossy(&key[prefix.len()..]), &row, store.ingest.clock.now_ms())
            .map_err(Refused::unavailable)?;
    }
    // The previous leader wrote these series, so they need stale markers when they end.
    inventory.samples();
    Ok(Fleet { lead, inventory, written_at: None })
}

async fn save(Fleet { lead, inventory, .. }: &mut Fleet, store: &Store) -> Result<(), Refused> {
    let (tenant, row) = (&store.tenant.id, |key: String, value: Option<String>| Row {
        key: key.into(),
        value: value.map(Into::into),
    });
    for changes in inventory.take_changes().chunks(ROWS_AT_ONCE) {
        let rows = changes.iter().map(|(key, value)| row(format!("fleet/{tenant}/{key}"), value.clone()));
        let rows = rows.chain([row(format!("{FLEETS}{tenant}"), Some(inventory.last_version.to_string()))]);
        store.serving.cluster.write_rows(*lead, rows.collect()).await.map_err(Refused::unavailable)?;
    }
    Ok(())
}

/// Handles a request as the leader. Changes from heartbeats are stored on the next tick, unless the fleet is
/// new.
pub(super) async fn answer(store: &Store, lead: Lead, request: &str) -> Result<String, Refused> {
    let request: Request = serde_json::from_str(request).map_err(Refused::unavailable)?;
    let can_wait = matches!(&request, Request::Hear(heartbeat) if !heartbeat.retires);
    let mut place = place_of(store).lock_owned().await;
    let mut fleet = take(&mut place, store, lead).await?;
    let answer = fleet.inventory.answer(request, store.tenant.limits.hosts_max, store.ingest.clock.now_ms());
    if !can_wait || fleet.written_at.is_none() {
        save(&mut fleet, store).await?;
    }
    *place = Some(fleet);
    Ok(json!(answer).to_string())
}

async fn look(ingest: &Ingest, tenant: &TenantId, lead: Lead) -> Result<(), Refused> {
    let store = Store::new(ingest, tenant)?;
    let mut place = place_of(&store).lock_owned().await;
    let mut fleet = take(&mut place, &store, lead).await?;
    store.serving.cluster.confirm(lead).await.map_err(Refused::unavailable)?;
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
    *place = Some(fleet);
    drop(place);
    let mut outcome = Ok(());
    for samples in samples.chunks(SAMPLES_AT_ONCE) {
        outcome = outcome.and(own::write(ingest, &store.serving, tenant, samples).await);
    }
    outcome.map_err(Refused::unavailable)
}

/// Maintains the fleets of the shards that this node leads, including those whose agents are all silent.
/// Never returns.
pub(in crate::ingest) async fn keep(ingest: &Ingest) {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let Ok(serving) = ingest.now.serving() else { continue };
        let mut owned = std::collections::HashMap::new();
        for lead in serving.cluster.leads() {
            let rows = serving.cluster.rows(lead.shard, FLEETS).unwrap_or_default();
            owned.extend(rows.iter().filter_map(|(key, _)| {
                Some((TenantId::new(str::from_utf8(&key[FLEETS.len()..]).ok()?).ok()?, lead))
            }));
        }
        ingest
            .owners
            .fleets
            .lock()
            .retain(|tenant, place| owned.contains_key(tenant) || Arc::strong_count(place) > 1);
        let one = |(tenant, lead)| async move {
            if let Err(refused) = look(ingest, &tenant, lead).await {
                tracing::info!(%tenant, error = refused.text, "cannot record which agents are there; trying again");
            }
        };
        futures::stream::iter(owned).for_each_concurrent(FLEETS_AT_ONCE, one).await;
    }
}
