//! Saves most of the work of `alert_interval` while no alert is active.
//!
//! The regular evaluations then run in batches, which use one range query for each rule. That delays no alert whose `for`
//! is longer than a batch, and none that an arriving sample triggers early. Those rules skip their early evaluation unless
//! a series of theirs has received a sample. A trigger that is missed only delays its alert until the next batch.

use saturn_cluster::Arrived;
use saturn_model::TimestampMs;
use saturn_ruler::rules::{GroupState, Rule, RuleHealth, RuleKind, RuleState, Schedule};

use super::Evaluator;

/// The longest time that a batch covers.
const BATCH_MS_MAX: i64 = 15_000;

/// The outcome of a group's last early evaluation.
pub(super) struct LastEarly {
    at: TimestampMs,
    /// For each rule, whether only new samples can make it fire.
    is_settled: Vec<bool>,
}

pub(super) fn has_active_alerts(state: &RuleState) -> bool {
    state.all_alerts().any(|alert| alert.state.is_active())
}

impl Evaluator {
    /// The times up to which the regular evaluations run. `runs_early` says whether there are early ones.
    pub(super) fn pace(&self, runs_early: bool) -> Schedule {
        let batches = self.group.schedule.in_batches_of(self.group.ticks, BATCH_MS_MAX);
        let can_wait = |(index, (rule, state)): (usize, (&Rule, &RuleState))| match &rule.kind {
            RuleKind::Alerting(options) if self.frequent[index] => {
                let is_in_time =
                    options.for_ms >= batches.interval_ms || runs_early && self.early.is_triggered(index);
                is_in_time && state.health == RuleHealth::Ok && !has_active_alerts(state)
            }
            _ => true,
        };

        let state = self.state();
        let mut rules = self.group.rules.rules.iter().zip(&state.rules).enumerate();
        if batches != self.group.ticks && rules.all(can_wait) { batches } else { self.group.ticks }
    }

    /// For each rule, whether its next early evaluation may fire an alert. `None` if that is unknown. Blocks.
    pub(super) fn triggered_rules(&self) -> Option<Vec<bool>> {
        let LastEarly { at, is_settled } = self.status.lock().last_early.take()?;
        let plans = self.plans.as_ref().filter(|_| is_settled.contains(&true))?;
        let look = |arrived: Arrived<'_>| {
            let new = arrived.new_series();
            let is_due = |(rule, is_settled): (&Rule, bool)| {
                !is_settled || plans.may_read(&rule.query, &|series| arrived.has(series), &new)
            };
            self.group.rules.rules.iter().zip(is_settled).map(is_due).collect()
        };

        let serving = self.context.querier.state.serving().ok()?;
        serving.replica.arrivals.inspect(self.tenant(), at, self.context.now(), look)
    }

    /// Remembers the `result` of an early evaluation, in which the rules that were not `due` have not run.
    pub(super) fn record_early(&self, at: TimestampMs, result: &GroupState, due: Option<&[bool]>) {
        let is_settled = |(index, state): (usize, &RuleState)| {
            let is_quiet = state.health == RuleHealth::Ok && state.alerts.is_empty();
            self.early.is_triggered(index) && (is_quiet || due.is_some_and(|due| !due[index]))
        };
        if self.group.ticks != self.group.schedule {
            let is_settled = result.rules.iter().enumerate().map(is_settled).collect();
            self.status.lock().last_early = Some(LastEarly { at, is_settled });
        }
    }
}
