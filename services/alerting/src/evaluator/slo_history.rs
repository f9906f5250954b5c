//! Backfills the events of an SLO over its period, newest first. The progress is part of the group's state, so a
//! new leader continues.

use std::sync::Arc;
use std::time::Duration;

use saturn_api::{ApiError, Charge, Resource};
use saturn_cluster::store::put;
use saturn_model::TimestampMs;
use saturn_ring::{RETENTION, TenantSetting};
use saturn_ruler::slo::Slo;
use tokio::time::Instant;

use super::Evaluator;
use super::backfill::{Backfill, next_batch_size};
use crate::config::RETRY_INTERVAL;
use crate::stored::HistoryProgress;

/// The key of the progress among the group's state entries.
pub(crate) const HISTORY_KEY: &str = "history";
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after an error that only a change of the data or the limits can end.
const FAILURE_PAUSE: Duration = Duration::from_secs(60);

impl Evaluator {
    /// Backfills the history if the group is that of an SLO. `stored` is the progress of an earlier leader.
    pub(crate) async fn backfill_history(self: Arc<Self>, stored: Option<HistoryProgress>) {
        let Some(slo) = self.stored.slo().filter(|_| self.context.is_enabled).map(Arc::new) else { return };
        let (version, end) = (self.stored.document.version, self.cursor());
        let new = HistoryProgress { version, start: TimestampMs(end.0 - slo.period_ms()), end, error: None };
        let mut progress = stored.filter(|stored| stored.version == version).unwrap_or(new);
        let (mut size, mut saved) = (16, Instant::now());
        self.status.lock().history = Some(progress.clone());
        while progress.start < progress.end {
            let (this, slo, range) = (Arc::clone(&self), Arc::clone(&slo), (progress.start, progress.end));
            let batch = async move { this.backfill_batch(&slo, range, size).await };
            let (outcome, mut pause) = (self.context.pool.run(self.tenant(), batch).await, Duration::ZERO);
            progress.error = None;
            match outcome {
                Ok(Some((end, next_size))) => (progress.end, size) = (end, next_size),
                Ok(None) => pause = RETRY_INTERVAL,
                // The batch may have been too large.
                Err(_) if size > 1 => size = size.div_ceil(8),
                Err(error) => {
                    pause = if error.is_unavailable() { RETRY_INTERVAL } else { FAILURE_PAUSE };
                    progress.error = Some(error.into_plain().1);
                }
            }
            self.status.lock().history = Some(progress.clone());
            if progress.start >= progress.end || (pause.is_zero() && saved.elapsed() > SAVE_INTERVAL) {
                // If this fails, the next leader repeats some work.
                let _ =
                    self.store.commit(vec![put(self.stored.name.state_key(HISTORY_KEY), &progress)]).await;
                saved = Instant::now();
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Whether this is the group of an SLO whose backfill fails.
    pub(crate) fn is_backfill_failing(&self) -> bool {
        self.status.lock().history.as_ref().is_some_and(|history| history.error.is_some())
    }

    /// Evaluates up to `size` times at the end of a range. Returns the new end of the range and the next size, or
    /// `None` if the backfill must wait.
    async fn backfill_batch(
        &self,
        slo: &Slo,
        (start, end): (TimestampMs, TimestampMs),
        size: usize,
    ) -> Result<Option<(TimestampMs, usize)>, ApiError> {
        let (context, step_ms) = (&*self.context, self.group.schedule.interval_ms);
        let _one_at_a_time = context.backfilling.lock().await;
        let (serving, now) = (context.client.state.serving()?, context.now());
        let tenant = serving.coordinator.tenant(self.tenant());
        let [queries, writes] =
            [Resource::Queries, Resource::Samples].map(|resource| Charge::of_tenant(&tenant, resource));
        // A value from incomplete input could not be corrected later.
        if self.is_standby()
            || end.0 > now.0 - context.wait_ms(&tenant.id, &self.group.rules)
            || context
                .outages
                .recovery(&tenant.id, &self.group.rules)
                .is_some_and(|recovery| recovery.is_waiting(now))
            || context.limiter.admit(&queries).and_then(|()| context.limiter.admit(&writes)).is_err()
        {
            return Ok(None);
        }
        let age_ms = now.0.abs_diff(end.0);
        if u128::from(age_ms) >= tenant.limits.past_max.as_millis() {
            return Ok(Some((start, size)));
        }
        let retention = TenantSetting::by_name(RETENTION).expect("it is in the table");
        let raw_ms = serving.coordinator.tenants().value(Some(&tenant.id), retention);
        let is_downsampled = age_ms > raw_ms;
        // A batch ends where the raw samples or the accepted timestamps do.
        let past_ms = u64::try_from(tenant.limits.past_max.as_millis()).unwrap_or(u64::MAX);
        let room_ms = if is_downsampled { past_ms } else { past_ms.min(raw_ms) } - age_ms;
        let earlier =
            (size as i64 - 1).min((room_ms / step_ms.unsigned_abs()).try_into().unwrap_or(i64::MAX));
        let first = TimestampMs(end.0 - earlier * step_ms).max(self.group.schedule.next_after(start));
        let (group, bytes_max) = (slo.history_group(is_downsampled), tenant.limits.work_memory_max);
        let backfill = Backfill { context, tenant: &tenant.id, caller: None, group, step_ms, bytes_max };
        let samples = match backfill.evaluate(first..=end).await {
            // Downsampled days reject the samples of a history that they already have.
            Err(error) if is_downsampled && size == 1 && !error.is_unavailable() => {
                return Ok(Some((start, size)));
            }
            samples => samples?,
        };
        context.limiter.charge(&queries, samples.len());
        context.limiter.charge(&writes, samples.iter().sum());
        Ok(Some((TimestampMs(first.0 - step_ms), next_batch_size(size, &samples))))
    }
}
