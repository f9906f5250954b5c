//! Carries the state of rules over when their group is changed, and when they move to another group.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use saturn_model::{METRIC_NAME, TimestampMs, work};
use saturn_promql::ast::{BinaryOp, Expr, ExprKind};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::alert::{RuleAlert, RuleAlerts};
use super::catch_up::ALERT_METRICS;
use super::entries::STORED_SERIES_MAX;
use super::group::{Rule, RuleGroup, RuleKind};
use super::state::{GroupState, RuleState, series_bytes};

/// A hash by which related rules find each other, in whichever groups they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RuleKey {
    /// The same name, labels and query: the rule was moved.
    Identity(u64),
    /// The same name: the rule may have been edited.
    Name(u64),
    /// An alerting rule with the same labels and query: it may have been renamed.
    Condition(u64),
    /// A metric that the rule writes.
    Output(u64),
}

impl RuleKey {
    /// The key of the rules that write a metric.
    pub fn output(metric: &str) -> Self {
        Self::Output(hash(&metric))
    }
}

fn hash(parts: &impl Serialize) -> u64 {
    xxh3_64(&serde_json::to_vec(parts).expect("plain data can be written"))
}

fn name_of(rule: &Rule) -> (&str, bool) {
    (&rule.name, rule.kind == RuleKind::Recording)
}

impl RuleGroup {
    /// The key that a rule keeps when it moves to another group.
    pub fn identity_of(&self, rule: &Rule) -> RuleKey {
        let mut identity = self.hash_in_mode(&(name_of(rule), self.labels_of(rule), &rule.query));
        if !self.external_labels.is_empty() {
            identity = hash(&(identity, &self.external_labels));
        }
        RuleKey::Identity(identity)
    }

    /// The keys that a rule shares with its possible predecessors and successors.
    pub fn related_keys(&self, rule: &Rule) -> Vec<RuleKey> {
        let mut keys = vec![self.identity_of(rule), RuleKey::Name(self.hash_in_mode(&name_of(rule)))];
        if rule.kind != RuleKind::Recording {
            keys.push(RuleKey::Condition(self.hash_in_mode(&(self.labels_of(rule), &rule.query))));
        }
        keys
    }

    /// Rules in shadow mode have other keys, because they do not continue the alerts and series of active ones.
    fn hash_in_mode(&self, parts: &impl Serialize) -> u64 {
        if self.is_shadow { hash(&("shadow", parts)) } else { hash(parts) }
    }

    /// Whether a rule may fire only because shadow mode records nothing.
    fn may_miss_recordings(&self, rule: &Rule) -> bool {
        let Ok(expr) = saturn_promql::parse(&rule.query) else { return false };
        let mut matchers = expr.selectors().into_iter().flatten();
        tests_absence(&expr)
            && matchers.any(|matcher| matcher.name() == METRIC_NAME && self.may_be_recorded(matcher.value()))
    }

    /// The keys of the metrics that a rule writes.
    pub fn output_keys(&self, rule: &Rule) -> Vec<RuleKey> {
        match rule.kind {
            _ if self.is_shadow => Vec::new(),
            RuleKind::Recording => vec![RuleKey::output(&rule.name)],
            RuleKind::Alerting(_) => ALERT_METRICS.map(RuleKey::output).into(),
        }
    }
}

/// Whether a query can have a result because a series is absent.
fn tests_absence(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Call(call) if call.function.name.starts_with("absent") => true,
        ExprKind::Binary(binary) if matches!(binary.op, BinaryOp::Or | BinaryOp::Unless) => true,
        _ => expr.children().into_iter().any(tests_absence),
    }
}

/// The state of a rule of any group, as found by a key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RuleSnapshot {
    /// The key that matched.
    pub key: RuleKey,
    /// The time up to which the rule has been evaluated.
    pub evaluated_until: TimestampMs,
    /// The evaluation interval of its group.
    pub interval_ms: i64,
    /// The part of its state that matters for this kind of key.
    pub state: RuleState,
}

impl RuleSnapshot {
    /// Takes the snapshot of a rule whose group has been evaluated up to `cursor`.
    pub fn new(key: RuleKey, rule: &RuleState, cursor: TimestampMs, interval_ms: i64) -> Self {
        let mut state = RuleState {
            health: rule.health.clone(),
            resumes_after: rule.resumes_after,
            ..RuleState::default()
        };
        if !matches!(key, RuleKey::Output(_)) {
            let active = |alerts: &RuleAlerts| {
                let active = alerts.iter().filter(|(_, alert)| alert.state.is_active());
                active
                    .map(|(labels, alert)| (labels.clone(), RuleAlert { sent_at: None, ..alert.clone() }))
                    .collect()
            };
            (state.alerts, state.provisional) = (active(&rule.alerts), active(&rule.provisional));
        }
        if matches!(key, RuleKey::Identity(_)) {
            state.series = rule.series.iter().take(STORED_SERIES_MAX).cloned().collect();
        }
        let evaluated_until = rule.resumes_after.map_or(cursor, |time| time.max(cursor));
        Self { key, evaluated_until, interval_ms, state }
    }
}

/// The rules that a change has removed from a group, with their last state.
#[derive(Clone, Debug)]
pub struct RemovedRules {
    /// The old group with only these rules.
    pub group: RuleGroup,
    /// Their state.
    pub state: GroupState,
}

impl GroupState {
    /// Carries the state over to a changed group. Rules with the same name and labels keep their state. Among
    /// duplicates, those with the same query are paired first.
    ///
    /// The rules of a group that enters shadow mode count as removed, so that their alerts and series end.
    pub fn migrate(mut self, from: &RuleGroup, to: &RuleGroup) -> (Self, Option<RemovedRules>) {
        if to.is_shadow && !from.is_shadow {
            let next = Self { last_evaluation: self.last_evaluation, ..Self::new(to) };
            return (next, Some(RemovedRules { group: from.clone(), state: self }));
        }

        if from.is_shadow && !to.is_shadow {
            for (_, state) in
                from.rules.iter().zip(&mut self.rules).filter(|(rule, _)| from.may_miss_recordings(rule))
            {
                state.alerts = Default::default();
                state.provisional = Default::default();
            }
        }

        // Alerts are sent with their new labels at once.
        if from.alert_relabeling != to.alert_relabeling {
            for state in &mut self.rules {
                for alert in state.alerts.values_mut().chain(state.provisional.values_mut()) {
                    alert.sent_at = None;
                }
            }
        }

        let mut old: Vec<Option<RuleState>> = self.rules.drain(..).map(Some).collect();
        let mut new = vec![None; to.rules.len()];
        for compares_query in [true, false] {
            let key = |group: &RuleGroup, rule: &Rule| {
                hash(&(name_of(rule), group.labels_of(rule), compares_query.then_some(&rule.query)))
            };
            let mut unpaired: BTreeMap<u64, VecDeque<&mut Option<RuleState>>> = BTreeMap::new();
            for (rule, state) in from.rules.iter().zip(&mut old).filter(|(_, state)| state.is_some()) {
                unpaired.entry(key(from, rule)).or_default().push_back(state);
            }
            for (rule, state) in to.rules.iter().zip(&mut new).filter(|(_, state)| state.is_none()) {
                *state = unpaired.get_mut(&key(to, rule)).and_then(|states| states.pop_front()?.take());
            }
        }
        let added = to.rules.iter().zip(&new).filter(|(_, state)| state.is_none());
        let added: BTreeSet<_> = added.map(|(rule, _)| name_of(rule)).collect();
        let mut removed = RemovedRules {
            group: RuleGroup { rules: Vec::new(), ..from.clone() },
            state: Self { last_evaluation: self.last_evaluation, ..Self::default() },
        };
        for (rule, state) in from.rules.iter().zip(old) {
            let Some(state) = state else { continue };
            if rule.kind == RuleKind::Recording && added.contains(&name_of(rule)) && !from.is_shadow {
                // Only its labels have changed. Sums would count both versions until the old series end.
                self.orphaned_series.extend(state.series.iter().cloned());
            } else {
                removed.group.rules.push(rule.clone());
                removed.state.rules.push(state);
            }
        }
        self.rules = new.into_iter().map(Option::unwrap_or_default).collect();
        (self, Some(removed).filter(|removed| !removed.group.rules.is_empty()))
    }

    /// Gives new rules the state of their predecessors. The group has been evaluated up to `cursor`.
    ///
    /// A moved rule continues exactly where it stopped, which may set `last_evaluation` back. An edited or
    /// renamed rule only keeps the activation times of its alerts. Returns whether the state must be stored.
    pub fn inherit(
        &mut self,
        group: &RuleGroup,
        cursor: TimestampMs,
        interval_ms: i64,
        found: &[RuleSnapshot],
    ) -> bool {
        let mut by_key: BTreeMap<RuleKey, Vec<&RuleSnapshot>> = BTreeMap::new();
        // A rule that was never evaluated matters only if it has left evaluations undone.
        let is_overdue =
            |old: &RuleSnapshot| old.evaluated_until.0.saturating_add(old.interval_ms) <= cursor.0;
        for snapshot in found.iter().filter(|old| !old.state.is_new() || is_overdue(old)) {
            by_key.entry(snapshot.key).or_default().push(snapshot);
        }
        let mut moved = BTreeMap::new();
        for (index, (rule, state)) in group.rules.iter().zip(&mut self.rules).enumerate() {
            if !state.is_new() {
                continue;
            }
            // Each snapshot is used once, so that duplicate rules cannot multiply it.
            let identical = by_key.remove(&group.identity_of(rule)).unwrap_or_default();
            let evaluated =
                identical.iter().filter(|old| !old.state.is_new()).max_by_key(|old| old.evaluated_until);
            if let Some(old) = evaluated.or(identical.iter().min_by_key(|old| old.evaluated_until)) {
                *state = RuleState { health: state.health.clone(), ..old.state.clone() };
                // After several moves during one outage, any predecessor may have fired provisional alerts.
                let provisional = identical.iter().flat_map(|other| other.state.provisional.values());
                for alert in provisional.filter(|alert| !alert.state.has_fired_by(old.evaluated_until)) {
                    state.provisional.entry(alert.labels.clone()).or_insert_with(|| alert.clone());
                }
                // If the old interval is longer, nothing is missing before the old group's next evaluation.
                let next = TimestampMs(old.evaluated_until.0.saturating_add(old.interval_ms) - interval_ms);
                moved.insert(index, old.evaluated_until.max(next.min(cursor)));
                continue;
            }
            let related = group.related_keys(rule).into_iter().filter_map(|key| by_key.get(&key)).flatten();
            for alert in related.flat_map(|old| old.state.all_alerts()) {
                let labels = alert.labels.to_builder().set("alertname", &rule.name).build();
                if work::charge_bytes(series_bytes(&labels)).is_err() {
                    break;
                }
                let since = state.active_since.entry(labels).or_insert(alert.active_at);
                *since = alert.active_at.min(*since);
            }
        }
        let Some(earliest) = moved.values().min() else { return false };
        for (index, state) in self.rules.iter_mut().enumerate() {
            state.resumes_after = moved.get(&index).copied().or(state.resumes_after.max(Some(cursor)));
        }
        self.last_evaluation = Some(cursor.min(*earliest));
        true
    }
}
