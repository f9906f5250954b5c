//! The leader of a tenant's agent inventory. It loads and stores the inventory's entries, and writes the
//! series that record when each agent was last seen.
//!
//! ```text
//! fleets/TENANT               the last version of a remote configuration; exists for every tenant with a fleet
//! fleet/TENANT/agents/NAME    an agent
//! fleet/TENANT/ended/NAME     an agent's former labels, until its series has a stale marker
//! fleet/TENANT/configs/NAME   a remote configuration and its rollout
//! fleet/TENANT/partitions/state   the partitions that were handed over, or when this one was opened
//! ```
//!
//! Each partition has these entries in its own shard.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use saturn_cluster::families::EntryKind;
use saturn_cluster::{Cluster, LeaderTask, Leadership, Locked, Serving, StoreEntry};
use saturn_formats::fleet::{Heartbeat, HeartbeatResponse};
use saturn_ingest::AppendError;
use saturn_model::{ShardId, TenantId, TimestampMs};
use saturn_promql::{SampleValue, VectorSample};

use super::{FLEETS, Fleet, LoadedFleet, PartitionShards};
use crate::fleet::inventory::{FleetRequest, FleetResponse, Inventory, InventoryError};
use crate::fleet::partitions::{PARTITIONS_MAX, PartitionRequest, Partitions};
use crate::fleet::series::AgentSeries;

const TICKS: LeaderTask = LeaderTask { name: "fleet", interval: Duration::from_secs(5), concurrency: 16 };
/// An inventory's series are written on one of this many ticks. Its shard chooses which, to spread the load.
const TICKS_PER_WRITE: u16 = 3;
/// The partitions of an inventory start their ticks this far apart, so that they do not occupy all cores at once.
const PARTITION_OFFSET: Duration = Duration::from_millis(1000 / PARTITIONS_MAX as u64);
const ENTRIES_PER_COMMIT: usize = 128;
const SAMPLES_PER_WRITE: usize = 2000;
/// The writes of a large inventory are spread over this time, so that heartbeats do not queue behind them.
const WRITES_SPREAD_OVER: Duration = Duration::from_secs(4);
const SERIES_PER_WRITE: usize = 1000;
/// A tick waits no longer for the SLOs, because it writes the series that show whether hosts are up.
const SLOS_WITHIN: Duration = Duration::from_secs(1);

fn stored_version(cluster: &Cluster, tenant: &TenantId, leadership: Leadership) -> Result<u64> {
    let key = format!("{FLEETS}{tenant}");
    let entries = cluster.read_entries(leadership.shard, &key)?;
    let entry = entries.iter().find(|(found, _)| found == key.as_bytes());
    Ok(entry.map_or(Ok(0), |(_, value)| serde_json::from_slice(value))?)
}

impl LoadedFleet {
    /// Stores the changed entries.
    pub(super) async fn save(&mut self, cluster: &Cluster, tenant: &TenantId) -> Result<()> {
        let entry =
            |key: String, value: Option<String>| StoreEntry { key: key.into(), value: value.map(Into::into) };
        for changes in self.inventory.take_changes().chunks(ENTRIES_PER_COMMIT) {
            let entries =
                changes.iter().map(|(key, value)| entry(format!("fleet/{tenant}/{key}"), value.clone()));
            let version = entry(format!("{FLEETS}{tenant}"), Some(self.inventory.last_version.to_string()));
            cluster.write_entries(self.leadership, entries.chain([version]).collect()).await?;
        }
        Ok(())
    }
}

impl Fleet {
    pub(super) async fn lock(
        &self,
        tenant: &TenantId,
        leadership: Leadership,
    ) -> Result<Locked<'_, TenantId, LoadedFleet>> {
        self.loaded.lock(leadership, tenant.clone(), self.load(tenant, leadership)).await
    }

    async fn load(&self, tenant: &TenantId, leadership: Leadership) -> Result<LoadedFleet> {
        let (cluster, prefix) = (self.node.state.cluster()?, format!("fleet/{tenant}/"));
        cluster.confirm_leadership(leadership).await?;
        let shards = PartitionShards::of(&*self.node.state.serving()?, tenant);
        let mut inventory = Inventory::default();
        inventory.partitions = Partitions::new(shards.partition(leadership.shard), shards.count());
        inventory.last_version = stored_version(&cluster, tenant, leadership)?;
        for (key, value) in cluster.read_entries(leadership.shard, &prefix)? {
            inventory.load(
                &String::from_utf8_lossy(&key[prefix.len()..]),
                &value,
                self.node.clock.now_ms(),
            )?;
        }
        inventory.remove_moved_agents();
        let series = AgentSeries::written_before(&inventory.snapshot(), &inventory.ended());
        Ok(LoadedFleet {
            leadership,
            inventory,
            series: Arc::new(series.into()),
            has_written: false,
            phase: leadership.shard.0,
            bridged: None,
            slo_inputs: None,
        })
    }

    /// Handles a request. Changes from heartbeats are stored on the next tick, unless the fleet is new.
    pub(super) async fn handle_as_leader(
        &self,
        tenant: &TenantId,
        leadership: Leadership,
        request: FleetRequest,
    ) -> Result<Result<FleetResponse, InventoryError>> {
        let serving = self.node.state.serving()?;
        let can_wait = matches!(&request, FleetRequest::Heartbeat(heartbeat) if !heartbeat.retires);
        let mut fleet = self.lock(tenant, leadership).await?;
        let is_handover = matches!(request, FleetRequest::Partition(PartitionRequest::Open { .. }));
        let response = self.apply(&serving, tenant, &mut fleet, request)?;
        if is_handover {
            // The primary has written the series of these agents, so they need stale markers when they end.
            fleet.series.lock().samples(&fleet.inventory.snapshot());
        }
        if !can_wait || !fleet.has_written {
            fleet.save(&serving.cluster, tenant).await?;
        }
        fleet.keep();
        Ok(response)
    }

    /// Handles a heartbeat, unless that requires waiting or another node leads the shard.
    pub(super) fn try_heartbeat(
        &self,
        tenant: &TenantId,
        shard: ShardId,
        heartbeat: Heartbeat,
    ) -> Option<Result<FleetResponse, InventoryError>> {
        let serving = self.node.state.serving().ok()?;
        let leadership = serving.cluster.leadership(shard).filter(|_| !heartbeat.retires)?;
        self.loaded.try_update(leadership, tenant.clone(), |fleet| {
            let request = fleet.has_written.then(|| FleetRequest::Heartbeat(heartbeat.into()))?;
            self.apply(&serving, tenant, fleet, request).ok()
        })?
    }

    /// Applies a request to the inventory in memory, within the tenant's limits.
    fn apply(
        &self,
        serving: &Serving,
        tenant: &TenantId,
        fleet: &mut LoadedFleet,
        request: FleetRequest,
    ) -> Result<Result<FleetResponse, InventoryError>> {
        let limits = &serving.coordinator.tenant(tenant).limits;
        let room = match fleet.inventory.grows_by(&request) {
            true => serving.cluster.check_room(fleet.leadership, tenant, limits, EntryKind::Agents)?,
            false => Ok(()),
        };
        if let Err(error) = room {
            return Ok(Err(InventoryError::OverLimit(error.to_string())));
        }

        let name = request.agent().unwrap_or_default().to_owned();
        let mut response = fleet.inventory.handle(request, limits.hosts_max, self.node.clock.now_ms());
        if let Ok(FleetResponse::Heartbeat(HeartbeatResponse { host_tags, sampling, .. })) = &mut response {
            let policy =
                self.ingest.sampling_policy(tenant, |selector| fleet.inventory.is_selected(&name, selector));
            *sampling = policy.zip(fleet.slo_inputs.as_deref()).map(|(mut policy, slo_inputs)| {
                policy.except_metrics.extend_from_slice(slo_inputs);
                policy
            });
            *host_tags = host_tags.take().and_then(|tags| self.chosen_tags(tenant, tags));
        }
        Ok(response)
    }

    /// The tags that the tenant's ingest setting `host_tags` names.
    fn chosen_tags(
        &self,
        tenant: &TenantId,
        mut tags: BTreeMap<String, String>,
    ) -> Option<BTreeMap<String, String>> {
        if !tags.is_empty() {
            let names = self.ingest.host_tags(tenant)?;
            tags.retain(|name, _| names.contains(name));
        }
        Some(tags)
    }

    async fn tick(&self, serving: &Serving, tenant: &TenantId, leadership: Leadership) -> Result<()> {
        let cluster = &serving.cluster;
        cluster.confirm_leadership(leadership).await?;
        let mut fleet = self.lock(tenant, leadership).await?;
        // The agents of a suspended tenant cannot send heartbeats.
        if serving.coordinator.tenant(tenant).is_suspended {
            return Ok(());
        }
        if serving.coordinator.tenant(tenant).standby_error().is_some() {
            fleet.inventory.stand_by(self.node.clock.now_ms());
            fleet.save(cluster, tenant).await?;
            let is_primary = fleet.inventory.partitions.is_primary();
            fleet.keep();
            return if is_primary { self.coordinate(serving, tenant, leadership).await } else { Ok(()) };
        }

        let (timestamp, mut agents) = (TimestampMs(self.node.clock.now_ms()), None);
        let outage =
            self.outages.recent(tenant, leadership.shard).filter(|outage| fleet.bridged != Some(*outage));
        let missed =
            outage.map(|outage| fleet.inventory.bridge(outage.start.0..outage.end.0)).unwrap_or_default();
        fleet.inventory.expire(timestamp.0);
        fleet.save(cluster, tenant).await?;
        fleet.phase = (fleet.phase + 1) % TICKS_PER_WRITE;
        if !fleet.has_written || fleet.phase == 0 {
            fleet.has_written = true;
            agents = Some(fleet.inventory.snapshot());
        }
        let ended = agents.as_ref().map(|_| fleet.inventory.ended());
        let (series, is_primary) = (Arc::clone(&fleet.series), fleet.inventory.partitions.is_primary());
        fleet.keep();
        let written = Arc::clone(&series);
        // Building the labels takes long, and heartbeats must not wait for it.
        let samples = move || agents.map(|agents| series.lock().samples(&agents)).unwrap_or_default();
        let sample = |(labels, value)| VectorSample { labels, timestamp, value: SampleValue::Float(value) };
        let samples: Vec<_> = tokio::task::spawn_blocking(samples).await?.into_iter().map(sample).collect();
        let mut outcome = Ok(());
        let (mut due, writes) = (tokio::time::Instant::now(), samples.chunks(SAMPLES_PER_WRITE));
        let pause = WRITES_SPREAD_OVER.div_f64(writes.len().max(1) as f64);
        for samples in writes {
            tokio::time::sleep_until(due).await;
            due += pause;
            outcome = outcome.and(self.appender.append(tenant, samples).await);
        }
        for series in missed.chunks(SERIES_PER_WRITE) {
            outcome = outcome.and(self.appender.append_series(tenant, series).await);
        }
        if !outcome.as_ref().is_err_and(AppendError::is_retryable)
            && let Some(mut fleet) = self.loaded.lock_loaded(leadership, tenant.clone()).await
        {
            fleet.bridged = outage.or(fleet.bridged);
            // An inventory that was loaded again meanwhile has not written these markers.
            if let Some(ended) = ended.filter(|_| Arc::ptr_eq(&fleet.series, &written)) {
                fleet.series.lock().confirm_written();
                fleet.inventory.confirm_ended(&ended);
            }
            fleet.keep();
        }
        self.refresh_slo_inputs(tenant, leadership).await;
        if is_primary {
            self.coordinate(serving, tenant, leadership).await?;
        }
        // Samples over a limit of the tenant are counted as rejected. The task has not failed.
        outcome.or_else(|error| if error.is_retryable() { Err(error.into()) } else { Ok(()) })
    }

    /// SLOs count samples, so adaptive sampling must leave their input complete. The last list stays after a failure.
    async fn refresh_slo_inputs(&self, tenant: &TenantId, leadership: Leadership) {
        let mut inputs = None;
        if self.ingest.sampling_policy(tenant, |_| false).is_some() {
            let reading = tokio::time::timeout(SLOS_WITHIN, self.alerting.slo_input_metrics(tenant));
            let Ok(Ok(read)) = reading.await else { return };
            inputs = Some(read);
        }
        if let Some(mut fleet) = self.loaded.lock_loaded(leadership, tenant.clone()).await {
            fleet.slo_inputs = inputs;
            fleet.keep();
        }
    }

    /// Maintains the fleets of the shards that this node leads, including those whose agents are all silent.
    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let tick = |serving: Arc<Serving>, (leadership, tenant): (Leadership, TenantId)| {
            let partition = PartitionShards::of(&serving, &tenant).partition(leadership.shard);
            let offset = tokio::time::sleep(PARTITION_OFFSET * u32::from(partition));
            let fleet = Arc::clone(&self);
            async move {
                offset.await;
                fleet.tick(&serving, &tenant, leadership).await.with_context(|| format!("tenant {tenant}"))
            }
        };
        self.node.while_leading(TICKS, |serving, all| self.stored_fleets(&serving.cluster, all), tick).await;
    }

    /// Lists the fleets in these shards, and frees the memory of all others.
    fn stored_fleets(&self, cluster: &Cluster, leaderships: &[Leadership]) -> Vec<(Leadership, TenantId)> {
        let mut fleets = HashSet::new();
        for leadership in leaderships {
            for (key, _) in cluster.read_entries(leadership.shard, FLEETS).unwrap_or_default() {
                let tenant = TenantId::new(&String::from_utf8_lossy(&key[FLEETS.len()..]));
                fleets.extend(tenant.map(|tenant| (*leadership, tenant)));
            }
        }

        self.batches.remove_idle();
        self.loaded.invalidate(|leadership, tenant| !fleets.contains(&(leadership, tenant.clone())));
        Vec::from_iter(fleets)
    }
}
