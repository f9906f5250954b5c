//! The work of an inventory's primary partition: it hands over partitions, runs the rollouts, and answers the
//! requests that concern all agents.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use futures::future::{join_all, try_join_all};
use saturn_cluster::{Leadership, Serving};
use saturn_formats::fleet::FleetReport;
use saturn_model::TenantId;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::{Fleet, PartitionShards};
use crate::fleet::inventory::{FleetRequest, FleetResponse, Inventory, InventoryError};
use crate::fleet::listing::position;
use crate::fleet::partitions::PartitionStatus;

/// How long another partition may take to respond.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(5);

/// Adds the listing of another partition.
fn merge(all: &mut FleetReport, other: FleetReport, limit: usize) {
    all.total += other.total;
    all.silent += other.silent;
    all.agents.extend(other.agents);
    all.agents.sort_by(|a, b| position(a).cmp(&position(b)));
    all.agents.truncate(limit);
    for counted in other.configs {
        if let Some(config) = all.configs.iter_mut().find(|config| config.id == counted.id) {
            config.agents += counted.agents;
            config.running += counted.running;
            config.failed += counted.failed;
        }
    }
}

impl Fleet {
    /// Calls another partition. Returns `None` if it is not open.
    async fn ask<T: DeserializeOwned>(
        &self,
        tenant: &TenantId,
        partition: u16,
        request: &FleetRequest,
    ) -> Result<Option<T>> {
        let call = tokio::time::timeout(PARTITION_TIMEOUT, self.call_partition(tenant, partition, request));
        let response = call.await.map_err(|_| anyhow!("no response")).and_then(|response| match response? {
            Ok(response) => Ok(Some(response)),
            Err(InventoryError::Moved) => Ok(None),
            Err(InventoryError::NotFound(text) | InventoryError::OverLimit(text)) => Err(anyhow!(text)),
        });
        response
            .map_err(|error| anyhow!("partition {partition} of the agent inventory is unavailable: {error}"))
    }

    /// Runs `change` on the inventory, and stores the result.
    async fn with_inventory<T>(
        &self,
        tenant: &TenantId,
        leadership: Leadership,
        change: impl FnOnce(&mut Inventory) -> T,
    ) -> Result<T> {
        let mut fleet = self.lock(tenant, leadership).await?;
        let result = change(&mut fleet.inventory);
        fleet.save(&self.node.state.serving()?.cluster, tenant).await?;
        fleet.keep();
        Ok(result)
    }

    /// Handles a request. The primary passes it on to the other partitions if it concerns them.
    pub(super) async fn handle_with_partitions(
        &self,
        tenant: &TenantId,
        leadership: Leadership,
        request: FleetRequest,
    ) -> Result<Result<FleetResponse, InventoryError>> {
        let handed_over = |inventory: &mut Inventory| Vec::from_iter(inventory.partitions.handed_over());
        match &request {
            FleetRequest::List(listing) => {
                // Both are read at once, so that a handover neither hides nor repeats agents.
                let own = FleetRequest::List(listing.clone());
                let list = |inventory: &mut Inventory| (inventory.handle(own, 0, 0), handed_over(inventory));
                let (mut response, others) = self.with_inventory(tenant, leadership, list).await?;
                let others =
                    try_join_all(others.into_iter().map(|partition| self.ask(tenant, partition, &request)))
                        .await?;
                if let Ok(FleetResponse::List(all)) = &mut response {
                    others.into_iter().flatten().for_each(|other| merge(all, other, listing.limit));
                }
                Ok(response)
            }
            FleetRequest::Export => {
                let export = |inventory: &mut Inventory| {
                    (inventory.handle(FleetRequest::Export, 0, 0), handed_over(inventory))
                };
                let (mut response, others) = self.with_inventory(tenant, leadership, export).await?;

                let ask = |partition| self.ask::<BTreeMap<String, String>>(tenant, partition, &request);
                let others = try_join_all(others.into_iter().map(ask)).await?;
                if let Ok(FleetResponse::Documents(all)) = &mut response {
                    all.extend(others.into_iter().flatten().flatten());
                }
                Ok(response)
            }
            FleetRequest::Clear => {
                let _coordinating = self.coordinating.lock_or_create(leadership, tenant.clone(), || ()).await;
                let others = self.with_inventory(tenant, leadership, handed_over).await?.into_iter();
                try_join_all(others.map(|partition| self.ask::<IgnoredAny>(tenant, partition, &request)))
                    .await?;
                self.handle_as_leader(tenant, leadership, request).await
            }
            FleetRequest::SetConfig(..) | FleetRequest::DeleteConfig(_) | FleetRequest::CopyConfig(..) => {
                let response = self.handle_as_leader(tenant, leadership, request).await?;
                self.send_configs(tenant, leadership, |_, _| true).await?;
                Ok(response)
            }
            _ => self.handle_as_leader(tenant, leadership, request).await,
        }
    }

    /// Sends the configurations to the partitions that `needs` accepts, given the hash of the configurations.
    async fn send_configs(
        &self,
        tenant: &TenantId,
        leadership: Leadership,
        needs: impl Fn(u16, u64) -> bool,
    ) -> Result<()> {
        let prepare = |inventory: &mut Inventory| {
            let hash = std::cell::LazyCell::new(|| inventory.configs_hash());
            let others: Vec<u16> =
                inventory.partitions.handed_over().filter(|other| needs(*other, *hash)).collect();
            (!others.is_empty()).then(|| (others, inventory.configs_request(self.node.clock.now_ms())))
        };
        if let Some((others, request)) = self.with_inventory(tenant, leadership, prepare).await? {
            // A partition that fails now reports its outdated copy in a later tick.
            join_all(others.into_iter().map(|partition| self.ask::<IgnoredAny>(tenant, partition, &request)))
                .await;
        }
        Ok(())
    }

    /// The primary's part of a tick.
    pub(super) async fn coordinate(
        &self,
        serving: &Serving,
        tenant: &TenantId,
        leadership: Leadership,
    ) -> Result<()> {
        let _coordinating = self.coordinating.lock_or_create(leadership, tenant.clone(), || ()).await;
        let requests =
            self.with_inventory(tenant, leadership, |inventory| inventory.status_requests()).await?;
        let calls = requests.iter().map(|(partition, request)| self.ask(tenant, *partition, request));
        let responses: Vec<Result<Option<PartitionStatus>>> = join_all(calls).await;
        let mut statuses = BTreeMap::new();
        let advance = |inventory: &mut Inventory| {
            for ((partition, _), response) in requests.iter().zip(responses) {
                match response {
                    Ok(Some(status)) => {
                        inventory.record_status(*partition, &status);
                        statuses.insert(*partition, status);
                    }
                    // Its shard was lost, or clearing the inventory was interrupted.
                    Ok(None) => inventory.set_handed_over(*partition, false),
                    Err(error) => {
                        tracing::info!(%tenant, %error, "cannot count the agents of a partition; retrying")
                    }
                }
            }
            if serving.coordinator.tenant(tenant).standby_error().is_none() {
                inventory.advance_rollouts(&statuses, self.node.clock.now_ms());
            }
            inventory.due_handovers()
        };
        let due = self.with_inventory(tenant, leadership, advance).await?;
        let is_outdated =
            |partition, hash| statuses.get(&partition).is_some_and(|status| status.configs_hash != hash);
        self.send_configs(tenant, leadership, is_outdated).await?;
        for partition in due {
            if !serving
                .cluster
                .unavailable_shards()
                .contains(&PartitionShards::of(serving, tenant).shard(partition))
            {
                self.hand_over(serving, tenant, leadership, partition).await?;
            }
        }
        Ok(())
    }

    /// Moves a partition's agents to its own leader. Requests wait meanwhile, so that no change is lost.
    async fn hand_over(
        &self,
        serving: &Serving,
        tenant: &TenantId,
        leadership: Leadership,
        partition: u16,
    ) -> Result<()> {
        let mut fleet = self.lock(tenant, leadership).await?;
        serving.cluster.confirm_leadership(leadership).await?;
        let open = fleet.inventory.open_request(partition, self.node.clock.now_ms());
        let opened = self.ask::<IgnoredAny>(tenant, partition, &open).await;
        let opened = opened.and_then(|opened| opened.context("a partition has received a later handover"));
        if opened.is_ok() {
            fleet.inventory.set_handed_over(partition, true);
            fleet.save(&serving.cluster, tenant).await?;
            tracing::info!(%tenant, partition, "handed over a partition of the agent inventory");
            fleet.inventory.remove_moved_agents();
            fleet.series.lock().forget(|name| fleet.inventory.partitions.is_moved(name));
            fleet.save(&serving.cluster, tenant).await?;
        }
        fleet.keep();
        opened.map(drop)
    }
}
