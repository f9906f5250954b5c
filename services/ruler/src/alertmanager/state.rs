//! The notifier's state: records that the server commits before it acts on them.
//!
//! The state changes only through [`StateChange`]s. They are computed in a [`StateTransaction`], which does
//! not modify the state, so a failed commit has no effect.

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::{TimestampMs, work};
use serde::{Deserialize, Serialize};

use super::matchers::{LabelSet, labels_bytes};
use super::silences::Silence;

/// Approximate memory of a record besides its strings.
const RECORD_BYTES: usize = 512;

/// The id of an alert: the fingerprint of its labels.
pub type AlertId = u64;

/// Maximum length of [`StoredAlert::former_groups`].
const FORMER_GROUPS_MAX: usize = 64;

/// The most recently posted version of an alert.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredAlert {
    /// The labels that identify the alert.
    pub labels: LabelSet,
    /// The alert's annotations.
    pub annotations: LabelSet,
    /// The start time.
    pub starts_at: TimestampMs,
    /// The end time, from which the alert counts as resolved.
    pub ends_at: TimestampMs,
    /// The time at which the alert was last posted.
    pub updated_at: TimestampMs,
    /// Whether the end time comes from `resolve_timeout`, because the alert was posted without one.
    pub times_out: bool,
    /// A link to the alert's expression.
    pub generator_url: String,
    /// Ids of the groups that still have to report the alert.
    pub groups: BTreeSet<String>,
    /// The end time according to each source. `ends_at` is the latest of them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sources: BTreeMap<String, TimestampMs>,
    /// The time of the rule evaluation that expanded the annotations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evaluated_at: Option<TimestampMs>,
    /// Ids of the groups that have not been flushed since the alert arrived late. They report its start even
    /// if it has ended.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unreported: BTreeSet<String>,
    /// Ids of its groups under earlier configurations, the latest last. Links in sent notifications name them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_groups: Vec<String>,
}

impl StoredAlert {
    /// Whether the alert is resolved at `now`.
    pub fn is_resolved(&self, now: TimestampMs) -> bool {
        self.ends_at <= now
    }

    /// Whether a notification of this group can have listed the alert.
    pub fn has_been_in(&self, group: &str) -> bool {
        self.groups.iter().chain(&self.former_groups).any(|id| id == group)
    }

    /// Moves the alert to other groups.
    pub(super) fn move_to(&mut self, groups: BTreeSet<String>) {
        self.former_groups.retain(|id| !groups.contains(id));
        self.former_groups.extend(self.groups.difference(&groups).cloned());
        self.former_groups.drain(..self.former_groups.len().saturating_sub(FORMER_GROUPS_MAX));
        self.unreported.retain(|id| groups.contains(id));
        self.groups = groups;
    }

    /// Approximate memory of the alert.
    pub(super) fn bytes(&self) -> usize {
        let groups = self.groups.iter().chain(&self.unreported).chain(&self.former_groups);
        let groups: usize = groups.chain(self.sources.keys()).map(String::len).sum();
        labels_bytes(&self.labels) + labels_bytes(&self.annotations) + self.generator_url.len() + groups
    }
}

/// An aggregation group: alerts that are notified together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertGroup {
    /// The route id followed by the group labels.
    pub id: String,
    /// The group key that receivers see. Groups of two different routes may share it.
    pub key: String,
    /// The id of the group's route.
    pub route: String,
    /// The group labels.
    pub labels: LabelSet,
    /// The time of the next flush.
    pub next_flush: TimestampMs,
    /// Whether the group has been flushed before.
    pub flushed: bool,
    /// Ids of the pending deliveries. The group is not flushed again until they finish.
    pub deliveries: BTreeSet<String>,
    /// The resolved alerts that the pending deliveries report, with their end times.
    pub reporting: BTreeMap<AlertId, TimestampMs>,
    /// Whether a delivery of the current flush has failed.
    pub failed: bool,
}

/// Identifies one integration of a receiver, such as its first webhook: `webhook`, 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NotificationTarget {
    /// The receiver's name.
    pub receiver: String,
    /// The integration type.
    pub kind: String,
    /// The index among the receiver's integrations of that type.
    pub index: usize,
}

/// An entry of the notification log: the last notification that a target received about a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotificationLogEntry {
    /// The group's key.
    pub group_key: String,
    /// The group's id.
    pub group: String,
    /// The notified target.
    pub target: NotificationTarget,
    /// The time of the notification.
    pub at: TimestampMs,
    /// The time at which the entry expires.
    pub expires_at: TimestampMs,
    /// The alerts that were reported as firing.
    pub firing: BTreeSet<AlertId>,
    /// The alerts that were reported as resolved.
    pub resolved: BTreeSet<AlertId>,
    /// Alerts that an earlier notification reported as firing and that have since been silenced or inhibited.
    #[serde(rename = "held")]
    pub suppressed: BTreeSet<AlertId>,
    /// Data from the target's response that later notifications need, such as the ID of a message to update.
    pub receipt: Option<String>,
}

/// The reason for sending a notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NotificationReason {
    /// The target has not been notified about this group, or was last notified that all alerts resolved.
    First,
    /// An alert is firing that the target has not been notified about.
    NewAlerts,
    /// Some alerts have resolved while others are still firing.
    SomeResolved,
    /// All alerts have resolved.
    AllResolved,
    /// Nothing has changed, but the repeat interval has elapsed.
    Repeat,
}

impl NotificationReason {
    /// The description that receivers see.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::First => "first notification",
            Self::NewAlerts => "new alerts added",
            Self::SomeResolved => "some alerts resolved",
            Self::AllResolved => "all alerts resolved",
            Self::Repeat => "repeat interval elapsed",
        }
    }
}

/// An alert as it appears in a notification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedAlert {
    /// The labels that identify the alert.
    pub labels: LabelSet,
    /// The alert's annotations.
    pub annotations: LabelSet,
    /// The start time.
    pub starts_at: TimestampMs,
    /// The end time, if the alert is resolved.
    pub resolved_at: Option<TimestampMs>,
    /// A link to the alert's expression.
    pub generator_url: String,
}

/// A notification about one group for one target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupNotification {
    /// The group's id.
    pub group: String,
    /// The group's labels.
    pub group_labels: LabelSet,
    /// Labels of the route, for templates.
    pub route_labels: LabelSet,
    /// The reason for the notification.
    pub reason: NotificationReason,
    /// The alerts to report.
    pub alerts: Vec<ReportedAlert>,
    /// The notification log entry to write after a successful delivery.
    #[serde(rename = "notified")]
    pub log_entry: NotificationLogEntry,
}

impl GroupNotification {
    /// Approximate memory of the notification.
    pub(super) fn bytes(&self) -> usize {
        let alert = |alert: &ReportedAlert| {
            labels_bytes(&alert.labels) + labels_bytes(&alert.annotations) + alert.generator_url.len()
        };
        let own = RECORD_BYTES
            + 3 * self.group.len()
            + labels_bytes(&self.group_labels)
            + labels_bytes(&self.route_labels);
        own + self.alerts.iter().map(alert).sum::<usize>()
    }
}

/// A pending delivery of notifications to a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// An id that is the same on every attempt and every node, so that receivers can detect duplicates.
    pub id: String,
    /// The target to notify.
    pub target: NotificationTarget,
    /// The notifications: usually one, or several that were combined because of the rate limit.
    #[serde(rename = "reports")]
    pub notifications: Vec<GroupNotification>,
    /// The number of failed attempts.
    pub attempts: u32,
    /// The number of requests that earlier attempts have completed, if the delivery needs several.
    #[serde(default)]
    pub sent: usize,
    /// The time of the next attempt.
    pub next_attempt: TimestampMs,
    /// The time after which a failed attempt is no longer retried.
    pub deadline: TimestampMs,
}

/// The group or alert that an acknowledgement applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AcknowledgementSubject {
    /// All alerts of the group with this id. Only releases up to 0.4.0 stored these.
    Group(String),
    /// One alert.
    Alert(AlertId),
}

/// An acknowledgement of a group or an alert. It suppresses repeat notifications while it lasts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acknowledgement {
    /// The acknowledged group or alert.
    pub subject: AcknowledgementSubject,
    /// The user who acknowledged it.
    pub by: String,
    /// The user's comment.
    pub comment: String,
    /// The time of the acknowledgement.
    pub at: TimestampMs,
    /// The time at which the acknowledgement expires at the latest.
    pub until: TimestampMs,
}

/// Token bucket that limits the notification rate of one target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateLimitBucket {
    /// The rate-limited target.
    pub target: NotificationTarget,
    /// The tokens left at `at`, in thousandths. A negative value means that notifications are waiting.
    #[serde(rename = "millis")]
    pub millitokens: i64,
    /// The time of the last update.
    pub at: TimestampMs,
}

/// One record of the notifier's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NotifierRecord {
    /// An alert.
    Alert(StoredAlert),
    /// A silence.
    Silence(Silence),
    /// A group.
    Group(AlertGroup),
    /// A notification log entry.
    #[serde(rename = "notified")]
    LogEntry(NotificationLogEntry),
    /// A pending delivery.
    Delivery(Delivery),
    /// An acknowledgement.
    Acknowledgement(Acknowledgement),
    /// A target's token bucket.
    #[serde(rename = "budget")]
    RateLimit(RateLimitBucket),
}

/// The key of a [`NotifierRecord`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NotifierKey {
    /// An alert's id.
    Alert(AlertId),
    /// A silence's id.
    Silence(String),
    /// A group's id.
    Group(String),
    /// The group key and target of a notification log entry.
    #[serde(rename = "notified")]
    LogEntry(String, NotificationTarget),
    /// A delivery's id.
    Delivery(String),
    /// The subject of an acknowledgement.
    Acknowledgement(AcknowledgementSubject),
    /// The target of a token bucket.
    #[serde(rename = "budget")]
    RateLimit(NotificationTarget),
}

impl NotifierRecord {
    /// The key of this record.
    pub fn key(&self) -> NotifierKey {
        match self {
            Self::Alert(alert) => NotifierKey::Alert(crate::template::fingerprint(&alert.labels)),
            Self::Silence(silence) => NotifierKey::Silence(silence.id.clone()),
            Self::Group(group) => NotifierKey::Group(group.id.clone()),
            Self::LogEntry(log_entry) => {
                NotifierKey::LogEntry(log_entry.group_key.clone(), log_entry.target.clone())
            }
            Self::Delivery(delivery) => NotifierKey::Delivery(delivery.id.clone()),
            Self::Acknowledgement(acknowledgement) => {
                NotifierKey::Acknowledgement(acknowledgement.subject.clone())
            }
            Self::RateLimit(bucket) => NotifierKey::RateLimit(bucket.target.clone()),
        }
    }

    /// The time at which this record must be flushed or expired, if any.
    fn due_at(&self) -> Option<TimestampMs> {
        match self {
            // A delivery ends only with an outcome. If it expired during a failover, it would be resent under
            // a new id.
            Self::Alert(_) | Self::RateLimit(_) | Self::Delivery(_) => None,
            Self::Silence(silence) => Some(silence.retained_until()),
            Self::Group(group) => group.deliveries.is_empty().then_some(group.next_flush),
            Self::LogEntry(log_entry) => Some(log_entry.expires_at),
            Self::Acknowledgement(acknowledgement) => Some(acknowledgement.until),
        }
    }
}

/// A write or deletion of one record. The changes of one event are committed atomically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StateChange {
    /// Inserts the record, or replaces the record with the same key.
    Put(NotifierRecord),
    /// Deletes the record.
    Delete(NotifierKey),
}

/// All records of a notifier, with indexes derived from them.
#[derive(Clone, Debug, Default)]
pub struct NotifierState {
    records: BTreeMap<NotifierKey, NotifierRecord>,
    members: BTreeMap<String, BTreeSet<AlertId>>,
    due: BTreeSet<(TimestampMs, NotifierKey)>,
}

impl NotifierState {
    /// Builds the state from stored records.
    pub fn from_records(records: impl IntoIterator<Item = NotifierRecord>) -> Self {
        let mut state = Self::default();
        records.into_iter().for_each(|record| state.apply(StateChange::Put(record)));
        state
    }

    /// Iterates over all records.
    pub fn records(&self) -> impl Iterator<Item = &NotifierRecord> {
        self.records.values()
    }

    /// Whether there is an alert with these labels.
    pub(super) fn has_alert(&self, labels: &LabelSet) -> bool {
        self.records.contains_key(&NotifierKey::Alert(crate::template::fingerprint(labels)))
    }

    /// Approximate memory of the notifications that have not been delivered yet.
    pub fn pending_bytes(&self) -> usize {
        let transaction = StateTransaction::new(self);
        transaction
            .deliveries()
            .flat_map(|delivery| &delivery.notifications)
            .map(GroupNotification::bytes)
            .sum()
    }

    /// The changes that delete all expired silences before their retention ends.
    pub fn without_expired_silences(&self, now: TimestampMs) -> Vec<StateChange> {
        let expired = self.silences().filter(|silence| silence.ends_at <= now);
        expired.map(|silence| StateChange::Delete(NotifierKey::Silence(silence.id.clone()))).collect()
    }

    /// Applies a committed change.
    pub fn apply(&mut self, change: StateChange) {
        let (key, record) = match change {
            StateChange::Put(record) => (record.key(), Some(record)),
            StateChange::Delete(key) => (key, None),
        };
        let old = match record {
            Some(record) => {
                self.index(&key, &record);
                self.records.insert(key.clone(), record)
            }
            None => self.records.remove(&key),
        };
        if let Some(old) = old {
            self.unindex(&key, &old);
        }
    }

    fn index(&mut self, key: &NotifierKey, record: &NotifierRecord) {
        if let Some(time) = record.due_at() {
            self.due.insert((time, key.clone()));
        }
        if let (NotifierKey::Alert(id), NotifierRecord::Alert(alert)) = (key, record) {
            for group in &alert.groups {
                self.members.entry(group.clone()).or_default().insert(*id);
            }
        }
    }

    /// Removes the index entries of a replaced or deleted record, except those that its replacement also has.
    fn unindex(&mut self, key: &NotifierKey, old: &NotifierRecord) {
        let new = self.records.get(key);
        if let Some(time) = old.due_at()
            && new.and_then(NotifierRecord::due_at) != Some(time)
        {
            self.due.remove(&(time, key.clone()));
        }
        if let (NotifierKey::Alert(id), NotifierRecord::Alert(alert)) = (key, old) {
            let kept = if let Some(NotifierRecord::Alert(new)) = new { Some(&new.groups) } else { None };
            for group in alert.groups.iter().filter(|group| !kept.is_some_and(|kept| kept.contains(*group))) {
                if let Some(members) = self.members.get_mut(group) {
                    members.remove(id);
                    if members.is_empty() {
                        self.members.remove(group);
                    }
                }
            }
        }
    }

    /// All silences, including expired ones.
    pub(super) fn silences(&self) -> impl Iterator<Item = &Silence> {
        let records = self.records.range(NotifierKey::Silence(String::new())..);
        records.map_while(
            |(_, record)| if let NotifierRecord::Silence(silence) = record { Some(silence) } else { None },
        )
    }

    /// The keys of all records that have a due time, earliest first.
    pub(super) fn due(&self) -> impl Iterator<Item = &(TimestampMs, NotifierKey)> {
        self.due.iter()
    }

    /// The alerts that a group still has to report.
    pub fn alerts_of(&self, group: &str) -> Vec<&StoredAlert> {
        let alerts = self.members(group).filter_map(|id| self.records.get(&NotifierKey::Alert(id)));
        alerts
            .filter_map(|record| if let NotifierRecord::Alert(alert) = record { Some(alert) } else { None })
            .collect()
    }

    fn members(&self, group: &str) -> impl Iterator<Item = AlertId> {
        self.members.get(group).into_iter().flatten().copied()
    }
}

/// Uncommitted changes, layered over the state that they will be applied to.
#[derive(Debug)]
pub(super) struct StateTransaction<'a> {
    state: &'a NotifierState,
    changed: BTreeMap<NotifierKey, Option<NotifierRecord>>,
    /// Alerts that may have joined a group in this transaction, in addition to its committed members.
    joined: BTreeMap<String, BTreeSet<AlertId>>,
}

impl<'a> StateTransaction<'a> {
    pub(super) fn new(state: &'a NotifierState) -> Self {
        Self { state, changed: BTreeMap::new(), joined: BTreeMap::new() }
    }

    pub(super) fn get(&self, key: &NotifierKey) -> Option<&NotifierRecord> {
        match self.changed.get(key) {
            Some(record) => record.as_ref(),
            None => self.state.records.get(key),
        }
    }

    pub(super) fn put(&mut self, record: NotifierRecord) {
        let key = record.key();
        if let (NotifierKey::Alert(id), NotifierRecord::Alert(alert)) = (&key, &record) {
            for group in &alert.groups {
                self.joined.entry(group.clone()).or_default().insert(*id);
            }
        }
        let bytes = RECORD_BYTES
            + match &record {
                NotifierRecord::Alert(alert) => alert.bytes(),
                NotifierRecord::Group(group) => {
                    4 * group.id.len() + labels_bytes(&group.labels) + 16 * group.reporting.len()
                }
                NotifierRecord::LogEntry(entry) => 3 * entry.group.len(),
                _ => 0,
            };
        // The caller stops at the next alert or group. Committing a record also encodes it.
        let is_new = self.changed.insert(key, Some(record)).is_none();
        let _ = work::charge_steps(bytes / 64)
            .and_then(|()| work::charge_bytes(if is_new { 2 * bytes } else { 0 }));
    }

    pub(super) fn delete(&mut self, key: NotifierKey) {
        self.changed.insert(key, None);
    }

    /// All records, with the uncommitted changes applied.
    pub(super) fn records(&self) -> impl Iterator<Item = &NotifierRecord> {
        let unchanged = self.state.records.iter().filter(|(key, _)| !self.changed.contains_key(key));
        unchanged.map(|(_, record)| record).chain(self.changed.values().flatten())
    }

    pub(super) fn alert(&self, id: AlertId) -> Option<&StoredAlert> {
        if let Some(NotifierRecord::Alert(alert)) = self.get(&NotifierKey::Alert(id)) {
            Some(alert)
        } else {
            None
        }
    }

    pub(super) fn group(&self, id: &str) -> Option<&AlertGroup> {
        if let Some(NotifierRecord::Group(group)) = self.get(&NotifierKey::Group(id.to_owned())) {
            Some(group)
        } else {
            None
        }
    }

    pub(super) fn log_entry(
        &self,
        group_key: &str,
        target: &NotificationTarget,
    ) -> Option<&NotificationLogEntry> {
        match self.get(&NotifierKey::LogEntry(group_key.to_owned(), target.clone())) {
            Some(NotifierRecord::LogEntry(log_entry)) => Some(log_entry),
            _ => None,
        }
    }

    pub(super) fn delivery(&self, id: &str) -> Option<&Delivery> {
        match self.get(&NotifierKey::Delivery(id.to_owned())) {
            Some(NotifierRecord::Delivery(delivery)) => Some(delivery),
            _ => None,
        }
    }

    /// The pending deliveries.
    pub(super) fn deliveries(&self) -> impl Iterator<Item = &Delivery> {
        let first = NotifierKey::Delivery(String::new());
        let committed =
            self.state.records.range(&first..).take_while(|(key, _)| matches!(key, NotifierKey::Delivery(_)));
        let committed =
            committed.filter(|(key, _)| !self.changed.contains_key(key)).map(|(_, record)| record);
        let changed =
            self.changed.range(&first..).take_while(|(key, _)| matches!(key, NotifierKey::Delivery(_)));
        committed.chain(changed.filter_map(|(_, record)| record.as_ref())).filter_map(|record| match record {
            NotifierRecord::Delivery(delivery) => Some(delivery),
            _ => None,
        })
    }

    /// The alerts that a group still has to report.
    pub(super) fn members(&self, group: &str) -> Vec<(AlertId, &StoredAlert)> {
        let mut ids: BTreeSet<AlertId> = self.state.members(group).collect();
        ids.extend(self.joined.get(group).into_iter().flatten());
        let alerts = ids.into_iter().filter_map(|id| Some((id, self.alert(id)?)));
        alerts.filter(|(_, alert)| alert.groups.contains(group)).collect()
    }

    /// Returns the changes to commit. Unchanged records are omitted.
    pub(super) fn into_changes(self) -> Vec<StateChange> {
        let state = self.state;
        let differs =
            |(key, record): &(NotifierKey, Option<NotifierRecord>)| state.records.get(key) != record.as_ref();
        let change = |(key, record)| match record {
            Some(record) => StateChange::Put(record),
            None => StateChange::Delete(key),
        };
        self.changed.into_iter().filter(differs).map(change).collect()
    }
}
