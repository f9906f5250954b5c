//! The shard store: a key-value store in each shard's Raft group, which holds rules, alerts, silences and the
//! archive index.
//!
//! Only the leader of a group changes its entries, and only within one Raft term, a [`Leadership`]. So a
//! leader that was replaced without noticing cannot change anything. All other nodes call the leader
//! ([`Cluster::call_leader`]). This crate does not interpret their requests: it passes them to a
//! [`Service`](crate::Service).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use saturn_model::{Limits, ShardId, TenantId};
use saturn_ring::{NodeId, ShardRecord};
use saturn_storage::KeyValue;

use super::quota::{self, EntryKind, OverQuota, TenantEntries};
use crate::handle::{Cluster, ClusterError};
use crate::membership::metadata_version::{INGEST_STATE_VERSION, SHARD_STORE_VERSION};
use crate::metadata::leader_client::LeaderClient;
use crate::metadata::raft::{MetaCommand, ProposeError, StoreCommand, StoreEntry};
use crate::services::registry::ServiceRequest;

/// Timeout of a service request.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(10);

/// The response of each member to a service request.
type MemberResponses = Vec<(NodeId, Result<Bytes, ClusterError>)>;

/// This node's leadership of a shard's Raft group in one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Leadership {
    /// The shard.
    pub shard: ShardId,
    term: u64,
}

impl Leadership {
    /// Returns the Raft term, which no other leader of the group has.
    pub fn term(self) -> u64 {
        self.term
    }
}

impl Cluster {
    /// This node's leadership of one shard, as far as it knows.
    pub fn leadership(&self, shard: ShardId) -> Option<Leadership> {
        Some(Leadership { shard, term: self.leader_client().ok()?.groups.led_term(shard)? })
    }

    /// The leader of a shard's Raft group, as far as this node knows. Only the group's members know it.
    pub fn known_leader(&self, shard: ShardId) -> Option<NodeId> {
        let groups = self.leader_client().ok()?.groups;
        groups.name_of(groups.status(shard.into())?.leader)
    }

    /// The shards whose Raft groups this node leads, as far as it knows.
    pub fn leaderships(&self) -> Vec<Leadership> {
        let Ok(leader_client) = self.leader_client() else { return Vec::new() };
        leader_client
            .groups
            .led_shards()
            .into_iter()
            .map(|(shard, term)| Leadership { shard, term })
            .collect()
    }

    /// Whether all members support partitioned agent inventories.
    pub fn has_inventory_partitions(&self) -> bool {
        self.0.peer_health.metadata_version().get() >= saturn_ring::LARGE_CLUSTER_VERSION
    }

    /// Whether all members send and handle the ingestion requests of metadata version 9.
    pub fn has_ingest_state(&self) -> bool {
        self.0.peer_health.metadata_version().get() >= INGEST_STATE_VERSION
    }

    /// Returns a read-only handle for a shard that has no quorum, if this node has a replica of it. Its
    /// entries may lack the last changes.
    pub(super) fn read_only_access(&self, shard: ShardId) -> Option<Leadership> {
        let leader_client = self.leader_client().ok()?;
        let is_replica = leader_client.placement.load().record(shard)?.slots.contains(&leader_client.me);
        // No leader has this term.
        (is_replica && self.0.ring.lacks_quorum(shard)).then_some(Leadership { shard, term: 0 })
    }

    /// Succeeds if this node still leads the group and has applied everything that was committed before the
    /// call.
    ///
    /// # Errors
    ///
    /// If it is not the leader, or no majority confirms it.
    #[inline(never)]
    pub fn confirm_leadership(&self, leadership: Leadership) -> BoxFuture<'_, Result<(), ClusterError>> {
        Box::pin(async move {
            let leader_client = self.leader_client()?;
            leader_client.groups.linearize(leadership.shard.into()).await?;
            if self.leadership(leadership.shard) == Some(leadership) {
                return Ok(());
            }
            Err(ClusterError::Unavailable(format!(
                "another node leads the Raft group of shard {} now",
                leadership.shard
            )))
        })
    }

    /// Returns the entries of a shard's store whose keys begin with `prefix`, as this node has applied them.
    ///
    /// # Errors
    ///
    /// If they cannot be read.
    pub fn read_entries(&self, shard: ShardId, prefix: &str) -> Result<Vec<KeyValue>, ClusterError> {
        let entries = self.leader_client()?.groups.store_entries(shard, prefix.as_bytes());
        entries.map_err(|error| ClusterError::Unavailable(error.to_string()))
    }

    /// Returns all entries of a tenant in a shard's store.
    pub(crate) fn tenant_entries(
        &self,
        shard: ShardId,
        tenant: &TenantId,
    ) -> Result<Vec<KeyValue>, ClusterError> {
        let mut entries = Vec::new();
        for prefix in quota::prefixes(tenant) {
            entries.extend(self.read_entries(shard, &prefix)?);
        }
        entries.retain(|(key, _)| quota::tenant_of(key).as_ref() == Some(tenant));
        Ok(entries)
    }

    /// Calls `read` with the usage of a tenant in a shard that this node leads.
    fn with_usage<T>(
        &self,
        leadership: Leadership,
        tenant: &TenantId,
        read: impl FnOnce(&mut TenantEntries) -> T,
    ) -> Result<T, ClusterError> {
        let groups = self.leader_client()?.groups;
        let loaded =
            self.0.store_usage.of((leadership.shard, leadership.term), tenant, || groups.led_shards());
        let mut loaded = loaded.lock();
        let usage = match loaded.take() {
            Some(usage) => usage,
            None => {
                let mut usage = TenantEntries::default();
                for (key, value) in self.tenant_entries(leadership.shard, tenant)? {
                    usage.apply(&StoreEntry { key, value: Some(value) });
                }
                usage
            }
        };
        Ok(read(loaded.insert(usage)))
    }

    /// Checks that a user's request may write these entries of a tenant.
    ///
    /// # Errors
    ///
    /// The outer error: if the stored entries cannot be read.
    pub fn check_quota(
        &self,
        leadership: Leadership,
        tenant: &TenantId,
        limits: &Limits,
        entries: &[StoreEntry],
    ) -> Result<Result<(), OverQuota>, ClusterError> {
        let checked = self.with_usage(leadership, tenant, |usage| usage.check(tenant, entries, limits))?;
        Ok(checked.inspect_err(|error| self.record_over_quota(error)))
    }

    /// Checks that a tenant is below its limit for a kind of entry, for requests whose entries are written
    /// later.
    ///
    /// # Errors
    ///
    /// The outer error: if the stored entries cannot be read.
    pub fn check_room(
        &self,
        leadership: Leadership,
        tenant: &TenantId,
        limits: &Limits,
        kind: EntryKind,
    ) -> Result<Result<(), OverQuota>, ClusterError> {
        let checked = self.with_usage(leadership, tenant, |usage| usage.check_room(tenant, kind, limits))?;
        Ok(checked.inspect_err(|error| self.record_over_quota(error)))
    }

    fn record_over_quota(&self, error: &OverQuota) {
        self.record_blocked(error.setting, &format!("changes of tenant {}", error.tenant));
    }

    /// Counts entries against their tenants' limits, and adds the deletions that make room for them. New
    /// entries of tenants that are being deleted are dropped.
    fn account(&self, leadership: Leadership, entries: &mut Vec<StoreEntry>) -> Result<(), ClusterError> {
        let configs = &self.leader_client()?.placement.load().tenants;
        entries.retain(|entry| {
            entry.value.is_none()
                || !quota::tenant_of(&entry.key).is_some_and(|tenant| configs.is_deleting(&tenant))
        });
        let mut by_tenant: BTreeMap<TenantId, Vec<&StoreEntry>> = BTreeMap::new();
        for entry in entries.iter() {
            if let Some(tenant) = quota::tenant_of(&entry.key) {
                by_tenant.entry(tenant).or_default().push(entry);
            }
        }
        let mut deletions = Vec::new();
        for (tenant, own) in by_tenant {
            let limits = configs.limits(&tenant);
            deletions.extend(
                self.with_usage(leadership, &tenant, |usage| usage.record(own.into_iter(), &limits))?,
            );
        }
        entries.append(&mut deletions);
        Ok(())
    }

    /// Writes entries atomically. If this fails, the write may still have taken effect, so read the entries
    /// again.
    ///
    /// # Errors
    ///
    /// If this node is no longer the leader, if there is no majority, or if some member runs a release
    /// without shard stores.
    #[inline(never)]
    pub fn write_entries(
        &self,
        leadership: Leadership,
        mut entries: Vec<StoreEntry>,
    ) -> BoxFuture<'_, Result<(), ClusterError>> {
        Box::pin(async move {
            let leader_client = self.leader_client()?;
            if leader_client.groups.control().metadata_version().get() < SHARD_STORE_VERSION {
                let text = "rules and alerts cannot be changed until all members run this version of saturn \
                 (err-saturn-upgrade-incomplete)";
                return Err(ClusterError::Unavailable(text.into()));
            }
            self.account(leadership, &mut entries)?;
            let command = MetaCommand::Store(StoreCommand { term: leadership.term, entries });
            let proposed = leader_client.groups.propose(leadership.shard.into(), command).await;
            proposed.map(drop).map_err(|error| {
                self.0.store_usage.forget((leadership.shard, leadership.term));
                ClusterError::Unavailable(error.to_string())
            })
        })
    }

    /// Sends a service request to the leader of a shard's Raft group. The request may arrive twice.
    ///
    /// # Errors
    ///
    /// If no leader responds.
    #[inline(never)]
    pub fn call_leader(&self, shard: ShardId, request: Bytes) -> BoxFuture<'_, Result<Bytes, ClusterError>> {
        Box::pin(async move {
            let leader_client = self.leader_client()?;
            let call =
                |node| self.call_node(&leader_client, node, Some(shard), request.clone(), SERVICE_TIMEOUT);
            leader_client.call_leader(shard.into(), call).await.map_err(ClusterError::from)
        })
    }

    /// Sends a service request to all live members concurrently.
    ///
    /// # Errors
    ///
    /// If this node has not joined a cluster yet.
    #[inline(never)]
    pub fn call_members(&self, request: Bytes) -> BoxFuture<'_, Result<MemberResponses, ClusterError>> {
        Box::pin(async move {
            let leader_client = &self.leader_client()?;
            let members: Vec<NodeId> = {
                let (view, placement) = (self.0.view.borrow(), leader_client.placement.load());
                let members = placement.members.iter().map(|member| &member.id);
                members.filter(|id| **id == leader_client.me || view.is_alive(id)).cloned().collect()
            };
            let responses = members.into_iter().map(|node| {
                let request = request.clone();
                async move {
                    let response =
                        self.call_node(leader_client, node.clone(), None, request, SERVICE_TIMEOUT).await;
                    (node, response.map_err(ClusterError::from))
                }
            });
            Ok(futures::future::join_all(responses).await)
        })
    }

    /// Sends a service request to one member.
    ///
    /// # Errors
    ///
    /// If it does not respond.
    pub async fn call_member(&self, node: NodeId, request: Bytes) -> Result<Bytes, ClusterError> {
        self.call_member_within(node, request, SERVICE_TIMEOUT).await
    }

    /// Like [`Self::call_member`], with another timeout.
    ///
    /// # Errors
    ///
    /// If the member does not respond.
    pub async fn call_member_within(
        &self,
        node: NodeId,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, ClusterError> {
        Ok(self.call_node(&self.leader_client()?, node, None, request, timeout).await?)
    }

    /// Returns the other live voters of a shard's Raft group. Each of them could become its leader.
    pub fn followers(&self, shard: ShardId) -> Vec<NodeId> {
        let Ok(leader_client) = self.leader_client() else { return Vec::new() };
        let (view, placement) = (self.0.view.borrow(), leader_client.placement.load());
        let voters = placement.record(shard).map(ShardRecord::voters).unwrap_or_default();
        voters.into_iter().filter(|id| *id != leader_client.me && view.is_alive(id)).collect()
    }

    /// Starts an election for this node in a shard's Raft group. The voters deny it while they hear from
    /// another leader.
    pub async fn campaign(&self, shard: ShardId) {
        if let Ok(leader_client) = self.leader_client() {
            leader_client.groups.elect(shard.into()).await;
        }
    }

    #[inline(never)]
    fn call_node<'a>(
        &'a self,
        leader_client: &'a LeaderClient,
        node: NodeId,
        shard: Option<ShardId>,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Bytes, ProposeError>> {
        Box::pin(async move {
            if node == leader_client.me {
                return self
                    .0
                    .node
                    .services
                    .dispatch(leader_client, ServiceRequest { shard, body: request })
                    .await;
            }
            leader_client.groups.control().call_service(&node, shard, request, timeout).await
        })
    }
}
