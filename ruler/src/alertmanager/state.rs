//! What a notifier remembers, as rows that a server commits before it acts on them.
//!
//! The state changes only by [`Change`]s. Whoever wants one computes it on a [`Draft`], which leaves the state as it is:
//! what could not be committed has then never happened.

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::TimestampMs;
use serde::{Deserialize, Serialize};

use super::matchers::LabelSet;
use super::silences::Silence;

/// What identifies an alert: the fingerprint of its labels.
pub type AlertId = u64;

/// An alert as it was posted last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// What identifies it.
    pub labels: LabelSet,
    /// What describes it.
    pub annotations: LabelSet,
    /// When it began.
    pub starts_at: TimestampMs,
    /// When it ends: it is resolved from then on.
    pub ends_at: TimestampMs,
    /// When it was posted last.
    pub updated_at: TimestampMs,
    /// Whether its end is a guess, because it was posted without one.
    pub times_out: bool,
    /// Where its expression can be seen.
    pub generator_url: String,
    /// The groups that still have to report it.
    pub groups: BTreeSet<String>,
}

impl Alert {
    /// Whether it is over.
    pub fn is_resolved(&self, now: TimestampMs) -> bool {
        self.ends_at <= now
    }
}

/// Alerts that are notified together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The route's id and the labels.
    pub id: String,
    /// What receivers know it by; groups of two routes may have the same.
    pub key: String,
    /// The id of its route.
    pub route: String,
    /// The labels that its alerts have in common.
    pub labels: LabelSet,
    /// When it is looked at next.
    pub next_flush: TimestampMs,
    /// Whether it was looked at before.
    pub flushed: bool,
    /// The notifications under way; the group is not looked at before they are done.
    pub deliveries: BTreeSet<String>,
    /// Resolved alerts that they report, with their ends.
    pub reporting: BTreeMap<AlertId, TimestampMs>,
    /// Whether one of them failed.
    pub failed: bool,
}

/// One of a receiver's ways to be notified, such as the first webhook: `webhook`, 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Target {
    /// The receiver's name.
    pub receiver: String,
    /// The kind of its integration.
    pub kind: String,
    /// The place among those of the same kind.
    pub index: usize,
}

/// What a target was told last about a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notified {
    /// The group's key.
    pub group_key: String,
    /// The group's id.
    pub group: String,
    /// Who was told.
    pub target: Target,
    /// When.
    pub at: TimestampMs,
    /// When this is forgotten.
    pub expires_at: TimestampMs,
    /// Alerts that were said to fire.
    pub firing: BTreeSet<AlertId>,
    /// Alerts that were said to be over.
    pub resolved: BTreeSet<AlertId>,
    /// Alerts that an earlier notification said to fire, and that were silenced since.
    pub held: BTreeSet<AlertId>,
    /// What the target answered, if a later notification needs it: the place of a message that can be changed.
    pub receipt: Option<String>,
}

/// Why a notification is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// The target was told nothing of this group, or that all is well.
    First,
    /// An alert fires that the target does not know.
    NewAlerts,
    /// An alert is over, others fire.
    SomeResolved,
    /// All alerts are over.
    AllResolved,
    /// Nothing changed for long.
    Repeat,
}

impl Reason {
    /// The words that receivers see.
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

/// An alert as a notification reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedAlert {
    /// What identifies it.
    pub labels: LabelSet,
    /// What describes it.
    pub annotations: LabelSet,
    /// When it began.
    pub starts_at: TimestampMs,
    /// When it ended, if it is over.
    pub resolved_at: Option<TimestampMs>,
    /// Where its expression can be seen.
    pub generator_url: String,
}

/// The part of a notification that is about one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The group's id.
    pub group: String,
    /// The group's labels.
    pub group_labels: LabelSet,
    /// Labels of the route, for templates.
    pub route_labels: LabelSet,
    /// Why it is sent.
    pub reason: Reason,
    /// What is sent.
    pub alerts: Vec<ReportedAlert>,
    /// What becomes true once it arrived.
    pub notified: Notified,
}

/// A notification that has to arrive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The same at every attempt, on every node: receivers can tell a repeat by it.
    pub id: String,
    /// Who gets it.
    pub target: Target,
    /// What it says: one report, or several that were joined because there were too many.
    pub reports: Vec<Report>,
    /// Attempts that failed.
    pub attempts: u32,
    /// When it is tried next.
    pub next_attempt: TimestampMs,
    /// When to stop retrying after failed attempts.
    pub deadline: TimestampMs,
}

/// What somebody takes care of.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// All alerts of a group, by its id.
    Group(String),
    /// One alert.
    Alert(AlertId),
}

/// Somebody takes care: there are no repeats until they are done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acknowledgement {
    /// What they take care of.
    pub subject: Subject,
    /// Who.
    pub by: String,
    /// What they say.
    pub comment: String,
    /// Since when.
    pub at: TimestampMs,
    /// Until when at most.
    pub until: TimestampMs,
}

/// How many notifications a target may still get at once, in thousandths. Less than 0: some are waiting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Budget {
    /// Whose.
    pub target: Target,
    /// How many there were.
    pub millis: i64,
    /// When.
    pub at: TimestampMs,
}

/// One row of the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Record {
    /// An alert.
    Alert(Alert),
    /// A silence.
    Silence(Silence),
    /// A group.
    Group(Group),
    /// What a target knows of a group.
    Notified(Notified),
    /// A notification under way.
    Delivery(Delivery),
    /// Somebody takes care.
    Acknowledgement(Acknowledgement),
    /// A target's budget.
    Budget(Budget),
}

/// What identifies a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Key {
    /// An alert's id.
    Alert(AlertId),
    /// A silence's id.
    Silence(String),
    /// A group's id.
    Group(String),
    /// A group's key and a target.
    Notified(String, Target),
    /// A notification's id.
    Delivery(String),
    /// What somebody takes care of.
    Acknowledgement(Subject),
    /// Whose budget.
    Budget(Target),
}

impl Record {
    /// What identifies this row.
    pub fn key(&self) -> Key {
        match self {
            Self::Alert(alert) => Key::Alert(crate::template::fingerprint(&alert.labels)),
            Self::Silence(silence) => Key::Silence(silence.id.clone()),
            Self::Group(group) => Key::Group(group.id.clone()),
            Self::Notified(notified) => Key::Notified(notified.group_key.clone(), notified.target.clone()),
            Self::Delivery(delivery) => Key::Delivery(delivery.id.clone()),
            Self::Acknowledgement(acknowledgement) => Key::Acknowledgement(acknowledgement.subject.clone()),
            Self::Budget(budget) => Key::Budget(budget.target.clone()),
        }
    }

    /// When something must happen to this row even if nobody asks.
    fn due_at(&self) -> Option<TimestampMs> {
        match self {
            // A delivery ends only with an outcome. If it expired during a failover, it would be sent again under a new id.
            Self::Alert(_) | Self::Budget(_) | Self::Delivery(_) => None,
            Self::Silence(silence) => Some(silence.forgotten_at()),
            Self::Group(group) => group.deliveries.is_empty().then_some(group.next_flush),
            Self::Notified(notified) => Some(notified.expires_at),
            Self::Acknowledgement(acknowledgement) => Some(acknowledgement.until),
        }
    }
}

/// A row that is written or deleted. Changes are committed together or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// The row is new, or takes the place of the one with its key.
    Put(Record),
    /// The row is gone.
    Delete(Key),
}

/// All rows, with indexes that follow from them.
#[derive(Clone, Debug, Default)]
pub struct State {
    rows: BTreeMap<Key, Record>,
    members: BTreeMap<String, BTreeSet<AlertId>>,
    due: BTreeSet<(TimestampMs, Key)>,
}

impl State {
    /// The state of saved rows.
    pub fn from_rows(rows: impl IntoIterator<Item = Record>) -> Self {
        let mut state = Self::default();
        rows.into_iter().for_each(|record| state.apply(Change::Put(record)));
        state
    }

    /// All rows, to save them.
    pub fn rows(&self) -> impl Iterator<Item = &Record> {
        self.rows.values()
    }

    /// Makes a committed change.
    pub fn apply(&mut self, change: Change) {
        let (key, record) = match change {
            Change::Put(record) => (record.key(), Some(record)),
            Change::Delete(key) => (key, None),
        };
        let old = match record {
            Some(record) => {
                self.index(&key, &record);
                self.rows.insert(key.clone(), record)
            }
            None => self.rows.remove(&key),
        };
        if let Some(old) = old {
            self.unindex(&key, &old);
        }
    }

    fn index(&mut self, key: &Key, record: &Record) {
        if let Some(time) = record.due_at() {
            self.due.insert((time, key.clone()));
        }
        if let (Key::Alert(id), Record::Alert(alert)) = (key, record) {
            for group in &alert.groups {
                self.members.entry(group.clone()).or_default().insert(*id);
            }
        }
    }

    /// Takes a row that is no longer there out of the indexes, unless the one in its place is there for the same reason.
    fn unindex(&mut self, key: &Key, old: &Record) {
        let new = self.rows.get(key);
        if let Some(time) = old.due_at()
            && new.and_then(Record::due_at) != Some(time)
        {
            self.due.remove(&(time, key.clone()));
        }
        if let (Key::Alert(id), Record::Alert(alert)) = (key, old) {
            let kept = if let Some(Record::Alert(new)) = new { Some(&new.groups) } else { None };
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

    /// All silences, those of the past included.
    pub(super) fn silences(&self) -> impl Iterator<Item = &Silence> {
        let rows = self.rows.range(Key::Silence(String::new())..);
        rows.map_while(|(_, record)| if let Record::Silence(silence) = record { Some(silence) } else { None })
    }

    /// Rows for which it is time, the most urgent first.
    pub(super) fn due(&self) -> impl Iterator<Item = &(TimestampMs, Key)> {
        self.due.iter()
    }

    /// The alerts that a group still has to report.
    pub fn alerts_of(&self, group: &str) -> Vec<&Alert> {
        let alerts = self.members(group).filter_map(|id| self.rows.get(&Key::Alert(id)));
        alerts
            .filter_map(|record| if let Record::Alert(alert) = record { Some(alert) } else { None })
            .collect()
    }

    fn members(&self, group: &str) -> impl Iterator<Item = AlertId> {
        self.members.get(group).into_iter().flatten().copied()
    }
}

/// Changes that are not committed yet, before the state that they will change.
#[derive(Debug)]
pub(super) struct Draft<'a> {
    state: &'a State,
    changed: BTreeMap<Key, Option<Record>>,
    /// Alerts that may have joined a group, beside those that the state knows there.
    joined: BTreeMap<String, BTreeSet<AlertId>>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(state: &'a State) -> Self {
        Self { state, changed: BTreeMap::new(), joined: BTreeMap::new() }
    }

    pub(super) fn get(&self, key: &Key) -> Option<&Record> {
        match self.changed.get(key) {
            Some(record) => record.as_ref(),
            None => self.state.rows.get(key),
        }
    }

    pub(super) fn put(&mut self, record: Record) {
        let key = record.key();
        if let (Key::Alert(id), Record::Alert(alert)) = (&key, &record) {
            for group in &alert.groups {
                self.joined.entry(group.clone()).or_default().insert(*id);
            }
        }
        self.changed.insert(key, Some(record));
    }

    pub(super) fn delete(&mut self, key: Key) {
        self.changed.insert(key, None);
    }

    /// All rows as they will be.
    pub(super) fn rows(&self) -> impl Iterator<Item = &Record> {
        let unchanged = self.state.rows.iter().filter(|(key, _)| !self.changed.contains_key(key));
        unchanged.map(|(_, record)| record).chain(self.changed.values().flatten())
    }

    pub(super) fn alert(&self, id: AlertId) -> Option<&Alert> {
        if let Some(Record::Alert(alert)) = self.get(&Key::Alert(id)) { Some(alert) } else { None }
    }

    pub(super) fn group(&self, id: &str) -> Option<&Group> {
        if let Some(Record::Group(group)) = self.get(&Key::Group(id.to_owned())) { Some(group) } else { None }
    }

    pub(super) fn notified(&self, group_key: &str, target: &Target) -> Option<&Notified> {
        match self.get(&Key::Notified(group_key.to_owned(), target.clone())) {
            Some(Record::Notified(notified)) => Some(notified),
            _ => None,
        }
    }

    pub(super) fn delivery(&self, id: &str) -> Option<&Delivery> {
        match self.get(&Key::Delivery(id.to_owned())) {
            Some(Record::Delivery(delivery)) => Some(delivery),
            _ => None,
        }
    }

    /// The notifications under way.
    pub(super) fn deliveries(&self) -> impl Iterator<Item = &Delivery> {
        let first = Key::Delivery(String::new());
        let committed =
            self.state.rows.range(&first..).take_while(|(key, _)| matches!(key, Key::Delivery(_)));
        let committed =
            committed.filter(|(key, _)| !self.changed.contains_key(key)).map(|(_, record)| record);
        let changed = self.changed.range(&first..).take_while(|(key, _)| matches!(key, Key::Delivery(_)));
        committed.chain(changed.filter_map(|(_, record)| record.as_ref())).filter_map(|record| match record {
            Record::Delivery(delivery) => Some(delivery),
            _ => None,
        })
    }

    /// The alerts that a group still has to report.
    pub(super) fn members(&self, group: &str) -> Vec<(AlertId, &Alert)> {
        let mut ids: BTreeSet<AlertId> = self.state.members(group).collect();
        ids.extend(self.joined.get(group).into_iter().flatten());
        let alerts = ids.into_iter().filter_map(|id| Some((id, self.alert(id)?)));
        alerts.filter(|(_, alert)| alert.groups.contains(group)).collect()
    }

    /// What has to be committed; rows that stay as they are do not appear.
    pub(super) fn into_changes(self) -> Vec<Change> {
        let state = self.state;
        let differs = |(key, record): &(Key, Option<Record>)| state.rows.get(key) != record.as_ref();
        let change = |(key, record)| match record {
            Some(record) => Change::Put(record),
            None => Change::Delete(key),
        };
        self.changed.into_iter().filter(differs).map(change).collect()
    }
}
