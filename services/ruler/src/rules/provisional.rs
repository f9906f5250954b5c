//! The state of provisional evaluations. After an outage, a group's regular evaluations wait for the samples
//! that clients have buffered. Meanwhile, provisional evaluations look at [fresh samples](super::fresh_query).
//! They can fire alerts, but never resolve one, and they write no series.

use std::collections::BTreeMap;

use saturn_model::{Labels, TimestampMs};

use super::alert::{AlertState, RuleAlert, RuleAlerts};
use super::entries::{GroupStateEntry, provisional_entry};
use super::state::{GroupState, RuleHealth, RuleState, alerts_bytes};

/// The part of provisional evaluations that is kept only in memory.
#[derive(Clone, Debug)]
pub struct ProvisionalState {
    /// The time of the last provisional evaluation.
    pub last_evaluation: Option<TimestampMs>,
    rules: Vec<ProvisionalRule>,
}

#[derive(Clone, Debug)]
struct ProvisionalRule {
    health: RuleHealth,
    pending: RuleAlerts,
    /// For how long alerts had been pending before the outage. They continue once they have fresh samples.
    suspended_ms: BTreeMap<Labels, i64>,
}

impl ProvisionalState {
    /// Starts from the regular state, which is known to have held until `known_until`.
    pub fn new(regular: &GroupState, known_until: TimestampMs) -> Self {
        let rule = |rule: &RuleState| {
            let pending = rule.alerts.values().filter(|alert| alert.state == AlertState::Pending);
            ProvisionalRule {
                health: rule.health.clone(),
                pending: RuleAlerts::new(),
                suspended_ms: pending
                    .map(|alert| (alert.labels.clone(), known_until.0 - alert.active_at.0))
                    .collect(),
            }
        };
        Self { last_evaluation: None, rules: regular.rules.iter().map(rule).collect() }
    }

    /// Approximate memory of the pending alerts.
    pub fn bytes(&self) -> usize {
        self.rules.iter().map(|rule| alerts_bytes(&rule.pending)).sum()
    }

    /// The state from which the provisional evaluation at `eval_time` starts.
    pub fn input(&self, regular: &GroupState, eval_time: TimestampMs) -> GroupState {
        let mut state = self.view(regular);
        for (rule, state) in self.rules.iter().zip(&mut state.rules) {
            state.alerts.retain(|labels, alert| alert.state.is_firing() || rule.pending.contains_key(labels));
            let suspended = rule.suspended_ms.iter();
            state.active_since =
                suspended.map(|(labels, ms)| (labels.clone(), TimestampMs(eval_time.0 - ms))).collect();
        }
        state
    }

    /// The alerts and the rule health that users see.
    pub fn view(&self, regular: &GroupState) -> GroupState {
        let rule = |(rule, regular): (&ProvisionalRule, &RuleState)| {
            let is_kept =
                |alert: &&RuleAlert| alert.state.is_firing() || rule.suspended_ms.contains_key(&alert.labels);
            let alerts = rule.pending.values().chain(regular.all_alerts().filter(is_kept));
            let alerts = alerts.map(|alert| (alert.labels.clone(), alert.clone())).collect();
            RuleState { health: rule.health.clone(), alerts, ..RuleState::default() }
        };
        let rules = self.rules.iter().zip(&regular.rules).map(rule).collect();
        GroupState { last_evaluation: self.last_evaluation, rules, ..GroupState::default() }
    }

    /// Takes the result of a provisional evaluation. Newly firing alerts and new annotations go to the regular
    /// state. Returns the entries to commit.
    pub fn apply(&mut self, result: GroupState, regular: &mut GroupState) -> Vec<GroupStateEntry> {
        self.last_evaluation = result.last_evaluation;
        let mut entries = Vec::new();
        let rules = self.rules.iter_mut().zip(result.rules).zip(&mut regular.rules);
        for (index, ((rule, result), regular)) in rules.enumerate() {
            rule.health = result.health;
            rule.pending.clear();
            for (labels, alert) in result.alerts {
                rule.suspended_ms.remove(&labels);
                let known = regular.alerts.get_mut(&labels).filter(|known| known.state.is_firing());
                match known.or(regular.provisional.get_mut(&labels)) {
                    Some(known) => {
                        (known.value, known.annotations, known.evaluated_at) =
                            (alert.value, alert.annotations, alert.evaluated_at);
                    }
                    None if alert.state.is_firing() => {
                        entries.push(provisional_entry(index, &alert));
                        regular.provisional.insert(labels, alert);
                    }
                    None => _ = rule.pending.insert(labels, alert),
                }
            }
        }
        entries
    }
}
