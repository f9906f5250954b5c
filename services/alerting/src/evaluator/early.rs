//! Runs a group's early evaluations, and commits the alerts that they fire.

use saturn_model::{TimestampMs, work};
use saturn_ruler::rules::{GroupEvaluation, GroupState};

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
            && self.derived.is_none()
            && !self.group.rules.is_shadow
    }

    /// The state from which the early evaluation at `at` starts, if it can fire an alert.
    pub(super) fn begin_early(&self, at: TimestampMs) -> Option<GroupState> {
        let cursor = self.cursor();
        let is_suspect =
            self.context.crashes.count(self.crash_id()) > 0 || self.quarantine_reason().is_some();
        if is_suspect || at.0 - cursor.0 > AHEAD_MS_MAX {
            return None;
        }
        self.early.lock().begin(&self.state(), cursor, at)
    }

    /// Returns whether an alert has begun to fire.
    pub(super) async fn evaluate_early(
        &self,
        mut state: GroupState,
        at: TimestampMs,
    ) -> Result<bool, AlertingError> {
        let context = &self.context;
        let limits = self.limits()?;
        let attempt = context.crashes.begin(self.crash_id());
        while let Some(tick) = state.last_evaluation.map(|last| self.group.ticks.next_after(last))
            && tick <= at
        {
            let mut evaluation = GroupEvaluation::new(&self.group.rules, &state, tick, 0, context.server())
                .with_memory(&self.memory);
            let query = |rule| Ok(self.early.lock().query(rule).expect("other rules are skipped").to_owned());
            self.run_without_output(&mut evaluation, limits.work(), query, |_| None).await;
            state = evaluation.finish().0;
        }
        if work::is_cancelled() {
            return Err(AlertingError::IncompleteResults);
        }
        attempt.succeed();

        let regular = self.state();
        let fired = self.early.lock().finish(state, &regular);
        if fired.is_empty() {
            return Ok(false);
        }
        let mut regular = (*regular).clone();
        // The commit also proves that this node is still the leader.
        self.store.commit(self.stored.name.state_entries(regular.add_early_alerts(fired))).await?;
        self.set_state(regular);
        Ok(true)
    }
}
