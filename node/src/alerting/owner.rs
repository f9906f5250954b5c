//! Runs the rule groups and tenant stores of the shards whose Raft groups this node leads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_cluster::tasks::{self, Task};
use saturn_cluster::{Cluster, Lead, Row};
use saturn_model::{ShardId, TenantId, TimestampMs};
use saturn_ruler::rules::{GroupState, parse_group};

use super::Alerting;
use super::desk::Desk;
use super::ending;
use super::evaluator::Evaluator;
use super::ledger::Ledger;
use super::questions::GroupReport;
use super::stored::{GroupName, StoredGroup, parts, put, read, remove, state_key};

/// How often the node checks which shards it leads.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Maximum number of shards that are loaded concurrently.
const TAKEN_OVER_MAX: usize = 32;
/// Retention of history events.
const EVENTS_KEPT_MS: i64 = 90 * 86_400_000;
/// Maximum number of history events in a shard, divided evenly among its tenants.
const EVENTS_KEPT_MAX: usize = 50_000;
/// How often the lag of rules is measured.
const MEASURE_EVERY: Duration = Duration::from_secs(5);
/// How often expired events are removed.
const CLEAN_EVERY: Duration = Duration::from_secs(600);

/// The shards that this node leads and has loaded.
#[derive(Default)]
pub(super) struct Owned(Mutex<BTreeMap<ShardId, Arc<Owner>>>);

impl Owned {
    /// Returns the leader state of a shard, or `None` while it is being loaded.
    pub(super) fn of(&self, shard: ShardId) -> Option<Arc<Owner>> {
        self.0.lock().get(&shard).cloned()
    }

    pub(super) fn shards(&self) -> Vec<ShardId> {
        self.0.lock().keys().copied().collect()
    }

    /// Stops the work for a shard.
    pub(super) fn leave(&self, shard: ShardId) {
        self.0.lock().remove(&shard);
    }

    pub(super) fn all(&self) -> Vec<Arc<Owner>> {
        self.0.lock().values().cloned().collect()
    }

    /// The tenants whose rules this node evaluates.
    pub(super) fn tenants_with_rules(&self) -> Vec<TenantId> {
        let tenants: BTreeSet<TenantId> =
            self.all().iter().flat_map(|owner| owner.tenants_with_rules()).collect();
        tenants.into_iter().collect()
    }

    /// The largest evaluation lag of each tenant.
    fn lags_ms(&self, now: TimestampMs) -> BTreeMap<TenantId, i64> {
        let mut lags = BTreeMap::new();
        for evaluator in self.all().into_iter().flat_map(|owner| owner.evaluators()) {
            let lag = lags.entry(evaluator.tenant().clone()).or_default();
            *lag = evaluator.lag_ms(now).max(*lag);
        }
        lags
    }

    /// The states of the tenant's groups that this node evaluates.
    pub(super) fn reports(&self, tenant: &TenantId) -> Vec<GroupReport> {
        let evaluators = self.all().into_iter().flat_map(|owner| owner.evaluators());
        let evaluators = evaluators.filter(|evaluator| evaluator.stored.name.tenant == *tenant);
        evaluators.map(|evaluator| evaluator.report()).collect()
    }
}

/// A group that is assigned to this shard, or its deletion.
struct Assigned {
    version: u64,
    /// The evaluator and its task, which stops when dropped. `None` for a deleted group.
    work: Option<(Arc<Evaluator>, Task)>,
}

/// The evaluators and tenant stores of one shard.
pub(super) struct Owner {
    ledger: Arc<Ledger>,
    /// The tenant stores, each with its background task.
    desks: Mutex<BTreeMap<TenantId, (Arc<Desk>, Task)>>,
    groups: Mutex<BTreeMap<GroupName, Assigned>>,
    /// Held while groups are replaced.
    assigning: tokio::sync::Mutex<()>,
}

impl Alerting {
    /// Loads the shards whose Raft groups this node leads, and unloads the others. Never returns.
    pub(super) async fn look_after_shards(self: Arc<Self>) {
        let taking_over = Arc::new(Mutex::new(BTreeSet::new()));
        let (mut cleaned, mut measured) = (Instant::now(), Instant::now());
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let Ok(serving) = self.now.serving() else { continue };
            let leads: BTreeMap<ShardId, Lead> =
                serving.cluster.leads().into_iter().map(|lead| (lead.shard, lead)).collect();
            let mut given_up = Vec::new();
            self.owned.0.lock().retain(|shard, owner| {
                let stays = leads.get(shard) == Some(&owner.ledger.lead) && !owner.ledger.is_over();
                if !stays {
                    given_up.push(Arc::clone(owner));
                }
                stays
            });
            given_up.iter().for_each(|owner| owner.end());
            for lead in leads.into_values() {
                let is_free = taking_over.lock().len() < TAKEN_OVER_MAX && !self.balance.is_left(lead.shard);
                if is_free && self.owned.of(lead.shard).is_none() && taking_over.lock().insert(lead) {
                    let (alerting, taking_over) = (Arc::clone(&self), Arc::clone(&taking_over));
                    let cluster = serving.cluster.clone();
                    tasks::spawn("take-over of rules and alerts", async move {
                        alerting.take_over(cluster, lead).await;
                        taking_over.lock().remove(&lead);
                    });
                }
            }
            if measured.elapsed() > MEASURE_EVERY {
                measured = Instant::now();
                self.metrics.are_behind(&self.owned.lags_ms(self.time()));
                self.owned.all().iter().for_each(|owner| owner.leave_empty_desks());
            }
            if cleaned.elapsed() > CLEAN_EVERY {
                cleaned = Instant::now();
                for owner in self.owned.all() {
                    owner.forget_old_events().await;
                }
            }
        }
    }

    async fn take_over(self: &Arc<Self>, cluster: Cluster, lead: Lead) {
        match Owner::take_over(Arc::clone(self), cluster, lead).await {
            Ok(owner) => drop(self.owned.0.lock().insert(lead.shard, owner)),
            Err(error) => {
                tracing::debug!(shard = %lead.shard, error, "cannot take over the rules and alerts of a shard yet");
                tokio::time::sleep(super::REST).await;
            }
        }
    }
}

impl Owner {
    /// Loads the shard's entries, and starts its evaluators and tenant stores.
    async fn take_over(alerting: Arc<Alerting>, cluster: Cluster, lead: Lead) -> Result<Arc<Self>, String> {
        cluster.confirm(lead).await.map_err(|refusal| refusal.to_string())?;
        let owner = Arc::new(Self {
            ledger: Arc::new(Ledger::new(alerting, cluster, lead)),
            desks: Mutex::default(),
            groups: Mutex::default(),
            assigning: tokio::sync::Mutex::default(),
        });
        let tenants: BTreeSet<String> =
            owner.ledger.rows("desk/")?.iter().filter_map(|(key, _)| parts(key).into_iter().nth(1)).collect();
        for tenant in tenants {
            owner.desk(&TenantId::new(&tenant).map_err(|error| error.to_string())?)?;
        }
        let mut state = Vec::new();
        for (key, value) in owner.ledger.rows("group/")? {
            match state_key(&key) {
                Some(row) => state.push((row.to_owned(), value)),
                // The definition of a group sorts after its state.
                None => owner.begin(read(&key, &value)?, &std::mem::take(&mut state)),
            }
        }
        Ok(owner)
    }

    /// Stops all work. Evaluations in progress have no effect.
    fn end(&self) {
        self.desks.lock().clear();
        self.groups.lock().clear();
    }

    /// Stops all work after the evaluations in progress have finished.
    pub(super) async fn end_between_slots(&self) {
        let _no_new_groups = self.assigning.lock().await;
        // Wait concurrently: each evaluation may be queued behind all rules of the node.
        let ends = self.evaluators().into_iter().map(async |evaluator| {
            let _between_slots = evaluator.working.lock().await;
            if let Some(assigned) = self.groups.lock().get_mut(&evaluator.stored.name) {
                assigned.work = None;
            }
        });
        futures::future::join_all(ends).await;
        self.end();
    }

    pub(super) fn shard(&self) -> ShardId {
        self.ledger.lead.shard
    }

    /// Whether no tenant's notifications are sent from this shard.
    pub(super) fn has_no_desk(&self) -> bool {
        self.desks.lock().is_empty()
    }

    /// The seconds spent evaluating rules since the last call.
    pub(super) fn take_worked(&self) -> f64 {
        self.ledger.take_worked()
    }

    /// The store of a tenant that belongs to this shard, loaded on first use.
    pub(super) fn desk(self: &Arc<Self>, tenant: &TenantId) -> Result<Arc<Desk>, String> {
        let mut desks = self.desks.lock();
        if let Some((desk, _)) = desks.get(tenant) {
            return Ok(Arc::clone(desk));
        }
        let desk = Arc::new(Desk::open(Arc::clone(&self.ledger), tenant.clone())?);
        let task = Task::spawn("alerts of a tenant", Arc::clone(&desk).run());
        desks.insert(tenant.clone(), (Arc::clone(&desk), task));
        Ok(desk)
    }

    /// Unloads tenant stores that are empty and unused: any client can send a request for any tenant name.
    fn leave_empty_desks(&self) {
        // The map holds one reference, and the store's task holds another.
        let is_used = |desk: &Arc<Desk>| Arc::strong_count(desk) > 2 || !desk.is_empty();
        self.desks.lock().retain(|_, (desk, _)| is_used(desk));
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
    fn begin(self: &Arc<Self>, stored: StoredGroup, state: &[(String, Vec<u8>)]) {
        let (name, version) = (stored.name.clone(), stored.document.version);
        let Some(text) = &stored.document.text else {
            self.groups.lock().insert(name, Assigned { version, work: None });
            return;
        };
        let rows = state.iter().map(|(key, value)| (key.as_str(), value.as_slice()));
        let read = parse_group(text).map_err(|mistakes| format!("{mistakes:?}")).and_then(|group| {
            let state = GroupState::from_rows(&group, rows).map_err(|error| error.to_string())?;
            Ok((group, state))
        });
        let (group, state) = match read {
            Ok(read) => read,
            Err(error) => {
                // The version of Saturn that stored it accepted it. The other groups must keep running.
                tracing::error!(tenant = %name.tenant, group = name.group, error, "cannot read a stored group of rules");
                self.groups.lock().insert(name, Assigned { version, work: None });
                return;
            }
        };
        let evaluator = Arc::new(Evaluator::new(Arc::clone(&self.ledger), stored, group, state));
        let task = Task::spawn("evaluation of rules", Arc::clone(&evaluator).run());
        self.groups.lock().insert(name, Assigned { version, work: Some((evaluator, task)) });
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
        let group = group
            .map_err(|mistakes| format!("a newer version of saturn may have stored it: {mistakes:?}"))?;
        let old = self.groups.lock().get_mut(&stored.name).and_then(|assigned| assigned.work.take());
        let old = match old {
            Some((evaluator, task)) => {
                // Let the current evaluation finish first.
                let _between_slots = evaluator.working.lock().await;
                drop(task);
                Some(Arc::clone(&evaluator))
            }
            None => None,
        };
        let prefix = stored.name.prefix();
        let next = old.as_ref().zip(group.as_ref());
        let next = next.map(|(old, group)| (*old.state()).clone().hand_over(&old.group, group));
        let mut rows: BTreeMap<Vec<u8>, Row> = BTreeMap::new();
        for (key, _) in self.ledger.rows(&format!("{prefix}state/"))? {
            rows.insert(key.clone().into(), remove(key));
        }
        let state: Vec<(String, Vec<u8>)> = next
            .iter()
            .flat_map(GroupState::rows)
            .filter_map(|(key, text)| Some((key, text?.into_bytes())))
            .collect();
        for (key, value) in &state {
            let key = format!("{prefix}state/{key}").into_bytes();
            rows.insert(key.clone(), Row { key, value: Some(value.clone()) });
        }
        let text = put(format!("{prefix}text"), &stored);
        self.ledger.commit(rows.into_values().chain([text]).collect()).await?;
        if let Some(old) = old {
            tasks::spawn("end of old rules", ending::end(old, next));
        }
        self.begin(stored, &state);
        Ok(())
    }

    /// Removes events that have expired or exceed the limit, and old deletion records.
    async fn forget_old_events(&self) {
        let oldest = self.ledger.alerting.time().0 - EVENTS_KEPT_MS;
        let (Ok(events), Ok(groups), Ok(desks)) =
            (self.ledger.rows("event/"), self.ledger.rows("group/"), self.ledger.rows("desk/"))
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
        for (key, value) in groups.into_iter().chain(desks) {
            let stored = read::<StoredGroup>(&key, &value);
            if stored.is_ok_and(|stored| stored.document.is_forgotten(self.ledger.alerting.time())) {
                old.push(remove(key));
            }
        }
        if !old.is_empty()
            && let Err(error) = self.ledger.commit(old).await
        {
            tracing::info!(shard = %self.ledger.lead.shard, error, "cannot remove old events of alerts yet");
        }
    }
}
