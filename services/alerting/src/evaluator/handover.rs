//! Gives the new rules of a group the state of the rules that they replace, wherever those were evaluated.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use saturn_model::TimestampMs;
use saturn_promql::{SampleValue, Value, quote};
use saturn_ruler::rules::{
    GroupState, RemovedRules, Rule, RuleGroup, RuleKind, RuleQueryResult, RuleSnapshot, relabeled_alerts,
};

use super::{CHECKPOINT_INTERVAL_MS, Evaluator};
use crate::error::AlertingError;
use crate::querier::RuleQuery;

/// How long a group waits for shards without a leader, which may hold a predecessor.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(15);
const SEARCH_PAUSE: Duration = Duration::from_millis(500);

impl Evaluator {
    /// Returns the state for the next version of the group, and the rules which that version lacks.
    pub(crate) fn migrate(&self, next: &RuleGroup) -> (GroupState, Option<RemovedRules>) {
        let state = self.state();
        // The missed evaluations are still due, even if the group has had none yet.
        let due = GroupState { last_evaluation: Some(self.cursor()), ..(*state).clone() };
        let (mut next, removed) = due.migrate(&self.group.rules, next);
        if state.last_evaluation.is_none() && self.context.outages.is_settled() {
            // The first evaluation restores alerts from their series.
            next.last_evaluation = None;
        }
        (next, removed)
    }

    /// Ends the alerts that the next version of the group relabels differently. If that fails, they expire.
    pub(crate) async fn end_relabeled_alerts(&self, next: &RuleGroup) {
        let group = &self.group.rules;
        if group.alert_relabeling == next.alert_relabeling || self.is_standby() {
            return;
        }

        let ended = relabeled_alerts(group, next, &self.state(), self.cursor(), self.context.server());
        if let Err(error) = self.context.notifier.send(&self.stored.name, &ended, false).await {
            tracing::warn!(group = group.name, %error, "cannot end the alerts whose relabeling has changed");
        }
    }

    /// After a crash, a recording rule has written more steps than its stored state says. In its own group, repeating them
    /// changes nothing, but this group has other evaluation times. So the recorded samples decide where it continues.
    async fn skip_recorded_steps(&self, old: &mut RuleSnapshot) {
        let group = &self.group.rules;
        let is_same = |rule: &&Rule| rule.kind == RuleKind::Recording && group.identity_of(rule) == old.key;
        let Some(rule) = group.rules.iter().find(is_same) else { return };
        if old.evaluated_until.0 + old.interval_ms > self.cursor().0 {
            return;
        }

        let text = format!("timestamp({{__name__={}}})", quote(&rule.name));
        let end = TimestampMs(old.evaluated_until.0 + CHECKPOINT_INTERVAL_MS + old.interval_ms);
        let result = self.context.querier.query(self.tenant(), RuleQuery::instant(&text, end)).await;
        let RuleQueryResult::Complete(Value::Vector(newest)) = result else { return };

        let times = newest.iter().filter_map(|sample| match sample.value {
            SampleValue::Float(seconds) => Some((seconds * 1000.0).round() as i64),
            SampleValue::Histogram(_) => None,
        });
        // Rules of other groups may write the same metric, at other times.
        let since_ms = old.evaluated_until.0;
        let own = times.filter(|time_ms| *time_ms >= since_ms && (time_ms - since_ms) % old.interval_ms == 0);
        old.evaluated_until = own.min().map_or(old.evaluated_until, TimestampMs);
    }

    pub(super) async fn inherit_state(&self) -> Result<(), AlertingError> {
        let (group, before, began) = (&self.group.rules, self.state(), Instant::now());
        let new = group.rules.iter().zip(&before.rules).filter(|(_, state)| state.is_new());
        let keys: BTreeSet<_> = new.flat_map(|(rule, _)| group.related_keys(rule)).collect();
        let mut found = loop {
            let (found, is_complete) = self.context.client.find_rules(&self.stored.name, keys.clone()).await;
            if is_complete || began.elapsed() > SEARCH_TIME_MAX {
                break found.into_iter().map(|rule| rule.snapshot).collect::<Vec<_>>();
            }
            tokio::time::sleep(SEARCH_PAUSE).await;
        };
        for snapshot in &mut found {
            self.skip_recorded_steps(snapshot).await;
        }

        let _evaluating = self.evaluating.lock().await;
        let (mut state, budget) =
            ((*before).clone(), self.context.pool.budget(self.tenant(), self.limits()?.work()));
        let has_moved =
            budget.enter(|| state.inherit(group, self.cursor(), self.group.schedule.interval_ms, &found));
        let growth = state.bytes().saturating_sub(before.bytes());
        if growth > 0 && self.memory.grow(growth).is_err() {
            self.record_blocked("rule_memory_max");
            return Ok(());
        }
        if has_moved {
            self.store.commit(self.stored.name.state_entries(state.entries())).await?;
        }
        let mut progress = self.group.progress.lock();
        (progress.cursor, progress.state) =
            (state.last_evaluation.unwrap_or(progress.cursor), Arc::new(state));
        Ok(())
    }
}
