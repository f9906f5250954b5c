//! Flushes alert groups: decides which targets to notify, deduplicates against the notification log, and
//! applies rate limits.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use saturn_model::TimestampMs;
use sha2::{Digest, Sha256};

use super::super::config::{Channel, Integration};
use super::super::matchers::LabelSet;
use super::super::routing::RouteNode;
use super::super::silences::Silence;
use super::super::state::{
    Alert, AlertId, Budget, Delivery, Draft, Group, Key, Notified, Reason, Record, Report, ReportedAlert,
    Subject, Target,
};
use super::{Inhibitor, Notifier, end_flush, log};

/// Minimum time allowed for a delivery, however short the group interval is.
const DELIVERY_MS_MIN: i64 = 10_000;
/// Maximum lifetime of a notification log entry.
const NOTIFIED_MS_MAX: i64 = 120 * 3_600_000;
/// The cost of one notification, in thousandths of a token.
const ONE: i64 = 1_000;
/// Rate limit multiplier for webhooks and incident services. They keep one incident per group, so their
/// notifications cannot be combined.
const MORE_FOR_SERVICES: i64 = 50;

impl Notifier {
    /// Looks up the integration of a target, if the configuration still has it.
    pub fn integration(&self, target: &Target) -> Option<&Integration> {
        let receiver = self.config.receiver(&target.receiver)?;
        let is_target = |integration: &&Integration| {
            integration.channel.kind() == target.kind && integration.index == target.index
        };
        receiver.integrations.iter().find(is_target)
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
struct Member<'a> {
    id: AlertId,
    alert: &'a Alert,
    resolved: bool,
    silenced: bool,
}

/// The ids of the firing and resolved alerts in a notification.
struct Sets {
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

    pub(super) fn group(&mut self, draft: &mut Draft<'_>, id: &str) {
        let Some(mut group) = draft.group(id).cloned() else {
            return;
        };
        let Some(route) = self.notifier.routes.find(&group.route) else {
            draft.delete(Key::Group(group.id));
            return;
        };
        group.next_flush = TimestampMs(self.now.0.saturating_add(route.group_interval_ms));
        group.flushed = true;
        let members: Vec<(AlertId, Alert)> =
            draft.members(id).into_iter().map(|(id, alert)| (id, alert.clone())).collect();
        let ended = members.iter().filter(|(_, alert)| alert.is_resolved(self.now));
        group.reporting = ended.map(|(id, alert)| (*id, alert.ends_at)).collect();
        if self.notifier.muted_by(route, self.now).is_empty() {
            let members = self.audible(&members);
            let receiver = self.notifier.config.receiver(&route.receiver);
            for integration in receiver.into_iter().flat_map(|receiver| &receiver.integrations) {
                self.notify(draft, &mut group, route, integration, &members);
            }
        }
        end_flush(draft, group);
    }

    /// Returns the alerts that are not inhibited, in the order in which notifications list them.
    fn audible<'m>(&mut self, members: &'m [(AlertId, Alert)]) -> Vec<Member<'m>> {
        let mut audible = Vec::new();
        for (id, alert) in members {
            if self.inhibitor.inhibited_by(&alert.labels).is_empty() {
                let silenced = self.silences.iter().any(|silence| silence.silences(&alert.labels, self.now));
                audible.push(Member { id: *id, alert, resolved: alert.is_resolved(self.now), silenced });
            }
        }
        audible.sort_by(|a, b| compare_labels(&a.alert.labels, &b.alert.labels));
        audible
    }

    fn notify(
        &self,
        draft: &mut Draft<'_>,
        group: &mut Group,
        route: &RouteNode,
        integration: &Integration,
        members: &[Member<'_>],
    ) {
        let target = Target {
            receiver: route.receiver.clone(),
            kind: integration.channel.kind().to_owned(),
            index: integration.index,
        };
        let known = draft.notified(&group.key, &target);
        let was_told =
            |id: &AlertId| known.is_some_and(|known| known.firing.contains(id) || known.held.contains(id));
        let is_said = |member: &&Member<'_>| {
            !member.silenced
                || (self.notifier.settings.resolve_silenced && member.resolved && was_told(&member.id))
        };
        let said: Vec<&Member<'_>> = members.iter().filter(is_said).collect();
        let ids =
            |resolved| said.iter().filter(move |member| member.resolved == resolved).map(|member| member.id);
        let sets = Sets { firing: ids(false).collect(), resolved: ids(true).collect() };
        let Some(reason) = self.reason(known, &sets, route, integration) else {
            return;
        };
        if said.is_empty() || (reason == Reason::Repeat && is_acknowledged(draft, group, &sets.firing)) {
            return;
        }
        let held =
            members.iter().filter(|member| member.silenced && !member.resolved && was_told(&member.id));
        let lifetime = route.repeat_interval_ms.saturating_mul(2).min(NOTIFIED_MS_MAX);
        let notified = Notified {
            group_key: group.key.clone(),
            group: group.id.clone(),
            target,
            at: self.now,
            expires_at: TimestampMs(self.now.0.saturating_add(lifetime)),
            held: held.map(|member| member.id).collect(),
            receipt: known.filter(|_| reason != Reason::First).and_then(|known| known.receipt.clone()),
            firing: sets.firing,
            resolved: sets.resolved,
        };
        if !integration.send_resolved && notified.firing.is_empty() {
            log(draft, notified, self.now);
            return;
        }
        let sent = said.into_iter().filter(|member| integration.send_resolved || !member.resolved);
        let report = Report {
            group: group.id.clone(),
            group_labels: group.labels.clone(),
            route_labels: route.labels.clone(),
            reason,
            alerts: sent.map(reported).collect(),
            notified,
        };
        let time_ms = route.group_interval_ms.max(DELIVERY_MS_MIN);
        group.deliveries.insert(self.send(draft, integration, report, time_ms));
    }

    /// Returns the reason to notify a target, or `None` if no notification is needed.
    fn reason(
        &self,
        known: Option<&Notified>,
        sets: &Sets,
        route: &RouteNode,
        integration: &Integration,
    ) -> Option<Reason> {
        let Some(known) = known else {
            return (!sets.firing.is_empty()).then_some(Reason::First);
        };
        if !sets.firing.is_subset(&known.firing) {
            return Some(if known.firing.is_empty() { Reason::First } else { Reason::NewAlerts });
        }
        if sets.firing.is_empty() {
            let told = !known.firing.is_empty() || !known.held.is_empty();
            return (told && !sets.resolved.is_empty()).then_some(Reason::AllResolved);
        }
        if integration.send_resolved && !sets.resolved.is_subset(&known.resolved) {
            return Some(Reason::SomeResolved);
        }
        (known.at.0.saturating_add(route.repeat_interval_ms) < self.now.0).then_some(Reason::Repeat)
    }

    /// Queues a notification and returns the id of its delivery. Above a target's rate limit, chat and email
    /// notifications are combined into one message, while notifications for webhooks and incident services
    /// are delayed.
    fn send(&self, draft: &mut Draft<'_>, integration: &Integration, report: Report, time_ms: i64) -> String {
        let target = report.notified.target.clone();
        let settings = &self.notifier.settings;
        let is_read_by_people = joins(&integration.channel);
        let more = if is_read_by_people { 1 } else { MORE_FOR_SERVICES };
        let per_second = i64::from(settings.per_second.max(1)) * more;
        let full = i64::from(settings.burst.max(1)) * ONE * more;
        let mut millis = match draft.get(&Key::Budget(target.clone())) {
            Some(Record::Budget(budget)) => {
                full.min(budget.millis.saturating_add((self.now.0 - budget.at.0).saturating_mul(per_second)))
            }
            _ => full,
        };
        if millis < ONE && is_read_by_people {
            let waits = |delivery: &&Delivery| {
                delivery.target == target && delivery.attempts == 0 && delivery.next_attempt > self.now
            };
            let waiting = draft.deliveries().find(waits).cloned();
            if let Some(mut waiting) = waiting {
                waiting.reports.push(report);
                let id = waiting.id.clone();
                draft.put(Record::Delivery(waiting));
                return id;
            }
        }
        millis -= ONE;
        draft.put(Record::Budget(Budget { target: target.clone(), millis, at: self.now }));
        let wait_ms = (-millis).max(0) / per_second;
        let next_attempt = TimestampMs(self.now.0.saturating_add(wait_ms));
        let id = delivery_id(&report, self.now);
        draft.put(Record::Delivery(Delivery {
            id: id.clone(),
            target,
            reports: vec![report],
            attempts: 0,
            next_attempt,
            deadline: TimestampMs(next_attempt.0.saturating_add(time_ms)),
        }));
        id
    }
}

/// Whether notifications of several groups may be combined into one message. That holds for chat and email,
/// where one message is easier to read than many.
fn joins(channel: &Channel) -> bool {
    !matches!(channel, Channel::Webhook(_) | Channel::PagerDuty(_) | Channel::Opsgenie(_))
}

/// Whether the group, or every firing alert in it, is acknowledged.
fn is_acknowledged(draft: &Draft<'_>, group: &Group, firing: &BTreeSet<AlertId>) -> bool {
    let has = |subject| draft.get(&Key::Acknowledgement(subject)).is_some();
    has(Subject::Group(group.id.clone())) || firing.iter().all(|id| has(Subject::Alert(*id)))
}

fn reported(member: &Member<'_>) -> ReportedAlert {
    let Alert { labels, annotations, starts_at, ends_at, generator_url, .. } = member.alert;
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
fn delivery_id(report: &Report, now: TimestampMs) -> String {
    let Target { receiver, kind, index } = &report.notified.target;
    let text = [&report.group, receiver, kind, &index.to_string(), &now.0.to_string()]
        .map(|part| part.as_str())
        .join("\u{0}");
    Sha256::digest(text.as_bytes()).iter().take(16).map(|byte| format!("{byte:02x}")).collect()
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
