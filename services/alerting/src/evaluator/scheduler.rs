//! Decides which evaluation of a group runs next. An evaluation is complete when its samples are stored, its
//! state is committed and its alerts have reached the built-in Alertmanager. Until then it is retried.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use saturn_api::Requester;
use saturn_model::TimestampMs;
use saturn_ring::Promotion;
use saturn_ruler::rules::RuleState;

use super::Evaluator;
use super::catch_up::{EVALUATIONS_MAX, PrefetchedResults};
use crate::config::RETRY_INTERVAL;
use crate::error::AlertingError;
use crate::outages::tracker::{Outage, Recovery};

/// An evaluation with incomplete query results is retried for this long. By then other nodes have taken over
/// after a failure, or the loss of a quorum has been noticed.
const COMPLETE_WITHIN_MS: i64 = 10_000;
/// If the group cannot store its samples for this long, clients probably cannot either.
const WRITE_OUTAGE_MS: i64 = 5_000;
/// The pause of a catch-up that waits for a backlog or for other groups.
const WAIT_PAUSE: Duration = Duration::from_millis(500);

/// The evaluation loop of one group.
struct Scheduler {
    evaluator: Arc<Evaluator>,
    /// Since when the next evaluation has had incomplete results, and since when its writes have failed.
    incomplete_since: Option<TimestampMs>,
    unwritten_since: Option<TimestampMs>,
    /// The last period in which writes failed, such as with full disks.
    write_outage: Option<Outage>,
    is_sending_failing: bool,
    /// The last promotion of this region that the loop has seen.
    promotion: Option<Promotion>,
    /// The last time for which an early evaluation was considered.
    early_until: TimestampMs,
}

impl Evaluator {
    /// Runs all evaluations in order, including missed ones. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        if !self.context.is_enabled {
            return std::future::pending().await;
        }
        self.context.until_wait_is_known(self.tenant()).await;
        while self.state().rules.iter().any(RuleState::is_new) {
            let this = Arc::clone(&self);
            if self.context.pool.run(self.tenant(), async move { this.inherit_state().await }).await.is_ok() {
                break;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        let evaluator = Arc::clone(&self);
        let mut scheduler = Scheduler {
            evaluator,
            incomplete_since: None,
            unwritten_since: None,
            write_outage: None,
            is_sending_failing: false,
            promotion: None,
            early_until: TimestampMs(0),
        };
        loop {
            let pause = scheduler.step().await.unwrap_or_else(|error| {
                tracing::debug!(group = self.stored.name.group, %error, "cannot evaluate rule group; retrying");
                RETRY_INTERVAL
            });
            tokio::time::sleep(pause).await;
        }
    }

    /// Waits for an evaluation slot, and runs an evaluation off the async threads. Returns `None` if it
    /// panics, because one rule must not crash the node repeatedly.
    async fn in_turn<T: Send + 'static>(
        self: &Arc<Self>,
        at: TimestampMs,
        evaluation: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let _evaluating = self.evaluating.lock().await;
        let _alone = self.wait_for_other_suspects().await;
        let _queued = self.share.queued.acquire().await;
        let requester =
            Requester { tenant: self.tenant().clone(), is_critical: false, running_max: usize::MAX };
        let _slot = self.context.slots.acquire(requester).await.expect("the queue has no limit");
        let this = Arc::clone(self);
        let running = self.context.pool.run(self.tenant(), async move {
            let outcome = evaluation.await;
            let provisional =
                this.status.lock().provisional.as_ref().map_or(0, |provisional| provisional.state.bytes());
            this.memory.resize(this.state().bytes() + provisional);
            outcome
        });
        let outcome = AssertUnwindSafe(running).catch_unwind().await.ok();
        if outcome.is_none() {
            let (tenant, group) = (self.tenant(), &self.stored.name.group);
            tracing::error!(
                %tenant, group, slot = %at,
                "internal error: rule group evaluation panicked; skipping this evaluation"
            );
        }
        outcome
    }
}

impl Scheduler {
    /// Does the work that is due, and returns the time until there may be more.
    async fn step(&mut self) -> Result<Duration, AlertingError> {
        let evaluator = Arc::clone(&self.evaluator);
        let (context, schedule) = (&evaluator.context, evaluator.group.ticks);
        if evaluator.is_standby() {
            return Ok(RETRY_INTERVAL);
        }
        self.follow_promotion().await?;
        // A group with a query offset need not wait for the newest samples.
        let wait_ms = (evaluator.wait_ms() - evaluator.group.rules.offset_ms().unwrap_or(0)).max(0);
        let complete_until = TimestampMs(context.now().0 - wait_ms);
        // The previous leader may have failed after it committed an evaluation and before it sent the alerts.
        self.send_alerts(schedule.at_or_before(complete_until), true).await?;

        let (cursor, recovery) = (evaluator.cursor(), self.recovery());
        let wait_end = recovery.and_then(|recovery| recovery.wait_end).filter(|end| cursor < *end);
        let is_waiting = recovery.is_some_and(|recovery| recovery.is_waiting(context.now()));
        if recovery.is_some_and(|recovery| recovery.wait_end.is_none()) {
            // The cluster's outage explains these failures.
            (self.incomplete_since, self.unwritten_since) = (None, None);
        }
        let is_recovering = is_waiting || wait_end.is_some();
        let runs_early = evaluator.runs_early(wait_ms) && !is_recovering;
        if runs_early {
            self.evaluate_early().await?;
        }
        let is_troubled = is_recovering || self.incomplete_since.or(self.unwritten_since).is_some();
        let pace = || if is_troubled { schedule } else { evaluator.pace(runs_early) };
        let latest = pace().at_or_before(complete_until);
        let until = match wait_end {
            _ if is_waiting || cursor >= latest => cursor,
            Some(end) => evaluator.input_complete_until(end).await.map_or(latest, |until| until.min(latest)),
            None => latest,
        };
        let outcome = self.evaluate_until(until, latest, runs_early).await;
        let recovery = self.failing_writes().or(recovery.filter(|_| is_recovering));
        match recovery.filter(|_| evaluator.cursor() < latest) {
            Some(recovery) if evaluator.evaluated_until() < latest => {
                let this = Arc::clone(&evaluator);
                let evaluation = async move { this.evaluate_provisionally(latest, recovery).await };
                evaluator.in_turn(latest, evaluation).await.transpose()?;
                self.send_alerts(latest, false).await?;
            }
            Some(_) => {}
            None => evaluator.status.lock().provisional = None,
        }
        outcome?;

        if evaluator.cursor() == cursor && cursor < latest {
            return Ok(WAIT_PAUSE);
        }
        let regular_ms = pace().next_after(evaluator.cursor()).0 + wait_ms;
        let next_ms =
            if runs_early { regular_ms.min(schedule.next_after(self.early_until).0) } else { regular_ms };
        let next = Duration::from_millis((next_ms - context.now().0).try_into().unwrap_or(0));
        Ok(if self.is_sending_failing { next.min(RETRY_INTERVAL) } else { next })
    }

    /// Fires the alerts of the newest tick that need not wait for late samples. A failure is not retried, because the
    /// regular evaluation follows.
    async fn evaluate_early(&mut self) -> Result<(), AlertingError> {
        let evaluator = Arc::clone(&self.evaluator);
        let at = evaluator.group.ticks.at_or_before(evaluator.context.now());
        if std::mem::replace(&mut self.early_until, at) == at || !evaluator.may_run_early(at) {
            return Ok(());
        }

        let this = Arc::clone(&evaluator);
        let outcome = evaluator.in_turn(at, async move { this.evaluate_early(at).await }).await;
        if outcome.transpose()? == Some(true) {
            self.send_alerts(at, false).await?;
        }
        Ok(())
    }

    /// After a promotion, continues the group of the former primary. Clients have buffered their samples
    /// meanwhile, as in an outage.
    async fn follow_promotion(&mut self) -> Result<(), AlertingError> {
        let evaluator = &self.evaluator;
        let promotion = evaluator.replication().and_then(|replication| replication.promotion);
        if let Some(new) = promotion.filter(|new| self.promotion != Some(*new) && evaluator.predates(*new)) {
            evaluator.take_over(new).await?;
            self.write_outage = Some(Outage::before(new, evaluator.context.outages.wait_ms_max));
        }
        self.promotion = promotion;
        Ok(())
    }

    /// The outage whose wait ends last: that of the cluster, or that of this group's writes.
    fn recovery(&self) -> Option<Recovery> {
        let own = self.write_outage.map(|outage| Recovery { outage, wait_end: Some(outage.wait_end(None)) });
        let all = self
            .evaluator
            .context
            .outages
            .recovery(self.evaluator.tenant(), &self.evaluator.group.rules)
            .into_iter()
            .chain(own);
        all.max_by_key(|recovery| recovery.wait_end.unwrap_or(TimestampMs(i64::MAX)))
    }

    fn failing_writes(&self) -> Option<Recovery> {
        let (context, start) = (&self.evaluator.context, self.unwritten_since?);
        let outage = Outage::new(start, context.now(), context.outages.wait_ms_max);
        (outage.end.0 - start.0 >= WRITE_OUTAGE_MS).then_some(Recovery { outage, wait_end: None })
    }

    /// Runs one batch of the regular evaluations up to `until`. If the group `runs_early`, those evaluations go ahead.
    async fn evaluate_until(
        &mut self,
        until: TimestampMs,
        latest: TimestampMs,
        runs_early: bool,
    ) -> Result<(), AlertingError> {
        let evaluator = Arc::clone(&self.evaluator);
        let (context, schedule) = (&evaluator.context, evaluator.group.ticks);
        if until < schedule.next_after(evaluator.cursor()) {
            return Ok(());
        }
        let missed = schedule.missed(evaluator.cursor(), latest);
        if let Some((from, to)) = missed.gap {
            let (tenant, group) = (evaluator.tenant(), &evaluator.stored.name.group);
            tracing::warn!(%tenant, group, %from, %to, "missed rule evaluations are too old to catch up; skipping them");
            evaluator.group.progress.lock().cursor = to;
        }
        // A retry is likely to fail again, so it does not prefetch results.
        let count =
            if self.incomplete_since.or(self.unwritten_since).is_some() { 1 } else { EVALUATIONS_MAX };
        let due: Vec<_> = missed.times.into_iter().take_while(|at| *at <= until).take(count).collect();
        let mut prefetched = PrefetchedResults::new(&due);
        for at in due.into_iter().take_while(|_| !evaluator.is_standby()) {
            let (this, now) = (Arc::clone(&evaluator), context.now());
            let needs_complete =
                self.incomplete_since.is_none_or(|since| now.0 - since.0 < COMPLETE_WITHIN_MS);
            let evaluation =
                async move { this.evaluate(at, &mut prefetched, needs_complete).await.map(|()| prefetched) };
            let outcome =
                evaluator.in_turn(at, evaluation).await.transpose().inspect_err(|error| match error {
                    AlertingError::IncompleteResults => _ = self.incomplete_since.get_or_insert(now),
                    AlertingError::Append(_) => _ = self.unwritten_since.get_or_insert(now),
                    _ => {}
                });
            prefetched = outcome?.unwrap_or_default();
            evaluator.group.progress.lock().cursor = at;
            self.write_outage = self.failing_writes().map(|failing| failing.outage).or(self.write_outage);
            (self.incomplete_since, self.unwritten_since) = (None, None);
            if latest.0 - at.0 >= evaluator.group.schedule.interval_ms {
                context.metrics.record_catch_up(evaluator.tenant());
            }
            // An unreachable external Alertmanager would delay each evaluation by its timeout.
            if !self.is_sending_failing || at == latest {
                self.send_alerts(latest, at < latest).await?;
            }
            if runs_early && !self.is_sending_failing {
                self.evaluate_early().await?;
            }
        }
        Ok(())
    }

    /// Sends the alerts of the last evaluation, unless that is done. Evaluations go on if a limit rejects the
    /// alerts or an external Alertmanager is down, because that may last for long.
    async fn send_alerts(&mut self, latest: TimestampMs, is_late: bool) -> Result<(), AlertingError> {
        let evaluator = &self.evaluator;
        if evaluator.group.progress.lock().is_sent {
            return Ok(());
        }
        // If the Alertmanager is down too, an alert about waiting rules would arrive when it is outdated.
        let is_down =
            self.failing_writes().or(self.recovery()).is_some_and(|recovery| recovery.wait_end.is_none())
                && evaluator.context.outages.has_tenant_store(evaluator.tenant());
        let outcome = evaluator.send_due_alerts(latest.max(evaluator.cursor()), is_late, is_down).await;
        if let (Err(error), false) = (&outcome, self.is_sending_failing) {
            let (tenant, group) = (evaluator.tenant(), &evaluator.stored.name.group);
            tracing::warn!(%tenant, group, %error, "cannot send alerts to the Alertmanager; retrying every second");
        }
        self.is_sending_failing = outcome.is_err();
        outcome.or_else(|error| if matches!(error, AlertingError::Call(_)) { Err(error) } else { Ok(()) })
    }
}
