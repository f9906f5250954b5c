//! Runs the rule groups and tenant stores of the shards whose Raft groups this node leads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_cluster::tasks::{self, TaskGuard};
use saturn_cluster::{Cluster, Leadership, StoreEntry};
use saturn_model::{ShardId, TenantId, TimestampMs};
use saturn_ruler::rules::{GroupState, parse_group};
use saturn_cluster::services::shard_store::ShardStore;

use super::evaluator::Evaluator;
use super::rpc::GroupReport;
use super::stored::{GroupName, StoredGroup, parts, put, read, remove, state_key};
use super::tenant_store::TenantStore;
use super::{Alerting, cleanup};



/// How often the node checks which shards it leads.
const LEADERSHIP_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of shards that are loaded concurrently.
const LOAD_CONCURRENCY: usize = 32;
/// Retention of history events.
const EVENTS_KEPT_MS: i64 = 90 * 86_400_000;
/// Maximum number of history events in a shard, divided evenly among its tenants.
const EVENTS_KEPT_MAX: usize = 50_000;
/// How often the lag of rules is measured.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);
/// How often expired events are removed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(600);

/// The shards that this node leads and has loaded.
#[derive(Default)]
pub(super) struct LedShards(Mutex<BTreeMap<ShardId, Arc<ShardLeader>>>);

impl LedShards {
    /// Returns the leader state of a shard, or `None` while it is being loaded.
    pub(super) fn get(&self, shard: ShardId) -> Option<Arc<ShardLeader>> {
        self.0.lock().get(&shard).cloned()
    }

    pub(super) fn shards(&self) -> Vec<ShardId> {
        self.0.lock().keys().copied().collect()
    }

    /// Stops the work for a shard.
    pub(super) fn unload(&self, shard: ShardId) {
        self.0.lock().remove(&shard);
    }

    pub(super) fn all(&self) -> Vec<Arc<ShardLeader>> {
        self.0.lock().values().cloned().collect()
    }

    /// The tenants whose rules this node evaluates.
    pub(super) fn tenants_with_rules(&self) -> Vec<TenantId> {
        let tenants: BTreeSet<TenantId> =
            self.all().iter().flat_map(|leader| leader.tenants_with_rules()).collect();
        tenants.into_iter().collect()
    }

    /// The largest evaluation lag of each tenant.
    fn lags_ms(&self, now: TimestampMs) -> BTreeMap<TenantId, i64> {
        let mut lags = BTreeMap::new();
        for evaluator in self.all().into_iter().flat_map(|leader| leader.evaluators()) {
            let lag = lags.entry(evaluator.tenant().clone()).or_default();
            *lag = evaluator.lag_ms(now).max(*lag);
        }
        lags
    }

    /// The states of the tenant's groups that this node evaluates.
    pub(super) fn reports(&self, tenant: &TenantId) -> Vec<GroupReport> {
        let evaluators = self.all().into_iter().flat_map(|leader| leader.evaluators());
        let evaluators = evaluators.filter(|evaluator| evaluator.stored.name.tenant == *tenant);
        evaluators.map(|evaluator| evaluator.report()).collect()
    }
}

/// A group that is assigned to this shard, or its deletion.
struct AssignedGroup {
    version: u64,
    /// The evaluator and its task, which stops when dropped. `None` for a deleted group.
    work: Option<(Arc<Evaluator>, TaskGuard)>,
}

/// The evaluators and tenant stores of one shard.
pub(super) struct ShardLeader {
    store: Arc<ShardStore>,
    /// The tenant stores, each with its background task.
    tenant_stores: Mutex<BTreeMap<TenantId, (Arc<TenantStore>, TaskGuard)>>,
    groups: Mutex<BTreeMap<GroupName, AssignedGroup>>,
    /// Held while groups are replaced.
    assigning: tokio::sync::Mutex<()>,
}

impl Alerting {
    /// Loads the shards whose Raft groups this node leads, and unloads the others. Never returns.
    pub(super) async fn follow_leadership(self: Arc<Self>) {
        let taking_over = Arc::new(Mutex::new(BTreeSet::new()));
        let (mut cleaned, mut measured) = (Instant::now(), Instant::now());
        loop {
            tokio::time::sleep(LEADERSHIP_POLL_INTERVAL).await;
            let Ok(serving) = self.state.serving() else { continue };
            let leads: BTreeMap<ShardId, Leadership> =
                serving.cluster.leaderships().into_iter().map(|lead| (lead.shard, lead)).collect();
            let mut lost = Vec::new();
            self.led_shards.0.lock().retain(|shard, leader| {
                let stays = leads.get(shard) == Some(&leader.store.lead) && !leader.store.is_stale();
                if !stays {
                    lost.push(Arc::clone(leader));
                }
                stays
            });
            lost.iter().for_each(|leader| leader.stop());
            for lead in leads.into_values() {
                let is_free =
                    taking_over.lock().len() < LOAD_CONCURRENCY && !self.balancer.is_handed_over(lead.shard);
                if is_free && self.led_shards.get(lead.shard).is_none() && taking_over.lock().insert(lead) {
                    let (alerting, taking_over) = (Arc::clone(&self), Arc::clone(&taking_over));
                    let cluster = serving.cluster.clone();
                    tasks::spawn("take-over of rules and alerts", async move {
                        alerting.take_over(cluster, lead).await;
                        taking_over.lock().remove(&lead);
                    });
                }
            }
            if measured.elapsed() > MEASURE_INTERVAL {
                measured = Instant::now();
                self.metrics.set_lags(&self.led_shards.lags_ms(self.now()));
                self.led_shards.all().iter().for_each(|leader| leader.unload_empty_tenant_stores());
            }
            if cleaned.elapsed() > CLEANUP_INTERVAL {
                cleaned = Instant::now();
                for leader in self.led_shards.all() {
                    leader.remove_expired().await;
                }
            }
        }
    }

    async fn take_over(self: &Arc<Self>, cluster: Cluster, lead: Leadership) {
        match ShardLeader::take_over(Arc::clone(self), cluster, lead).await {
            Ok(leader) => drop(self.led_shards.0.lock().insert(lead.shard, leader)),
            Err(error) => {
                tracing::debug!(shard = %lead.shard, error, "cannot take over the rules and alerts of a shard yet");
                tokio::time::sleep(super::RETRY_INTERVAL).await;
            }
        }
    }
}

impl ShardLeader {
    /// Loads the shard's entries, and starts its evaluators and tenant stores.
    async fn take_over(
        alerting: Arc<Alerting>,
        cluster: Cluster,
        lead: Leadership,
    ) -> Result<Arc<Self>, String> {
        cluster.confirm_leadership(lead).await.map_err(|refusal| refusal.to_string())?;
        let leader = Arc::new(Self {
            store: Arc::new(ShardStore::new(alerting, cluster, lead)),
            tenant_stores: Mutex::default(),
            groups: Mutex::default(),
            assigning: tokio::sync::Mutex::default(),
        });
        let tenants: BTreeSet<String> =
            leader.store.scan("desk/")?.iter().filter_map(|(key, _)| parts(key).into_iter().nth(1)).collect();
        for tenant in tenants {
            leader.tenant_store(&TenantId::new(&tenant).map_err(|error| error.to_string())?)?;
        }
        let mut state = Vec::new();
        for (key, value) in leader.store.scan("group/")? {
            match state_key(&key) {
                Some(entry) => state.push((entry.to_owned(), value)),
                // The definition of a group sorts after its state.
                None => leader.start_group(read(&key, &value)?, &std::mem::take(&mut state)),
            }
        }
        Ok(leader)
    }

    /// Stops all work. Evaluations in progress have no effect.
    fn stop(&self) {
        self.tenant_stores.lock().clear();
        self.groups.lock().clear();
    }

    /// Stops all work after the evaluations in progress have finished.
    pub(super) async fn stop_gracefully(&self) {
        let _no_new_groups = self.assigning.lock().await;
        // Wait concurrently: each evaluation may be queued behind all rules of the node.
        let ends = self.evaluators().into_iter().map(async |evaluator| {
            let _between_evaluations = evaluator.evaluating.lock().await;
            if let Some(assigned) = self.groups.lock().get_mut(&evaluator.stored.name) {
                assigned.work = None;
            }
        });
        futures::future::join_all(ends).await;
        self.stop();
    }

    pub(super) fn shard(&self) -> ShardId {
        self.store.lead.shard
    }

    /// Whether no tenant's notifications are sent from this shard.
    pub(super) fn has_no_tenant_store(&self) -> bool {
        self.tenant_stores.lock().is_empty()
    }

    /// The seconds spent evaluating rules since the last call.
    pub(super) fn take_busy_seconds(&self) -> f64 {
        self.store.take_worked()
    }

    /// The store of a tenant that belongs to this shard, loaded on first use.
    pub(super) fn tenant_store(self: &Arc<Self>, tenant: &TenantId) -> Result<Arc<TenantStore>, String> {
        let mut tenant_stores = self.tenant_stores.lock();
        if let Some((tenant_store, _)) = tenant_stores.get(tenant) {
            return Ok(Arc::clone(tenant_store));
        }
        let tenant_store = Arc::new(TenantStore::open(Arc::clone(&self.store), tenant.clone())?);
        let task = TaskGuard::spawn("alerts of a tenant", Arc::clone(&tenant_store).run());
        tenant_stores.insert(tenant.clone(), (Arc::clone(&tenant_store), task));
        Ok(tenant_store)
    }

    /// Unloads tenant stores that are empty and unused: any client can send a request for any tenant name.
    fn unload_empty_tenant_stores(&self) {
        // The map holds one reference, and the store's task holds another.
        let is_used =
            |tenant_store: &Arc<TenantStore>| Arc::strong_count(tenant_store) > 2 || !tenant_store.is_empty();
        self.tenant_stores.lock().retain(|_, (tenant_store, _)| is_used(tenant_store));
    }

    fn evaluators(&self) -> Vec<Arc<Evaluator>> {
        let groups = self.groups.lock();
        let working = groups.values().filter_map(|assigned| assigned.work.as_ref());
        working.map(|(evaluator, _)| Arc::clone(evaluator)).collect()
    }

    fn tenants_with_rules(&self) -> Vec<TenantId> {
        let groups = self.groups.lock();
        groups.iter().filter(|(_, group)| group.work.is_some()).map(|(name, _)| name.tenant.clone()).collect()
    }

    /// Starts to evaluate a group from its stored state.
    fn start_group(self: &Arc<Self>, stored: StoredGroup, state: &[(String, Vec<u8>)]) {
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
                tracing::error!(tenant = %name.tenant, group = name.group, error, "cannot read a stored group of rules");
                self.groups.lock().insert(name, AssignedGroup { version, work: None });
                return;
            }
        };
        let evaluator = Arc::new(Evaluator::new(Arc::clone(&self.store), stored, group, state));
        let task = TaskGuard::spawn("evaluation of rules", Arc::clone(&evaluator).run());
        self.groups.lock().insert(name, AssignedGroup { version, work: Some((evaluator, task)) });
    }

    /// Accepts new versions of groups and ignores outdated ones. New rules inherit the state of the old ones.
    pub(super) async fn assign(self: &Arc<Self>, groups: Vec<StoredGroup>) -> Result<(), String> {
        let _one_at_a_time = self.assigning.lock().await;
        for stored in groups {
            let known = self.groups.lock().get(&stored.name).map(|assigned| assigned.version);
            if known.is_none_or(|version| version < stored.document.version) {
                self.replace(stored).await?;
            }
        }
        Ok(())
    }

    async fn replace(self: &Arc<Self>, stored: StoredGroup) -> Result<(), String> {
        let group = stored.document.text.as_deref().map(parse_group).transpose();
        let group =
            group.map_err(|errors| format!("a newer version of saturn may have stored it: {errors:?}"))?;
        let old = self.groups.lock().get_mut(&stored.name).and_then(|assigned| assigned.work.take());
        let old = match old {
            Some((evaluator, task)) => {
                // Let the current evaluation finish first.
                let _between_evaluations = evaluator.evaluating.lock().await;
                drop(task);
                Some(Arc::clone(&evaluator))
            }
            None => None,
        };
        let prefix = stored.name.prefix();
        let next = old.as_ref().zip(group.as_ref());
        let next = next.map(|(old, group)| (*old.state()).clone().migrate(&old.group, group));
        let mut entries: BTreeMap<Vec<u8>, StoreEntry> = BTreeMap::new();
        for (key, _) in self.store.scan(&format!("{prefix}state/"))? {
            entries.insert(key.clone().into(), remove(key));
        }
        let state: Vec<(String, Vec<u8>)> = next
            .iter()
            .flat_map(GroupState::entries)
            .filter_map(|(key, text)| Some((key, text?.into_bytes())))
            .collect();
        for (key, value) in &state {
            let key = format!("{prefix}state/{key}").into_bytes();
            entries.insert(key.clone(), StoreEntry { key, value: Some(value.clone()) });
        }
        let text = put(format!("{prefix}text"), &stored);
        self.store.commit(entries.into_values().chain([text]).collect()).await?;
        if let Some(old) = old {
            tasks::spawn("end of old rules", cleanup::clean_up(old, next));
        }
        self.start_group(stored, &state);
        Ok(())
    }

    /// Removes events that have expired or exceed the limit, and old deletion records.
    async fn remove_expired(&self) {
        let oldest = self.store.alerting.now().0 - EVENTS_KEPT_MS;
        let (Ok(events), Ok(groups), Ok(tenant_stores)) =
            (self.store.scan("event/"), self.store.scan("group/"), self.store.scan("desk/"))
        else {
            return;
        };
        let mut old = Vec::new();
        let tenant_of = |key: &str| parts(key).into_iter().nth(1);
        let tenants: BTreeSet<_> = events.iter().filter_map(|(key, _)| tenant_of(key)).collect();
        let kept_max = EVENTS_KEPT_MAX / tenants.len().max(1);
        let mut kept: BTreeMap<String, usize> = BTreeMap::new();
        for (key, _) in events.into_iter().rev() {
            let [_, tenant, time, _] = &parts(&key)[..] else { continue };
            let count = kept.entry(tenant.clone()).or_default();
            *count += 1;
            if *count > kept_max || time.parse::<i64>().is_ok_and(|time| time < oldest) {
                old.push(remove(key));
            }
        }
        for (key, value) in groups.into_iter().chain(tenant_stores) {
            let stored = read::<StoredGroup>(&key, &value);
            if stored.is_ok_and(|stored| stored.document.is_expired_deletion(self.store.alerting.now())) {
                old.push(remove(key));
            }
        }
        if !old.is_empty()
            && let Err(error) = self.store.commit(old).await
        {
            tracing::info!(shard = %self.store.lead.shard, error, "cannot remove old events of alerts yet");
        }
    }
}
