//! The state that a rule group keeps between evaluations, and the changes that one evaluation makes to it.
//!
//! The state is plain data. The server commits the [`GroupChanges`] of each evaluation as entries, and a new
//! shard leader reads them to continue where the previous one stopped. New values and annotations of
//! otherwise unchanged alerts are not committed; the next evaluation recomputes them.

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::{Labels, STALE_NAN_BITS, TimestampMs};
use saturn_promql::{SampleValue, VectorSample};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::alert::{AlertState, RuleAlert, RuleAlerts, alert_series};
use super::group::RuleGroup;
use super::recorded::RecordedSeries;
use super::serial;

/// A provisional evaluation recomputes recorded series, so it can fire an alert earlier than a regular one,
/// which reads their last samples. The alert does not resolve for this long unless it has been confirmed.
const CONFIRMATION_MS_MAX: i64 = 120_000;

/// The state of a rule group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GroupState {
    /// The time of the last evaluation.
    #[serde(rename = "last_slot")]
    pub last_evaluation: Option<TimestampMs>,
    /// One state for each rule of the group, in the same order.
    pub rules: Vec<RuleState>,
    /// Series of rules whose labels were changed. They get stale markers at the next evaluation.
    #[serde(with = "serial::label_sets")]
    #[serde(rename = "abandoned")]
    pub orphaned_series: BTreeSet<Labels>,
}

/// The state of a rule.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RuleState {
    /// The outcome of the rule's last evaluation.
    pub health: RuleHealth,
    /// The rule's alerts.
    #[serde(serialize_with = "alerts_to_rows", deserialize_with = "alerts_from_rows")]
    pub alerts: RuleAlerts,
    /// The series that a recording rule wrote in its last successful evaluation.
    #[serde(with = "serial::label_sets")]
    pub series: RecordedSeries,
    /// Alerts that fired in a [provisional](super::ProvisionalState) or an [early](super::EarlyAlerts) evaluation.
    /// Each joins `alerts` when the regular evaluations confirm it.
    #[serde(default, serialize_with = "alerts_to_rows", deserialize_with = "alerts_from_rows")]
    pub provisional: RuleAlerts,
    /// The group skips the rule up to this time, because it has been evaluated that far before a move.
    #[serde(default)]
    pub resumes_after: Option<TimestampMs>,
    /// Activation times for alerts that appear in the next evaluation, so that their `for` does not restart.
    #[serde(skip)]
    pub(super) active_since: BTreeMap<Labels, TimestampMs>,
}

/// The outcome of a rule's last evaluation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RuleHealth {
    /// The rule has not been evaluated yet.
    #[default]
    New,
    /// The evaluation succeeded.
    Ok,
    /// The evaluation failed. The alerts are unchanged.
    Failed(String),
    /// Some data was unavailable. The alerts are unchanged.
    Incomplete {
        /// The time of the first of the consecutive incomplete evaluations.
        since: TimestampMs,
        /// A description of the missing data.
        missing: String,
    },
}

/// The changes that one evaluation made: one item for each alert, series and rule health that differs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupChanges {
    /// The evaluation time.
    #[serde(rename = "slot")]
    pub eval_time: TimestampMs,
    /// The changed alerts, by rule and label set.
    pub alerts: Vec<AlertChange>,
    /// The series that recording rules started or stopped writing.
    pub series: Vec<SeriesChange>,
    /// The rules whose health changed, by index.
    pub health: Vec<(usize, RuleHealth)>,
    /// The alerts that are no longer provisional, with the indexes of their rules.
    #[serde(skip)]
    pub(super) confirmed: Vec<(usize, Labels)>,
}

/// An alert that was created, changed its state, or was dropped.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AlertChange {
    /// The rule's index in its group.
    pub rule: usize,
    /// The labels that identify the alert.
    #[serde(with = "serial::labels")]
    pub labels: Labels,
    /// The previous state; `None` if the alert is new. One that an early evaluation has fired is not new.
    pub before: Option<AlertState>,
    /// The updated alert; `None` if it was dropped.
    pub after: Option<RuleAlert>,
}

/// A series that a recording rule started or stopped writing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeriesChange {
    /// The rule's index in its group.
    pub rule: usize,
    /// The series' labels.
    #[serde(with = "serial::labels")]
    pub labels: Labels,
    /// Whether the rule now writes the series.
    pub is_written: bool,
}

impl RuleState {
    /// The state of a rule whose alerts with these labels have been active elsewhere since these times.
    pub fn active_since(active_since: BTreeMap<Labels, TimestampMs>) -> Self {
        Self { active_since, ..Self::default() }
    }

    /// Approximate memory of the rule's alerts and series.
    pub fn bytes(&self) -> usize {
        let series: usize = self.series.iter().chain(self.active_since.keys()).map(series_bytes).sum();
        alerts_bytes(&self.alerts) + alerts_bytes(&self.provisional) + series
    }

    /// The rule's alerts, including the provisional ones.
    pub fn all_alerts(&self) -> impl Iterator<Item = &RuleAlert> {
        self.alerts.values().chain(self.provisional.values())
    }

    /// The alert with these labels, if it is firing. It may be provisional.
    pub fn firing(&self, labels: &Labels) -> Option<&RuleAlert> {
        self.alerts.get(labels).filter(|alert| alert.state.is_firing()).or(self.provisional.get(labels))
    }

    /// Whether the rule has neither been evaluated nor inherited any state.
    pub fn is_new(&self) -> bool {
        self.health == RuleHealth::New && self.resumes_after.is_none() && self.provisional.is_empty()
    }

    /// Moves the provisional alerts that fired up to `eval_time` to the regular ones, once the regular
    /// evaluations find them too or have had enough time to.
    pub(super) fn confirm_provisional(
        &mut self,
        eval_time: TimestampMs,
        is_in_result: impl Fn(&Labels) -> bool,
    ) {
        let is_due = |labels: &Labels, alert: &mut RuleAlert| {
            let is_decided = alert.is_early
                || is_in_result(labels)
                || self.alerts.get(labels).is_some_and(|regular| regular.state.is_active());
            alert
                .state
                .has_fired_by(TimestampMs(eval_time.0 - if is_decided { 0 } else { CONFIRMATION_MS_MAX }))
        };
        for (labels, mut alert) in self.provisional.extract_if(.., is_due).collect::<Vec<_>>() {
            let regular = self.alerts.get(&labels).filter(|regular| regular.state.is_active());
            if regular.is_some_and(|regular| regular.state.is_firing()) {
                continue;
            }
            // With all samples it would not have fired, so `keep_firing_for` does not apply.
            if let AlertState::Firing { since, .. } = alert.state
                && alert.is_early
                && !is_in_result(&labels)
            {
                (alert.state, alert.sent_at) =
                    (AlertState::Resolved { fired_at: since, at: eval_time }, None);
            }
            self.alerts.insert(labels, RuleAlert { is_early: false, ..alert });
        }
    }

    /// The series that the rule wrote in its last successful evaluation.
    pub fn written_series(&self) -> BTreeSet<Labels> {
        alert_series(&self.alerts).into_keys().chain(self.series.iter().cloned()).collect()
    }
}

impl GroupState {
    /// Approximate memory of the group's alerts and series.
    pub fn bytes(&self) -> usize {
        self.rules.iter().map(RuleState::bytes).sum()
    }

    /// The state of a group that has never been evaluated.
    pub fn new(group: &RuleGroup) -> Self {
        Self { rules: vec![RuleState::default(); group.rules.len()], ..Self::default() }
    }

    /// Returns stale markers for all series of the group.
    pub fn stale_markers(&self, time: TimestampMs) -> Vec<VectorSample> {
        let series =
            self.rules.iter().flat_map(RuleState::written_series).chain(self.orphaned_series.iter().cloned());
        series.collect::<BTreeSet<Labels>>().into_iter().map(|labels| stale_marker(labels, time)).collect()
    }

    /// Computes the changes from the state before the evaluation.
    pub(super) fn changes_since(&self, before: &Self, eval_time: TimestampMs) -> GroupChanges {
        let mut changes = GroupChanges {
            eval_time,
            alerts: Vec::new(),
            series: Vec::new(),
            health: Vec::new(),
            confirmed: Vec::new(),
        };
        for (rule, (old, new)) in before.rules.iter().zip(&self.rules).enumerate() {
            changes.alerts.extend(changed_alerts(rule, old, &new.alerts));
            let change = |is_written| move |labels| SeriesChange { rule, labels, is_written };
            changes.series.extend(new.series.without(&old.series).into_iter().map(change(true)));
            changes.series.extend(old.series.without(&new.series).into_iter().map(change(false)));
            let confirmed = old.provisional.keys().filter(|labels| !new.provisional.contains_key(*labels));
            changes.confirmed.extend(confirmed.map(|labels| (rule, labels.clone())));
            if old.health != new.health {
                changes.health.push((rule, new.health.clone()));
            }
        }
        changes
    }
}

impl GroupChanges {
    /// Whether only the evaluation time changed. The server does not need to commit that every time.
    pub fn is_empty(&self) -> bool {
        self.alerts.is_empty()
            && self.series.is_empty()
            && self.health.is_empty()
            && self.confirmed.is_empty()
    }
}

pub(super) fn series_bytes(labels: &Labels) -> usize {
    labels.as_encoded().len() + 64
}

pub(super) fn alert_bytes(labels: &Labels, annotations: &BTreeMap<String, String>) -> usize {
    let annotations: usize = annotations.iter().map(|(name, text)| name.len() + text.len() + 128).sum();
    series_bytes(labels) + annotations + size_of::<RuleAlert>()
}

pub(super) fn alerts_bytes(alerts: &RuleAlerts) -> usize {
    alerts.values().map(|alert| alert_bytes(&alert.labels, &alert.annotations)).sum()
}

fn changed_alerts(rule: usize, old: &RuleState, after: &RuleAlerts) -> Vec<AlertChange> {
    let before = &old.alerts;
    let early = |labels| old.provisional.get(labels).filter(|alert| alert.is_early);
    let gone = before.iter().filter(|(labels, _)| !after.contains_key(*labels));
    let gone = gone.map(|(labels, alert)| (labels, Some(alert.state), None));
    let kept = after.iter().filter_map(|(labels, alert)| {
        let old = before.get(labels);
        let is_same = old.is_some_and(|old| (old.state, old.active_at) == (alert.state, alert.active_at));
        (!is_same).then(|| (labels, early(labels).or(old).map(|old| old.state), Some(alert.clone())))
    });
    let change = |(labels, before, after): (&Labels, _, _)| AlertChange {
        rule,
        labels: labels.clone(),
        before,
        after,
    };
    gone.chain(kept).map(change).collect()
}

/// Builds the stale marker that ends a series.
pub(super) fn stale_marker(labels: Labels, timestamp: TimestampMs) -> VectorSample {
    VectorSample { labels, timestamp, value: SampleValue::Float(f64::from_bits(STALE_NAN_BITS)) }
}

fn alerts_to_rows<S: Serializer>(alerts: &RuleAlerts, to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(alerts.values())
}

fn alerts_from_rows<'de, D: Deserializer<'de>>(from: D) -> Result<RuleAlerts, D::Error> {
    let alerts = Vec::<RuleAlert>::deserialize(from)?;
    Ok(alerts.into_iter().map(|alert| (alert.labels.clone(), alert)).collect())
}
