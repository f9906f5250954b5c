//! Runs a group's early evaluations, and commits the alerts that they fire.

use saturn_cluster::failpoints;
use saturn_model::{TimestampMs, work};
use saturn_ruler::rules::{AlertChange, GroupEvaluation};

use super::Evaluator;
use crate::error::AlertingError;

/// A group that is further behind catches up first.
const AHEAD_MS_MAX: i64 = 60_000;
/// A wait of at most this part of the interval is not worth a second evaluation.
const NEGLIGIBLE_WAIT_DIVISOR: i64 = 10;

impl Evaluator {
    /// Whether the group has early evaluations, if the regular ones wait this long.
    pub(super) fn runs_early(&self, wait_ms: i64) -> bool {
        // A recomputed group reads only its own output, and a shadow group notifies nobody.
        wait_ms > self.group.ticks.interval_ms / NEGLIGIBLE_WAIT_DIVISOR
            && !self.early.is_empty()
            && self.derived.is_none()
            && !self.group.rules.is_shadow
    }

    /// Whether the group is in a state to run the early evaluation at `at`.
    pub(super) fn may_run_early(&self, at: TimestampMs) -> bool {
        let is_suspect =
            self.context.crashes.count(self.crash_id()) > 0 || self.quarantine_reason().is_some();
        !is_suspect && (1..=AHEAD_MS_MAX).contains(&(at.0 - self.cursor().0))
    }

    /// Returns whether an alert has begun to fire.
    pub(super) async fn evaluate_early(&self, at: TimestampMs) -> Result<bool, AlertingError> {
        let context = &self.context;
        let limits = self.limits()?;
        let regular = self.state();
        let input = self.early.input(&regular, at);

        let due = self.triggered_rules();
        let attempt = context.crashes.begin(self.crash_id());
        let mut evaluation = GroupEvaluation::new(&self.group.rules, &input, at, 0, context.server())
            .with_memory(&self.memory)
            .only(due.as_deref());
        let query = |rule| Ok(self.early.query(rule).expect("other rules are skipped").to_owned());
        self.run_without_output(&mut evaluation, limits.work(), query, |_| None).await;
        if work::is_cancelled() {
            return Err(AlertingError::IncompleteResults);
        }
        attempt.succeed();

        let (result, _) = evaluation.finish();
        self.record_early(at, &result, due.as_deref());
        let fired = regular.new_early_alerts(result);
        if fired.is_empty() {
            return Ok(false);
        }
        let changes = Vec::from_iter(fired.iter().map(|(rule, alert)| AlertChange {
            rule: *rule,
            labels: alert.labels.clone(),
            before: None,
            after: Some(alert.clone()),
        }));
        let mut regular = (*regular).clone();
        let mut entries = self.event_entries(&changes, at);
        entries.extend(self.stored.name.state_entries(regular.add_early_alerts(fired)));
        failpoints::hit("rules: evaluated");
        // The commit also proves that this node is still the leader.
        self.store.commit(entries).await?;
        failpoints::hit("rules: committed");
        self.set_state(regular);
        Ok(true)
    }
}
