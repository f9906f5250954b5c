//! Tenant store: a tenant's rule groups, Alertmanager configuration and notification state, on the leader of
//! its shard.
//!
//! Every change is committed before it takes effect: a rule before it is assigned to its evaluator, a
//! notification before it is sent, and a request before the client gets the response.

mod dashboards;
mod replica;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _};
use saturn_cluster::{Row, steps, tasks};
use saturn_model::{ShardId, TenantId, TimestampMs};
use saturn_ruler::alertmanager::api::{self, ServerInfo, Written};
use saturn_ruler::alertmanager::check::timeline;
use saturn_ruler::alertmanager::config::Config;
use saturn_ruler::alertmanager::matchers::LabelSet;
use saturn_ruler::alertmanager::notifier::{Notifier, NotifierSettings, Outcome};
use saturn_ruler::alertmanager::payloads::{Context, Verdict};
use saturn_ruler::alertmanager::routing::RouteTree;
use saturn_ruler::alertmanager::state::{
    Acknowledgement, Change, Delivery, Key, Reason, Record, State, Subject,
};
use saturn_ruler::alertmanager::tenant::TenantConfig;
use saturn_ruler::rules::{Mistake, parse_group};
use serde_json::Value;
use tokio::sync::{Mutex, MutexGuard, Notify};

use super::ledger::Ledger;
use super::questions::{Care, Chosen, Reply, Request};
use super::stored::{
    Document, Event, GroupName, StoredGroup, What, event_row, key, parts, put, read, remove,
};
use super::{Alerting, REST};

/// Maximum size of a rule group.
const GROUP_BYTES_MAX: usize = 256 << 10;
/// Maximum number of rule groups per tenant.
const GROUPS_MAX: usize = 10_000;
/// Number of old versions that are kept of a document.
const VERSIONS_KEPT_MAX: usize = 20;
/// Maximum size of the name and comment of an acknowledgement. Anyone with a link can write them.
const CARE_BYTES_MAX: usize = 1000;
/// Number of shards to which rules are assigned concurrently.
const ASSIGNED_AT_ONCE: usize = 16;

/// The rules and the Alertmanager of one tenant.
pub(super) struct Desk {
    ledger: Arc<Ledger>,
    tenant: TenantId,
    papers: Mutex<Papers>,
    /// Wakes the notification loop.
    is_notifying: Notify,
    /// Wakes the loop that assigns rules.
    is_assigning: Notify,
}

/// The in-memory copy of the tenant's stored entries.
struct Papers {
    /// The groups by namespace and name, including deleted ones.
    rules: BTreeMap<(String, String), Document>,
    configuration: Option<Document>,
    in_force: Arc<TenantConfig>,
    notifier: Notifier,
    /// The groups whose current version their evaluators may not have yet.
    unassigned: BTreeSet<(String, String)>,
}

impl Papers {
    /// The version of the next change.
    fn next_version(&self) -> u64 {
        let versions = self.rules.values().chain(&self.configuration).map(|document| document.version);
        versions.max().unwrap_or(0) + 1
    }
}

/// The key of a rule group, relative to the tenant.
fn rules_place(namespace: &str, group: &str) -> String {
    key(["rules", namespace, group])
}

const CONFIGURATION_PLACE: &str = "alertmanager";

impl Desk {
    /// Loads the tenant's entries from the shard.
    pub(super) fn open(ledger: Arc<Ledger>, tenant: TenantId) -> Result<Self, String> {
        let rows = ledger.rows(&key(["desk", tenant.as_str(), ""]))?;
        let (mut rules, mut configuration, mut records) = (BTreeMap::new(), None, Vec::new());
        for (key, value) in rows {
            match parts(&key).get(2).map(String::as_str) {
                Some("rules") => {
                    let StoredGroup { name, document } = read(&key, &value)?;
                    rules.insert((name.namespace, name.group), document);
                }
                Some(CONFIGURATION_PLACE) => configuration = Some(read(&key, &value)?),
                Some("notifier") => records.push(read::<Record>(&key, &value)?),
                _ => {}
            }
        }
        let in_force = in_force(&ledger.alerting, &tenant, configuration.as_ref());
        let config = Arc::new(in_force.config.clone());
        let notifier = Notifier::new(config, NotifierSettings::default(), State::from_rows(records));
        let unassigned = rules.keys().cloned().collect();
        let papers = Papers { rules, configuration, in_force, notifier, unassigned };
        Ok(Self {
            ledger,
            tenant,
            papers: Mutex::new(papers),
            is_notifying: Notify::new(),
            is_assigning: Notify::new(),
        })
    }

    fn alerting(&self) -> &Arc<Alerting> {
        &self.ledger.alerting
    }

    /// Whether the tenant has nothing stored here.
    pub(super) fn is_empty(&self) -> bool {
        self.papers.try_lock().is_ok_and(|papers| {
            papers.rules.is_empty()
                && papers.configuration.is_none()
                && papers.notifier.state().rows().next().is_none()
        })
    }

    /// Sends notifications and assigns rules to their evaluators.
    pub(super) async fn run(self: Arc<Self>) {
        tokio::join!(self.notify(), self.hand_out());
    }

    /// Handles a request. After an error it is unknown whether the request took effect.
    pub(super) async fn answer(&self, request: Request) -> Result<Reply, String> {
        let mut papers = self.papers.lock().await;
        let now = self.alerting().time();
        match request {
            Request::Rules => {
                let live = papers.rules.iter().filter(|(_, document)| document.text.is_some());
                Ok(Reply::ok(&live.map(|(place, document)| self.stored(place, document)).collect::<Vec<_>>()))
            }
            Request::SetRules { namespace, text, by } => self.set_rules(papers, namespace, text, by).await,
            Request::DeleteRules { namespace, group, by } => {
                let is_meant = |place: &(String, String)| {
                    place.0 == namespace && group.as_ref().is_none_or(|group| *group == place.1)
                };
                let live = papers
                    .rules
                    .iter()
                    .filter(|(place, document)| is_meant(place) && document.text.is_some());
                let places: Vec<_> = live.map(|(place, _)| place.clone()).collect();
                let count = places.len();
                for place in places {
                    let document =
                        Document { version: papers.next_version(), at: now, by: by.clone(), text: None };
                    self.store_rules(&mut papers, place, document).await?;
                }
                Ok(Reply::ok(&count))
            }
            Request::Configuration => {
                Ok(Reply::ok(&papers.configuration.as_ref().filter(|document| document.text.is_some())))
            }
            Request::SetConfiguration { text, by } => self.configure(papers, text, by).await,
            Request::Versions(place) => {
                let (current, place) = match place {
                    Some(place) => (papers.rules.get(&place), rules_place(&place.0, &place.1)),
                    None => (papers.configuration.as_ref(), CONFIGURATION_PLACE.to_owned()),
                };
                let mut versions: Vec<Document> = current.cloned().into_iter().collect();
                for (key, value) in self.past(&place)?.into_iter().rev() {
                    versions.push(read(&key, &value)?);
                }
                Ok(Reply::ok(&versions))
            }
            Request::Alertmanager { page, parameters } => {
                Ok(into_reply(self.ask_alertmanager(&papers.notifier, &page, &parameters, now)))
            }
            Request::Alerts(body) => {
                let written = api::post_alerts(&papers.notifier, &body, now);
                let reply = self.write(&mut papers, written, Vec::new()).await;
                steps::reach("alerts: taken in");
                reply
            }
            Request::SetSilence { body, new_id } => {
                let written = api::post_silence(&papers.notifier, &body, now, &new_id);
                let events = written.changes.iter().filter_map(|change| silenced(change, now)).collect();
                self.write(&mut papers, written, events).await
            }
            Request::EndSilence { id, by } => {
                let written = api::delete_silence(&papers.notifier, &id, now);
                let event = |change| {
                    silenced(change, now).map(|event| Event {
                        what: What::SilenceEnded,
                        by: by.clone(),
                        ..event
                    })
                };
                let events = written.changes.iter().filter_map(event).collect();
                self.write(&mut papers, written, events).await
            }
            Request::Group(id) => {
                let alerts = papers.notifier.state().alerts_of(&id).into_iter();
                let firing = alerts.filter(|alert| !alert.is_resolved(now));
                Ok(Reply::ok(&firing.map(|alert| (&alert.labels, &alert.annotations)).collect::<Vec<_>>()))
            }
            Request::Acknowledge(care) => self.acknowledge(papers, care, now).await,
            Request::Route(labels) => Ok(route(&papers.in_force.config, labels, now)),
            Request::Mark(event) => self.mark(&event).await,
            Request::Dashboards(request) => self.ask_dashboards(request, now).await,
        }
    }

    fn stored(&self, (namespace, group): &(String, String), document: &Document) -> StoredGroup {
        let name =
            GroupName { tenant: self.tenant.clone(), namespace: namespace.clone(), group: group.clone() };
        StoredGroup { name, document: document.clone() }
    }

    fn ask_alertmanager(
        &self,
        notifier: &Notifier,
        page: &str,
        parameters: &[(String, String)],
        now: TimestampMs,
    ) -> api::Reply {
        match page {
            "status" => {
                let version = env!("CARGO_PKG_VERSION").to_owned();
                api::get_status(notifier, &ServerInfo { version, ..ServerInfo::default() })
            }
            "receivers" => api::get_receivers(notifier),
            "alerts" => api::get_alerts(notifier, parameters, now),
            "alerts/groups" => api::get_groups(notifier, parameters, now),
            "silences" => api::get_silences(notifier, parameters, now),
            _ => api::get_silence(notifier, page.trim_start_matches("silence/"), now),
        }
    }

    async fn set_rules(
        &self,
        mut papers: MutexGuard<'_, Papers>,
        namespace: String,
        text: String,
        by: String,
    ) -> Result<Reply, String> {
        let group = match parse_group(&text) {
            Ok(group) => group,
            Err(mistakes) => {
                let texts: Vec<String> = mistakes.iter().map(Mistake::to_string).collect();
                return Ok(Reply::refused(400, texts.join(", ")));
            }
        };
        if let Some(other) = group.source_tenants.iter().find(|tenant| **tenant != *self.tenant.as_str()) {
            let text =
                format!("source_tenants names {other:?}: rules can only read the data of their own tenant");
            return Ok(Reply::refused(400, text));
        }
        if text.len() > GROUP_BYTES_MAX {
            let text =
                format!("the group has {} bytes, over the limit of {GROUP_BYTES_MAX}: divide it", text.len());
            return Ok(Reply::refused(400, text));
        }
        let place = (namespace, group.name);
        let old = papers.rules.get(&place).and_then(|document| document.text.as_ref());
        let live = papers.rules.values().filter(|document| document.text.is_some()).count();
        if old.is_none() && live >= GROUPS_MAX {
            return Ok(Reply::refused(
                400,
                format!("the tenant has {live} groups of rules, which is the limit"),
            ));
        }
        if let Some(reason) = self.ledger.is_full()? {
            return Ok(Reply::refused(400, reason));
        }
        // A client may repeat a request whose response was lost.
        if old != Some(&text) {
            let (version, at) = (papers.next_version(), self.alerting().time());
            self.store_rules(&mut papers, place, Document { version, at, by, text: Some(text) }).await?;
        }
        Ok(Reply::ok(&()))
    }

    async fn store_rules(
        &self,
        papers: &mut Papers,
        place: (String, String),
        document: Document,
    ) -> Result<(), String> {
        let row = self.stored(&place, &document);
        let old = papers.rules.get(&place);
        let mut rows = self.versions(&rules_place(&place.0, &place.1), old)?;
        rows.push(put(format!("desk/{}/{}", self.tenant, rules_place(&place.0, &place.1)), &row));
        self.ledger.commit(rows).await?;
        papers.rules.insert(place.clone(), document);
        papers.unassigned.insert(place);
        self.is_assigning.notify_one();
        Ok(())
    }

    /// The old versions of a document, oldest first.
    fn past(&self, place: &str) -> Result<Vec<(String, Vec<u8>)>, String> {
        self.ledger.rows(&format!("past/{}/{place}/", self.tenant))
    }

    /// The entries that store an old version and remove the versions beyond the limit.
    fn versions(&self, place: &str, old: Option<&Document>) -> Result<Vec<Row>, String> {
        let Some(old) = old else { return Ok(Vec::new()) };
        let past = self.past(place)?;
        let gone = (past.len() + 1).saturating_sub(VERSIONS_KEPT_MAX);
        let mut rows: Vec<Row> = past.into_iter().take(gone).map(|(key, _)| remove(key)).collect();
        rows.push(put(format!("past/{}/{place}/{:010}", self.tenant, old.version), old));
        Ok(rows)
    }

    async fn configure(
        &self,
        mut papers: MutexGuard<'_, Papers>,
        text: Option<String>,
        by: String,
    ) -> Result<Reply, String> {
        let now = self.alerting().time();
        if let Some(text) = &text
            && let Err(error) = TenantConfig::read(text, now)
        {
            return Ok(Reply::refused(400, error.to_string()));
        }
        if let (Some(_), Some(reason)) = (&text, self.ledger.is_full()?) {
            return Ok(Reply::refused(400, reason));
        }
        let old = papers.configuration.as_ref();
        if old.and_then(|document| document.text.as_ref()) == text.as_ref() {
            return Ok(Reply::ok(&()));
        }
        let document = Document { version: papers.next_version(), at: now, by, text };
        let mut rows = self.versions(CONFIGURATION_PLACE, old)?;
        rows.push(put(format!("desk/{}/{CONFIGURATION_PLACE}", self.tenant), &document));
        let in_force = in_force(self.alerting(), &self.tenant, Some(&document));
        self.ledger.commit(rows).await?;
        papers.notifier.configure(Arc::new(in_force.config.clone()), NotifierSettings::default());
        (papers.configuration, papers.in_force) = (Some(document), in_force);
        let changes = papers.notifier.regroup(now);
        self.change(&mut papers, changes, Vec::new()).await?;
        Ok(Reply::ok(&()))
    }

    async fn mark(&self, event: &Event) -> Result<Reply, String> {
        self.ledger.commit(vec![event_row(&self.tenant, event)]).await?;
        Ok(Reply::ok(&()))
    }

    async fn acknowledge(
        &self,
        mut papers: MutexGuard<'_, Papers>,
        care: Care,
        now: TimestampMs,
    ) -> Result<Reply, String> {
        let bytes = care.by.len() + care.comment.len();
        if bytes > CARE_BYTES_MAX {
            let text = format!(
                "name and comment have {bytes} bytes, over the limit of {CARE_BYTES_MAX}: shorten them"
            );
            return Ok(Reply::refused(400, text));
        }
        let chosen = match choose(papers.notifier.state(), &care.alerts) {
            Ok(chosen) => chosen,
            Err(error) => return Ok(Reply::refused(400, error)),
        };
        let Care { by, comment, until, .. } = care;
        let (mut changes, mut events) = (Vec::new(), Vec::new());
        for (subject, labels) in chosen {
            let (by, comment) = (by.clone(), comment.clone());
            let detail = comment.clone();
            let more = papers.notifier.acknowledge(Acknowledgement {
                subject,
                by: by.clone(),
                comment,
                at: now,
                until,
            });
            if let Some(more) = more {
                changes.extend(more);
                events.push(Event { at: now, what: What::Acknowledged, labels, by, detail });
            }
        }
        let count = events.len();
        if count == 0 {
            let text = match care.alerts {
                Chosen::Selected(selector) => format!("no alert fires that {selector} selects"),
                Chosen::Group(_) => "these alerts are over".to_owned(),
            };
            return Ok(Reply::refused(404, text));
        }
        self.change(&mut papers, changes, events).await?;
        Ok(Reply::ok(&count))
    }

    async fn write(
        &self,
        papers: &mut Papers,
        written: Written,
        events: Vec<Event>,
    ) -> Result<Reply, String> {
        let Written { reply, changes } = written;
        self.change(papers, changes, events).await?;
        Ok(into_reply(reply))
    }

    /// Commits changes of the notifier, and then applies them.
    async fn change(
        &self,
        papers: &mut Papers,
        changes: Vec<Change>,
        events: Vec<Event>,
    ) -> Result<(), String> {
        if changes.is_empty() && events.is_empty() {
            return Ok(());
        }
        let row_key = |key: &Key| {
            let name = serde_json::to_string(key).expect("plain data can be written");
            self::key(["desk", self.tenant.as_str(), "notifier", &name])
        };
        let rows = changes.iter().map(|change| match change {
            Change::Put(record) => put(row_key(&record.key()), record),
            Change::Delete(key) => remove(row_key(key)),
        });
        let events = events.iter().map(|event| event_row(&self.tenant, event));
        self.ledger.commit(rows.chain(events).collect()).await?;
        papers.notifier.apply(changes);
        self.is_notifying.notify_one();
        Ok(())
    }

    /// Sends notifications when they are due. Returns when this node no longer leads the shard.
    async fn notify(self: &Arc<Self>) {
        {
            // This node's settings may differ from those of the previous leader.
            let mut papers = self.papers.lock().await;
            let changes = papers.notifier.regroup(self.alerting().time());
            if self.change(&mut papers, changes, Vec::new()).await.is_err() {
                return;
            }
        }
        loop {
            let next = self.papers.lock().await.notifier.next_wake();
            let pause = next.map(|time| u64::try_from(time.0 - self.alerting().time().0).unwrap_or(0));
            let sleep = async {
                match pause {
                    Some(ms) => tokio::time::sleep(Duration::from_millis(ms)).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = sleep => {}
                () = self.is_notifying.notified() => {}
            }
            if let Err(error) = self.flush().await {
                tracing::debug!(tenant = %self.tenant, error, "this node does not notify for a tenant any more");
                return;
            }
        }
    }

    async fn flush(self: &Arc<Self>) -> Result<(), String> {
        let mut papers = self.papers.lock().await;
        let now = self.alerting().time();
        let changes = papers.notifier.tick(now);
        self.change(&mut papers, changes, Vec::new()).await?;
        for delivery in papers.notifier.take_deliveries(now) {
            steps::reach("notification: committed");
            let (desk, in_force) = (Arc::clone(self), Arc::clone(&papers.in_force));
            tasks::spawn("notification", async move { desk.deliver(&in_force, &delivery).await });
        }
        Ok(())
    }

    async fn deliver(&self, in_force: &TenantConfig, delivery: &Delivery) {
        let alerting = self.alerting();
        let external_url = alerting.settings.external_url.as_str();
        let acknowledge_url = alerting.link(&self.tenant, delivery);
        let context = Context {
            templates: &in_force.templates,
            external_url,
            acknowledge_url: &acknowledge_url,
            now: alerting.time(),
        };
        let target = &delivery.target;
        let receiver = in_force.config.receiver(&target.receiver);
        let integration = receiver.and_then(|receiver| {
            let is_meant = |one: &&_| {
                let one: &saturn_ruler::alertmanager::config::Integration = one;
                one.channel.kind() == target.kind && one.index == target.index
            };
            receiver.integrations.iter().find(is_meant)
        });
        let verdict = match integration {
            Some(integration) => {
                let sending = AssertUnwindSafe(alerting.outbox.send(integration, delivery, context));
                sending.catch_unwind().await.unwrap_or_else(|_| Verdict {
                    outcome: Outcome::Failed,
                    error: Some("a defect of Saturn; the log has more".into()),
                })
            }
            None => Verdict { outcome: Outcome::Failed, error: Some("the receiver was removed".into()) },
        };
        steps::reach("notification: sent");
        let now = alerting.time();
        alerting.metrics.notified(&target.kind, &verdict, || latency_ms(delivery, now));
        if let Some(error) = &verdict.error {
            let (tenant, receiver) = (&self.tenant, &target.receiver);
            tracing::warn!(%tenant, receiver, kind = target.kind, error, "a notification did not arrive");
        }
        let mut papers = self.papers.lock().await;
        let changes = papers.notifier.outcome(now, &delivery.id, &verdict.outcome);
        if let Err(error) = self.change(&mut papers, changes, vec![delivered(delivery, &verdict, now)]).await
        {
            tracing::info!(
                tenant = %self.tenant, error,
                "the result of a notification could not be stored: the next owner may send it again, with the same key"
            );
        }
        steps::reach("notification: settled");
    }

    /// Assigns changed groups to their evaluators, and retries until each has been accepted.
    async fn hand_out(&self) {
        loop {
            let mut shards: BTreeMap<ShardId, Vec<StoredGroup>> = BTreeMap::new();
            {
                let papers = self.papers.lock().await;
                let count = self.alerting().shards(&self.tenant);
                for place in &papers.unassigned {
                    let stored = self.stored(place, &papers.rules[place]);
                    if let Ok(count) = count {
                        shards.entry(stored.name.shard(count)).or_default().push(stored);
                    }
                }
                if papers.unassigned.is_empty() {
                    drop(papers);
                    self.is_assigning.notified().await;
                    continue;
                }
            }
            let assigned = futures::stream::iter(shards.into_values()).map(|groups| async {
                match self.alerting().assign(groups.clone()).await {
                    Ok(()) => groups,
                    Err(error) => {
                        let (_, error) = error.into_plain();
                        tracing::info!(tenant = %self.tenant, error, "cannot hand out new rules yet; trying again");
                        Vec::new()
                    }
                }
            });
            let assigned: Vec<StoredGroup> =
                assigned.buffer_unordered(ASSIGNED_AT_ONCE).collect::<Vec<_>>().await.concat();
            let mut papers = self.papers.lock().await;
            for StoredGroup { name, document } in assigned {
                let place = (name.namespace, name.group);
                if papers.rules.get(&place) == Some(&document) {
                    papers.unassigned.remove(&place);
                }
            }
            let is_done = papers.unassigned.is_empty();
            drop(papers);
            if !is_done {
                tokio::time::sleep(REST).await;
            }
        }
    }
}

/// The alerts or the alert group that an acknowledgement covers, with their labels for the history.
fn choose(state: &State, chosen: &Chosen) -> Result<Vec<(Subject, LabelSet)>, String> {
    let matchers = match chosen {
        Chosen::Selected(selector) => {
            saturn_promql::parse_selector(selector).map_err(|error| error.to_string())?
        }
        Chosen::Group(_) => Vec::new(),
    };
    let subjects = state.rows().filter_map(|record| match (record, record.key(), chosen) {
        (Record::Alert(alert), Key::Alert(id), Chosen::Selected(_)) => {
            let value = |name: &str| alert.labels.get(name).map_or("", String::as_str);
            let is_meant = matchers.iter().all(|matcher| matcher.matches(value(matcher.name())));
            is_meant.then(|| (Subject::Alert(id), alert.labels.clone()))
        }
        (Record::Group(group), _, Chosen::Group(id)) if group.id == *id => {
            Some((Subject::Group(id.clone()), group.labels.clone()))
        }
        _ => None,
    });
    Ok(subjects.collect())
}

/// Parses the tenant's configuration, or returns the fallback if there is none.
fn in_force(alerting: &Alerting, tenant: &TenantId, document: Option<&Document>) -> Arc<TenantConfig> {
    let Some(text) = document.and_then(|document| document.text.as_ref()) else {
        return Arc::clone(&alerting.fallback);
    };
    match TenantConfig::read(text, alerting.time()) {
        Ok(config) => Arc::new(config),
        Err(error) => {
            // The version of Saturn that stored it accepted it.
            tracing::error!(%tenant, %error, "cannot read the stored Alertmanager configuration: using the default");
            Arc::clone(&alerting.fallback)
        }
    }
}

/// The receivers of an alert with these labels, and when they are notified.
fn route(config: &Config, labels: BTreeMap<String, String>, now: TimestampMs) -> Reply {
    let (config, labels) = (Arc::new(config.clone()), labels.into_iter().collect());
    let tree = RouteTree::new(&config);
    let receivers: Vec<_> = tree.matching(&labels).into_iter().map(|route| &route.receiver).collect();
    let timeline: Vec<String> = timeline(&config, &labels, now).iter().map(ToString::to_string).collect();
    Reply::ok(&serde_json::json!({"receivers": receivers, "timeline": timeline}))
}

fn into_reply(reply: api::Reply) -> Reply {
    Reply { status: reply.status, body: reply.body.unwrap_or(Value::Null) }
}

/// The history event for a change of a silence.
fn silenced(change: &Change, now: TimestampMs) -> Option<Event> {
    let Change::Put(Record::Silence(silence)) = change else { return None };
    let labels =
        silence.matchers.iter().map(|matcher| (matcher.name().to_owned(), matcher.value().to_owned()));
    let (by, detail) = (silence.created_by.clone(), silence.comment.clone());
    Some(Event { at: now, what: What::Silenced, labels: labels.collect(), by, detail })
}

/// The history event for a notification attempt.
fn delivered(delivery: &Delivery, verdict: &Verdict, now: TimestampMs) -> Event {
    let is_delivered = matches!(verdict.outcome, Outcome::Delivered { .. });
    let what = if is_delivered { What::Notified } else { What::NotificationFailed };
    let alerts = || delivery.reports.iter().flat_map(|report| &report.alerts);
    let resolved = alerts().filter(|alert| alert.resolved_at.is_some()).count();
    let reason = delivery.reports.first().map_or("", |report| report.reason.as_str());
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
    Event { at: now, what, labels, by: String::new(), detail }
}

/// The time since the latest of the newly notified alerts started firing.
fn latency_ms(delivery: &Delivery, now: TimestampMs) -> Option<i64> {
    let is_news = |reason: Reason| matches!(reason, Reason::First | Reason::NewAlerts);
    let reports = delivery.reports.iter().filter(|report| is_news(report.reason));
    let firing = reports.flat_map(|report| &report.alerts).filter(|alert| alert.resolved_at.is_none());
    firing.map(|alert| now.0 - alert.starts_at.0).min()
}
