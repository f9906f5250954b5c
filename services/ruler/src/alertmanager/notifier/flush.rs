//! Flushes alert groups: decides which targets to notify, deduplicates against the notification log, and
//! applies rate limits.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use saturn_model::{TimestampMs, work};
use sha2::{Digest, Sha256};

use super::super::config::Integration;
use super::super::matchers::LabelSet;
use super::super::routing::RouteNode;
use super::super::silences::Silence;
use super::super::state::{
    AcknowledgementSubject, AlertGroup, AlertId, Delivery, GroupNotification, NotificationLogEntry,
    NotificationReason, NotificationTarget, NotifierKey, NotifierRecord, RateLimitBucket, ReportedAlert,
    StateTransaction, StoredAlert,
};
use super::{Inhibitor, Notifier, end_flush, log_notification};

/// Minimum time allowed for a delivery, however short the group interval is.
const DELIVERY_MS_MIN: i64 = 10_000;
/// Maximum lifetime of a notification log entry.
const LOG_ENTRY_MS_MAX: i64 = 120 * 3_600_000;
/// The cost of one notification, in thousandths of a token.
const NOTIFICATION_COST: i64 = 1_000;
/// Rate limit multiplier for webhooks and incident services. They keep one incident per group, so their
/// notifications cannot be combined.
const SERVICE_RATE_MULTIPLIER: i64 = 50;

impl Notifier {
    /// Looks up the integration of a target, if the configuration still has it.
    pub fn integration(&self, target: &NotificationTarget) -> Option<&Integration> {
        self.config.integration(target)
    }

    /// The names of the time intervals that mute a route at `now`. Outside all of the route's active
    /// intervals, these are the active intervals; otherwise they are the matching mute intervals.
    pub(in crate::alertmanager) fn muted_by(&self, route: &RouteNode, now: TimestampMs) -> Vec<String> {
        let contains = |name: &&String| {
            self.config.intervals.iter().any(|named| named.name == **name && named.contains(now))
        };
        let active = &route.active_time_intervals;
        if !active.is_empty() && !active.iter().any(|name| contains(&name)) {
            return active.clone();
        }
        route.mute_time_intervals.iter().filter(contains).cloned().collect()
    }
}

/// An alert of a group, with its status at the time of the flush.
struct GroupMember<'a> {
    id: AlertId,
    alert: &'a StoredAlert,
    resolved: bool,
    /// Whether the alert is silenced or inhibited, or its route is muted.
    suppressed: bool,
}

/// The ids of the firing and resolved alerts in a notification.
struct AlertSets {
    firing: BTreeSet<AlertId>,
    resolved: BTreeSet<AlertId>,
}

/// Flushes groups at one point in time.
pub(super) struct Flush<'a> {
    notifier: &'a Notifier,
    now: TimestampMs,
    inhibitor: Inhibitor<'a>,
    silences: Vec<&'a Silence>,
}

impl<'a> Flush<'a> {
    pub(super) fn new(notifier: &'a Notifier, now: TimestampMs) -> Self {
        let silences = notifier.state.silences().collect();
        Self { notifier, now, inhibitor: Inhibitor::new(&notifier.config, &notifier.state, now), silences }
    }

    pub(super) fn flush_group(&mut self, transaction: &mut StateTransaction<'_>, id: &str) {
        let Some(mut group) = transaction.group(id).cloned() else {
            return;
        };
        let Some(route) = self.notifier.routes.find(&group.route) else {
            transaction.delete(NotifierKey::Group(group.id));
            return;
        };
        group.next_flush = TimestampMs(self.now.0.saturating_add(route.group_interval_ms));
        group.flushed = true;
        let members: Vec<(AlertId, StoredAlert)> =
            transaction.members(id).into_iter().map(|(id, alert)| (id, alert.clone())).collect();
        let is_muted = !self.notifier.muted_by(route, self.now).is_empty();
        let members = self.with_status(&members, id, route, is_muted);
        for GroupMember { alert, resolved, .. } in
            members.iter().filter(|member| member.alert.unreported.contains(id))
        {
            if alert.is_resolved(self.now) && !resolved {
                // The end of a missed incident follows its start without the usual pause.
                group.next_flush =
                    group.next_flush.min(TimestampMs(self.now.0.saturating_add(route.group_wait_ms)));
            }
            let mut alert = (*alert).clone();
            alert.unreported.remove(id);
            transaction.put(NotifierRecord::Alert(alert));
        }
        let ended = members.iter().filter(|member| member.resolved);
        group.reporting = ended.map(|member| (member.id, member.alert.ends_at)).collect();
        let receiver = self.notifier.config.receiver(&route.receiver);
        let integrations = receiver.map_or(&[][..], |receiver| &receiver.integrations);
        for (index, integration) in integrations.iter().enumerate() {
            let previous = transaction.log_entry(&group.key, &integration.target(&route.receiver));
            let is_open = |member: &GroupMember<'_>| !member.resolved && was_notified(previous, member.id);
            if is_muted && self.notifier.settings.resolve_suppressed && members.iter().any(is_open) {
                // A message with only the resolved alerts would close the whole incident, so they wait.
                group.reporting.retain(|id, _| !was_notified(previous, *id));
                continue;
            }
            self.notify(transaction, &mut group, route, integration, &members);
            if work::check().is_err() && !group.deliveries.is_empty() {
                // The remaining integrations are notified in the group's next flush.
                group.failed |= index + 1 < integrations.len();
                break;
            }
        }
        end_flush(transaction, group);
    }

    /// Returns the alerts of a group in the order in which notifications list them.
    fn with_status<'m>(
        &mut self,
        alerts: &'m [(AlertId, StoredAlert)],
        group: &str,
        route: &RouteNode,
        is_muted: bool,
    ) -> Vec<GroupMember<'m>> {
        let mut members = Vec::new();
        for (id, alert) in alerts {
            // Without the delay, this alert would have been reported before it ended.
            let is_missed =
                alert.unreported.contains(group) && alert.ends_at.0 - alert.starts_at.0 > route.group_wait_ms;
            let suppressed = is_muted
                || self.inhibitor.is_inhibited(&alert.labels)
                || self.silences.iter().any(|silence| silence.mutes(&alert.labels, self.now));
            members.push(GroupMember {
                id: *id,
                alert,
                resolved: alert.is_resolved(self.now) && !is_missed,
                suppressed,
            });
        }
        members.sort_by(|a, b| compare_labels(&a.alert.labels, &b.alert.labels));
        members
    }

    fn notify(
        &self,
        transaction: &mut StateTransaction<'_>,
        group: &mut AlertGroup,
        route: &RouteNode,
        integration: &Integration,
        members: &[GroupMember<'_>],
    ) {
        let target = integration.target(&route.receiver);
        let previous = transaction.log_entry(&group.key, &target);
        let is_included = |member: &&GroupMember<'_>| {
            !member.suppressed
                || (self.notifier.settings.resolve_suppressed
                    && member.resolved
                    && was_notified(previous, member.id))
        };
        let included: Vec<&GroupMember<'_>> = members.iter().filter(is_included).collect();
        let ids = |resolved| {
            included.iter().filter(move |member| member.resolved == resolved).map(|member| member.id)
        };
        let sets = AlertSets { firing: ids(false).collect(), resolved: ids(true).collect() };
        let Some(reason) = self.reason(previous, &sets, route, integration) else {
            return;
        };
        if included.is_empty()
            || (reason == NotificationReason::Repeat && is_acknowledged(transaction, group, &sets.firing))
        {
            return;
        }
        let held = members
            .iter()
            .filter(|member| member.suppressed && !member.resolved && was_notified(previous, member.id));
        let lifetime = route.repeat_interval_ms.saturating_mul(2).min(LOG_ENTRY_MS_MAX);
        let log_entry = NotificationLogEntry {
            group_key: group.key.clone(),
            group: group.id.clone(),
            target,
            at: self.now,
            expires_at: TimestampMs(self.now.0.saturating_add(lifetime)),
            suppressed: held.map(|member| member.id).collect(),
            receipt: previous
                .filter(|_| reason != NotificationReason::First)
                .and_then(|previous| previous.receipt.clone()),
            firing: sets.firing,
            resolved: sets.resolved,
        };
        if !integration.send_resolved && log_entry.firing.is_empty() {
            log_notification(transaction, log_entry, self.now);
            return;
        }
        let sent = included.into_iter().filter(|member| integration.send_resolved || !member.resolved);
        let notification = GroupNotification {
            group: group.id.clone(),
            group_labels: group.labels.clone(),
            route_labels: route.labels.clone(),
            reason,
            alerts: sent.map(reported_alert).collect(),
            log_entry,
        };
        let _ = work::charge_bytes(2 * notification.bytes());
        let time_ms = route.group_interval_ms.max(DELIVERY_MS_MIN);
        group.deliveries.insert(self.enqueue(transaction, integration, notification, time_ms));
    }

    /// Returns the reason to notify a target, or `None` if no notification is needed.
    fn reason(
        &self,
        previous: Option<&NotificationLogEntry>,
        sets: &AlertSets,
        route: &RouteNode,
        integration: &Integration,
    ) -> Option<NotificationReason> {
        let Some(previous) = previous else {
            return (!sets.firing.is_empty()).then_some(NotificationReason::First);
        };
        if !sets.firing.is_subset(&previous.firing) {
            return Some(if previous.firing.is_empty() {
                NotificationReason::First
            } else {
                NotificationReason::NewAlerts
            });
        }
        if sets.firing.is_empty() {
            let had_firing = !previous.firing.is_empty() || !previous.suppressed.is_empty();
            return (had_firing && !sets.resolved.is_empty()).then_some(NotificationReason::AllResolved);
        }
        if integration.send_resolved && !sets.resolved.is_subset(&previous.resolved) {
            return Some(NotificationReason::SomeResolved);
        }
        (previous.at.0.saturating_add(route.repeat_interval_ms) < self.now.0)
            .then_some(NotificationReason::Repeat)
    }

    /// Queues a notification and returns the id of its delivery. Above a target's rate limit, chat and email
    /// notifications are combined into one message, while notifications for webhooks and incident services
    /// are delayed.
    fn enqueue(
        &self,
        transaction: &mut StateTransaction<'_>,
        integration: &Integration,
        notification: GroupNotification,
        time_ms: i64,
    ) -> String {
        let target = notification.log_entry.target.clone();
        let settings = &self.notifier.settings;
        let can_combine = integration.channel.can_combine_groups();
        let multiplier = if integration.channel.is_read_by_people() { 1 } else { SERVICE_RATE_MULTIPLIER };
        let per_second = i64::from(settings.per_second.max(1)) * multiplier;
        let full = i64::from(settings.burst.max(1)) * NOTIFICATION_COST * multiplier;
        let mut millitokens = match transaction.get(&NotifierKey::RateLimit(target.clone())) {
            Some(NotifierRecord::RateLimit(bucket)) => full.min(
                bucket.millitokens.saturating_add((self.now.0 - bucket.at.0).saturating_mul(per_second)),
            ),
            _ => full,
        };
        if millitokens < NOTIFICATION_COST && can_combine {
            let waits = |delivery: &&Delivery| {
                delivery.target == target && delivery.attempts == 0 && delivery.next_attempt > self.now
            };
            let waiting = transaction.deliveries().find(waits).cloned();
            if let Some(mut waiting) = waiting {
                waiting.notifications.push(notification);
                let id = waiting.id.clone();
                transaction.put(NotifierRecord::Delivery(waiting));
                return id;
            }
        }
        millitokens -= NOTIFICATION_COST;
        transaction.put(NotifierRecord::RateLimit(RateLimitBucket {
            target: target.clone(),
            millitokens,
            at: self.now,
        }));
        let wait_ms = (-millitokens).max(0) / per_second;
        let next_attempt = TimestampMs(self.now.0.saturating_add(wait_ms));
        let id = delivery_id(&notification, self.now);
        transaction.put(NotifierRecord::Delivery(Delivery {
            id: id.clone(),
            target,
            notifications: vec![notification],
            attempts: 0,
            sent: 0,
            next_attempt,
            deadline: TimestampMs(next_attempt.0.saturating_add(time_ms)),
        }));
        id
    }
}

/// Whether a target has been told that an alert fires, and not yet that it has ended.
fn was_notified(previous: Option<&NotificationLogEntry>, id: AlertId) -> bool {
    previous.is_some_and(|previous| previous.firing.contains(&id) || previous.suppressed.contains(&id))
}

/// Whether the group, or every firing alert in it, is acknowledged.
fn is_acknowledged(
    transaction: &StateTransaction<'_>,
    group: &AlertGroup,
    firing: &BTreeSet<AlertId>,
) -> bool {
    let has = |subject| transaction.get(&NotifierKey::Acknowledgement(subject)).is_some();
    has(AcknowledgementSubject::Group(group.id.clone()))
        || firing.iter().all(|id| has(AcknowledgementSubject::Alert(*id)))
}

fn reported_alert(member: &GroupMember<'_>) -> ReportedAlert {
    let StoredAlert { labels, annotations, starts_at, ends_at, generator_url, .. } = member.alert;
    ReportedAlert {
        labels: labels.clone(),
        annotations: annotations.clone(),
        starts_at: *starts_at,
        resolved_at: member.resolved.then_some(*ends_at),
        generator_url: generator_url.clone(),
    }
}

/// Derives a delivery id deterministically, so that every node computes the same id for the same
/// notification.
fn delivery_id(notification: &GroupNotification, now: TimestampMs) -> String {
    let NotificationTarget { receiver, kind, index } = &notification.log_entry.target;
    let text = [&notification.group, receiver, kind, &index.to_string(), &now.0.to_string()]
        .map(|part| part.as_str())
        .join("\u{0}");
    hex::encode(&Sha256::digest(text.as_bytes())[..16])
}

/// Alertmanager's sort order for alerts: by job, by instance, by number of labels, and then by labels.
pub(in crate::alertmanager) fn compare_labels(a: &LabelSet, b: &LabelSet) -> Ordering {
    for name in ["job", "instance"] {
        let order = match (a.get(name), b.get(name)) {
            (Some(a), Some(b)) => a.cmp(b),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => Ordering::Equal,
        };
        if order != Ordering::Equal {
            return order;
        }
    }
    a.len().cmp(&b.len()).then_with(|| a.cmp(b))
}
