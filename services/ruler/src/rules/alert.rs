//! The alert lifecycle: transitions between pending, firing and resolved at each evaluation.
//!
//! An alert is identified by its final label set: the sample's labels without the metric name, the rule's
//! labels, and `alertname`. The value is not part of its identity.

use std::collections::BTreeMap;

use saturn_model::{Labels, METRIC_NAME, TimestampMs};
use serde::{Deserialize, Serialize};

use super::group::{AlertingOptions, Rule, RuleKind};
use super::serial;

/// How long a resolved alert is retained, so that Alertmanagers that were unreachable still learn of the
/// resolution.
const RESOLVED_RETENTION_MS: i64 = 15 * 60_000;

/// Alerts with a shorter `for` are not restored from series, because they fire again soon anyway.
const RESTORED_FOR_MS_MIN: i64 = 10 * 60_000;
/// Longest outage after which alerts are restored from series.
const OUTAGE_MS_MAX: i64 = 3_600_000;

/// The metric that records which alerts are active.
pub(super) const ALERTS: &str = "ALERTS";
/// The metric that records when each alert became active.
pub(super) const ALERTS_FOR_STATE: &str = "ALERTS_FOR_STATE";

impl Rule {
    /// The names of the metrics that the rule writes.
    pub fn written_metrics(&self) -> Vec<&str> {
        match self.kind {
            RuleKind::Recording => vec![&self.name],
            RuleKind::Alerting(_) => vec![ALERTS, ALERTS_FOR_STATE],
        }
    }
}

/// One alert of a rule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RuleAlert {
    /// The labels that identify the alert.
    #[serde(with = "serial::labels")]
    pub labels: Labels,
    /// The annotations, as expanded at the last evaluation in which the condition held.
    pub annotations: BTreeMap<String, String>,
    /// The value at that evaluation; 0 for a native histogram.
    #[serde(with = "serial::bits")]
    pub value: f64,
    /// The time of that evaluation.
    #[serde(default)]
    pub evaluated_at: TimestampMs,
    /// The time of the first evaluation in which the condition held.
    pub active_at: TimestampMs,
    /// The lifecycle state.
    pub state: AlertState,
    /// The evaluation time at which the alert was last sent to the Alertmanager.
    pub sent_at: Option<TimestampMs>,
    /// Whether an [early evaluation](super::EarlyAlerts) has fired it, and no regular one has followed yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_early: bool,
}

/// The lifecycle state of an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlertState {
    /// The condition holds, but not yet for the rule's `for` duration.
    Pending,
    /// The alert is firing.
    Firing {
        /// The evaluation time at which the alert started firing.
        since: TimestampMs,
        /// The time of the first evaluation without the condition, while `keep_firing_for` lasts.
        #[serde(rename = "kept_since")]
        keep_firing_since: Option<TimestampMs>,
    },
    /// The alert fired, and its condition no longer holds.
    Resolved {
        /// The evaluation time at which the alert started firing.
        fired_at: TimestampMs,
        /// The evaluation time at which the alert was resolved.
        at: TimestampMs,
    },
}

/// All alerts of a rule by label set, including resolved ones.
pub type RuleAlerts = BTreeMap<Labels, RuleAlert>;

/// A sample of an alerting rule's result, with the annotations expanded.
#[derive(Clone, Debug)]
pub(super) struct AlertSample {
    pub(super) value: f64,
    pub(super) annotations: BTreeMap<String, String>,
}

impl AlertState {
    /// Prometheus's name for the state.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Firing { .. } => "firing",
            Self::Resolved { .. } => "inactive",
        }
    }

    /// Whether the alert is firing.
    pub fn is_firing(self) -> bool {
        matches!(self, Self::Firing { .. })
    }

    /// Whether the alert has been firing since `time` or earlier.
    pub(super) fn has_fired_by(self, time: TimestampMs) -> bool {
        matches!(self, Self::Firing { since, .. } if since <= time)
    }

    /// Whether the alert is pending or firing.
    pub fn is_active(self) -> bool {
        !matches!(self, Self::Resolved { .. })
    }
}

impl RuleAlert {
    fn new(labels: Labels, sample: AlertSample, eval_time: TimestampMs) -> Self {
        let AlertSample { value, annotations } = sample;
        Self {
            labels,
            annotations,
            value,
            evaluated_at: eval_time,
            active_at: eval_time,
            state: AlertState::Pending,
            sent_at: None,
            is_early: false,
        }
    }

    /// Restores the time for which an alert was active on another server, for a tenant that migrates from
    /// Prometheus. `began` is the last value of the alert's `ALERTS_FOR_STATE` series, and `last_seen` is
    /// that sample's timestamp.
    ///
    /// The outage between the two servers does not count towards `for`. An alert that was not already firing
    /// does not fire within the first ten minutes.
    pub fn restore(
        &mut self,
        rule: &AlertingOptions,
        began: TimestampMs,
        last_seen: TimestampMs,
        now: TimestampMs,
    ) {
        let outage_ms = now.0 - last_seen.0;
        if rule.for_ms < RESTORED_FOR_MS_MIN || outage_ms > OUTAGE_MS_MAX || self.state != AlertState::Pending
        {
            return;
        }
        self.active_at = match rule.for_ms - (last_seen.0 - began.0) {
            ..=0 => began,
            1..RESTORED_FOR_MS_MIN => TimestampMs(now.0 + RESTORED_FOR_MS_MIN - rule.for_ms),
            _ => TimestampMs(began.0 + outage_ms),
        };
    }

    /// Returns the alert's state after an evaluation, or `None` if the alert is dropped.
    fn transition(
        &self,
        sample: Option<AlertSample>,
        eval_time: TimestampMs,
        rule: &AlertingOptions,
    ) -> Option<Self> {
        let mut next = self.clone();
        match (self.state, sample) {
            (AlertState::Resolved { .. }, Some(sample)) => {
                next = Self::new(self.labels.clone(), sample, eval_time);
            }
            (state, Some(AlertSample { value, annotations })) => {
                (next.value, next.annotations, next.evaluated_at) = (value, annotations, eval_time);
                if let AlertState::Firing { since, .. } = state {
                    next.state = AlertState::Firing { since, keep_firing_since: None };
                }
            }
            (AlertState::Pending, None) => return None,
            (AlertState::Resolved { at, .. }, None) => {
                return (eval_time.0 - at.0 <= RESOLVED_RETENTION_MS).then_some(next);
            }
            (AlertState::Firing { since, keep_firing_since }, None) => {
                let keep_firing_since = keep_firing_since.unwrap_or(eval_time);
                if eval_time.0 - keep_firing_since.0 >= rule.keep_firing_for_ms {
                    (next.state, next.sent_at) =
                        (AlertState::Resolved { fired_at: since, at: eval_time }, None);
                    return Some(next);
                }
                next.state = AlertState::Firing { since, keep_firing_since: Some(keep_firing_since) };
            }
        }
        next.apply_for_duration(eval_time, rule.for_ms);
        Some(next)
    }

    /// Updates the state by comparing how long the alert has been active with the rule's current `for`.
    fn apply_for_duration(&mut self, eval_time: TimestampMs, for_ms: i64) {
        let is_long_enough = eval_time.0 - self.active_at.0 >= for_ms;
        match self.state {
            AlertState::Pending if is_long_enough => {
                self.state = AlertState::Firing { since: eval_time, keep_firing_since: None };
            }
            // The rule's `for` has been increased.
            AlertState::Firing { .. } if !is_long_enough => {
                (self.state, self.sent_at) = (AlertState::Pending, None);
            }
            _ => {}
        }
    }
}

/// Computes a rule's alerts after an evaluation, from its previous alerts and its query result. A new alert
/// takes its activation time from `active_since`, if it has one there.
pub(super) fn advance(
    before: &RuleAlerts,
    active_since: &BTreeMap<Labels, TimestampMs>,
    mut result: BTreeMap<Labels, AlertSample>,
    eval_time: TimestampMs,
    rule: &AlertingOptions,
) -> RuleAlerts {
    let mut after: RuleAlerts = before
        .iter()
        .filter_map(|(labels, alert)| {
            Some((labels.clone(), alert.transition(result.remove(labels), eval_time, rule)?))
        })
        .collect();
    for (labels, sample) in result {
        let mut alert = RuleAlert::new(labels.clone(), sample, eval_time);
        alert.active_at = active_since.get(&labels).map_or(eval_time, |since| eval_time.min(*since));
        alert.apply_for_duration(eval_time, rule.for_ms);
        after.insert(labels, alert);
    }
    after
}

/// The `ALERTS` and `ALERTS_FOR_STATE` series of the active alerts, with their values.
pub(super) fn alert_series(alerts: &RuleAlerts) -> BTreeMap<Labels, f64> {
    let active = alerts.values().filter(|alert| alert.state.is_active());
    let series = active.flat_map(|alert| {
        let named = |name: &str| {
            let mut labels = alert.labels.to_builder();
            labels.set(METRIC_NAME, name);
            labels
        };
        let state = named(ALERTS).set("alertstate", alert.state.as_str()).build();
        [(state, 1.0), (named(ALERTS_FOR_STATE).build(), whole_seconds(alert.active_at))]
    });
    series.collect()
}

#[expect(clippy::cast_precision_loss, reason = "seconds since 1970 fit into 53 bits")]
fn whole_seconds(time: TimestampMs) -> f64 {
    time.0.div_euclid(1000) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: i64 = 60_000;

    /// Returns the minute at which an alert fires that became active at minute 0, was last seen at
    /// `last_seen` and is restored at `now`.
    fn fires_at(for_minutes: i64, last_seen: i64, now: i64) -> i64 {
        let rule = AlertingOptions { for_ms: for_minutes * MINUTE_MS, ..AlertingOptions::default() };
        let minute = |minute: i64| TimestampMs(minute * MINUTE_MS);
        let sample = AlertSample { value: 1.0, annotations: BTreeMap::new() };
        let mut alert = RuleAlert::new(Labels::empty(), sample, minute(now));
        alert.restore(&rule, minute(0), minute(last_seen), minute(now));
        alert.active_at.0 / MINUTE_MS + for_minutes
    }

    #[test]
    fn alerts_are_restored_from_prometheus_series() {
        assert_eq!(fires_at(30, 40, 50), 30, "it had fired, and fires at once");
        assert_eq!(fires_at(30, 25, 50), 60, "five minutes were left: it gets ten");
        assert_eq!(fires_at(30, 10, 25), 45, "the outage of 15 minutes does not count");
        assert_eq!(fires_at(9, 5, 6), 15, "too short to be restored");
        assert_eq!(fires_at(30, 40, 101), 131, "gone for too long");
    }
}
