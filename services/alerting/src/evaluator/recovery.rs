//! A group's recovery from an outage. While its regular evaluations wait for the clients' backlog, provisional
//! evaluations fire alerts on fresh samples. The catch-up then stays behind the rules whose output it reads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use saturn_model::{TimestampMs, work};
use saturn_ruler::rules::{
    GroupEvaluation, ProvisionalState, RecordedMetrics, RuleKey, RuleKind, fresh_query, metrics_of,
};

use super::{CHECKPOINT_INTERVAL_MS, Evaluator};
use crate::error::AlertingError;
use crate::outages::tracker::Recovery;
use crate::rule_index::FoundRule;

/// Samples from this long before the observed end of an outage count as fresh, because it is observed late.
const FRESH_MARGIN_MS: i64 = 3_000;
/// Maximum length of a chain of recording rules that provisional evaluations recompute.
const RECORDING_DEPTH_MAX: usize = 5;
/// How long a catch-up waits for shards without a leader, whose groups it may depend on.
const LEADER_WAIT_MS: i64 = 30_000;

/// The provisional evaluations of a group.
pub(super) struct Provisional {
    pub(super) state: ProvisionalState,
    /// The query of each rule, or `None` if it waits. Unset until all recording rules are known.
    queries: Option<Arc<[Option<String>]>>,
}

impl Evaluator {
    /// The latest time up to which the group may catch up, because other groups have written its input.
    pub(super) async fn input_complete_until(&self, wait_end: TimestampMs) -> Option<TimestampMs> {
        let waited_ms = self.context.now().0 - wait_end.0;
        if waited_ms > self.context.outages.wait_ms_max {
            return None;
        }
        let (found, is_complete) =
            self.context.client.find_rules(&self.stored.name, self.inputs.clone()).await;
        if !is_complete && waited_ms < LEADER_WAIT_MS {
            return Some(self.cursor());
        }
        written_until(&found)
    }

    /// Returns the provisional query of each rule, and whether all nodes have named their recording rules.
    async fn fresh_queries(&self) -> (Arc<[Option<String>]>, bool) {
        let rules = &self.group.rules.rules;
        // A recomputed series would lack the labels of its tenant and region.
        if !self.group.rules.reads_stored_labels() {
            return (vec![None; rules.len()].into(), true);
        }
        let alerting = rules.iter().filter(|rule| rule.kind != RuleKind::Recording);
        let mut open: BTreeSet<String> = alerting.flat_map(|rule| metrics_of(&rule.query)).collect();
        let (mut recorded, mut are_all_known) = (RecordedMetrics::new(), true);
        for _ in 0..RECORDING_DEPTH_MAX {
            let keys = std::mem::take(&mut open).iter().map(|name| RuleKey::output(name)).collect();
            let (found, is_complete) = self.context.client.find_rules(&self.stored.name, keys).await;
            are_all_known &= is_complete;
            let computable =
                found.into_iter().filter(|rule| rule.source_tenants == self.group.rules.source_tenants);
            for definition in computable.filter_map(|rule| rule.definition) {
                open.extend(metrics_of(&definition.query));
                recorded.entry(definition.name.clone()).or_default().insert(definition);
            }
            open.retain(|name| !recorded.contains_key(name));
        }
        let mut queries = Vec::new();
        for rule in rules {
            queries.push(
                (rule.kind != RuleKind::Recording).then(|| fresh_query(&rule.query, &recorded)).flatten(),
            );
            tokio::task::yield_now().await;
        }
        (queries.into(), are_all_known)
    }

    /// Evaluates the alerting rules on the samples since an outage, and commits the alerts that fire.
    pub(super) async fn evaluate_provisionally(
        &self,
        at: TimestampMs,
        recovery: Recovery,
    ) -> Result<(), AlertingError> {
        // A deposed leader must not renew alerts that its successor has resolved.
        self.store.confirm().await?;
        self.quarantine_if_due().await?;
        if self.quarantine_reason().is_some() {
            return Ok(());
        }
        let (context, limits, mut regular) = (&self.context, self.limits()?, (*self.state()).clone());
        let known =
            self.status.lock().provisional.as_ref().map(|known| (known.state.clone(), known.queries.clone()));
        let (mut state, queries) = known.unwrap_or_else(|| {
            // Evaluations without changes are not committed, so the state may have held for longer.
            let (cursor, start) = (self.cursor(), recovery.outage.start);
            (
                ProvisionalState::new(
                    &regular,
                    start.clamp(cursor, TimestampMs(cursor.0 + CHECKPOINT_INTERVAL_MS)),
                ),
                None,
            )
        });
        let (queries, are_final) =
            if let Some(queries) = queries { (queries, true) } else { self.fresh_queries().await };
        let (fresh_after, reason) = match recovery.wait_end {
            Some(_) => (
                recovery.outage.start.0.max(recovery.outage.end.0 - FRESH_MARGIN_MS),
                "waiting for the samples that clients buffered during an outage",
            ),
            None => (recovery.outage.start.0, "waiting until the cluster accepts writes again"),
        };
        let (attempt, before) = (context.crashes.begin(self.crash_id()), state.input(&regular, at));
        let mut evaluation = GroupEvaluation::new(&self.group.rules, &before, at, 0, context.server())
            .with_memory(&self.memory);
        let query = |rule: usize| queries[rule].clone().ok_or_else(|| reason.to_owned());
        let lookback_ms = |time: TimestampMs| Some((time.0 - fresh_after).clamp(1, limits.lookback_ms()));
        self.run_without_output(&mut evaluation, limits.work(), query, lookback_ms).await;
        if work::is_cancelled() {
            return Err(AlertingError::IncompleteResults);
        }
        // Some rules have not run, so this does not reset the crash count.
        drop(attempt);
        let entries = state.apply(evaluation.finish().0, &mut regular);
        self.store.commit(self.stored.name.state_entries(entries)).await?;
        self.status.lock().provisional = Some(Provisional { state, queries: are_final.then_some(queries) });
        self.set_state(regular);
        Ok(())
    }
}

/// The next evaluation of the slowest of the rules that write a group's input. In a cycle of groups, the one
/// whose evaluation is next can always proceed.
fn written_until(writers: &[FoundRule]) -> Option<TimestampMs> {
    // A removed rule may be moving. It counts until the other writers of its metric have inherited their state.
    let mut is_continued = BTreeMap::new();
    for rule in writers.iter().filter(|rule| !rule.is_removed) {
        *is_continued.entry(rule.snapshot.key).or_insert(true) &=
            rule.is_in_same_group || !rule.snapshot.state.is_new();
    }
    let counts = |rule: &&FoundRule| match rule.is_removed {
        true => is_continued.get(&rule.snapshot.key) != Some(&true),
        false => !rule.is_in_same_group,
    };
    writers.iter().filter(counts).map(|rule| rule.next_evaluation).min()
}

#[cfg(test)]
mod tests {
    use saturn_ruler::rules::{RuleSnapshot, RuleState};

    use super::*;

    fn writer(next: i64, is_removed: bool, has_state: bool) -> FoundRule {
        let (mut state, next_evaluation) = (RuleState::default(), TimestampMs(next));
        state.resumes_after = has_state.then_some(next_evaluation);
        let snapshot = RuleSnapshot::new(RuleKey::output("m"), &state, next_evaluation, 1);
        FoundRule {
            snapshot,
            is_in_same_group: false,
            is_removed,
            is_sent: true,
            next_evaluation,
            definition: None,
            source_tenants: Vec::new(),
            pending: Default::default(),
        }
    }

    #[test]
    fn a_catch_up_does_not_overtake_a_moving_recording_rule() {
        for (successor, expected) in
            [(None, 10), (Some(writer(90, false, false)), 10), (Some(writer(20, false, true)), 20)]
        {
            let writers: Vec<_> = successor.into_iter().chain([writer(10, true, true)]).collect();
            assert_eq!(written_until(&writers), Some(TimestampMs(expected)));
        }
    }
}
