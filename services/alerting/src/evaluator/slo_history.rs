//! Backfills the events of an SLO over its period, newest first. The progress is part of the group's state, so a
//! new leader continues.

use std::sync::Arc;
use std::time::{Duration, Instant};

use saturn_api::{ApiError, Charge, Resource};
use saturn_cluster::store::put;
use saturn_model::TimestampMs;
use saturn_ring::{RETENTION, TenantSetting};
use saturn_ruler::recompute::{Role, RuleSteps};
use saturn_ruler::slo::Slo;

use super::Evaluator;
use super::backfill::Backfill;
use super::derived::Derived;
use super::past_queries::{PastQueries, Priority};
use super::recompute::{FIRST_BATCH_STEPS, SAVE_INTERVAL, timed_batch_size};
use crate::config::RETRY_INTERVAL;
use crate::stored::HistoryProgress;

/// The key of the progress among the group's state entries.
pub(crate) const HISTORY_KEY: &str = "history";
/// The pause after an error that only a change of the data or the limits can end.
const FAILURE_PAUSE: Duration = Duration::from_secs(60);
/// The pause while the first request for late samples is under way.
const WATCH_PAUSE: Duration = Duration::from_millis(200);

/// The outcome of a batch.
enum Batch {
    /// The remaining range ends at this time. The rules had these numbers of samples.
    Done(TimestampMs, Vec<usize>),
    Waits(Duration),
}

impl Evaluator {
    /// Backfills the history. Returns only if the group is not that of an SLO. `stored` is the progress of an earlier leader.
    pub(crate) async fn backfill_history(self: Arc<Self>, stored: Option<HistoryProgress>) {
        let slo = self.stored.slo().filter(|_| self.context.is_enabled).map(Arc::new);
        let Some((slo, derived)) = slo.zip(self.derived.as_ref()) else { return };
        let version = self.stored.document.version;
        let end = self.cursor();
        let new = HistoryProgress { version, start: TimestampMs(end.0 - slo.history_ms()), end, error: None };
        self.status.lock().history = Some(stored.filter(|stored| stored.version == version).unwrap_or(new));

        let mut size = FIRST_BATCH_STEPS;
        let mut saved = Instant::now();
        loop {
            let remaining =
                self.status.lock().history.clone().filter(|progress| progress.start < progress.end);
            let Some(before) = remaining else {
                derived.has_history.notified().await;
                continue;
            };

            let began = Instant::now();
            let mut after = HistoryProgress { error: None, ..before.clone() };
            let mut pause = Duration::ZERO;
            match self.backfill_batch(&slo, &before, size).await {
                Ok(Batch::Done(end, samples)) => {
                    after.end = end;
                    size = timed_batch_size(size, &samples, began.elapsed());
                }
                Ok(Batch::Waits(time)) => pause = time,
                // The batch may have been too large.
                Err(_) if size > 1 => size = size.div_ceil(8),
                Err(error) => {
                    pause = if error.is_unavailable() { RETRY_INTERVAL } else { FAILURE_PAUSE };
                    after.error = Some(error.into_plain().1);
                }
            }

            // An import may have extended the range meanwhile.
            let current = self.status.lock().history.as_mut().map(|current| {
                if *current == before {
                    *current = after;
                }
                current.clone()
            });
            if let Some(current) = current
                && (current.start >= current.end || (pause.is_zero() && saved.elapsed() > SAVE_INTERVAL))
            {
                // If this fails, the next leader repeats some work.
                let _ = self.store.commit(vec![put(self.stored.name.state_key(HISTORY_KEY), &current)]).await;
                saved = Instant::now();
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Backfills the period again up to a time, because its source has changed.
    pub(super) fn repeat_history(&self, derived: &Derived, end: TimestampMs) {
        let events = derived.plan.rules.iter().filter(|rule| rule.role == Role::SloEvents);
        let start = TimestampMs(self.cursor().0 - events.map(|rule| rule.age_ms_max).max().unwrap_or(0));
        if let Some(progress) = self.status.lock().history.as_mut().filter(|_| start < end) {
            progress.end = if progress.start < progress.end { progress.end.max(end) } else { end };
            progress.start = start;
            derived.has_history.notify_one();
        }
    }

    /// Whether this is the group of an SLO whose backfill fails.
    pub(crate) fn is_backfill_failing(&self) -> bool {
        self.status.lock().history.as_ref().is_some_and(|history| history.error.is_some())
    }

    /// Evaluates up to `size` times at the end of the remaining range.
    async fn backfill_batch(
        self: &Arc<Self>,
        slo: &Arc<Slo>,
        range: &HistoryProgress,
        size: usize,
    ) -> Result<Batch, ApiError> {
        let HistoryProgress { start, end, .. } = *range;
        if self.is_standby() || end.0 > self.context.now().0 - self.wait_ms() {
            return Ok(Batch::Waits(RETRY_INTERVAL));
        }

        let step_ms = self.group.schedule.interval_ms;
        let first =
            TimestampMs(end.0 - (size as i64 - 1) * step_ms).max(self.group.schedule.next_after(start));
        if let Some(derived) = self.derived.as_ref() {
            // Otherwise, samples that arrive after the batch would go unnoticed.
            if derived.progress.lock().backlog.checked_ms.is_none() {
                return Ok(Batch::Waits(WATCH_PAUSE));
            }

            let steps = derived.plan.steps(first.0.max(self.raw_since_ms(derived)?), end.0);
            if steps.count() > 0 {
                let events =
                    derived.plan.rules.iter().enumerate().filter(|(_, rule)| rule.role == Role::SloEvents);
                let batch = events.map(|(rule, _)| RuleSteps { rule, steps }).collect();
                let samples =
                    self.run_batch(derived, batch, Priority::Background, &self.context.backfilling).await?;
                let done = |samples| Batch::Done(TimestampMs(steps.previous_ms()), samples);
                return Ok(samples.map_or(Batch::Waits(RETRY_INTERVAL), done));
            }
        }

        let this = Arc::clone(self);
        let slo = Arc::clone(slo);
        self.context
            .pool
            .run(self.tenant(), async move { this.add_history(&slo, start, first, end).await })
            .await
    }

    /// Adds the events from `first` to `end` without replacing any, because their source may be downsampled or partly
    /// expired. The period begins at `start`.
    async fn add_history(
        &self,
        slo: &Slo,
        start: TimestampMs,
        first: TimestampMs,
        end: TimestampMs,
    ) -> Result<Batch, ApiError> {
        let context = &*self.context;
        let _one_at_a_time = context.backfilling.lock().await;
        let serving = context.client.state.serving()?;
        let tenant = serving.coordinator.tenant(self.tenant());
        let [queries, writes] =
            [Resource::Queries, Resource::Samples].map(|resource| Charge::of_tenant(&tenant, resource));
        if self.awaits_backlog()
            || context.limiter.admit(&queries).and_then(|()| context.limiter.admit(&writes)).is_err()
        {
            return Ok(Batch::Waits(RETRY_INTERVAL));
        }

        let now = context.now();
        let age_ms = now.0.abs_diff(end.0);
        let past_ms = u64::try_from(tenant.limits.past_max.as_millis()).unwrap_or(u64::MAX);
        if age_ms >= past_ms {
            return Ok(Batch::Done(start, Vec::new()));
        }

        let retention = TenantSetting::by_name(RETENTION).expect("it is in the table");
        let raw_ms = serving.coordinator.tenants().value(Some(&tenant.id), retention);
        let is_downsampled = age_ms > raw_ms;
        // A batch ends where the raw samples or the accepted timestamps do.
        let oldest_ms =
            now.0.saturating_sub_unsigned(if is_downsampled { past_ms } else { past_ms.min(raw_ms) });
        let first = first.max(self.group.schedule.next_after(TimestampMs(oldest_ms.max(start.0) - 1)));

        let step_ms = self.group.schedule.interval_ms;
        let group = slo.history_group(is_downsampled);
        let past = PastQueries {
            context,
            tenant: &tenant.id,
            group: &group,
            calendar: None,
            priority: Priority::Background,
            bytes_max: tenant.limits.work_memory_max,
        };
        let rules = group.recording_rules().collect();
        let backfill = Backfill { past, rules, interval_ms: step_ms, replacing: None };
        let samples = match backfill.run(first..=end).await {
            // Downsampled days reject the samples of a history that they already have.
            Err(error) if is_downsampled && first == end && !error.is_unavailable() => {
                return Ok(Batch::Done(start, Vec::new()));
            }
            samples => samples?,
        };
        context.limiter.charge(&queries, samples.len());
        context.limiter.charge(&writes, samples.iter().sum());
        Ok(Batch::Done(TimestampMs(first.0 - step_ms), samples))
    }
}
