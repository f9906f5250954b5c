//! Early evaluations, which fire alerts while the regular evaluation of the same time still waits for late samples.
//!
//! Only a rule whose `for` can end in that evaluation runs early, and only if missing samples cannot satisfy its
//! condition. An early evaluation never resolves an alert, and writes no series.

use std::collections::BTreeMap;

use saturn_model::{Labels, TimestampMs};

use super::alert::{AlertState, RuleAlert};
use super::entries::{GroupStateEntry, provisional_entry};
use super::fresh_query::early_query;
use super::group::{Rule, RuleGroup, RuleKind};
use super::schedule::Schedule;
use super::state::{GroupState, RuleHealth, RuleState, series_bytes};

/// The time from which each alert has been active.
type ActiveSince = BTreeMap<Labels, TimestampMs>;

/// The early evaluations of one group.
#[derive(Clone, Debug)]
pub struct EarlyAlerts {
    ticks: Schedule,
    /// `None` for the rules that never run early.
    rules: Vec<Option<EarlyRule>>,
}

#[derive(Clone, Debug)]
struct EarlyRule {
    query: String,
    for_ms: i64,
    /// The last early evaluation, and its alerts.
    last: Option<(TimestampMs, ActiveSince)>,
}

impl EarlyAlerts {
    /// Prepares for a group whose alerting rules are evaluated at `ticks`.
    pub fn new(group: &RuleGroup, ticks: Schedule) -> Self {
        let early = |rule: &Rule| {
            let RuleKind::Alerting(options) = &rule.kind else { return None };
            let query = early_query(&rule.query, &|metric| group.may_be_recorded(metric))?;
            Some(EarlyRule { query, for_ms: options.for_ms, last: None })
        };
        Self { ticks, rules: group.rules.iter().map(early).collect() }
    }

    /// The query that replaces that of a rule.
    pub fn query(&self, rule: usize) -> Option<&str> {
        Some(&self.rules.get(rule)?.as_ref()?.query)
    }

    /// Approximate memory of the alerts.
    pub fn bytes(&self) -> usize {
        let evaluations = self.rules.iter().flatten().flat_map(|rule| &rule.last);
        evaluations.flat_map(|(_, alerts)| alerts.keys()).map(series_bytes).sum()
    }

    /// Returns `None` if no alert can begin to fire at `at`. Otherwise, the caller evaluates the returned state at each
    /// tick after its last evaluation, up to `at`. The regular evaluations are complete up to `cursor`.
    pub fn begin(
        &mut self,
        regular: &GroupState,
        cursor: TimestampMs,
        at: TimestampMs,
    ) -> Option<GroupState> {
        let skipped = RuleState { resumes_after: Some(at), ..RuleState::default() };
        let begin = |(rule, regular): (&mut Option<EarlyRule>, &RuleState)| {
            let state = rule.as_mut().and_then(|rule| rule.begin(regular, self.ticks, cursor, at));
            state.unwrap_or_else(|| skipped.clone())
        };
        let rules = Vec::from_iter(self.rules.iter_mut().zip(&regular.rules).map(begin));

        let last_evaluation = rules.iter().filter_map(|rule| rule.resumes_after).min()?;
        (last_evaluation < at).then(|| GroupState {
            last_evaluation: Some(last_evaluation),
            rules,
            ..GroupState::default()
        })
    }

    /// Takes the result of those evaluations. Returns the alerts that begin to fire, with the indexes of their rules.
    pub fn finish(&mut self, result: GroupState, regular: &GroupState) -> Vec<(usize, RuleAlert)> {
        let mut fired = Vec::new();
        let Some(at) = result.last_evaluation else { return fired };
        let rules = self.rules.iter_mut().zip(result.rules).zip(&regular.rules);
        for (index, ((rule, result), regular)) in rules.enumerate() {
            let Some(rule) = rule.as_mut().filter(|_| result.health == RuleHealth::Ok) else { continue };
            let mut active = ActiveSince::new();
            for (labels, alert) in result.alerts.into_iter().filter(|(_, alert)| alert.evaluated_at == at) {
                let is_known = regular.provisional.contains_key(&labels)
                    || regular.alerts.get(&labels).is_some_and(|known| known.state.is_firing());
                // A known alert may be an earlier one with these labels, which is about to resolve.
                if rule.for_ms > 0 {
                    active.insert(labels, alert.active_at);
                }
                if alert.state.is_firing() && !is_known {
                    fired.push((index, RuleAlert { is_early: true, ..alert }));
                }
            }
            rule.last = Some((at, active));
        }
        fired
    }
}

impl EarlyRule {
    fn begin(
        &mut self,
        regular: &RuleState,
        ticks: Schedule,
        cursor: TimestampMs,
        at: TimestampMs,
    ) -> Option<RuleState> {
        let last = self.last.take().filter(|(last_at, _)| *last_at > cursor);
        let cursor = regular.resumes_after.map_or(cursor, |time| time.max(cursor));
        let pending = || regular.alerts.values().filter(|alert| alert.state == AlertState::Pending);
        let active_by = TimestampMs(at.0.saturating_sub(self.for_ms));
        let can_fire =
            ticks.next_after(cursor) <= active_by || pending().any(|alert| alert.active_at <= active_by);
        if !can_fire || regular.health != RuleHealth::Ok {
            return None;
        }

        // It does not matter whether the condition held for longer than `for`.
        let needed_after = TimestampMs(ticks.at_or_before(active_by).0 - ticks.interval_ms);
        let (evaluated_until, active_since) = match last {
            Some((last_at, early)) if last_at > needed_after => {
                // The regular evaluations have seen more samples, so they decide up to the cursor.
                let corrected = early.into_iter().filter_map(|(labels, since)| {
                    let known = regular.alerts.get(&labels).filter(|alert| alert.state.is_active());
                    let since = if since > cursor { since } else { known?.active_at };
                    Some((labels, since))
                });
                (last_at, corrected.collect())
            }
            _ if cursor > needed_after => {
                (cursor, pending().map(|alert| (alert.labels.clone(), alert.active_at)).collect())
            }
            _ => (needed_after, ActiveSince::new()),
        };
        Some(RuleState { resumes_after: Some(evaluated_until), ..RuleState::active_since(active_since) })
    }
}

impl GroupState {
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
