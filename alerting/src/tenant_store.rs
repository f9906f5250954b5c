//! Tenant store: a tenant's rule groups, Alertmanager configuration and notification state, on the leader of
//! its shard.
//!
//! Every change is committed before it takes effect: a rule before it is assigned to its evaluator, a
//! notification before it is sent, and a request before the client gets the response.

pub(crate) mod context;
pub(crate) mod replica;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _};
use saturn_cluster::documents::{Document, Documents, RequestError, encode_reply};
use saturn_cluster::store::{ShardStore, StoreError, key, parts, put, read, remove};
use saturn_cluster::{encode_json, failpoints, tasks};
use saturn_model::{ShardId, TenantId, TimestampMs, format_bytes};
use saturn_ruler::alertmanager::api::{self, ServerInfo, WriteResponse};
use saturn_ruler::alertmanager::check::timeline;
use saturn_ruler::alertmanager::config::AlertmanagerConfig;
use saturn_ruler::alertmanager::matchers::LabelSet;
use saturn_ruler::alertmanager::notifier::{DeliveryOutcome, Notifier, NotifierSettings};
use saturn_ruler::alertmanager::payloads::{RenderContext, ResponseVerdict};
use saturn_ruler::alertmanager::routing::RouteTree;
use saturn_ruler::alertmanager::state::{
    Acknowledgement, AcknowledgementSubject, Delivery, NotificationReason, NotifierKey, NotifierRecord,
    NotifierState, StateChange,
};
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;
use saturn_ruler::rules::{RuleFileError, parse_group};
use serde_json::Value;
use tokio::sync::{Mutex, Notify};

use super::rpc::{AcknowledgeRequest, AlertSelection, TenantRequest};
use super::stored::{Event, EventKind, GroupName, StoredGroup, event_entry};
use crate::config::RETRY_INTERVAL;
use crate::rpc::{AlertmanagerReply, RoutePreview};
use crate::stored::CONFIGURATION_PATH;
use crate::tenant_store::context::NotificationContext;

/// Maximum size of a rule group.
const GROUP_BYTES_MAX: usize = 256 << 10;
/// Maximum number of rule groups per tenant.
const GROUPS_MAX: usize = 10_000;
/// Maximum size of the name and comment of an acknowledgement. Anyone with a link can write them.
const ACKNOWLEDGEMENT_BYTES_MAX: usize = 1000;
/// Number of shards to which rules are assigned concurrently.
const ASSIGN_CONCURRENCY: usize = 16;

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
}

impl TenantState {
    /// The version of the next change.
    fn next_version(&self) -> u64 {
        let versions = self.rules.values().chain(&self.configuration).map(|document| document.version);
        versions.max().unwrap_or(0) + 1
    }
}

/// The key of a rule group, relative to the tenant.
fn rules_path(namespace: &str, group: &str) -> String {
    key(["rules", namespace, group])
}

impl TenantStore {
    /// Loads the tenant's entries from the shard.
    pub(crate) fn open(
        context: Arc<NotificationContext>,
        store: Arc<ShardStore>,
        tenant: TenantId,
    ) -> Result<Self, StoreError> {
        let entries = store.scan(&key(["desk", tenant.as_str(), ""]))?;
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
        let state = TenantState { rules, configuration, active_config: active, notifier, unassigned };
        Ok(Self {
            context,
            store,
            tenant,
            state: Mutex::new(state),
            notifier_changed: Notify::new(),
            rules_changed: Notify::new(),
        })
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

    /// Sends notifications and assigns rules to their evaluators.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.notify(), self.assign_rules());
    }

    /// Handles a request, and returns the encoded response. After an error it is unknown whether the request
    /// took effect.
    pub(crate) async fn handle(&self, request: TenantRequest) -> Result<Bytes, StoreError> {
        let state = &mut *self.state.lock().await;
        let now = self.context.now();
        match request {
            TenantRequest::Rules => {
                let live = state.rules.iter().filter(|(_, document)| document.text.is_some());
                let groups = live.map(|(group_key, document)| self.stored(group_key, document));
                encode_reply(Ok(groups.collect::<Vec<_>>()))
            }
            TenantRequest::SetRules { namespace, text, by } => {
                encode_reply(self.set_rules(state, namespace, text, by).await)
            }
            TenantRequest::DeleteRules { namespace, group, by } => {
                encode_reply(Ok(self.delete_rules(state, &namespace, group.as_deref(), &by).await?))
            }
            TenantRequest::Configuration => {
                encode_reply(Ok(state.configuration.as_ref().filter(|document| document.text.is_some())))
            }
            TenantRequest::SetConfiguration { text, by } => {
                encode_reply(self.configure(state, text, by).await)
            }
            TenantRequest::Versions(group_key) => {
                let (current, path) = match group_key {
                    Some(group_key) => (state.rules.get(&group_key), rules_path(&group_key.0, &group_key.1)),
                    None => (state.configuration.as_ref(), CONFIGURATION_PATH.to_owned()),
                };
                let versions = current.cloned().into_iter().chain(self.documents().history(&path)?);
                encode_reply(Ok(versions.collect::<Vec<_>>()))
            }
            TenantRequest::Alertmanager { path, parameters } => {
                Ok(encode_api_response(self.read_alertmanager(&state.notifier, &path, &parameters, now)))
            }
            TenantRequest::Alerts(body) => {
                let written = api::post_alerts(&state.notifier, &body, now);
                let reply = self.write(state, written, Vec::new()).await;
                failpoints::hit("alerts: taken in");
                reply
            }
            TenantRequest::SetSilence { body, new_id } => {
                let written = api::post_silence(&state.notifier, &body, now, &new_id);
                let events = written.changes.iter().filter_map(|change| silence_event(change, now)).collect();
                self.write(state, written, events).await
            }
            TenantRequest::EndSilence { id, by } => {
                let written = api::delete_silence(&state.notifier, &id, now);
                let events = written.changes.iter().filter_map(|change| silence_event(change, now));
                let events = events
                    .map(|event| Event { kind: EventKind::SilenceEnded, by: by.clone(), ..event })
                    .collect();
                self.write(state, written, events).await
            }
            TenantRequest::Group(id) => {
                let alerts = state.notifier.state().alerts_of(&id).into_iter();
                let firing = alerts.filter(|alert| !alert.is_resolved(now));
                encode_reply(Ok(firing.map(|alert| (&alert.labels, &alert.annotations)).collect::<Vec<_>>()))
            }
            TenantRequest::Acknowledge(acknowledgement) => {
                encode_reply(self.acknowledge(state, acknowledgement, now).await)
            }
            TenantRequest::Route(labels) => encode_reply(Ok(route(&state.active_config.config, labels, now))),
            TenantRequest::Annotate(event) => {
                self.store.commit(vec![event_entry(&self.tenant, &event)]).await?;
                encode_reply(Ok(()))
            }
        }
    }

    /// Deletes one group or all groups of a namespace, and returns their number.
    async fn delete_rules(
        &self,
        state: &mut TenantState,
        namespace: &str,
        group: Option<&str>,
        by: &str,
    ) -> Result<usize, StoreError> {
        let is_selected =
            |key: &(String, String)| key.0 == namespace && group.is_none_or(|group| group == key.1);
        let live = state.rules.iter().filter(|(key, document)| is_selected(key) && document.text.is_some());
        let group_keys: Vec<_> = live.map(|(key, _)| key.clone()).collect();
        let (count, at) = (group_keys.len(), self.context.now());
        for group_key in group_keys {
            let document = Document { version: state.next_version(), at, by: by.to_owned(), text: None };
            self.store_rules(state, group_key, document).await?;
        }
        Ok(count)
    }

    fn stored(&self, (namespace, group): &(String, String), document: &Document) -> StoredGroup {
        let name =
            GroupName { tenant: self.tenant.clone(), namespace: namespace.clone(), group: group.clone() };
        StoredGroup { name, document: document.clone() }
    }

    fn read_alertmanager(
        &self,
        notifier: &Notifier,
        path: &str,
        parameters: &[(String, String)],
        now: TimestampMs,
    ) -> api::ApiResponse {
        match path {
            "status" => {
                let version = env!("CARGO_PKG_VERSION").to_owned();
                api::get_status(notifier, &ServerInfo { version, ..ServerInfo::default() })
            }
            "receivers" => api::get_receivers(notifier),
            "alerts" => api::get_alerts(notifier, parameters, now),
            "alerts/groups" => api::get_groups(notifier, parameters, now),
            "silences" => api::get_silences(notifier, parameters, now),
            _ => api::get_silence(notifier, path.trim_start_matches("silence/"), now),
        }
    }

    async fn set_rules(
        &self,
        state: &mut TenantState,
        namespace: String,
        text: String,
        by: String,
    ) -> Result<(), RequestError> {
        let group = match parse_group(&text) {
            Ok(group) => group,
            Err(errors) => {
                let texts: Vec<String> = errors.iter().map(RuleFileError::to_string).collect();
                return Err(RequestError::rejected(400, texts.join(", ")));
            }
        };
        if let Some(other) = group.source_tenants.iter().find(|tenant| **tenant != *self.tenant.as_str()) {
            let text = format!("source_tenants contains {other:?}: rules can only query their own tenant");
            return Err(RequestError::rejected(400, text));
        }
        if text.len() > GROUP_BYTES_MAX {
            let text = format!(
                "rule group of {} exceeds the limit of {}: split it into smaller groups \
                 (err-saturn-rule-group-limit)",
                format_bytes(text.len() as u64),
                format_bytes(GROUP_BYTES_MAX as u64)
            );
            return Err(RequestError::rejected(400, text));
        }
        let group_key = (namespace, group.name);
        let old = state.rules.get(&group_key).and_then(|document| document.text.as_ref());
        let live = state.rules.values().filter(|document| document.text.is_some()).count();
        if old.is_none() && live >= GROUPS_MAX {
            return Err(RequestError::rejected(
                400,
                format!(
                    "tenant has reached the limit of {live} rule groups: merge or delete groups \
                     (err-saturn-rule-group-limit)"
                ),
            ));
        }
        self.documents().check_space()?;
        // A client may repeat a request whose response was lost.
        if old != Some(&text) {
            let (version, at) = (state.next_version(), self.context.now());
            self.store_rules(state, group_key, Document { version, at, by, text: Some(text) }).await?;
        }
        Ok(())
    }

    async fn store_rules(
        &self,
        state: &mut TenantState,
        group_key: (String, String),
        document: Document,
    ) -> Result<(), StoreError> {
        let (path, stored) = (rules_path(&group_key.0, &group_key.1), self.stored(&group_key, &document));
        self.documents().replace(&path, &stored, state.rules.get(&group_key)).await?;
        state.rules.insert(group_key.clone(), document);
        state.unassigned.insert(group_key);
        self.rules_changed.notify_one();
        Ok(())
    }

    async fn configure(
        &self,
        state: &mut TenantState,
        text: Option<String>,
        by: String,
    ) -> Result<(), RequestError> {
        let now = self.context.now();
        if let Some(text) = &text
            && let Err(error) = TenantAlertmanagerConfig::parse(text, now)
        {
            return Err(RequestError::rejected(400, error.to_string()));
        }
        if text.is_some() {
            self.documents().check_space()?;
        }
        let old = state.configuration.as_ref();
        if old.and_then(|document| document.text.as_ref()) == text.as_ref() {
            return Ok(());
        }
        let document = Document { version: state.next_version(), at: now, by, text };
        let active = active_config(&self.context, &self.tenant, Some(&document));
        self.documents().replace(CONFIGURATION_PATH, &document, old).await?;
        state.notifier.configure(Arc::new(active.config.clone()), NotifierSettings::default());
        (state.configuration, state.active_config) = (Some(document), active);
        let changes = state.notifier.regroup(now);
        self.change(state, changes, Vec::new()).await?;
        Ok(())
    }

    async fn acknowledge(
        &self,
        state: &mut TenantState,
        acknowledgement: AcknowledgeRequest,
        now: TimestampMs,
    ) -> Result<usize, RequestError> {
        let bytes = acknowledgement.by.len() + acknowledgement.comment.len();
        if bytes > ACKNOWLEDGEMENT_BYTES_MAX {
            let text = format!(
                "name and comment total {bytes} bytes, exceeding the limit of {ACKNOWLEDGEMENT_BYTES_MAX}: \
                 shorten them"
            );
            return Err(RequestError::rejected(400, text));
        }
        let target = acknowledged_subjects(state.notifier.state(), &acknowledgement.alerts)?;
        let AcknowledgeRequest { by, comment, until, .. } = acknowledgement;
        let (mut changes, mut events) = (Vec::new(), Vec::new());
        for (subject, labels) in target {
            let (by, comment) = (by.clone(), comment.clone());
            let detail = comment.clone();
            let more = state.notifier.acknowledge(Acknowledgement {
                subject,
                by: by.clone(),
                comment,
                at: now,
                until,
            });
            if let Some(more) = more {
                changes.extend(more);
                events.push(Event { at: now, kind: EventKind::Acknowledged, labels, by, detail });
            }
        }
        let count = events.len();
        if count == 0 {
            let text = match acknowledgement.alerts {
                AlertSelection::Selected(selector) => format!("no firing alert matches {selector}"),
                AlertSelection::Group(_) => "these alerts are already resolved".to_owned(),
            };
            return Err(RequestError::rejected(404, text));
        }
        self.change(state, changes, events).await?;
        Ok(count)
    }

    async fn write(
        &self,
        state: &mut TenantState,
        written: WriteResponse,
        events: Vec<Event>,
    ) -> Result<Bytes, StoreError> {
        let WriteResponse { response, changes } = written;
        self.change(state, changes, events).await?;
        Ok(encode_api_response(response))
    }

    /// Commits changes of the notifier, and then applies them.
    async fn change(
        &self,
        state: &mut TenantState,
        changes: Vec<StateChange>,
        events: Vec<Event>,
    ) -> Result<(), StoreError> {
        if changes.is_empty() && events.is_empty() {
            return Ok(());
        }
        let entry_key = |key: &NotifierKey| {
            let name = serde_json::to_string(key).expect("plain data can be written");
            self::key(["desk", self.tenant.as_str(), "notifier", &name])
        };
        let entries = changes.iter().map(|change| match change {
            StateChange::Put(record) => put(entry_key(&record.key()), record),
            StateChange::Delete(key) => remove(entry_key(key)),
        });
        let events = events.iter().map(|event| event_entry(&self.tenant, event));
        self.store.commit(entries.chain(events).collect()).await?;
        state.notifier.apply(changes);
        self.notifier_changed.notify_one();
        Ok(())
    }

    /// Sends notifications when they are due. Returns when this node no longer leads the shard.
    async fn notify(self: &Arc<Self>) {
        {
            // This node's settings may differ from those of the previous leader.
            let mut state = self.state.lock().await;
            let changes = state.notifier.regroup(self.context.now());
            if self.change(&mut state, changes, Vec::new()).await.is_err() {
                return;
            }
        }
        loop {
            let next = self.state.lock().await.notifier.next_wake();
            let pause = next.map(|time| u64::try_from(time.0 - self.context.now().0).unwrap_or(0));
            let sleep = async {
                match pause {
                    Some(ms) => tokio::time::sleep(Duration::from_millis(ms)).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = sleep => {}
                () = self.notifier_changed.notified() => {}
            }
            if let Err(error) = self.flush().await {
                tracing::debug!(
                    tenant = %self.tenant, %error,
                    "this node stopped sending notifications for a tenant"
                );
                return;
            }
        }
    }

    async fn flush(self: &Arc<Self>) -> Result<(), StoreError> {
        let mut state = self.state.lock().await;
        let now = self.context.now();
        let changes = state.notifier.tick(now);
        self.change(&mut state, changes, Vec::new()).await?;
        for delivery in state.notifier.take_deliveries(now) {
            failpoints::hit("notification: committed");
            let (tenant_store, active) = (Arc::clone(self), Arc::clone(&state.active_config));
            tasks::spawn("notification", async move { tenant_store.deliver(&active, &delivery).await });
        }
        Ok(())
    }

    async fn deliver(&self, active: &TenantAlertmanagerConfig, delivery: &Delivery) {
        let NotificationContext { links, sender, metrics, .. } = &*self.context;
        let external_url = links.external_url.as_str();
        let acknowledge_url = links.create(&self.tenant, delivery);
        let context = RenderContext {
            templates: &active.templates,
            external_url,
            acknowledge_url: &acknowledge_url,
            now: self.context.now(),
        };
        let target = &delivery.target;
        let receiver = active.config.receiver(&target.receiver);
        let integration = receiver.and_then(|receiver| {
            let is_selected = |one: &&_| {
                let one: &saturn_ruler::alertmanager::config::Integration = one;
                one.channel.kind() == target.kind && one.index == target.index
            };
            receiver.integrations.iter().find(is_selected)
        });
        let verdict = match integration {
            Some(integration) => {
                let sending = AssertUnwindSafe(sender.send(integration, delivery, context));
                sending.catch_unwind().await.unwrap_or_else(|_| ResponseVerdict {
                    outcome: DeliveryOutcome::Failed,
                    error: Some("internal error: see the node's log".into()),
                })
            }
            None => ResponseVerdict {
                outcome: DeliveryOutcome::Failed,
                error: Some("the receiver was removed".into()),
            },
        };
        failpoints::hit("notification: sent");
        let now = self.context.now();
        metrics.record_notification(&target.kind, &verdict, || latency_ms(delivery, now));
        if let Some(error) = &verdict.error {
            let (tenant, receiver) = (&self.tenant, &target.receiver);
            tracing::warn!(%tenant, receiver, kind = target.kind, error, "notification delivery failed");
        }
        let mut state = self.state.lock().await;
        let changes = state.notifier.record_outcome(now, &delivery.id, &verdict.outcome);
        if let Err(error) =
            self.change(&mut state, changes, vec![delivery_event(delivery, &verdict, now)]).await
        {
            tracing::info!(
                tenant = %self.tenant, %error,
                "cannot store the result of a notification; the next shard leader may resend it with the \
                 same idempotency key"
            );
        }
        failpoints::hit("notification: settled");
    }

    /// Assigns changed groups to their evaluators, and retries until each has been accepted.
    async fn assign_rules(&self) {
        loop {
            let mut shards: BTreeMap<ShardId, Vec<StoredGroup>> = BTreeMap::new();
            {
                let state = self.state.lock().await;
                let count =
                    self.context.client.state.serving().map(|serving| serving.shard_count(&self.tenant));
                for group_key in &state.unassigned {
                    let stored = self.stored(group_key, &state.rules[group_key]);
                    if let Ok(count) = count {
                        shards.entry(stored.name.shard(count)).or_default().push(stored);
                    }
                }
                if state.unassigned.is_empty() {
                    drop(state);
                    self.rules_changed.notified().await;
                    continue;
                }
            }
            let assigned = futures::stream::iter(shards).map(|(shard, groups)| async move {
                match self.context.client.assign(shard, groups.clone()).await {
                    Ok(()) => groups,
                    Err(error) => {
                        tracing::info!(
                            tenant = %self.tenant, %error,
                            "cannot assign new rule groups to their shards; retrying"
                        );
                        Vec::new()
                    }
                }
            });
            let assigned: Vec<StoredGroup> =
                assigned.buffer_unordered(ASSIGN_CONCURRENCY).collect::<Vec<_>>().await.concat();
            let mut state = self.state.lock().await;
            for StoredGroup { name, document } in assigned {
                let group_key = (name.namespace, name.group);
                if state.rules.get(&group_key) == Some(&document) {
                    state.unassigned.remove(&group_key);
                }
            }
            let is_done = state.unassigned.is_empty();
            drop(state);
            if !is_done {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// The alerts or the alert group that an acknowledgement covers, with their labels for the history.
fn acknowledged_subjects(
    state: &NotifierState,
    target: &AlertSelection,
) -> Result<Vec<(AcknowledgementSubject, LabelSet)>, RequestError> {
    let matchers = match target {
        AlertSelection::Selected(selector) => saturn_promql::parse_selector(selector)
            .map_err(|error| RequestError::rejected(400, error.to_string()))?,
        AlertSelection::Group(_) => Vec::new(),
    };
    let subjects = state.records().filter_map(|record| match (record, record.key(), target) {
        (NotifierRecord::Alert(alert), NotifierKey::Alert(id), AlertSelection::Selected(_)) => {
            let value = |name: &str| alert.labels.get(name).map_or("", String::as_str);
            let is_selected = matchers.iter().all(|matcher| matcher.matches(value(matcher.name())));
            is_selected.then(|| (AcknowledgementSubject::Alert(id), alert.labels.clone()))
        }
        (NotifierRecord::Group(group), _, AlertSelection::Group(id)) if group.id == *id => {
            Some((AcknowledgementSubject::Group(id.clone()), group.labels.clone()))
        }
        _ => None,
    });
    Ok(subjects.collect())
}

/// Parses the tenant's configuration, or returns the fallback if there is none.
fn active_config(
    context: &NotificationContext,
    tenant: &TenantId,
    document: Option<&Document>,
) -> Arc<TenantAlertmanagerConfig> {
    let Some(text) = document.and_then(|document| document.text.as_ref()) else {
        return Arc::clone(&context.fallback);
    };
    match TenantAlertmanagerConfig::parse(text, context.now()) {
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

/// The receivers of an alert with these labels, and when they are notified.
fn route(config: &AlertmanagerConfig, labels: BTreeMap<String, String>, now: TimestampMs) -> RoutePreview {
    let (config, labels) = (Arc::new(config.clone()), labels.into_iter().collect());
    let tree = RouteTree::new(&config);
    let receivers = tree.matching(&labels).into_iter().map(|route| route.receiver.clone()).collect();
    let timeline = timeline(&config, &labels, now).iter().map(ToString::to_string).collect();
    RoutePreview { receivers, timeline }
}

fn encode_api_response(response: api::ApiResponse) -> Bytes {
    encode_json(&AlertmanagerReply { status: response.status, body: response.body.unwrap_or(Value::Null) })
}

/// The history event for a change of a silence.
fn silence_event(change: &StateChange, now: TimestampMs) -> Option<Event> {
    let StateChange::Put(NotifierRecord::Silence(silence)) = change else { return None };
    let labels =
        silence.matchers.iter().map(|matcher| (matcher.name().to_owned(), matcher.value().to_owned()));
    let (by, detail) = (silence.created_by.clone(), silence.comment.clone());
    Some(Event { at: now, kind: EventKind::Silenced, labels: labels.collect(), by, detail })
}

/// The history event for a notification attempt.
fn delivery_event(delivery: &Delivery, verdict: &ResponseVerdict, now: TimestampMs) -> Event {
    let is_delivered = matches!(verdict.outcome, DeliveryOutcome::Delivered { .. });
    let kind = if is_delivered { EventKind::Notified } else { EventKind::NotificationFailed };
    let alerts = || delivery.notifications.iter().flat_map(|report| &report.alerts);
    let resolved = alerts().filter(|alert| alert.resolved_at.is_some()).count();
    let reason = delivery.notifications.first().map_or("", |report| report.reason.as_str());
    let mut detail = format!(
        "{} ({}): {reason}, {} firing, {resolved} resolved",
        delivery.target.receiver,
        delivery.target.kind,
        alerts().count() - resolved,
    );
    if let Some(error) = &verdict.error {
        detail += &format!(": {error}");
    }
    let mut labels = alerts().next().map(|alert| alert.labels.clone()).unwrap_or_default();
    for alert in alerts() {
        labels.retain(|name, value| alert.labels.get(name) == Some(value));
    }
    Event { at: now, kind, labels, by: String::new(), detail }
}

/// The time since the latest of the newly notified alerts started firing.
fn latency_ms(delivery: &Delivery, now: TimestampMs) -> Option<i64> {
    let is_news = |reason: NotificationReason| {
        matches!(reason, NotificationReason::First | NotificationReason::NewAlerts)
    };
    let reports = delivery.notifications.iter().filter(|report| is_news(report.reason));
    let firing = reports.flat_map(|report| &report.alerts).filter(|alert| alert.resolved_at.is_none());
    firing.map(|alert| now.0 - alert.starts_at.0).min()
}
