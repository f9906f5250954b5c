//! Works off the backlog of a recomputed group, in batches.
//!
//! A node recomputes one batch at a time, without the priority of rules, and within the tenant's rate limits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use saturn_api::{ApiError, Charge, Resource};
use saturn_model::{GAP_MS_MAX, METRIC_NAME, MatchOp, Matcher, Selection, TimestampMs};
use saturn_promql::{Value, parse_selector};
use saturn_ruler::recompute::{Change, PlannedRule, Role, RuleSteps, TimeRanges};
use saturn_ruler::rules::{RuleHealth, RuleKey, RuleQueryResult};

use super::Evaluator;
use super::derived::Derived;
use super::past_queries::{Priority, next_batch_size};
use super::revise::{Failure, Reviser};
use crate::config::RETRY_INTERVAL;
use crate::error::AlertingError;

/// Steps wait at most this long for their input to settle.
pub(super) const HOLD_MAX: Duration = Duration::from_secs(120);
/// The pause after an error that only a change of the data or the limits can end.
const FAILURE_PAUSE: Duration = Duration::from_secs(15);
pub(super) const SAVE_INTERVAL: Duration = Duration::from_secs(10);
pub(super) const FIRST_BATCH_STEPS: usize = 16;
/// A batch that takes longer shrinks, but not below this number of steps, because each also reads the time before it.
const BATCH_TIME: Duration = Duration::from_secs(2);
const SLOW_BATCH_STEPS_MIN: usize = 64;
/// The number of series that are listed to find earlier outputs.
const LISTED_SERIES_MAX: usize = 100_000;

/// The state of the loop.
struct Worker {
    size: usize,
    saved: Instant,
    /// Since when some steps have been held.
    held_since: Option<Instant>,
}

impl Evaluator {
    /// Recomputes the steps of the backlog. Returns only if the group is not recomputed.
    pub(crate) async fn recompute(self: Arc<Self>) {
        let Some(derived) = self.derived.as_ref().filter(|_| self.context.is_enabled) else { return };
        self.context.needs_watch.notify_one();
        let mut worker = Worker { size: FIRST_BATCH_STEPS, saved: Instant::now(), held_since: None };
        loop {
            derived.has_work.notified().await;
            while let Some(pause) = self.work(derived, &mut worker).await {
                tokio::time::sleep(pause).await;
            }
            let mut progress = derived.progress.lock();
            progress.busy_since_ms = None;
            progress.error = None;
        }
    }

    /// Recomputes one batch. Returns the pause before the next, or `None` if no steps are ready.
    async fn work(self: &Arc<Self>, derived: &Arc<Derived>, worker: &mut Worker) -> Option<Duration> {
        if self.is_standby() || self.quarantine_reason().is_some() {
            return None;
        }
        let batch = self.take_batch(derived, worker).await?;

        let began = Instant::now();
        let outcome =
            self.run_batch(derived, batch.clone(), Priority::Background, &self.context.recomputing).await;
        let steps = batch.iter().map(|own| own.steps.count()).max().unwrap_or(1);
        let mut pause = Duration::ZERO;
        {
            let mut progress = derived.progress.lock();
            progress.running.clear();
            if !matches!(outcome, Ok(Some(_))) {
                progress.backlog.put_back(&derived.plan, &batch);
            }
            progress.backlog.forget_replaced(&derived.plan);
            progress.error = None;

            match outcome {
                Ok(Some(samples)) => worker.size = timed_batch_size(steps, &samples, began.elapsed()),
                Ok(None) => pause = RETRY_INTERVAL,
                // The batch may have been too large.
                Err(_) if steps > 1 => worker.size = steps.div_ceil(8),
                Err(error) if error.is_unavailable() => pause = RETRY_INTERVAL,
                Err(error) => {
                    pause = FAILURE_PAUSE;
                    progress.error = Some(error.into_plain().1);
                }
            }
        }

        self.publish_pending();
        if pause.is_zero() && worker.saved.elapsed() > SAVE_INTERVAL {
            // If this fails, the next leader repeats some work.
            let _ = self.store.commit(Vec::from_iter(self.backlog_entry())).await;
            worker.saved = Instant::now();
        }
        Some(pause)
    }

    /// Chooses the next steps, and marks them as running.
    async fn take_batch(&self, derived: &Derived, worker: &mut Worker) -> Option<Vec<RuleSteps>> {
        let plan = &derived.plan;
        self.find_beginnings(derived).await;
        self.expire(derived).ok()?;
        let state = self.state();
        // A rule that fails now would hold up the others.
        let is_usable = |rule: &PlannedRule| !matches!(state.rules[rule.index].health, RuleHealth::Failed(_));
        let next = |held: &TimeRanges| {
            let until_ms = self.step_of(self.cursor());
            derived.progress.lock().backlog.next_batch(plan, is_usable, held, until_ms, worker.size)
        };

        let mut batch = next(&TimeRanges::default());
        if batch.is_empty() {
            worker.held_since = None;
            return None;
        }
        if worker.held_since.is_none_or(|since| since.elapsed() < HOLD_MAX) {
            let mut held = derived.progress.lock().held.clone();
            if !next(&held).is_empty() {
                self.hold_for_writers(derived, &mut held).await;
            }
            batch = next(&held);
        }
        if batch.is_empty() {
            worker.held_since.get_or_insert_with(Instant::now);
            return None;
        }

        let mut progress = derived.progress.lock();
        progress.backlog.take(plan, &batch);
        progress.running.clone_from(&batch);
        progress.busy_since_ms.get_or_insert(self.context.now().0);
        Some(batch)
    }

    /// Adds the intervals whose input other groups are about to correct.
    pub(super) async fn hold_for_writers(&self, derived: &Derived, held: &mut TimeRanges) {
        let Ok(limits) = self.store.limits(self.tenant()) else { return };
        let inputs = derived.plan.inputs();
        let keys = inputs.iter().map(|metric| RuleKey::output(metric)).collect();
        let (writers, _) = self.context.client.find_rules(&self.stored.name, keys).await;

        for writer in writers.iter().filter(|writer| !writer.is_in_same_group) {
            let Some(metric) = inputs.iter().find(|metric| RuleKey::output(metric) == writer.snapshot.key)
            else {
                continue;
            };
            for (first_ms, last_ms) in writer.pending.iter() {
                derived.plan.hold(Change { metric, first_ms, last_ms: last_ms + limits.lookback_ms() }, held);
            }
        }
    }

    /// The time from which all input is certainly stored as raw samples, and samples can be written.
    pub(super) fn raw_since_ms(&self, derived: &Derived) -> Result<i64, ApiError> {
        let configs = self.context.client.state.serving()?.coordinator.tenants();
        let inputs = derived.plan.inputs();
        let may_be_input = |selector: &str| {
            let matchers = parse_selector(selector).unwrap_or_default();
            let mut names = matchers.iter().filter(|matcher| matcher.name() == METRIC_NAME);
            names.all(|name| inputs.iter().any(|metric| metric.is_empty() || name.matches(metric)))
        };

        let of_series = configs.series_retentions().into_iter();
        let of_inputs =
            of_series.filter(|(tenant, selector, _)| *tenant == self.tenant() && may_be_input(selector));
        let retentions = of_inputs.map(|(.., retentions)| retentions.raw);
        let raw_ms = retentions.fold(configs.retentions(Some(self.tenant())).raw, u64::min);
        // The oldest interval needs the samples before it.
        let raw_ms = raw_ms - GAP_MS_MAX.unsigned_abs().min(raw_ms / 2);
        let past_ms = u64::try_from(configs.limits(self.tenant()).past_max.as_millis()).unwrap_or(u64::MAX);
        let age_ms = raw_ms.min(past_ms.saturating_sub(2 * derived.plan.interval_ms().unsigned_abs()));
        Ok(self.context.now().0.saturating_sub_unsigned(age_ms).max(0))
    }

    /// Removes the steps that are too old to recompute. An SLO estimates them like the rest of its history.
    fn expire(&self, derived: &Derived) -> Result<(), ApiError> {
        if self.group.pending.lock().is_empty() {
            return Ok(());
        }

        let raw_since_ms = self.raw_since_ms(derived)?;
        let now_ms = self.context.now().0;
        for rule in &derived.plan.rules {
            let before_ms = raw_since_ms.max(now_ms.saturating_sub(rule.age_ms_max));
            let expired_ms = derived.progress.lock().backlog.expire(&derived.plan, rule, before_ms);
            if let Some(expired_ms) = expired_ms.filter(|_| rule.role == Role::SloEvents) {
                self.repeat_history(derived, TimestampMs(expired_ms));
            }
        }
        self.publish_pending();
        Ok(())
    }

    /// Finds out from when on each new rule may replace samples. Series that were stored before the rule come from another
    /// definition, whose input may be gone.
    async fn find_beginnings(&self, derived: &Derived) {
        for planned in &derived.plan.rules {
            if derived.progress.lock().backlog.since_ms(planned).is_some() {
                continue;
            }

            let saved_ms = self.step_of(self.stored.document.at);
            let since_ms = match self.has_outputs_before(derived, planned, saved_ms).await {
                Ok(false) => i64::MIN,
                Err(error) if error.is_unavailable() => return,
                Ok(true) | Err(_) => saved_ms,
            };
            derived.progress.lock().backlog.set_since(planned, since_ms);
        }
    }

    async fn has_outputs_before(
        &self,
        derived: &Derived,
        planned: &PlannedRule,
        time_ms: i64,
    ) -> Result<bool, ApiError> {
        let group = &self.group.rules;
        let rule = &group.rules[planned.index];
        let mut labels = group.labels_of(rule);
        labels.insert(METRIC_NAME, &rule.name);
        let matchers =
            labels.into_iter().filter_map(|(name, value)| Matcher::new(name, MatchOp::Equal, value).ok());

        let first_ms = self.raw_since_ms(derived)?.max(time_ms.saturating_sub(planned.age_ms_max));
        // The first evaluation also writes into the interval before it.
        let last_ms = derived.plan.floor(time_ms) - 1;
        let selection = Selection {
            tenant: self.tenant().clone(),
            matchers: matchers.collect(),
            start: TimestampMs(first_ms.min(last_ms - GAP_MS_MAX)),
            end: TimestampMs(last_ms),
            windows: None,
        };
        let retained = derived.plan.retained.as_ref();
        let limit = if retained.is_some() { LISTED_SERIES_MAX } else { 1 };
        let (series, has_more) = self.context.querier.stored().labels(&selection, limit).await?;
        Ok(has_more || series.iter().any(|labels| retained.is_none_or(|input| input.may_be_output(labels))))
    }

    /// Recomputes the steps of one stage in its `turn`. Returns the number of samples of each rule, or `None` if they must
    /// wait.
    pub(super) async fn run_batch(
        self: &Arc<Self>,
        derived: &Arc<Derived>,
        batch: Vec<RuleSteps>,
        priority: Priority<'static>,
        turn: &tokio::sync::Mutex<()>,
    ) -> Result<Option<Vec<usize>>, ApiError> {
        let _turn = turn.lock().await;
        let context = &self.context;
        let tenant = context.client.state.serving()?.coordinator.tenant(self.tenant());
        let [queries, writes] =
            [Resource::Queries, Resource::Samples].map(|resource| Charge::of_tenant(&tenant, resource));
        if self.awaits_backlog()
            || context.limiter.admit(&queries).and_then(|()| context.limiter.admit(&writes)).is_err()
        {
            return Ok(None);
        }

        let this = Arc::clone(self);
        let derived = Arc::clone(derived);
        let revising = async move { this.revise(&derived, &batch, priority).await };
        let (samples, written) = context.pool.run(&tenant.id, revising).await?;
        context.limiter.charge(&queries, samples.len());
        context.limiter.charge(&writes, written);
        Ok(Some(samples))
    }

    /// Whether clients are still delivering the samples of an outage.
    pub(super) fn awaits_backlog(&self) -> bool {
        let recovery = self.context.outages.recovery(self.tenant(), &self.group.rules);
        recovery.is_some_and(|recovery| recovery.is_waiting(self.context.now()))
    }

    /// The metrics of these rules that no other group writes.
    async fn exclusive_metrics(&self, derived: &Derived, batch: &[RuleSteps]) -> BTreeSet<&str> {
        let rules = batch.iter().map(|own| &derived.plan.rules[own.rule]);
        let name = |rule: &PlannedRule| self.group.rules.rules[rule.index].name.as_str();
        let of_role = |role| BTreeSet::from_iter(rules.clone().filter(|rule| rule.role == role).map(name));

        let mut recorded = of_role(Role::Recorded);
        let keys = recorded.iter().map(|metric| RuleKey::output(metric)).collect();
        let (writers, is_complete) = self.context.client.find_rules(&self.stored.name, keys).await;
        let is_shared =
            |key| writers.iter().any(|writer| !writer.is_in_same_group && writer.snapshot.key == key);
        recorded.retain(|metric| is_complete && !is_shared(RuleKey::output(metric)));

        // The labels of an SLO's rules select only its own series.
        recorded.extend(of_role(Role::SloRatio));
        recorded
    }

    /// Recomputes the steps of one stage. Returns the number of results of each rule, and that of written samples.
    async fn revise(
        &self,
        derived: &Derived,
        batch: &[RuleSteps],
        priority: Priority<'_>,
    ) -> Result<(Vec<usize>, usize), ApiError> {
        let limits =
            self.store.limits(self.tenant()).map_err(|error| ApiError::unavailable(error.to_string()))?;
        let mut reviser = Reviser::new(self, derived, priority, limits.work_memory_max);
        reviser.exclusive = self.exclusive_metrics(derived, batch).await;
        let mut computed = Vec::new();
        for steps in batch {
            computed.push(reviser.compute(*steps).await?);
        }
        let samples = computed.iter().map(|own| own.samples()).collect();

        // An evaluation in between would see new errors beside an old total, or continue a total that is being shifted.
        let _between_evaluations = self.evaluating.lock().await;
        self.store.confirm().await.map_err(|error| ApiError::unavailable(error.to_string()))?;
        let mut written = 0;
        for own in computed {
            let RuleSteps { rule, steps } = own.steps;
            let revised = reviser.revise(own).await?;
            written += revised.samples;

            let planned = &derived.plan.rules[rule];
            let backlog = &mut derived.progress.lock().backlog;
            let until_ms = self.step_of(self.cursor());
            if let Some((first_ms, last_ms)) = revised.changed {
                let metric = &self.group.rules.rules[planned.index].name;
                let change = Change { metric, first_ms, last_ms: last_ms + limits.lookback_ms() };
                backlog.add_change(&derived.plan, change, Some(planned), until_ms);
            }
            if let Some(next_ms) = revised.continues_until_ms {
                backlog.add(
                    &derived.plan,
                    planned,
                    steps.last_ms + 1,
                    derived.plan.ceil(next_ms).min(until_ms),
                );
            }
        }
        reviser.flush().await?;

        let intervals = batch.iter().map(|own| own.steps.count()).sum();
        self.context.metrics.record_recomputation(self.tenant(), intervals, written);
        Ok((samples, written))
    }

    /// Backfills the recording rules between two evaluation times for a user. Returns the number of samples of each rule, or
    /// `None` if that is an ordinary backfill.
    pub(crate) async fn backfill_for_user(
        self: Arc<Self>,
        first: TimestampMs,
        last: TimestampMs,
        only_events: bool,
    ) -> Result<Option<Vec<usize>>, ApiError> {
        let Some(derived) = self.derived.as_ref() else { return Ok(None) };
        let plan = &derived.plan;
        let steps = plan.steps(self.step_of(first), self.step_of(last.min(self.cursor())));
        if steps.first_ms < self.raw_since_ms(derived)? && plan.rules.iter().all(|rule| rule.total.is_none())
        {
            return Ok(None);
        }

        let mut samples = Vec::new();
        for mut stage in plan.stages(steps) {
            stage.retain(|own| !only_events || plan.rules[own.rule].role == Role::SloEvents);
            if stage.is_empty() {
                continue;
            }
            let this = Arc::clone(&self);
            let derived = Arc::clone(derived);
            let revising = async move { this.revise(&derived, &stage, Priority::User(None)).await };
            samples.extend(self.context.pool.run(self.tenant(), revising).await?.0);
        }
        self.publish_pending();
        Ok(Some(samples))
    }

    /// Evaluates a total at the step of a regular evaluation, and stores it. `None` for any other rule.
    pub(super) async fn evaluate_total(
        &self,
        index: usize,
        step_ms: i64,
    ) -> Result<Option<RuleQueryResult>, AlertingError> {
        let Some(derived) = self.derived.as_ref() else { return Ok(None) };
        let is_wanted = |rule: &PlannedRule| rule.index == index && rule.total.is_some();
        let Some(rule) = derived.plan.rules.iter().position(is_wanted) else { return Ok(None) };

        let mut reviser = Reviser::new(self, derived, Priority::Evaluation, usize::MAX);
        let stored = async {
            let computed =
                reviser.compute(RuleSteps { rule, steps: derived.plan.steps(step_ms, step_ms) }).await?;
            let revised = reviser.revise(computed).await?;
            reviser.flush().await.map(|()| revised.totals)
        };
        Ok(Some(match stored.await {
            Ok(totals) => RuleQueryResult::Complete(Value::Vector(totals)),
            Err(Failure::Write(error)) if error.is_retryable() => return Err(error.into()),
            Err(Failure::Read(error)) if error.is_unavailable() => {
                RuleQueryResult::Incomplete(error.into_plain().1)
            }
            Err(failure) => RuleQueryResult::Failed(ApiError::from(failure).into_plain().1),
        }))
    }
}

/// The number of steps in the batch after one that had these numbers of samples, and took this long.
pub(super) fn timed_batch_size(steps: usize, samples: &[usize], took: Duration) -> usize {
    let in_time = (steps as f64 * BATCH_TIME.as_secs_f64() / took.as_secs_f64()) as usize;
    next_batch_size(steps, samples).min(in_time.max(SLOW_BATCH_STEPS_MIN))
}
