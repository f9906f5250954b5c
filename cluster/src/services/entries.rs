//! The shard store: a key-value store in each shard's Raft group, which holds rules, alerts, silences and the
//! archive index.
//!
//! Only the leader of a group changes its entries, and only within one Raft term, a [`Leadership`]. So a
//! leader that was replaced without noticing cannot change anything. All other nodes call the leader
//! ([`Cluster::call_leader`]). This crate does not interpret their requests: it passes them to a
//! [`Service`](crate::Service).

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use saturn_model::{Limits, ShardId, TenantId};
use saturn_ring::{NodeId, ShardRecord};
use saturn_storage::KeyValue;
use tokio::sync::watch;

use super::families::EntryKind;
use super::quota::{OverQuota, TenantEntries};
use crate::handle::{Cluster, ClusterError};
use crate::metadata::raft::{Leadership, MetaCommand, StoreCommand, StoreEntry};

impl Cluster {
    /// This node's leadership of one shard, as far as it knows.
    pub fn leadership(&self, shard: ShardId) -> Option<Leadership> {
        self.leader_client().ok()?.groups.leadership(shard)
    }

    /// The leader of a shard's Raft group, as far as this node knows. Only the group's members know it.
    pub fn known_leader(&self, shard: ShardId) -> Option<NodeId> {
        let groups = self.leader_client().ok()?.groups;
        groups.name_of(groups.leader(shard.into()))
    }

    /// The shards whose Raft groups this node leads, as far as it knows.
    pub fn leaderships(&self) -> Vec<Leadership> {
        self.leader_client().map(|client| client.groups.leaderships()).unwrap_or_default()
    }

    /// Returns a receiver that is notified when the leaderships of this serving node may have changed.
    pub(super) fn leadership_changes(&self) -> watch::Receiver<()> {
        self.leader_client().expect("a serving node has Raft groups").groups.tracker().subscribe()
    }

    /// Begins a new [`Leadership`] of a shard after a restore has replaced its entries, so that all services load them again.
    pub fn entries_restored(&self, shard: ShardId) {
        if let Ok(leader_client) = self.leader_client() {
            leader_client.groups.tracker().record_restore(shard);
        }
    }

    /// Whether every acknowledged write has reached at least one of these nodes.
    pub fn meets_every_quorum(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let Ok(leader_client) = self.leader_client() else { return false };
        let placement = leader_client.placement.load();
        let others = |record: &ShardRecord| record.slots.iter().filter(|node| !nodes.contains(node)).count();
        placement.shards.iter().all(|record| others(record) < record.quorum())
    }

    /// Returns a read-only handle for a shard that has no quorum, if this node has a replica of it. Its
    /// entries may lack the last changes.
    pub(super) fn read_only_access(&self, shard: ShardId) -> Option<Leadership> {
        let leader_client = self.leader_client().ok()?;
        let is_replica = leader_client.placement.load().record(shard)?.slots.contains(&leader_client.me);
        // No leader has this term.
        (is_replica && self.0.ring.lacks_quorum(shard)).then_some(Leadership { shard, term: 0, restores: 0 })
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
            if self.leadership(leadership.shard).is_some_and(|current| current.term == leadership.term) {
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
        let families = self.0.node.services.families();
        let mut entries = Vec::new();
        for prefix in families.prefixes(tenant) {
            entries.extend(self.read_entries(shard, &prefix)?);
        }
        entries.retain(|(key, _)| families.tenant_of(key).as_ref() == Some(tenant));
        Ok(entries)
    }

    /// Calls `read` with the usage of a tenant in a shard that this node leads.
    fn with_usage<T>(
        &self,
        leadership: Leadership,
        tenant: &TenantId,
        read: impl FnOnce(&mut TenantEntries) -> T,
    ) -> Result<T, ClusterError> {
        let led_terms = || self.leaderships().iter().map(|led| (led.shard, led.term)).collect();
        let loaded = self.0.store_usage.of((leadership.shard, leadership.term), tenant, led_terms);
        let mut loaded = loaded.lock();
        let usage = match loaded.take() {
            Some(usage) => usage,
            None => {
                let mut usage = TenantEntries::new(self.0.node.services.families());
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
        let families = self.0.node.services.families();
        if fail::has_failpoints()
            && let Some(entry) =
                entries.iter().find(|entry| entry.value.is_some() && families.of(&entry.key).is_none())
        {
            let key = String::from_utf8_lossy(&entry.key);
            tracing::error!(%key, "no service has declared this key");
            return Err(ClusterError::Invalid(format!("no service has declared the key {key}")));
        }

        let configs = &self.leader_client()?.placement.load().tenants;
        entries.retain(|entry| {
            entry.value.is_none()
                || !families.tenant_of(&entry.key).is_some_and(|tenant| configs.is_deleting(&tenant))
        });
        let mut by_tenant: BTreeMap<TenantId, Vec<&StoreEntry>> = BTreeMap::new();
        for entry in entries.iter() {
            if let Some(tenant) = families.tenant_of(&entry.key) {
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
    /// If this node is no longer the leader, or if there is no majority.
    #[inline(never)]
    pub fn write_entries(
        &self,
        leadership: Leadership,
        mut entries: Vec<StoreEntry>,
    ) -> BoxFuture<'_, Result<(), ClusterError>> {
        Box::pin(async move {
            let leader_client = self.leader_client()?;
            self.account(leadership, &mut entries)?;
            let command = MetaCommand::Store(StoreCommand { term: leadership.term, entries });
            let proposed = leader_client.groups.propose(leadership.shard.into(), command).await;
            proposed.map(drop).map_err(|error| {
                self.0.store_usage.forget((leadership.shard, leadership.term));
                ClusterError::Unavailable(error.to_string())
            })
        })
    }

    /// Returns the other live voters of a shard's Raft group. Each of them could become its leader.
    pub fn followers(&self, shard: ShardId) -> Vec<NodeId> {
        let Ok(leader_client) = self.leader_client() else { return Vec::new() };
        let (view, placement) = (self.0.view.borrow(), leader_client.placement.load());
        let voters = placement.record(shard).map(ShardRecord::voters).unwrap_or_default();
        voters.into_iter().filter(|id| *id != leader_client.me && view.is_alive(id)).collect()
    }

    /// Starts an election for this node in a shard's Raft group.
    pub async fn campaign(&self, shard: ShardId) {
        if let Ok(leader_client) = self.leader_client() {
            leader_client.groups.elect(shard.into()).await;
        }
    }
}
