//! Recomputes an ordinary group once after a forced failover, when the former primary has returned its samples.
//!
//! Clients may have gone on writing there, so this region has evaluated that period without their samples. Groups that are
//! always recomputed notice those as late samples.

use std::sync::Arc;
use std::time::Instant;

use saturn_api::ApiError;
use saturn_cluster::Intervals;
use saturn_cluster::store::put;
use saturn_ruler::recompute::{Backlog, Plan, Steps, TimeRanges};
use saturn_ruler::rules::RuleHealth;
use serde::{Deserialize, Serialize};

use super::Evaluator;
use super::derived::Derived;
use super::past_queries::Priority;
use super::recompute::{FIRST_BATCH_STEPS, HOLD_MAX, timed_batch_size};
use crate::config::RETRY_INTERVAL;

/// The key of the [`Repair`] among the group's state entries.
const REPAIR_KEY: &str = "reunion";

/// The steps that are left to recompute after one reunion.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Repair {
    reunited_ms: i64,
    first_ms: i64,
    last_ms: i64,
}

impl Evaluator {
    /// Returns only if the group needs no such recomputation.
    pub(crate) async fn follow_reunions(self: Arc<Self>) {
        let is_recording = self.group.rules.recording_rules().next().is_some();
        if self.derived.is_some() || !is_recording || !self.context.is_enabled {
            return;
        }

        loop {
            tokio::time::sleep(Intervals::get().region_poll).await;
            let Some(repair) = self.due_repair() else { continue };
            let Some(plan) = Plan::of_ordinary_group(&self.group.rules, self.group.schedule) else { return };

            let derived = Arc::new(Derived::of_plan(plan, Backlog::default(), self.context.now().0));
            let outcome = self.repair(&derived, repair).await;
            *self.group.pending.lock() = TimeRanges::default();
            if let Some(error) = outcome.err().filter(|error| !error.is_unavailable()) {
                let name = &self.stored.name;
                let error = error.into_plain().1;
                tracing::warn!(tenant = %name.tenant, group = name.group, error, "cannot recompute a rule group after a failover");
                return;
            }
        }
    }

    fn due_repair(&self) -> Option<Repair> {
        let times = self.replication()?.contested_times()?;
        let saved_ms = self.stored.document.at.0;
        if saved_ms >= times.end {
            return None;
        }

        let stored: Option<Repair> = self.store.values(&self.stored.name.state_key(REPAIR_KEY)).ok()?.pop();
        let new = Repair {
            reunited_ms: times.end,
            first_ms: times.start.max(saved_ms),
            last_ms: self.step_of(self.cursor()),
        };
        let repair = stored.filter(|stored| stored.reunited_ms == times.end).unwrap_or(new);
        (repair.first_ms <= repair.last_ms).then_some(repair)
    }

    async fn repair(self: &Arc<Self>, derived: &Arc<Derived>, mut repair: Repair) -> Result<(), ApiError> {
        // The groups that read this one's series see this before they begin.
        self.show_pending(repair);
        tokio::time::sleep(Intervals::get().region_poll).await;

        let mut size = FIRST_BATCH_STEPS;
        let mut held_since = None;
        while repair.first_ms <= repair.last_ms && !self.is_standby() && self.quarantine_reason().is_none() {
            let mut steps =
                derived.plan.steps(repair.first_ms.max(self.raw_since_ms(derived)?), repair.last_ms);
            steps.last_ms = steps.last_ms.min(steps.first_ms + (size as i64 - 1) * steps.interval_ms);
            if !self.awaits_writers(derived, steps).await {
                held_since = None;
            } else if held_since.get_or_insert_with(Instant::now).elapsed() < HOLD_MAX {
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }

            let began = Instant::now();
            match self.recompute_steps(derived, steps).await {
                Ok(samples) => size = timed_batch_size(steps.count().max(1), &samples, began.elapsed()),
                // The batch may have been too large.
                Err(_) if steps.count() > 1 => {
                    size = steps.count().div_ceil(8);
                    continue;
                }
                Err(error) => return Err(error),
            }

            repair.first_ms = steps.last_ms + steps.interval_ms;
            self.show_pending(repair);
            let entry = put(self.stored.name.state_key(REPAIR_KEY), &repair);
            self.store.commit(vec![entry]).await.map_err(|error| ApiError::unavailable(error.to_string()))?;
        }
        Ok(())
    }

    fn show_pending(&self, repair: Repair) {
        let mut pending = TimeRanges::default();
        pending.add(repair.first_ms, repair.last_ms);
        *self.group.pending.lock() = pending;
    }

    async fn awaits_writers(&self, derived: &Derived, steps: Steps) -> bool {
        let mut held = TimeRanges::default();
        self.hold_for_writers(derived, &mut held).await;
        held.iter().any(|(first_ms, last_ms)| first_ms <= steps.last_ms && steps.first_ms <= last_ms)
    }

    /// Returns the number of samples of each rule. Rules that fail now are left out.
    async fn recompute_steps(
        self: &Arc<Self>,
        derived: &Arc<Derived>,
        steps: Steps,
    ) -> Result<Vec<usize>, ApiError> {
        let state = self.state();
        let mut samples = Vec::new();
        for mut stage in derived.plan.stages(steps) {
            stage.retain(|own| {
                !matches!(state.rules[derived.plan.rules[own.rule].index].health, RuleHealth::Failed(_))
            });
            let counts =
                self.run_batch(derived, stage, Priority::Background, &self.context.recomputing).await?;
            samples.extend(counts.ok_or_else(|| ApiError::unavailable("the recomputation must wait"))?);
        }
        Ok(samples)
    }
}
