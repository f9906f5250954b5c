//! Runs the rule groups and tenant stores of the shards whose Raft groups this node leads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{join_all, join4};
use parking_lot::Mutex;
use saturn_cluster::store::{ShardStore, parts, put, read, remove};
use saturn_cluster::tasks::TaskGuard;
use saturn_cluster::{Cluster, Leadership, StoreEntry, documents};
use saturn_model::work::{self, OverWork};
use saturn_model::{ShardId, TenantId, TimestampMs};
use saturn_ruler::rules::{GroupState, RemovedRules, RuleGroup, parse_group};
use serde::de::DeserializeOwned;

use super::cleanup::{self, Cleanup};
use super::evaluator::Evaluator;
use super::rpc::GroupReport;
use super::stored::{GroupName, REMOVED_PREFIX, StoredGroup, expired_events, state_key};
use super::tenant_store::TenantStore;
use crate::error::AlertingError;
use crate::evaluator::context::EvaluationContext;
use crate::evaluator::derived::BACKLOG_KEY;
use crate::evaluator::quarantine::QUARANTINE_KEY;
use crate::evaluator::slo_history::HISTORY_KEY;
use crate::evaluator::{BusyTime, InitialState};
use crate::source_tenants::SourceTenants;
use crate::tenant_store::context::NotificationContext;

/// How long a change of a group waits for its evaluation in progress, before it cancels that.
const EVALUATION_WAIT_MAX: Duration = Duration::from_secs(3);

/// The state entries of a group, by their keys relative to the group.
type StateEntries = Vec<(String, Vec<u8>)>;

fn state_entry<T: DeserializeOwned>(state: &[(String, Vec<u8>)], wanted: &str) -> Option<T> {
    state.iter().find(|(key, _)| key == wanted).and_then(|(key, value)| read(key, value).ok())
}

/// The shards that this node leads and has loaded.
#[derive(Default)]
pub(crate) struct LedShards(Mutex<BTreeMap<ShardId, Arc<ShardLeader>>>);

impl LedShards {
    /// Returns the leader state of a shard, or `None` while it is being loaded.
    pub(crate) fn get(&self, shard: ShardId) -> Option<Arc<ShardLeader>> {
        self.0.lock().get(&shard).cloned()
    }

    pub(crate) fn shards(&self) -> Vec<ShardId> {
        self.0.lock().keys().copied().collect()
    }

    /// Makes a shard available to requests until the returned guard is dropped.
    pub(crate) fn insert(&self, leader: &Arc<ShardLeader>) -> LoadedShard<'_> {
        self.0.lock().insert(leader.shard(), Arc::clone(leader));
        LoadedShard { shards: self, leader: Arc::clone(leader) }
    }

    /// The groups that this node is responsible for, each with the reason if it is quarantined.
    pub(crate) fn quarantines(&self) -> Vec<(GroupName, Option<String>)> {
        let evaluators = self.evaluators().into_iter();
        evaluators.map(|evaluator| (evaluator.stored.name.clone(), evaluator.quarantine_reason())).collect()
    }

    pub(crate) fn all(&self) -> Vec<Arc<ShardLeader>> {
        self.0.lock().values().cloned().collect()
    }

    pub(crate) fn evaluators(&self) -> Vec<Arc<Evaluator>> {
        self.all().into_iter().flat_map(|leader| leader.evaluators()).collect()
    }

    /// The tenants whose rules this node evaluates.
    pub(crate) fn tenants_with_rules(&self) -> BTreeSet<TenantId> {
        self.all().iter().flat_map(|leader| leader.tenants_with_rules()).collect()
    }

    pub(crate) fn source_tenants(&self) -> SourceTenants {
        SourceTenants::of(self.evaluators().iter().map(|evaluator| &evaluator.group.rules))
    }

    /// The shards in which all stored groups of a tenant have been started.
    pub(crate) fn shards_with_all_groups(&self, tenant: &TenantId) -> Vec<ShardId> {
        let is_loaded = |leader: &&Arc<ShardLeader>| {
            !leader.is_stopped.load(Ordering::Relaxed) && !leader.loading_tenants.lock().contains(tenant)
        };
        self.all().iter().filter(is_loaded).map(|leader| leader.shard()).collect()
    }

    /// The number of each tenant's groups that `is_counted`.
    pub(crate) fn count_groups(&self, is_counted: fn(&Evaluator) -> bool) -> BTreeMap<TenantId, i64> {
        let mut counts = BTreeMap::new();
        for evaluator in self.evaluators() {
            *counts.entry(evaluator.tenant().clone()).or_default() += i64::from(is_counted(&evaluator));
        }
        counts
    }

    /// The largest evaluation lag of each tenant.
    pub(crate) fn lags_ms(&self, now: TimestampMs) -> BTreeMap<TenantId, i64> {
        let mut lags = BTreeMap::new();
        for evaluator in self.evaluators() {
            let lag = lags.entry(evaluator.tenant().clone()).or_default();
            *lag = evaluator.lag_ms(now).max(*lag);
        }
        lags
    }

    /// The states of the tenant's groups that this node evaluates.
    pub(crate) fn reports(&self, tenant: &TenantId) -> Result<Vec<GroupReport>, OverWork> {
        let evaluators = self.evaluators().into_iter();
        let evaluators = evaluators.filter(|evaluator| evaluator.stored.name.tenant == *tenant);
        // A report is a copy of the state, which is then encoded.
        evaluators
            .map(|evaluator| work::reserve_bytes(3 * evaluator.state().bytes()).map(|()| evaluator.report()))
            .collect()
    }
}

/// Stops the work for a shard when it is dropped.
pub(crate) struct LoadedShard<'a> {
    shards: &'a LedShards,
    leader: Arc<ShardLeader>,
}

impl Drop for LoadedShard<'_> {
    fn drop(&mut self) {
        // The shard may already be loaded for a later term.
        self.shards.0.lock().retain(|_, other| !Arc::ptr_eq(other, &self.leader));
        self.leader.stop();
    }
}

/// A group that is assigned to this shard, or its deletion.
struct AssignedGroup {
    version: u64,
    /// The evaluator and its task, which stops when dropped. `None` for a deleted group.
    work: Option<(Arc<Evaluator>, TaskGuard)>,
}

/// The evaluators and tenant stores of one shard.
pub(crate) struct ShardLeader {
    evaluation: Arc<EvaluationContext>,
    notification: Arc<NotificationContext>,
    pub(crate) store: Arc<ShardStore>,
    busy: Arc<BusyTime>,
    /// The tenant stores, each with its background task.
    tenant_stores: Mutex<BTreeMap<TenantId, (Arc<TenantStore>, TaskGuard)>>,
    groups: Mutex<BTreeMap<GroupName, AssignedGroup>>,
    /// One lock for each tenant, which is held while its groups are loaded or replaced.
    assigning: Mutex<BTreeMap<TenantId, Arc<tokio::sync::Mutex<()>>>>,
    /// The tasks that start the stored groups, one for each tenant.
    loading: Mutex<Vec<TaskGuard>>,
    loading_tenants: Mutex<BTreeSet<TenantId>>,
    /// The cleanups of removed rules, each with its tenant and its task.
    cleanups: Mutex<Vec<(TenantId, Weak<Cleanup>, TaskGuard)>>,
    is_stopped: AtomicBool,
}

impl ShardLeader {
    /// Loads the shard's entries, and starts its evaluators and tenant stores.
    pub(crate) async fn load(
        cluster: Cluster,
        leadership: Leadership,
        evaluation: Arc<EvaluationContext>,
        notification: Arc<NotificationContext>,
    ) -> Result<Arc<Self>, AlertingError> {
        let leader = Arc::new(Self {
            store: Arc::new(ShardStore::open(cluster, leadership).await?),
            evaluation,
            notification,
            busy: Arc::default(),
            tenant_stores: Mutex::default(),
            groups: Mutex::default(),
            assigning: Mutex::default(),
            loading: Mutex::default(),
            loading_tenants: Mutex::default(),
            cleanups: Mutex::default(),
            is_stopped: AtomicBool::new(false),
        });
        let tenants: BTreeSet<String> = leader
            .store
            .scan(documents::KEY_PREFIX)?
            .iter()
            .filter_map(|(key, _)| parts(key).into_iter().nth(1))
            .collect();
        let opening = tenants.into_iter().map(async |name| {
            let tenant = TenantId::new(&name).map_err(|_| AlertingError::InvalidTenant(name))?;
            let (this, own) = (Arc::clone(&leader), tenant.clone());
            leader.notification.pool.run(&tenant, async move { this.tenant_store(&own).map(drop) }).await
        });
        futures::future::try_join_all(opening).await?;
        let (mut by_tenant, mut state) = (BTreeMap::<TenantId, Vec<_>>::new(), Vec::new());
        for (key, value) in leader.store.scan("group/")? {
            match state_key(&key) {
                Some(entry) => state.push((entry.to_owned(), value)),
                // The definition of a group sorts after its state.
                None => {
                    let stored: StoredGroup = read(&key, &value)?;
                    by_tenant
                        .entry(stored.name.tenant.clone())
                        .or_default()
                        .push((stored, std::mem::take(&mut state)));
                }
            }
        }
        by_tenant.into_iter().for_each(|(tenant, groups)| leader.start_in_background(tenant, groups));
        Ok(leader)
    }

    /// Starts a tenant's stored groups. Parsing them can take long, which must not delay other tenants.
    fn start_in_background(self: &Arc<Self>, tenant: TenantId, groups: Vec<(StoredGroup, StateEntries)>) {
        let assigning = self.assigning(&tenant).try_lock_owned().expect("nobody else knows this leader yet");
        let (this, pool, own) = (Arc::clone(self), self.evaluation.pool.clone(), tenant.clone());
        self.loading_tenants.lock().insert(tenant.clone());
        let starting = async move {
            let _assigning = assigning;
            for (stored, state) in groups {
                for (version, removed) in cleanup::from_entries(&state) {
                    this.start_cleanup(&stored.name, version, removed);
                }
                this.start_group(stored, &state);
                tokio::task::yield_now().await;
            }
            this.loading_tenants.lock().remove(&own);
        };
        self.loading
            .lock()
            .push(TaskGuard::spawn("load rules", async move { pool.run(&tenant, starting).await }));
    }

    fn assigning(&self, tenant: &TenantId) -> Arc<tokio::sync::Mutex<()>> {
        Arc::clone(self.assigning.lock().entry(tenant.clone()).or_default())
    }

    /// Stops the work of a tenant that is being deleted.
    pub(crate) fn forget(&self, tenant: &TenantId) {
        self.tenant_stores.lock().remove(tenant).iter().for_each(|(tenant_store, _)| tenant_store.close());
        self.groups.lock().retain(|name, _| name.tenant != *tenant);
        self.cleanups.lock().retain(|(own, ..)| own != tenant);
    }

    /// Stops all work. Evaluations in progress have no effect.
    fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.loading.lock().clear();
        self.tenant_stores.lock().clear();
        self.groups.lock().clear();
        self.cleanups.lock().clear();
    }

    /// Completes the evaluations and notifications in progress, and starts no others, so that the next leader repeats none.
    pub(crate) async fn finish_work(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        // Wait concurrently: each evaluation may be queued behind all rules of the node.
        let ends = self.evaluators().into_iter().map(async |evaluator| {
            let _between_evaluations = evaluator.evaluating.lock().await;
            if let Some(assigned) = self.groups.lock().get_mut(&evaluator.stored.name) {
                assigned.work = None;
            }
            evaluator.checkpoint()
        });
        if let Err(error) = self.store.commit(join_all(ends).await.concat()).await {
            tracing::info!(shard = %self.shard(), %error, "the next leader will repeat some rule evaluations");
        }

        let stores: Vec<_> = self.tenant_stores.lock().values().map(|(store, _)| Arc::clone(store)).collect();
        join_all(stores.iter().map(|store| store.stop_sending())).await;
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.store.shard()
    }

    /// Whether no tenant's notifications are sent from this shard.
    pub(crate) fn has_no_tenant_store(&self) -> bool {
        self.tenant_stores.lock().is_empty()
    }

    /// The tenants whose stores may have groups of aggregation rules.
    pub(crate) fn tenants_with_aggregation_groups(&self) -> Vec<TenantId> {
        let stores = self.tenant_stores.lock();
        stores
            .iter()
            .filter(|(_, (store, _))| store.may_have_aggregation_groups())
            .map(|(tenant, _)| tenant.clone())
            .collect()
    }

    /// The seconds spent evaluating rules since the last call.
    pub(crate) fn take_busy_seconds(&self) -> f64 {
        self.busy.take_seconds()
    }

    /// The store of a tenant that belongs to this shard, loaded on first use.
    pub(crate) fn tenant_store(
        self: &Arc<Self>,
        tenant: &TenantId,
    ) -> Result<Arc<TenantStore>, AlertingError> {
        if let Some((tenant_store, _)) = self.tenant_stores.lock().get(tenant) {
            return Ok(Arc::clone(tenant_store));
        }
        let tenant_store = Arc::new(TenantStore::open(
            Arc::clone(&self.notification),
            Arc::clone(&self.store),
            tenant.clone(),
        )?);
        let mut tenant_stores = self.tenant_stores.lock();
        // Another request may have loaded it in the meantime.
        let (tenant_store, _) = tenant_stores.entry(tenant.clone()).or_insert_with(|| {
            let task = TaskGuard::spawn("tenant Alertmanager", Arc::clone(&tenant_store).run());
            (tenant_store, task)
        });
        Ok(Arc::clone(tenant_store))
    }

    /// Unloads tenant stores that are empty and unused: any client can send a request for any tenant name.
    pub(crate) fn unload_empty_tenant_stores(&self) {
        // The map holds one reference, and the store's task holds two.
        let is_used =
            |tenant_store: &Arc<TenantStore>| Arc::strong_count(tenant_store) > 3 || !tenant_store.is_empty();
        self.tenant_stores.lock().retain(|_, (tenant_store, _)| is_used(tenant_store));
    }

    fn evaluators(&self) -> Vec<Arc<Evaluator>> {
        let groups = self.groups.lock();
        let working = groups.values().filter_map(|assigned| assigned.work.as_ref());
        working.map(|(evaluator, _)| Arc::clone(evaluator)).collect()
    }

    /// The evaluator of one version of a group.
    pub(crate) fn evaluator(&self, name: &GroupName, version: u64) -> Option<Arc<Evaluator>> {
        let groups = self.groups.lock();
        let (evaluator, _) =
            groups.get(name).filter(|assigned| assigned.version == version)?.work.as_ref()?;
        Some(Arc::clone(evaluator))
    }

    fn tenants_with_rules(&self) -> Vec<TenantId> {
        let groups = self.groups.lock();
        groups.iter().filter(|(_, group)| group.work.is_some()).map(|(name, _)| name.tenant.clone()).collect()
    }

    /// Starts to evaluate a group from its stored state.
    fn start_group(self: &Arc<Self>, stored: StoredGroup, state: &[(String, Vec<u8>)]) {
        let (quarantine, history) = (state_entry(state, QUARANTINE_KEY), state_entry(state, HISTORY_KEY));
        let backlog = state_entry(state, BACKLOG_KEY);
        let (name, version) = (stored.name.clone(), stored.document.version);
        let Some(text) = &stored.document.text else {
            self.groups.lock().insert(name, AssignedGroup { version, work: None });
            return;
        };
        let entries = state.iter().map(|(key, value)| (key.as_str(), value.as_slice()));
        let read = parse_group(text).map_err(|errors| format!("{errors:?}")).and_then(|group| {
            let state = GroupState::from_entries(&group, entries).map_err(|error| error.to_string())?;
            Ok((group, state))
        });
        let (group, state) = match read {
            Ok(read) => read,
            Err(error) => {
                // The version of Saturn that stored it accepted it. The other groups must keep running.
                tracing::error!(
                    tenant = %name.tenant, group = name.group, error,
                    "cannot read a stored rule group"
                );
                self.groups.lock().insert(name, AssignedGroup { version, work: None });
                return;
            }
        };
        let (context, store, busy) =
            (Arc::clone(&self.evaluation), Arc::clone(&self.store), Arc::clone(&self.busy));
        let evaluator =
            Arc::new(Evaluator::new(context, store, busy, stored, group, InitialState { state, backlog }));
        evaluator.quarantined_until_ms.store(quarantine.unwrap_or(0), Ordering::Relaxed);
        let mut groups = self.groups.lock();
        if !self.is_stopped.load(Ordering::Relaxed) && !self.store.is_deleting(&name.tenant) {
            let own = || Arc::clone(&evaluator);
            let work = join4(
                own().run(),
                own().recompute(),
                own().backfill_history(history),
                own().follow_reunions(),
            );
            let task = TaskGuard::spawn("rule evaluation", work.map(drop));
            groups.insert(name, AssignedGroup { version, work: Some((evaluator, task)) });
        }
    }

    fn start_cleanup(&self, name: &GroupName, version: u64, removed: RemovedRules) {
        let cleanup = Arc::new(Cleanup::new(
            Arc::clone(&self.evaluation),
            Arc::clone(&self.store),
            name.clone(),
            version,
            removed,
        ));
        let mut cleanups = self.cleanups.lock();
        cleanups.retain(|(_, cleanup, _)| cleanup.strong_count() > 0);
        if !self.is_stopped.load(Ordering::Relaxed) && !self.store.is_deleting(&name.tenant) {
            cleanups.push((
                name.tenant.clone(),
                Arc::downgrade(&cleanup),
                TaskGuard::spawn("rule cleanup", cleanup.run()),
            ));
        }
    }

    /// Accepts new versions of groups and ignores outdated ones. New rules inherit the state of the old ones.
    pub(crate) async fn assign(self: &Arc<Self>, groups: Vec<StoredGroup>) -> Result<(), AlertingError> {
        for stored in groups {
            let _one_at_a_time = self.assigning(&stored.name.tenant).lock_owned().await;
            // A stopped leader no longer has the state that the new version must inherit.
            if self.is_stopped.load(Ordering::Relaxed) {
                return Err(AlertingError::Loading(self.shard()));
            }
            let known = self.groups.lock().get(&stored.name).map(|assigned| assigned.version);
            if known.is_none_or(|version| version < stored.document.version)
                && !self.store.is_deleting(&stored.name.tenant)
            {
                self.replace(stored).await?;
            }
        }
        Ok(())
    }

    /// Restarts the groups whose times the settings of their tenant have changed.
    pub(crate) async fn reschedule(self: &Arc<Self>) -> Result<(), AlertingError> {
        for evaluator in self.evaluators().into_iter().filter(|evaluator| evaluator.has_outdated_timing()) {
            let stored = evaluator.stored.clone();
            let _one_at_a_time = self.assigning(evaluator.tenant()).lock_owned().await;
            let is_current = self.evaluator(&stored.name, stored.document.version).is_some();
            if is_current && !self.is_stopped.load(Ordering::Relaxed) {
                let this = Arc::clone(self);
                self.evaluation
                    .pool
                    .run(evaluator.tenant(), async move { this.replace(stored).await })
                    .await?;
            }
        }
        Ok(())
    }

    async fn replace(self: &Arc<Self>, stored: StoredGroup) -> Result<(), AlertingError> {
        let group = stored.document.text.as_deref().map(parse_group).transpose();
        let group = group.map_err(AlertingError::InvalidGroup)?;
        let old = self.groups.lock().get_mut(&stored.name).and_then(|assigned| assigned.work.take());
        let old = match old {
            Some((evaluator, task)) => {
                // Let the current evaluation finish first.
                let between_evaluations =
                    tokio::time::timeout(EVALUATION_WAIT_MAX, evaluator.evaluating.lock()).await;
                drop(task);
                if between_evaluations.is_err() {
                    // The cancelled evaluation may have a commit in flight.
                    self.store.confirm().await?;
                }
                Some(Arc::clone(&evaluator))
            }
            None => None,
        };
        let (name, version) = (&stored.name, stored.document.version);
        let migrate = |old: &Arc<Evaluator>| old.migrate(group.as_ref().unwrap_or(&RuleGroup::default()));
        let (next, removed) = old.as_ref().map(migrate).unwrap_or_default();
        let backlog = old.as_ref().and_then(|old| serde_json::to_string(&old.backlog()?).ok());
        let backlog = backlog.map(|text| (BACKLOG_KEY.to_owned(), Some(text)));
        let state: Vec<_> =
            if group.is_some() { next.entries().into_iter().chain(backlog).collect() } else { Vec::new() };
        let kept = name.state_key(REMOVED_PREFIX);
        let obsolete =
            self.store.scan(&name.state_key(""))?.into_iter().filter(|(key, _)| !key.starts_with(&kept));
        let written = state
            .iter()
            .cloned()
            .chain(removed.iter().flat_map(|removed| cleanup::entries(removed, version)));
        let entries = obsolete.map(|(key, _)| remove(key)).chain(name.state_entries(written.collect()));
        let entries: BTreeMap<Vec<u8>, StoreEntry> =
            entries.map(|entry| (entry.key.clone(), entry)).collect();
        let text = put(format!("{}text", name.prefix()), &stored);
        self.store.commit(entries.into_values().chain([text]).collect()).await?;
        // `old` is still in the index, so other groups find the rules at any moment.
        removed.into_iter().for_each(|removed| self.start_cleanup(name, version, removed));
        let state: StateEntries =
            state.into_iter().filter_map(|(key, text)| Some((key, text?.into_bytes()))).collect();
        self.start_group(stored, &state);

        if let Some((old, group)) = old.zip(group) {
            let tenant = old.tenant().clone();
            self.evaluation.pool.run(&tenant, async move { old.end_relabeled_alerts(&group).await }).await;
        }
        Ok(())
    }

    /// Removes events that have expired or exceed the limit, and old deletion records.
    pub(crate) async fn remove_expired(&self) {
        let (Ok(events), Ok(groups), Ok(tenant_stores)) =
            (self.store.scan("event/"), self.store.scan("group/"), self.store.scan(documents::KEY_PREFIX))
        else {
            return;
        };

        let mut old = Vec::from_iter(expired_events(events, self.evaluation.now()).map(remove));
        for (key, value) in groups.into_iter().chain(tenant_stores) {
            let stored = read::<StoredGroup>(&key, &value);
            if stored.is_ok_and(|stored| stored.is_expired_deletion(self.evaluation.now())) {
                old.push(remove(key));
            }
        }
        if !old.is_empty()
            && let Err(error) = self.store.commit(old).await
        {
            tracing::info!(
                shard = %self.store.shard(), %error,
                "cannot delete old alert history; will retry"
            );
        }
    }
}
