//! Who is notified of which alerts, and when.
//!
//! The notifier decides, its server acts: the clock, the log and the network are the server's. Each event (alerts, a tick, the
//! outcome of a delivery) gives [`Change`]s and leaves the notifier as it is. The server commits them, then calls
//! [`Notifier::apply`], and sends what [`Notifier::take_deliveries`] returns: nothing leaves that is not committed. A
//! node that takes over builds its notifier from the committed rows. It sends again what has no outcome yet, under the same id.
//!
//! Changes follow from the rows that are there: apply those of one event before asking for those of the next.
//!
//! `flush` decides what a group says to whom, `inhibition` which alerts silence others, and `silencing` what
//! becomes of silences.

use std::collections::BTreeSet;
use std::sync::Arc;

use saturn_model::TimestampMs;

use super::config::Config;
use super::matchers::LabelSet;
use super::routing::{RouteNode, RouteTree, format_labels};
use super::state::{
    Acknowledgement, Alert, AlertId, Change, Delivery, Draft, Group, Key, Notified, Record, State, Subject,
    Target,
};

mod flush;
mod inhibition;
mod silencing;

pub(super) use flush::compare_labels;
pub(super) use inhibition::Inhibitor;
pub use silencing::{SILENCES_MAX, SilenceError, WantedSilence};

/// First pause after a failed attempt; each next one is half as long again.
const RETRY_PAUSE_MS: i64 = 500;
/// Longest pause between attempts.
const RETRY_PAUSE_MS_MAX: i64 = 60_000;

/// How often it is checked whether what a target was told can be forgotten.
const NOTIFIED_CHECK_MS: i64 = 3_600_000;

/// What a tenant can choose besides Alertmanager's configuration.
#[derive(Clone, Debug)]
pub struct NotifierSettings {
    /// Whether an alert that ends under a silence is reported to those who were told that it fires. Alertmanager never
    /// does, which leaves incidents open.
    pub resolve_silenced: bool,
    /// Notifications per second for each target that people read, in the long run. Services get 50 times as many.
    pub per_second: u32,
    /// Notifications for each such target at once.
    pub burst: u32,
}

impl Default for NotifierSettings {
    fn default() -> Self {
        Self { resolve_silenced: true, per_second: 1, burst: 60 }
    }
}

/// An alert as a rule or a client reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PostedAlert {
    /// What identifies it.
    pub labels: LabelSet,
    /// What describes it.
    pub annotations: LabelSet,
    /// When it began, if the sender knows.
    pub starts_at: Option<TimestampMs>,
    /// When it ends; without this it ends if it is not posted again for `resolve_timeout`.
    pub ends_at: Option<TimestampMs>,
    /// Where its expression can be seen.
    pub generator_url: String,
}

/// What became of an attempt to deliver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It arrived.
    Delivered {
        /// What later notifications of the group need to know, such as the place of the message.
        receipt: Option<String>,
    },
    /// It may arrive later.
    Retry {
        /// How long the receiver wants to be left alone.
        after_ms: Option<i64>,
    },
    /// It would never arrive; the next look at the group tries a new one.
    Failed,
}

/// One tenant's notifier.
///
/// ```
/// # use std::sync::Arc;
/// # use saturn_model::TimestampMs;
/// # use saturn_ruler::alertmanager::config::Config;
/// # use saturn_ruler::alertmanager::notifier::{Notifier, NotifierSettings, Outcome, PostedAlert};
/// # use saturn_ruler::alertmanager::state::{Change, State};
/// # fn commit(_: &[Change]) {}
/// let config = "{route: {receiver: a, group_wait: 0s}, receivers: [{name: a, webhook_configs: [{url: 'http://a'}]}]}";
/// let config = Arc::new(Config::read(config)?);
/// let mut notifier = Notifier::new(config, NotifierSettings::default(), State::from_rows([]));
///
/// let now = TimestampMs(1_700_000_000_000);
/// let alert = PostedAlert { labels: [("alertname".into(), "Down".into())].into(), ..PostedAlert::default() };
/// let changes = notifier.receive(now, [alert]);
/// commit(&changes); // Without a commit, `changes` is dropped, and nothing has happened.
/// notifier.apply(changes);
///
/// assert_eq!(notifier.next_wake(), Some(now)); // The server sleeps until then.
/// let changes = notifier.tick(now);
/// commit(&changes); // "This will be sent."
/// notifier.apply(changes);
///
/// for delivery in notifier.take_deliveries(now) {
///     // Send what `payloads::render` makes of it, and let `payloads::judge` read the answer.
///     let changes = notifier.outcome(now, &delivery.id, &Outcome::Delivered { receipt: None });
///     commit(&changes); // "This was sent."
///     notifier.apply(changes);
/// }
/// # Ok::<(), saturn_ruler::alertmanager::config::InvalidConfig>(())
/// ```
#[derive(Debug)]
pub struct Notifier {
    config: Arc<Config>,
    routes: RouteTree,
    settings: NotifierSettings,
    state: State,
    /// Notifications that this node is sending. A node that takes over begins with none.
    in_flight: BTreeSet<String>,
}

impl Notifier {
    /// A notifier over committed rows. After a change of the configuration, commit what [`Notifier::regroup`] returns.
    pub fn new(config: Arc<Config>, settings: NotifierSettings, state: State) -> Self {
        let routes = RouteTree::new(&config);
        Self { config, routes, settings, state, in_flight: BTreeSet::new() }
    }

    /// Takes another configuration; commit what [`Notifier::regroup`] returns then.
    pub fn configure(&mut self, config: Arc<Config>, settings: NotifierSettings) {
        self.routes = RouteTree::new(&config);
        (self.config, self.settings) = (config, settings);
    }

    /// The configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The routes of the configuration.
    pub fn routes(&self) -> &RouteTree {
        &self.routes
    }

    /// The committed rows.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Makes committed changes.
    pub fn apply(&mut self, changes: impl IntoIterator<Item = Change>) {
        for change in changes {
            match &change {
                Change::Delete(Key::Delivery(id)) => drop(self.in_flight.remove(id)),
                // Its last attempt is over.
                Change::Put(Record::Delivery(delivery)) => drop(self.in_flight.remove(&delivery.id)),
                _ => {}
            }
            self.state.apply(change);
        }
    }

    /// When to call [`Notifier::tick`] and [`Notifier::take_deliveries`] next; in the past: now.
    pub fn next_wake(&self) -> Option<TimestampMs> {
        let draft = Draft::new(&self.state);
        let waiting = draft.deliveries().filter(|delivery| !self.in_flight.contains(&delivery.id));
        let due = self.state.due().next().map(|(time, _)| *time);
        waiting.map(|delivery| delivery.next_attempt).chain(due).min()
    }

    /// The committed notifications for which it is time. Each is returned once: the server sends it and must report the
    /// outcome, because its group waits for that.
    pub fn take_deliveries(&mut self, now: TimestampMs) -> Vec<Delivery> {
        let draft = Draft::new(&self.state);
        let is_due =
            |delivery: &&Delivery| delivery.next_attempt <= now && !self.in_flight.contains(&delivery.id);
        let due: Vec<Delivery> = draft.deliveries().filter(is_due).cloned().collect();
        self.in_flight.extend(due.iter().map(|delivery| delivery.id.clone()));
        due
    }

    /// Looks at the groups and forgets what is old.
    pub fn tick(&self, now: TimestampMs) -> Vec<Change> {
        let mut draft = Draft::new(&self.state);
        let mut flush = flush::Flush::new(self, now);
        for (_, key) in self.state.due().take_while(|(time, _)| *time <= now) {
            match key {
                Key::Group(id) => flush.group(&mut draft, id),
                Key::Notified(group_key, target) => forget(&mut draft, group_key, target, now),
                _ => draft.delete(key.clone()),
            }
        }
        draft.into_changes()
    }

    /// Takes in alerts that fire or are over.
    pub fn receive(&self, now: TimestampMs, alerts: impl IntoIterator<Item = PostedAlert>) -> Vec<Change> {
        let mut draft = Draft::new(&self.state);
        for posted in alerts {
            let id = crate::template::fingerprint(&posted.labels);
            let new = self.read_posted(posted, now);
            let old = draft.alert(id);
            let was_firing = old.is_some_and(|old| !old.is_resolved(now));
            let alert = merge(old, new, now);
            if alert.is_resolved(now) && alert.groups.is_empty() {
                // Senders repeat for a while that an alert is over. Everybody who has to know it does.
                continue;
            }
            if !alert.is_resolved(now) && !was_firing {
                draft.delete(Key::Acknowledgement(Subject::Alert(id)));
            }
            self.put_alert(&mut draft, alert, now);
        }
        draft.into_changes()
    }

    fn read_posted(&self, posted: PostedAlert, now: TimestampMs) -> Alert {
        let timeout = TimestampMs(now.0.saturating_add(self.config.global.resolve_timeout_ms));
        Alert {
            labels: posted.labels,
            annotations: posted.annotations,
            starts_at: posted.starts_at.or(posted.ends_at).unwrap_or(now),
            ends_at: posted.ends_at.unwrap_or(timeout),
            updated_at: now,
            times_out: posted.ends_at.is_none(),
            generator_url: posted.generator_url,
            groups: BTreeSet::new(),
        }
    }

    /// Stores an alert and, while it fires, puts it into its groups.
    fn put_alert(&self, draft: &mut Draft<'_>, mut alert: Alert, now: TimestampMs) {
        if !alert.is_resolved(now) {
            for route in self.routes.matching(&alert.labels) {
                let group = join_group(draft, route, &alert, now);
                alert.groups.insert(group.id.clone());
                draft.put(Record::Group(group));
            }
        }
        draft.put(Record::Alert(alert));
    }

    /// Sorts all alerts into the groups of the present configuration. What targets were told stays known, so that nothing
    /// is said twice.
    pub fn regroup(&self, now: TimestampMs) -> Vec<Change> {
        let mut draft = Draft::new(&self.state);
        let mut kept = BTreeSet::new();
        for record in self.state.rows() {
            let Record::Alert(alert) = record else {
                continue;
            };
            let mut alert = alert.clone();
            alert.groups.clear();
            for route in self.routes.matching(&alert.labels) {
                let mut group = join_group(&draft, route, &alert, now);
                // A new receiver must not wait for the interval of the one before it.
                let interval_ms =
                    if self.has_told(&draft, route, &group) { route.group_interval_ms } else { 0 };
                let latest = TimestampMs(now.0.saturating_add(interval_ms.max(route.group_wait_ms)));
                group.next_flush = group.next_flush.min(latest);
                alert.groups.insert(group.id.clone());
                kept.insert(group.id.clone());
                draft.put(Record::Group(group));
            }
            draft.put(Record::Alert(alert));
        }
        for record in self.state.rows() {
            match record {
                Record::Group(group) if !kept.contains(&group.id) => draft.delete(record.key()),
                Record::Delivery(delivery) if self.integration(&delivery.target).is_none() => {
                    finish(&mut draft, delivery, now, None);
                }
                _ => {}
            }
        }
        draft.into_changes()
    }

    /// Whether the receiver of a route has heard of a group by each of its ways.
    fn has_told(&self, draft: &Draft<'_>, route: &RouteNode, group: &Group) -> bool {
        let mut ways =
            self.config.receiver(&route.receiver).into_iter().flat_map(|receiver| &receiver.integrations);
        ways.all(|way| {
            let target = Target {
                receiver: route.receiver.clone(),
                kind: way.channel.kind().to_owned(),
                index: way.index,
            };
            draft.notified(&group.key, &target).is_some()
        })
    }

    /// Takes in what became of an attempt.
    pub fn outcome(&self, now: TimestampMs, id: &str, outcome: &Outcome) -> Vec<Change> {
        let mut draft = Draft::new(&self.state);
        let Some(mut delivery) = draft.delivery(id).cloned() else {
            return Vec::new();
        };
        match outcome {
            Outcome::Delivered { receipt } => finish(&mut draft, &delivery, now, Some(receipt.as_ref())),
            Outcome::Failed => finish(&mut draft, &delivery, now, None),
            Outcome::Retry { after_ms } => {
                let pause = retry_pause_ms(&delivery).max(after_ms.unwrap_or(0));
                delivery.attempts += 1;
                delivery.next_attempt = TimestampMs(now.0.saturating_add(pause));
                if delivery.next_attempt < delivery.deadline {
                    draft.put(Record::Delivery(delivery));
                } else {
                    finish(&mut draft, &delivery, now, None);
                }
            }
        }
        draft.into_changes()
    }

    /// Makes or changes a silence: its id, and what has to be committed. `new_id`, a UUID, is taken if it needs one.
    pub fn set_silence(
        &self,
        now: TimestampMs,
        wanted: &WantedSilence,
        new_id: &str,
    ) -> Result<(String, Vec<Change>), SilenceError> {
        silencing::set(&self.state, now, wanted, new_id)
    }

    /// Ends a silence.
    pub fn expire_silence(&self, now: TimestampMs, id: &str) -> Result<Vec<Change>, SilenceError> {
        silencing::expire(&self.state, now, id)
    }

    /// Notes that somebody takes care of a group or an alert: until they are done, repeats stop. New alerts and the end are
    /// reported all the same. None if there is nothing to take care of.
    pub fn acknowledge(&self, acknowledgement: Acknowledgement) -> Option<Vec<Change>> {
        let mut draft = Draft::new(&self.state);
        let exists = match &acknowledgement.subject {
            Subject::Group(id) => draft.group(id).is_some(),
            Subject::Alert(id) => {
                draft.alert(*id).is_some_and(|alert| !alert.is_resolved(acknowledgement.at))
            }
        };
        draft.put(Record::Acknowledgement(acknowledgement));
        exists.then(|| draft.into_changes())
    }
}

/// The group that an alert joins on a route. A new one waits for others, unless the alert has waited long enough.
fn join_group(draft: &Draft<'_>, route: &RouteNode, alert: &Alert, now: TimestampMs) -> Group {
    let labels = route.group_labels(&alert.labels);
    let id = format!("{}:{}", route.id, format_labels(&labels));
    let has_waited = alert.starts_at.0.saturating_add(route.group_wait_ms) < now.0;
    let mut group = draft.group(&id).cloned().unwrap_or_else(|| Group {
        key: route.group_key(&labels),
        route: route.id.clone(),
        labels,
        next_flush: TimestampMs(now.0.saturating_add(route.group_wait_ms)),
        id,
        ..Group::default()
    });
    if has_waited && !group.flushed {
        group.next_flush = group.next_flush.min(now);
    }
    group
}

/// Merges an alert with what was known of it. Times that overlap are one alert, which began with the first.
fn merge(old: Option<&Alert>, mut new: Alert, now: TimestampMs) -> Alert {
    let Some(old) = old else {
        return new;
    };
    new.groups.clone_from(&old.groups);
    let within = |time: TimestampMs| time > old.starts_at && time < old.ends_at;
    if !within(new.ends_at) && !within(new.starts_at) {
        return new;
    }
    new.starts_at = new.starts_at.min(old.starts_at);
    // A later end that somebody announced counts, a guess does not.
    let keeps_end = if new.is_resolved(now) { old.is_resolved(now) } else { !old.times_out };
    if keeps_end {
        new.ends_at = new.ends_at.max(old.ends_at);
    }
    new
}

/// The pause before the next attempt, spread by half around its length so that receivers do not get all repeats at once.
fn retry_pause_ms(delivery: &Delivery) -> i64 {
    let mut pause = RETRY_PAUSE_MS;
    for _ in 0..delivery.attempts.min(20) {
        pause = (pause * 3 / 2).min(RETRY_PAUSE_MS_MAX);
    }
    let seed = LabelSet::from([(delivery.id.clone(), delivery.attempts.to_string())]);
    let spread = i64::try_from(crate::template::fingerprint(&seed) % 1001).unwrap_or(500);
    pause / 2 + pause * spread / 1000
}

/// Ends a notification. `arrived` holds the receipt, if there is one; none at all: it failed.
fn finish(draft: &mut Draft<'_>, delivery: &Delivery, now: TimestampMs, arrived: Option<Option<&String>>) {
    draft.delete(Key::Delivery(delivery.id.clone()));
    for report in &delivery.reports {
        if let Some(receipt) = arrived {
            let mut notified = report.notified.clone();
            if let Some(receipt) = receipt {
                notified.receipt = Some(receipt.clone());
            }
            log(draft, notified, now);
        }
        if let Some(mut group) = draft.group(&report.group).cloned() {
            group.deliveries.remove(&delivery.id);
            group.failed |= arrived.is_none();
            end_flush(draft, group);
        }
    }
}

/// Remembers what a target was told.
fn log(draft: &mut Draft<'_>, mut notified: Notified, now: TimestampMs) {
    let lifetime = notified.expires_at.0 - notified.at.0;
    notified.at = now;
    notified.expires_at = TimestampMs(now.0.saturating_add(lifetime));
    draft.put(Record::Notified(notified));
}

/// Forgets what a target was told, unless the group is still there: it may be silenced or acknowledged for long, and its end
/// has to reach those who know of its beginning.
fn forget(draft: &mut Draft<'_>, group_key: &str, target: &Target, now: TimestampMs) {
    match draft.notified(group_key, target).cloned() {
        Some(mut notified) if draft.group(&notified.group).is_some() => {
            notified.expires_at = TimestampMs(now.0.saturating_add(NOTIFIED_CHECK_MS));
            draft.put(Record::Notified(notified));
        }
        _ => draft.delete(Key::Notified(group_key.to_owned(), target.clone())),
    }
}

/// Once a group has nothing under way: forgets the alerts whose end everybody knows, and the group with the last of them.
fn end_flush(draft: &mut Draft<'_>, mut group: Group) {
    if !group.deliveries.is_empty() {
        draft.put(Record::Group(group));
        return;
    }
    let reported = std::mem::take(&mut group.reporting);
    if !std::mem::take(&mut group.failed) {
        for (id, ends_at) in reported {
            // An alert that was posted again meanwhile is not over yet.
            if let Some(alert) = draft.alert(id).filter(|alert| alert.ends_at == ends_at) {
                let mut alert = alert.clone();
                alert.groups.remove(&group.id);
                leave(draft, id, alert);
            }
        }
    }
    if draft.members(&group.id).is_empty() {
        draft.delete(Key::Acknowledgement(Subject::Group(group.id.clone())));
        draft.delete(Key::Group(group.id));
    } else {
        draft.put(Record::Group(group));
    }
}

/// Stores an alert that left a group; without any group it is gone.
fn leave(draft: &mut Draft<'_>, id: AlertId, alert: Alert) {
    if alert.groups.is_empty() {
        draft.delete(Key::Acknowledgement(Subject::Alert(id)));
        draft.delete(Key::Alert(id));
    } else {
        draft.put(Record::Alert(alert));
    }
}
