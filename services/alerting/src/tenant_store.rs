//! Tenant store: a tenant's rule groups, Alertmanager configuration and notification state, on the leader of
//! its shard.
//!
//! Every change is committed before it takes effect: a rule before it is assigned to its evaluator, a
//! notification before it is sent, and a request before the client gets the response.

mod acknowledgements;
mod alertmanager;
pub(crate) mod context;
mod migrations;
mod notifications;
mod preconditions;
pub(crate) mod replica;
mod rules;
mod standby;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use saturn_cluster::StoreEntry;
use saturn_cluster::documents::{Document, Documents, RequestError, encode_reply, key_prefix};
use saturn_cluster::store::{ShardStore, StoreError, key, parts, put, read, remove};
use saturn_model::work::{self, OverWork, WorkBudget, WorkLimits};
use saturn_model::{Limits, TenantId, TimestampMs};
use saturn_ruler::alertmanager::notifier::{AlertSource, Notifier, NotifierSettings};
use saturn_ruler::alertmanager::state::{
    NotificationTarget, NotifierKey, NotifierRecord, NotifierState, StateChange,
};
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;
use serde::Serialize;
use tokio::sync::{Mutex, Notify, Semaphore};

use super::rpc::{AlertSelection, TenantRequest};
use super::stored::{Event, EventKind, StoredGroup, event_entry};
use crate::stored::CONFIGURATION_PATH;
use crate::tenant_store::context::NotificationContext;

/// Maximum number of a tenant's notifications that are sent concurrently.
const SENDING_MAX: usize = 512;

/// The rules and the Alertmanager of one tenant.
pub(crate) struct TenantStore {
    context: Arc<NotificationContext>,
    store: Arc<ShardStore>,
    tenant: TenantId,
    state: Mutex<TenantState>,
    /// Wakes the notification loop.
    notifier_changed: Notify,
    /// Wakes the loop that assigns rules.
    rules_changed: Notify,
    /// One permit for each notification that may be in flight.
    sending: Semaphore,
    is_closed: AtomicBool,
}

/// The in-memory copy of the tenant's stored entries.
struct TenantState {
    /// The groups by namespace and name, including deleted ones.
    rules: BTreeMap<(String, String), Document>,
    configuration: Option<Document>,
    active_config: Arc<TenantAlertmanagerConfig>,
    notifier: Notifier,
    /// The groups whose current version their evaluators may not have yet.
    unassigned: BTreeSet<(String, String)>,
    /// The end of the last outage for which the alerts have been extended.
    extended_for: Option<TimestampMs>,
    /// One permit for each notification that may be in flight to a target.
    sending_to: BTreeMap<NotificationTarget, Arc<Semaphore>>,
    failures: status::Failures,
}

impl TenantState {
    /// The version of the next change.
    fn next_version(&self) -> u64 {
        let versions = self.rules.values().chain(&self.configuration).map(|document| document.version);
        versions.max().unwrap_or(0) + 1
    }
}

impl TenantStore {
    /// Loads the tenant's entries from the shard.
    pub(crate) fn open(
        context: Arc<NotificationContext>,
        store: Arc<ShardStore>,
        tenant: TenantId,
    ) -> Result<Self, StoreError> {
        let entries = store.scan(&key_prefix(&tenant))?;
        let (mut rules, mut configuration, mut records) = (BTreeMap::new(), None, Vec::new());
        for (key, value) in entries {
            match parts(&key).get(2).map(String::as_str) {
                Some("rules") => {
                    let StoredGroup { name, document } = read(&key, &value)?;
                    rules.insert((name.namespace, name.group), document);
                }
                Some(CONFIGURATION_PATH) => configuration = Some(read(&key, &value)?),
                Some("notifier") => records.push(read::<NotifierRecord>(&key, &value)?),
                _ => {}
            }
        }
        let active = active_config(&context, &tenant, configuration.as_ref());
        let config = Arc::new(active.config.clone());
        let notifier =
            Notifier::new(config, NotifierSettings::default(), NotifierState::from_records(records));
        let unassigned = rules.keys().cloned().collect();
        let state = TenantState {
            rules,
            configuration,
            active_config: active,
            notifier,
            unassigned,
            extended_for: None,
            sending_to: BTreeMap::new(),
            failures: status::Failures::default(),
        };
        Ok(Self {
            context,
            store,
            tenant,
            state: Mutex::new(state),
            notifier_changed: Notify::new(),
            rules_changed: Notify::new(),
            sending: Semaphore::new(SENDING_MAX),
            is_closed: AtomicBool::new(false),
        })
    }

    /// Sends notifications and assigns rules to their evaluators.
    pub(crate) async fn run(self: Arc<Self>) {
        let this = Arc::clone(&self);
        self.context
            .pool
            .run(&self.tenant, async move {
                tokio::join!(this.notify(), this.assign_rules(), this.upgrade_slos());
            })
            .await;
    }

    /// Makes the store discard all further changes and notifications, because its tenant is deleted.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    /// Waits for the notifications in flight, and leaves all later ones to the next leader.
    pub(crate) async fn stop_sending(&self) {
        if let Ok(permits) = self.sending.acquire_many(SENDING_MAX as u32).await {
            permits.forget();
        }
    }

    /// Handles a request off the async threads, and returns the encoded response. After an error it is
    /// unknown whether the request took effect.
    pub(crate) async fn handle(
        self: Arc<Self>,
        request: TenantRequest,
        source: AlertSource,
    ) -> Result<Bytes, StoreError> {
        let (this, limits) = (Arc::clone(&self), self.store.limits(&self.tenant)?);
        let limits = if matches!(source, AlertSource::Rules { .. }) { for_rules(&limits) } else { limits };
        let handling = async move {
            let mut outcome = this.execute_within(&request, &source, &limits).await;
            let is_over_limit =
                matches!(&outcome, Err(RequestError::Rejected(rejection)) if rejection.status < 500);
            if is_over_limit
                && matches!(request, TenantRequest::SetSilence { .. })
                && this.drop_expired_silences().await?
            {
                outcome = this.execute_within(&request, &source, &limits).await;
            }
            // A rejection has the same encoding in both kinds of response.
            outcome.or_else(|error| encode_reply::<()>(Err(error)))
        };
        self.context.pool.run(&self.tenant, handling).await
    }

    /// Executes a request with a new work budget.
    async fn execute_within(
        &self,
        request: &TenantRequest,
        source: &AlertSource,
        limits: &Limits,
    ) -> Result<Bytes, RequestError> {
        let mut budget = self.context.pool.budget(&self.tenant, limits.work());
        if budget.enter(|| alertmanager::charge_listing(request)) {
            self.check_budget(&budget)?;
            budget = self.context.pool.budget(&self.tenant, for_stored_state(limits.work()));
        }
        let outcome = Arc::clone(&budget).scope(self.execute(request, source, limits)).await;
        self.check_budget(&budget)?;
        outcome
    }

    fn check_budget(&self, budget: &WorkBudget) -> Result<(), OverWork> {
        let Some(error) = budget.exceeded() else { return Ok(()) };
        if let Some(setting) = error.setting() {
            self.context.client.state.record_blocked(setting, &format!("requests of tenant {}", self.tenant));
        }
        Err(error)
    }

    async fn execute(
        &self,
        request: &TenantRequest,
        source: &AlertSource,
        limits: &Limits,
    ) -> Result<Bytes, RequestError> {
        let state = &mut *self.state.lock().await;
        let now = self.context.now();
        self.check_writable(request)?;
        preconditions::check(state, request, now)?;
        match request {
            TenantRequest::Rules => {
                let live = state.rules.iter().filter(|(_, document)| document.text.is_some());
                reply(live.map(|(group_key, document)| self.stored(group_key, document)).collect::<Vec<_>>())
            }
            TenantRequest::SetRules { namespace, text, by, .. } => {
                reply(self.set_rules(state, namespace, text, by, limits).await?)
            }
            TenantRequest::DeleteRules { namespace, group, by, .. } => {
                reply(self.delete_rules(state, namespace, group.as_deref(), by).await?)
            }
            TenantRequest::Configuration => {
                reply(state.configuration.as_ref().filter(|document| document.text.is_some()))
            }
            TenantRequest::SetConfiguration { text, by, .. } => {
                reply(self.configure(state, text.clone(), by.clone(), limits).await?)
            }
            TenantRequest::Versions(group_key) => {
                let (current, path) = match group_key {
                    Some(group_key) => {
                        (state.rules.get(group_key), rules::rules_path(&group_key.0, &group_key.1))
                    }
                    None => (state.configuration.as_ref(), CONFIGURATION_PATH.to_owned()),
                };
                reply(
                    current.cloned().into_iter().chain(self.documents().history(&path)?).collect::<Vec<_>>(),
                )
            }
            TenantRequest::Alertmanager { path, parameters } => Ok(alertmanager::encode_api_response(
                self.read_alertmanager(&state.notifier, path, parameters, now),
            )),
            TenantRequest::Alerts(body) => self.post_alerts(state, source, body, limits).await,
            TenantRequest::SetSilence { body, new_id, .. } => {
                self.set_silence(state, body, new_id, limits).await
            }
            TenantRequest::EndSilence { id, by } => self.end_silence(state, id, by).await,
            TenantRequest::Group(id) => {
                let firing = acknowledgements::firing_alerts(
                    state.notifier.state(),
                    &AlertSelection::Group(id.clone()),
                    now,
                )?;
                reply(Vec::from_iter(firing.iter().map(|alert| (&alert.labels, &alert.annotations))))
            }
            TenantRequest::Acknowledge(acknowledgement) => {
                reply(self.acknowledge(state, acknowledgement, now).await?)
            }
            TenantRequest::Unacknowledge { alerts, by } => {
                reply(self.unacknowledge(state, alerts, by, now).await?)
            }
            TenantRequest::NotificationStatus => reply(state.failures.status(&state.notifier, now)),
            TenantRequest::Route(labels) => {
                reply(alertmanager::route(&state.active_config.config, labels.clone(), now))
            }
            TenantRequest::Annotate(event) => {
                reply(self.change_within(state, Vec::new(), vec![event.clone()], limits).await?)
            }
            TenantRequest::DeleteAnnotations { start, end } => {
                reply(self.delete_annotations(*start..=*end).await?)
            }
        }
    }

    /// Deletes the annotations in a time range, and returns their number.
    async fn delete_annotations(&self, range: RangeInclusive<TimestampMs>) -> Result<usize, StoreError> {
        let mut entries = Vec::new();
        for (key, value) in self.store.scan(&key(["event", self.tenant.as_str(), ""]))? {
            let event: Event = read(&key, &value)?;
            entries.extend(
                (event.kind == EventKind::Annotation && range.contains(&event.at)).then(|| remove(key)),
            );
        }
        let count = entries.len();
        self.store.commit(entries).await?;
        Ok(count)
    }

    /// Commits and applies the changes of a user's request, if they fit into the tenant's limits.
    async fn change_within(
        &self,
        state: &mut TenantState,
        changes: Vec<StateChange>,
        events: Vec<Event>,
        limits: &Limits,
    ) -> Result<(), RequestError> {
        let entries = self.entries(&changes, &events)?;
        self.store.check_quota(&self.tenant, limits, &entries)??;
        Ok(self.commit(state, changes, entries).await?)
    }

    /// Commits and applies changes that no limit may prevent.
    async fn change(
        &self,
        state: &mut TenantState,
        changes: Vec<StateChange>,
        events: Vec<Event>,
    ) -> Result<(), StoreError> {
        let entries = work::unmetered(|| self.entries(&changes, &events)).expect("there is no budget");
        self.commit(state, changes, entries).await
    }

    /// The entries that store changes and events. Fails if the work budget has cut the changes short.
    fn entries(&self, changes: &[StateChange], events: &[Event]) -> Result<Vec<StoreEntry>, OverWork> {
        work::check()?;
        let entry_key = |key: &NotifierKey| {
            let name = serde_json::to_string(key).expect("plain data can be written");
            key_prefix(&self.tenant) + &self::key(["notifier", &name])
        };
        let entries = changes.iter().map(|change| match change {
            StateChange::Put(record) => put(entry_key(&record.key()), record),
            StateChange::Delete(key) => remove(entry_key(key)),
        });
        Ok(entries.chain(events.iter().map(|event| event_entry(&self.tenant, event))).collect())
    }

    async fn commit(
        &self,
        state: &mut TenantState,
        changes: Vec<StateChange>,
        entries: Vec<StoreEntry>,
    ) -> Result<(), StoreError> {
        if entries.is_empty() || self.is_closed.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.store.commit(entries).await?;
        state.notifier.apply(changes);
        self.notifier_changed.notify_one();
        Ok(())
    }

    fn documents(&self) -> Documents<'_> {
        Documents { store: &self.store, tenant: &self.tenant }
    }

    /// Whether the tenant has nothing stored here.
    pub(crate) fn is_empty(&self) -> bool {
        self.state.try_lock().is_ok_and(|state| {
            state.rules.is_empty()
                && state.configuration.is_none()
                && state.notifier.state().records().next().is_none()
        })
    }
}

/// Parses the tenant's configuration, or returns the fallback if there is none.
pub(crate) fn active_config(
    context: &NotificationContext,
    tenant: &TenantId,
    document: Option<&Document>,
) -> Arc<TenantAlertmanagerConfig> {
    let Some(text) = document.and_then(|document| document.text.as_ref()) else {
        return Arc::clone(&context.fallback);
    };
    match TenantAlertmanagerConfig::parse_stored(text) {
        Ok(config) => Arc::new(config),
        Err(error) => {
            // The version of Saturn that stored it accepted it.
            tracing::error!(
                %tenant, %error,
                "cannot read the stored Alertmanager configuration: using the default"
            );
            Arc::clone(&context.fallback)
        }
    }
}

fn reply(value: impl Serialize) -> Result<Bytes, RequestError> {
    Ok(encode_reply(Ok(value))?)
}

/// The budget for work on all of a tenant's alerts, which is larger than that for the input of one request.
fn for_stored_state(work: WorkLimits) -> WorkLimits {
    const FACTOR: usize = 8;
    WorkLimits {
        bytes_max: work.bytes_max.saturating_mul(FACTOR),
        steps_max: work.steps_max.saturating_mul(FACTOR as u64),
    }
}

/// The limits for the alerts of the tenant's own rules. Clients that post alerts cannot use up their room.
fn for_rules(limits: &Limits) -> Limits {
    Limits { alerts_bytes_max: limits.alerts_bytes_max.saturating_mul(2), ..limits.clone() }
}
