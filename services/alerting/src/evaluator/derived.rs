//! The state of a group whose series are recomputed: an SLO, an aggregation rule, or a group with `recompute: true`.
//!
//! `changes.rs` adds steps to its backlog, `recompute.rs` works that off, and `revise.rs` corrects the stored series.

use std::collections::VecDeque;

use parking_lot::Mutex;
use saturn_cluster::StoreEntry;
use saturn_cluster::store::put;
use saturn_model::TimestampMs;
use saturn_ruler::recompute::{Backlog, Plan, RuleSteps, TimeRanges};
use saturn_ruler::rules::{RuleGroup, Schedule};
use tokio::sync::Notify;

use super::Evaluator;
use crate::stored::StoredGroup;

/// The key of the backlog among the group's state entries.
pub(crate) const BACKLOG_KEY: &str = "recompute";
/// The number of evaluations whose beginning is remembered.
const EVALUATIONS_KEPT: usize = 32;
/// The time that an aggregation rule needs to write its outputs.
const AGGREGATION_TIME_MS: i64 = 2_000;

pub(super) struct Derived {
    pub(super) plan: Plan,
    /// When this node began to evaluate the group.
    pub(super) started_ms: i64,
    pub(super) progress: Mutex<Progress>,
    /// Tells the workers that there may be steps to recompute, and history to backfill.
    pub(super) has_work: Notify,
    pub(super) has_history: Notify,
}

#[derive(Default)]
pub(super) struct Progress {
    pub(super) backlog: Backlog,
    /// The steps that are being recomputed.
    pub(super) running: Vec<RuleSteps>,
    /// The intervals whose input is still arriving.
    pub(super) held: TimeRanges,
    /// The steps of the last evaluations, each with the time at which it began.
    pub(super) evaluations: VecDeque<(i64, i64)>,
    /// The age from which samples were late in the last request to the nodes.
    pub(super) late_age_ms: i64,
    /// Since when there have been steps that could be recomputed.
    pub(super) busy_since_ms: Option<i64>,
    /// The reason why the recomputation does not advance.
    pub(super) error: Option<String>,
}

impl Derived {
    /// `None` if the group is not recomputed. `backlog` is that of an earlier leader or version.
    pub(super) fn new(
        stored: &StoredGroup,
        group: &RuleGroup,
        schedule: Schedule,
        backlog: Option<Backlog>,
        now_ms: i64,
    ) -> Option<Self> {
        let document = &stored.document;
        let plan = Plan::of(&stored.name.namespace, document.text.as_deref()?, group, schedule)?;
        let mut backlog = backlog.unwrap_or_default();
        backlog.follow(&plan, group, document.version, document.at.0);
        Some(Self::of_plan(plan, backlog, now_ms))
    }

    pub(super) fn of_plan(plan: Plan, backlog: Backlog, now_ms: i64) -> Self {
        let progress = Mutex::new(Progress { backlog, ..Progress::default() });
        Self { plan, started_ms: now_ms, progress, has_work: Notify::new(), has_history: Notify::new() }
    }

    pub(super) fn begin_evaluation(&self, step_ms: i64, now_ms: i64) {
        let evaluations = &mut self.progress.lock().evaluations;
        // A repeated attempt keeps what the first one has written.
        if evaluations.back().is_none_or(|(last_ms, _)| *last_ms < step_ms) {
            evaluations.push_back((step_ms, now_ms));
        }
        if evaluations.len() > EVALUATIONS_KEPT {
            evaluations.pop_front();
        }
    }
}

impl Evaluator {
    /// The timestamp of the samples of an evaluation.
    pub(super) fn step_of(&self, evaluation: TimestampMs) -> i64 {
        evaluation.0 - self.group.rules.offset_ms().unwrap_or(0)
    }

    /// The age of a step at which its input is expected to be complete. A recomputed group also waits for aggregates.
    pub(super) fn wait_ms(&self) -> i64 {
        let wait_ms = self.context.wait_ms(self.tenant(), &self.group.rules);
        let inputs = self.derived.iter().flat_map(|derived| derived.plan.inputs());
        let delays =
            inputs.filter_map(|metric| self.context.ingest.aggregation_delay_ms(self.tenant(), metric));
        delays.max().map_or(wait_ms, |delay_ms| delay_ms.max(wait_ms) + AGGREGATION_TIME_MS)
    }

    /// The backlog with the steps that are in progress, for the next leader or version.
    pub(crate) fn backlog(&self) -> Option<Backlog> {
        let derived = self.derived.as_ref()?;
        let progress = derived.progress.lock();
        let mut backlog = progress.backlog.clone();
        backlog.put_back(&derived.plan, &progress.running);
        Some(backlog)
    }

    pub(super) fn backlog_entry(&self) -> Option<StoreEntry> {
        self.backlog().map(|backlog| put(self.stored.name.state_key(BACKLOG_KEY), &backlog))
    }

    /// Shows the groups that read this one's series which of them are about to change.
    pub(super) fn publish_pending(&self) {
        *self.group.pending.lock() = self.backlog().map(|backlog| backlog.pending()).unwrap_or_default();
    }

    /// For how long the recomputation has not caught up, in milliseconds. `None` if the group has none.
    pub(crate) fn recomputation_lag_ms(&self, now: TimestampMs) -> Option<i64> {
        let busy_since_ms = self.derived.as_ref()?.progress.lock().busy_since_ms;
        Some(busy_since_ms.map_or(0, |since_ms| now.0 - since_ms))
    }

    pub(crate) fn recomputation_error(&self) -> Option<String> {
        self.derived.as_ref()?.progress.lock().error.clone()
    }
}
