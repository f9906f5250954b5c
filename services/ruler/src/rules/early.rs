//! Early evaluations, which fire alerts while the regular evaluation of the same time still waits for late samples.
//!
//! A rule runs early if missing samples cannot satisfy its condition. One with `for` never does, because a late sample
//! could show that its condition has ended in time. An early evaluation never resolves an alert, and writes no series.

use saturn_model::TimestampMs;
use saturn_promql::ast::{Expr, ExprKind, TimeModifiers};
use saturn_promql::parse;

use super::alert::RuleAlert;
use super::entries::{GroupStateEntry, provisional_entry};
use super::fresh_query::early_query;
use super::group::{Rule, RuleGroup, RuleKind};
use super::state::{GroupState, RuleHealth, RuleState};

/// The queries of a group's early evaluations.
#[derive(Clone, Debug)]
pub struct EarlyAlerts {
    /// `None` for the rules that never run early.
    queries: Vec<Option<String>>,
    is_triggered: Vec<bool>,
}

impl EarlyAlerts {
    /// Finds the rules of a group that can run early.
    pub fn new(group: &RuleGroup) -> Self {
        let query = |rule: &Rule| match &rule.kind {
            RuleKind::Alerting(options) if options.for_ms == 0 => {
                early_query(&rule.query, &|metric| group.may_be_recorded(metric))
            }
            _ => None,
        };
        let queries = Vec::from_iter(group.rules.iter().map(query));

        let is_triggered = |(rule, early): (&Rule, &Option<String>)| {
            early.as_ref() == Some(&rule.query)
                && group.offset_ms().unwrap_or(0) == 0
                && parse(&rule.query).is_ok_and(|expr| reads_only_current_samples(&expr))
        };
        Self { is_triggered: group.rules.iter().zip(&queries).map(is_triggered).collect(), queries }
    }

    /// Whether a rule's whole query runs early, and its result changes only when a sample arrives or leaves the lookback.
    pub fn is_triggered(&self, rule: usize) -> bool {
        self.is_triggered[rule]
    }

    /// Whether no rule ever runs early.
    pub fn is_empty(&self) -> bool {
        self.queries.iter().all(Option::is_none)
    }

    /// The query that replaces that of a rule.
    pub fn query(&self, rule: usize) -> Option<&str> {
        self.queries.get(rule)?.as_deref()
    }

    /// The state from which the early evaluation at `at` starts. It skips the rules that wait, and those that fail.
    pub fn input(&self, regular: &GroupState, at: TimestampMs) -> GroupState {
        let rule = |(query, regular): (&Option<String>, &RuleState)| {
            let runs = query.is_some() && regular.health == RuleHealth::Ok;
            RuleState {
                resumes_after: if runs { regular.resumes_after } else { Some(at) },
                ..RuleState::default()
            }
        };
        GroupState {
            rules: self.queries.iter().zip(&regular.rules).map(rule).collect(),
            ..GroupState::default()
        }
    }
}

fn reads_only_current_samples(expr: &Expr) -> bool {
    let is_current = match &expr.kind {
        ExprKind::MatrixSelector(_) | ExprKind::Subquery(_) => false,
        ExprKind::VectorSelector(selector) => {
            selector.time == TimeModifiers::default() && selector.extension.is_none()
        }
        // Such as `hour()`.
        ExprKind::Call(call) => !call.args.is_empty(),
        _ => true,
    };
    is_current && expr.children().into_iter().all(reads_only_current_samples)
}

impl GroupState {
    /// The alerts of an early evaluation's `result` that are not firing yet, with the indexes of their rules.
    pub fn new_early_alerts(&self, result: Self) -> Vec<(usize, RuleAlert)> {
        let mut fired = Vec::new();
        for (index, (regular, result)) in self.rules.iter().zip(result.rules).enumerate() {
            let new = result.alerts.into_values().filter(|alert| regular.firing(&alert.labels).is_none());
            fired.extend(new.map(|alert| (index, RuleAlert { is_early: true, ..alert })));
        }
        fired
    }

    /// Adds the alerts that an early evaluation has fired. Returns the entries to commit.
    pub fn add_early_alerts(&mut self, alerts: Vec<(usize, RuleAlert)>) -> Vec<GroupStateEntry> {
        let entries = alerts.iter().map(|(rule, alert)| provisional_entry(*rule, alert)).collect();
        for (rule, alert) in alerts {
            self.rules[rule].provisional.insert(alert.labels.clone(), alert);
        }
        entries
    }

    /// The state that users see, in which early alerts are firing.
    #[must_use]
    pub fn with_early_alerts(mut self) -> Self {
        for rule in &mut self.rules {
            rule.alerts.append(&mut rule.provisional);
        }
        self
    }
}
