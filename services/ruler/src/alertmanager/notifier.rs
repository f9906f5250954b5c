//! The notifier: a state machine that groups alerts and schedules their notifications.
//!
//! The notifier only decides; the server owns the clock, the log and the network. Each event (posted alerts,
//! a tick, the outcome of a delivery) returns [`StateChange`]s without modifying the notifier. The server
//! commits them, calls [`Notifier::apply`], and sends the deliveries from [`Notifier::take_deliveries`], so
//! nothing is sent before it is committed. After a failover, the new leader builds its notifier from the
//! committed records and resends every delivery that has no outcome yet, under the same id.
//!
//! Changes are computed from the current records, so apply the changes of one event before processing the
//! next.
//!
//! If the [work budget](saturn_model::work) is exceeded, an event stops early. The changes of a tick are then
//! still valid, and the next tick continues. All other changes must be discarded.
//!
//! `sources` merges posted alerts, `flush` decides which notifications a group sends, `inhibition` applies
//! inhibition rules, and `silencing` creates and expires silences.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use saturn_model::{TimestampMs, work};
use smart_default::SmartDefault;

use super::config::AlertmanagerConfig;
use super::matchers::LabelSet;
use super::routing::{RouteNode, RouteTree, format_labels};
use super::state::{
    Acknowledgement, AcknowledgementSubject, AlertGroup, AlertId, Delivery, NotificationLogEntry,
    NotificationTarget, NotifierKey, NotifierRecord, NotifierState, StateChange, StateTransaction,
    StoredAlert,
};

mod flush;
mod inhibition;
mod silencing;
mod sources;

pub(super) use flush::compare_labels;
pub(super) use inhibition::Inhibitor;
pub use silencing::{SILENCES_MAX, SilenceError, SilenceRequest};
pub use sources::AlertSource;

/// Backoff after the first failed attempt. It grows by a factor of 1.5 with each attempt.
const RETRY_BACKOFF_MS: i64 = 500;
/// Maximum backoff between attempts.
const RETRY_BACKOFF_MS_MAX: i64 = 60_000;

/// Time that a delivery gets for its next request after it has completed one.
const PROGRESS_MS: i64 = 120_000;
/// Maximum number of remembered ends of alerts.
const REPORTED_ENDS_MAX: usize = 10_000;

/// Interval at which an expired notification log entry is checked again for deletion.
const LOG_ENTRY_RECHECK_MS: i64 = 3_600_000;

/// Per-tenant notifier settings that are not part of the Alertmanager configuration.
#[derive(Clone, Debug, SmartDefault)]
pub struct NotifierSettings {
    /// Whether an alert that resolves while it is silenced, inhibited or muted is reported to the targets that
    /// were notified of it firing. Alertmanager never does this, which leaves incidents open.
    #[default(true)]
    pub resolve_suppressed: bool,
    /// Sustained rate limit, in notifications per second, for each chat or email target. The limit for
    /// webhooks and incident services is 50 times higher.
    #[default(1)]
    pub per_second: u32,
    /// Burst size of that rate limit.
    #[default(60)]
    pub burst: u32,
}

/// An alert as posted by a rule or a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PostedAlert {
    /// The labels that identify the alert.
    pub labels: LabelSet,
    /// The alert's annotations.
    pub annotations: LabelSet,
    /// The start time, if the client knows it.
    pub starts_at: Option<TimestampMs>,
    /// The end time. Without it, the alert resolves unless it is posted again within `resolve_timeout`.
    pub ends_at: Option<TimestampMs>,
    /// A link to the alert's expression.
    pub generator_url: String,
    /// The time of the evaluation that expanded the annotations, for the alert of a rule.
    pub evaluated_at: Option<TimestampMs>,
}

/// The outcome of a delivery attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryOutcome {
    /// The notification was delivered.
    Delivered {
        /// Data that later notifications of the group need, such as the ID of the posted message.
        receipt: Option<String>,
    },
    /// The attempt failed and may be retried.
    Retry {
        /// The minimum delay that the receiver requested.
        after_ms: Option<i64>,
        /// The number of requests that this attempt completed before the failure.
        sent: usize,
    },
    /// The attempt failed permanently. The group's next flush creates a new notification.
    Failed,
}

/// The notifier of one tenant.
///
/// ```
/// # use std::sync::Arc;
/// # use saturn_model::TimestampMs;
/// # use saturn_ruler::alertmanager::config::AlertmanagerConfig;
/// # use saturn_ruler::alertmanager::notifier::{DeliveryOutcome, Notifier, NotifierSettings, PostedAlert};
/// # use saturn_ruler::alertmanager::state::{NotifierState, StateChange};
/// # fn commit(_: &[StateChange]) {}
/// let config = "{route: {receiver: a, group_wait: 0s}, receivers: [{name: a, webhook_configs: [{url: 'http://a'}]}]}";
/// let config = Arc::new(AlertmanagerConfig::parse(config)?);
/// let mut notifier = Notifier::new(config, NotifierSettings::default(), NotifierState::from_records([]));
///
/// let now = TimestampMs(1_700_000_000_000);
/// let alert = PostedAlert { labels: [("alertname".into(), "Down".into())].into(), ..PostedAlert::default() };
/// let changes = notifier.receive(now, [alert]);
/// commit(&changes); // If the commit fails, drop `changes`: the notifier is unchanged.
/// notifier.apply(changes);
///
/// assert_eq!(notifier.next_wake(), Some(now)); // The server sleeps until then.
/// let changes = notifier.tick(now);
/// commit(&changes); // Records the pending deliveries.
/// notifier.apply(changes);
///
/// for delivery in notifier.take_deliveries(now) {
///     // Send the result of `payloads::render`, and pass the response to `ReceiverResponse::check`.
///     let outcome = DeliveryOutcome::Delivered { receipt: None };
///     let changes = notifier.record_outcome(now, &delivery.id, &outcome);
///     commit(&changes); // Records that the notification was delivered.
///     notifier.apply(changes);
/// }
/// # Ok::<(), saturn_ruler::alertmanager::config::InvalidConfig>(())
/// ```
#[derive(Debug)]
pub struct Notifier {
    config: Arc<AlertmanagerConfig>,
    routes: RouteTree,
    settings: NotifierSettings,
    state: NotifierState,
    /// Ids of the deliveries that this node is sending. The set is empty after a failover.
    in_flight: BTreeSet<String>,
    /// When the alerts of rules ended that were recently deleted. While a rule moves, two groups may catch up
    /// on the same incident.
    reported_ends: BTreeMap<AlertId, TimestampMs>,
}

impl Notifier {
    /// Creates a notifier from committed records. If the configuration has changed, commit the changes from
    /// [`Notifier::regroup`].
    pub fn new(config: Arc<AlertmanagerConfig>, settings: NotifierSettings, state: NotifierState) -> Self {
        let routes = RouteTree::new(&config);
        Self { config, routes, settings, state, in_flight: BTreeSet::new(), reported_ends: BTreeMap::new() }
    }

    /// Replaces the configuration. Afterwards, commit the changes from [`Notifier::regroup`].
    pub fn configure(&mut self, config: Arc<AlertmanagerConfig>, settings: NotifierSettings) {
        self.routes = RouteTree::new(&config);
        (self.config, self.settings) = (config, settings);
    }

    /// The current configuration.
    pub fn config(&self) -> &AlertmanagerConfig {
        &self.config
    }

    /// The routing tree of the configuration.
    pub fn routes(&self) -> &RouteTree {
        &self.routes
    }

    /// The committed state.
    pub fn state(&self) -> &NotifierState {
        &self.state
    }

    /// Applies committed changes.
    pub fn apply(&mut self, changes: impl IntoIterator<Item = StateChange>) {
        for change in changes {
            match &change {
                StateChange::Delete(NotifierKey::Delivery(id)) => drop(self.in_flight.remove(id)),
                // A rewritten delivery means that its attempt has ended.
                StateChange::Put(NotifierRecord::Delivery(delivery)) => {
                    self.in_flight.remove(&delivery.id);
                }
                StateChange::Delete(NotifierKey::Alert(id)) => {
                    if self.reported_ends.len() >= REPORTED_ENDS_MAX {
                        self.reported_ends.clear();
                    }
                    let end =
                        StateTransaction::new(&self.state).alert(*id).and_then(StoredAlert::end_by_rules);
                    self.reported_ends.extend(end.map(|end| (*id, end)));
                }
                _ => {}
            }
            self.state.apply(change);
        }
    }

    /// Returns when to call [`Notifier::tick`] and [`Notifier::take_deliveries`] next. A time in the past
    /// means immediately.
    pub fn next_wake(&self) -> Option<TimestampMs> {
        let transaction = StateTransaction::new(&self.state);
        let waiting = transaction.deliveries().filter(|delivery| !self.in_flight.contains(&delivery.id));
        let due = self.state.due().next().map(|(time, _)| *time);
        waiting.map(|delivery| delivery.next_attempt).chain(due).min()
    }

    /// Returns the committed deliveries that are due, each only once. The server must send each one and
    /// report its outcome, because the group is not flushed again until then.
    pub fn take_deliveries(&mut self, now: TimestampMs) -> Vec<Delivery> {
        let transaction = StateTransaction::new(&self.state);
        let is_due =
            |delivery: &&Delivery| delivery.next_attempt <= now && !self.in_flight.contains(&delivery.id);
        let due: Vec<Delivery> = transaction.deliveries().filter(is_due).cloned().collect();
        self.in_flight.extend(due.iter().map(|delivery| delivery.id.clone()));
        due
    }

    /// Flushes the groups that are due and deletes expired records.
    pub fn tick(&self, now: TimestampMs) -> Vec<StateChange> {
        let mut transaction = StateTransaction::new(&self.state);
        let mut flush = flush::Flush::new(self, now);
        for (_, key) in self.state.due().take_while(|(time, _)| *time <= now) {
            match key {
                NotifierKey::Group(id) => flush.flush_group(&mut transaction, id),
                NotifierKey::LogEntry(group_key, target) => {
                    expire_log_entry(&mut transaction, group_key, target, now)
                }
                _ => transaction.delete(key.clone()),
            }
            if work::check().is_err() {
                break;
            }
        }
        transaction.into_changes()
    }

    /// Processes the alerts that a client has posted, both firing and resolved.
    pub fn receive(
        &self,
        now: TimestampMs,
        alerts: impl IntoIterator<Item = PostedAlert>,
    ) -> Vec<StateChange> {
        self.receive_from(&AlertSource::Client, now, alerts)
    }

    /// Processes the alerts of any source.
    pub fn receive_from(
        &self,
        source: &AlertSource,
        now: TimestampMs,
        alerts: impl IntoIterator<Item = PostedAlert>,
    ) -> Vec<StateChange> {
        let mut transaction = StateTransaction::new(&self.state);
        let is_late = matches!(source, AlertSource::Rules { is_late: true, .. });
        for posted in alerts.into_iter().take_while(|_| work::check().is_ok()) {
            let id = crate::template::fingerprint(&posted.labels);
            let new = self.alert_from_posted(posted, now);
            let old = transaction.alert(id);
            let was_firing = old.is_some_and(|old| !old.is_resolved(now));
            let ended = old.map_or_else(|| self.reported_ends.get(&id).copied(), StoredAlert::end_by_rules);
            if is_late && !was_firing && new.evaluated_at.is_some_and(|time| Some(time) < ended) {
                continue;
            }
            let Some(mut alert) = sources::merge(old, new, source, now) else { continue };
            alert.former_groups = old.map(|old| old.former_groups.clone()).unwrap_or_default();
            if !alert.is_resolved(now) {
                self.join_groups(&mut transaction, &mut alert, now);
            }
            if !alert.is_resolved(now) && !was_firing {
                transaction.delete(NotifierKey::Acknowledgement(AcknowledgementSubject::Alert(id)));
                alert.unreported.extend(alert.groups.iter().filter(|_| is_late).cloned());
            }
            // Clients keep resending a resolved alert after all groups have reported it.
            if !alert.groups.is_empty() {
                transaction.put(NotifierRecord::Alert(alert));
            }
        }
        transaction.into_changes()
    }

    /// Keeps alerts from expiring because nobody could renew them during an outage. Each gets its lifetime
    /// again, up to `until_max`.
    pub fn extend_alerts(&self, outage: Range<TimestampMs>, until_max: TimestampMs) -> Vec<StateChange> {
        let extended = self.state.records().filter_map(|record| match record {
            NotifierRecord::Alert(alert) => alert.extended(outage.start, outage.end, until_max),
            _ => None,
        });
        extended.map(|alert| StateChange::Put(NotifierRecord::Alert(alert))).collect()
    }

    /// Makes the next flush of each group repeat its notifications about firing alerts that were sent before `time`.
    pub fn repeat_notifications(&self, time: TimestampMs) -> Vec<StateChange> {
        const LONG_AGO: TimestampMs = TimestampMs(0);
        let overdue = self.state.records().filter_map(|record| match record {
            NotifierRecord::LogEntry(entry)
                if !entry.firing.is_empty() && LONG_AGO < entry.at && entry.at < time =>
            {
                Some(NotificationLogEntry { at: LONG_AGO, ..entry.clone() })
            }
            _ => None,
        });
        overdue.map(|entry| StateChange::Put(NotifierRecord::LogEntry(entry))).collect()
    }

    fn alert_from_posted(&self, posted: PostedAlert, now: TimestampMs) -> StoredAlert {
        let timeout = TimestampMs(now.0.saturating_add(self.config.global.resolve_timeout_ms));
        StoredAlert {
            labels: posted.labels,
            annotations: posted.annotations,
            starts_at: posted.starts_at.or(posted.ends_at).unwrap_or(now),
            ends_at: posted.ends_at.unwrap_or(timeout),
            updated_at: now,
            times_out: posted.ends_at.is_none(),
            generator_url: posted.generator_url,
            evaluated_at: posted.evaluated_at,
            ..StoredAlert::default()
        }
    }

    /// Adds a firing alert to its groups.
    fn join_groups(&self, transaction: &mut StateTransaction<'_>, alert: &mut StoredAlert, now: TimestampMs) {
        for route in self.routes.matching(&alert.labels).into_iter().take_while(|_| work::check().is_ok()) {
            let group = join_group(transaction, route, alert, now);
            alert.groups.insert(group.id.clone());
            transaction.put(NotifierRecord::Group(group));
        }
    }

    /// Reassigns all alerts to the groups of the current configuration. The notification log is kept, so that
    /// no notification is sent twice.
    pub fn regroup(&self, now: TimestampMs) -> Vec<StateChange> {
        let mut transaction = StateTransaction::new(&self.state);
        let mut kept = BTreeSet::new();
        for record in self.state.records().take_while(|_| work::check().is_ok()) {
            let NotifierRecord::Alert(alert) = record else {
                continue;
            };
            let mut alert = alert.clone();
            let mut groups = BTreeSet::new();
            for route in self.routes.matching(&alert.labels).into_iter().take_while(|_| work::check().is_ok())
            {
                let mut group = join_group(&transaction, route, &alert, now);
                // A new receiver must not wait for the group interval that started with the previous
                // receiver.
                let interval_ms = if self.all_integrations_notified(&transaction, route, &group) {
                    route.group_interval_ms
                } else {
                    0
                };
                let latest = TimestampMs(now.0.saturating_add(interval_ms.max(route.group_wait_ms)));
                group.next_flush = group.next_flush.min(latest);
                groups.insert(group.id.clone());
                kept.insert(group.id.clone());
                transaction.put(NotifierRecord::Group(group));
            }
            alert.move_to(groups);
            transaction.put(NotifierRecord::Alert(alert));
        }
        for record in self.state.records() {
            match record {
                NotifierRecord::Group(group) if !kept.contains(&group.id) => transaction.delete(record.key()),
                NotifierRecord::Delivery(delivery) if self.integration(&delivery.target).is_none() => {
                    finish_delivery(&mut transaction, delivery, now, None);
                }
                _ => {}
            }
        }
        transaction.into_changes()
    }

    /// Whether every integration of the route's receiver has been notified about the group.
    fn all_integrations_notified(
        &self,
        transaction: &StateTransaction<'_>,
        route: &RouteNode,
        group: &AlertGroup,
    ) -> bool {
        let mut integrations =
            self.config.receiver(&route.receiver).into_iter().flat_map(|receiver| &receiver.integrations);
        integrations.all(|integration| {
            transaction.log_entry(&group.key, &integration.target(&route.receiver)).is_some()
        })
    }

    /// Records the outcome of a delivery attempt.
    pub fn record_outcome(&self, now: TimestampMs, id: &str, outcome: &DeliveryOutcome) -> Vec<StateChange> {
        let mut transaction = StateTransaction::new(&self.state);
        let Some(mut delivery) = transaction.delivery(id).cloned() else {
            return Vec::new();
        };
        match outcome {
            DeliveryOutcome::Delivered { receipt } => {
                finish_delivery(&mut transaction, &delivery, now, Some(receipt.as_ref()))
            }
            DeliveryOutcome::Failed => finish_delivery(&mut transaction, &delivery, now, None),
            DeliveryOutcome::Retry { after_ms, sent } => {
                if *sent > 0 {
                    (delivery.sent, delivery.attempts) = (delivery.sent + sent, 0);
                    delivery.deadline = delivery.deadline.max(TimestampMs(now.0.saturating_add(PROGRESS_MS)));
                }
                // The remaining parts of a split message must continue those that were sent.
                if delivery.sent == 0 {
                    refresh_annotations(&transaction, &mut delivery);
                }
                let backoff = retry_backoff_ms(&delivery).max(after_ms.unwrap_or(0));
                delivery.attempts += 1;
                delivery.next_attempt = TimestampMs(now.0.saturating_add(backoff));
                if delivery.next_attempt < delivery.deadline {
                    transaction.put(NotifierRecord::Delivery(delivery));
                } else {
                    finish_delivery(&mut transaction, &delivery, now, None);
                }
            }
        }
        transaction.into_changes()
    }

    /// Creates or updates a silence. Returns its id and the changes to commit. `new_id`, a UUID, is used if a
    /// new silence is created.
    pub fn set_silence(
        &self,
        now: TimestampMs,
        request: &SilenceRequest,
        new_id: &str,
    ) -> Result<(String, Vec<StateChange>), SilenceError> {
        silencing::set(&self.state, now, request, new_id)
    }

    /// Expires a silence.
    pub fn expire_silence(&self, now: TimestampMs, id: &str) -> Result<Vec<StateChange>, SilenceError> {
        silencing::expire(&self.state, now, id)
    }

    /// Acknowledges a group or an alert, which suppresses repeat notifications until the acknowledgement
    /// ends. New alerts and resolutions are still reported. Returns `None` if the group does not exist or the
    /// alert is not firing.
    pub fn acknowledge(&self, acknowledgement: Acknowledgement) -> Option<Vec<StateChange>> {
        let mut transaction = StateTransaction::new(&self.state);
        let exists = match &acknowledgement.subject {
            AcknowledgementSubject::Group(id) => transaction.group(id).is_some(),
            AcknowledgementSubject::Alert(id) => {
                transaction.alert(*id).is_some_and(|alert| !alert.is_resolved(acknowledgement.at))
            }
        };
        transaction.put(NotifierRecord::Acknowledgement(acknowledgement));
        exists.then(|| transaction.into_changes())
    }

    /// Ends the acknowledgements that cover an alert. Returns no changes if there are none.
    pub fn unacknowledge(&self, id: AlertId) -> Vec<StateChange> {
        let transaction = StateTransaction::new(&self.state);
        let groups = transaction.alert(id).into_iter().flat_map(|alert| alert.groups.iter().cloned());
        let subjects = groups.map(AcknowledgementSubject::Group).chain([AcknowledgementSubject::Alert(id)]);
        let keys = subjects.map(NotifierKey::Acknowledgement);
        keys.filter(|key| transaction.get(key).is_some()).map(StateChange::Delete).collect()
    }
}

/// Returns the group that an alert joins on a route. A new group waits for `group_wait`, unless the alert is
/// already older than that.
fn join_group(
    transaction: &StateTransaction<'_>,
    route: &RouteNode,
    alert: &StoredAlert,
    now: TimestampMs,
) -> AlertGroup {
    let labels = route.group_labels(&alert.labels);
    let id = format!("{}:{}", route.id, format_labels(&labels));
    let has_waited = alert.starts_at.0.saturating_add(route.group_wait_ms) < now.0;
    let mut group = transaction.group(&id).cloned().unwrap_or_else(|| AlertGroup {
        key: route.group_key(&labels),
        route: route.id.clone(),
        labels,
        next_flush: TimestampMs(now.0.saturating_add(route.group_wait_ms)),
        id,
        ..AlertGroup::default()
    });
    if has_waited && !group.flushed {
        group.next_flush = group.next_flush.min(now);
    }
    group
}

/// Updates the annotations of the firing alerts in a delivery that is retried.
fn refresh_annotations(transaction: &StateTransaction<'_>, delivery: &mut Delivery) {
    let alerts = delivery.notifications.iter_mut().flat_map(|notification| &mut notification.alerts);
    for reported in alerts.filter(|reported| reported.resolved_at.is_none()) {
        if let Some(alert) = transaction.alert(crate::template::fingerprint(&reported.labels)) {
            reported.annotations.clone_from(&alert.annotations);
        }
    }
}

/// The backoff before the next attempt, with 50% jitter either way so that retries do not reach a receiver
/// all at once.
fn retry_backoff_ms(delivery: &Delivery) -> i64 {
    let mut backoff = RETRY_BACKOFF_MS;
    for _ in 0..delivery.attempts.min(20) {
        backoff = (backoff * 3 / 2).min(RETRY_BACKOFF_MS_MAX);
    }
    let seed = LabelSet::from([(delivery.id.clone(), delivery.attempts.to_string())]);
    let jitter = i64::try_from(crate::template::fingerprint(&seed) % 1001).unwrap_or(500);
    backoff / 2 + backoff * jitter / 1000
}

/// Completes a delivery. `delivered` is `None` if it failed, and otherwise holds the optional receipt.
fn finish_delivery(
    transaction: &mut StateTransaction<'_>,
    delivery: &Delivery,
    now: TimestampMs,
    delivered: Option<Option<&String>>,
) {
    transaction.delete(NotifierKey::Delivery(delivery.id.clone()));
    for notification in &delivery.notifications {
        if let Some(receipt) = delivered {
            let mut log_entry = notification.log_entry.clone();
            if let Some(receipt) = receipt {
                log_entry.receipt = Some(receipt.clone());
            }
            log_notification(transaction, log_entry, now);
        }
        if let Some(mut group) = transaction.group(&notification.group).cloned() {
            group.deliveries.remove(&delivery.id);
            group.failed |= delivered.is_none();
            end_flush(transaction, group);
        }
    }
}

/// Writes an entry to the notification log.
fn log_notification(
    transaction: &mut StateTransaction<'_>,
    mut log_entry: NotificationLogEntry,
    now: TimestampMs,
) {
    let lifetime = log_entry.expires_at.0 - log_entry.at.0;
    log_entry.at = now;
    log_entry.expires_at = TimestampMs(now.0.saturating_add(lifetime));
    transaction.put(NotifierRecord::LogEntry(log_entry));
}

/// Deletes an expired notification log entry, unless its group still exists. A group may be silenced or
/// acknowledged for a long time, and its resolution must reach the targets that were notified of it firing.
fn expire_log_entry(
    transaction: &mut StateTransaction<'_>,
    group_key: &str,
    target: &NotificationTarget,
    now: TimestampMs,
) {
    match transaction.log_entry(group_key, target).cloned() {
        Some(mut log_entry) if transaction.group(&log_entry.group).is_some() => {
            log_entry.expires_at = TimestampMs(now.0.saturating_add(LOG_ENTRY_RECHECK_MS));
            transaction.put(NotifierRecord::LogEntry(log_entry));
        }
        _ => transaction.delete(NotifierKey::LogEntry(group_key.to_owned(), target.clone())),
    }
}

/// Completes a flush once the group has no pending deliveries. Removes the alerts whose resolution was
/// delivered to all targets, and deletes the group if it is then empty.
fn end_flush(transaction: &mut StateTransaction<'_>, mut group: AlertGroup) {
    if !group.deliveries.is_empty() {
        transaction.put(NotifierRecord::Group(group));
        return;
    }
    let reported = std::mem::take(&mut group.reporting);
    if !std::mem::take(&mut group.failed) {
        for (id, ends_at) in reported {
            // An alert that was posted again in the meantime stays in the group.
            if let Some(alert) = transaction.alert(id).filter(|alert| alert.ends_at == ends_at) {
                let mut alert = alert.clone();
                alert.groups.remove(&group.id);
                store_or_delete_alert(transaction, id, alert);
            }
        }
    }
    if transaction.members(&group.id).is_empty() {
        transaction.delete(NotifierKey::Acknowledgement(AcknowledgementSubject::Group(group.id.clone())));
        transaction.delete(NotifierKey::Group(group.id));
    } else {
        transaction.put(NotifierRecord::Group(group));
    }
}

/// Stores an alert that has left a group, or deletes it if it has no groups left.
fn store_or_delete_alert(transaction: &mut StateTransaction<'_>, id: AlertId, alert: StoredAlert) {
    if alert.groups.is_empty() {
        transaction.delete(NotifierKey::Acknowledgement(AcknowledgementSubject::Alert(id)));
        transaction.delete(NotifierKey::Alert(id));
    } else {
        transaction.put(NotifierRecord::Alert(alert));
    }
}
