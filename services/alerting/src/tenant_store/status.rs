//! The state of a tenant's notifications: the integrations that fail, and the alerts that are acknowledged.
//!
//! Failures are kept in memory. A new leader learns them from its own attempts, because failed notifications are repeated.

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::{TimestampMs, shorten_message};
use saturn_ruler::alertmanager::notifier::Notifier;
use saturn_ruler::alertmanager::state::{
    Acknowledgement, AcknowledgementSubject, AlertId, Delivery, NotificationTarget, NotifierRecord,
    NotifierState,
};
use saturn_ruler::template::fingerprint;

use crate::rpc::{AcknowledgedAlert, FailingTarget, NotificationStatus};
use crate::sender::SendReport;

/// Maximum number of alert groups that are remembered for a target.
const GROUPS_MAX: usize = 1000;
/// How long a failure is reported after its alerts have ended.
const REPORTED_MS: i64 = 86_400_000;

/// The targets whose last attempt for some alert group has failed.
#[derive(Default)]
pub(super) struct Failures(BTreeMap<NotificationTarget, Failure>);

struct Failure {
    since: TimestampMs,
    last_attempt: TimestampMs,
    error: String,
    groups: BTreeSet<String>,
}

impl Failures {
    pub(super) fn record(
        &mut self,
        delivery: &Delivery,
        report: &SendReport,
        state: &NotifierState,
        now: TimestampMs,
    ) {
        let groups = delivery.notifications.iter().map(|notification| &notification.group);
        if report.is_delivered() {
            let Some(failure) = self.0.get_mut(&delivery.target) else { return };
            for group in groups {
                failure.groups.remove(group);
            }
            // The target works. Only groups that are still to be sent can fail for reasons of their own.
            failure.groups.retain(|group| !state.alerts_of(group).is_empty());
            if failure.groups.is_empty() {
                self.0.remove(&delivery.target);
            }
            return;
        }

        self.0.retain(|_, failure| now.0 - failure.last_attempt.0 < REPORTED_MS);
        let first =
            || Failure { since: now, last_attempt: now, error: String::new(), groups: BTreeSet::new() };
        let failure = self.0.entry(delivery.target.clone()).or_insert_with(first);
        failure.last_attempt = now;
        failure.error = shorten_message(report.detail.clone());
        let room = GROUPS_MAX - failure.groups.len();
        failure.groups.extend(groups.take(room).cloned());
    }

    pub(super) fn status(&self, notifier: &Notifier, now: TimestampMs) -> NotificationStatus {
        let state = notifier.state();
        let mut status = NotificationStatus::default();
        for (target, failure) in &self.0 {
            if notifier.config().integration(target).is_none()
                || now.0 - failure.last_attempt.0 >= REPORTED_MS
            {
                continue;
            }
            let alerts = failure.groups.iter().flat_map(|group| state.alerts_of(group));
            status.failures.push(FailingTarget {
                target: target.clone(),
                since: failure.since,
                last_attempt: failure.last_attempt,
                error: failure.error.clone(),
                alerts: alerts.map(|alert| fingerprint(&alert.labels)).collect(),
            });
        }

        for record in state.records() {
            if let NotifierRecord::Acknowledgement(acknowledgement) = record
                && acknowledgement.until > now
            {
                let Acknowledgement { by, comment, at, until, .. } = acknowledgement;
                let acknowledged = |alert| AcknowledgedAlert {
                    alert,
                    by: by.clone(),
                    comment: comment.clone(),
                    at: *at,
                    until: *until,
                };
                status
                    .acknowledgements
                    .extend(covered_alerts(acknowledgement, state).into_iter().map(acknowledged));
            }
        }
        status
    }
}

/// The alerts that the user had in view.
fn covered_alerts(acknowledgement: &Acknowledgement, state: &NotifierState) -> Vec<AlertId> {
    match &acknowledgement.subject {
        AcknowledgementSubject::Alert(id) => vec![*id],
        AcknowledgementSubject::Group(id) => {
            let earlier =
                state.alerts_of(id).into_iter().filter(|alert| alert.starts_at <= acknowledgement.at);
            earlier.map(|alert| fingerprint(&alert.labels)).collect()
        }
    }
}
