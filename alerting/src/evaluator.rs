//! Evaluates a rule group at each of its scheduled times. State changes are committed before alerts are sent.

mod catch_up;
pub(crate) mod context;
pub(crate) mod crash_log;
pub(crate) mod quarantine;
mod restore;
mod rule_health;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use catch_up::PrefetchedResults;
use futures::FutureExt as _;
use parking_lot::Mutex;
use rule_health::UnhealthyRules;
use saturn_api::Requester;
use saturn_cluster::store::ShardStore;
use saturn_cluster::{StoreEntry, failpoints};
use saturn_model::work::{self, WorkLimits};
use saturn_model::{MemoryReservation, TenantId, TimestampMs};
use saturn_promql::{VectorSample, format_value};
use saturn_ruler::rules::{
    AlertChange, AlertState, CATCH_UP_MS_MAX, EvaluationStep, EvaluationTiming, GroupChanges,
    GroupEvaluation, GroupState, OutgoingAlert, RuleGroup, RuleHealth, RuleQueryResult, Schedule,
    SendOptions, alerts_to_send,
};

use self::context::TenantShare;
use super::rpc::GroupReport;
use super::stored::{Event, EventKind, StoredGroup, event_entry};
use crate::config::{INTERVAL_MS, RETRY_INTERVAL};
use crate::error::AlertingError;
use crate::evaluator::context::EvaluationContext;
use crate::metrics::RuleCounts;
use crate::querier::RuleQuery;

/// An evaluation without state changes is committed only this often. A new leader repeats the later ones,
/// with the same results.
const CHECKPOINT_INTERVAL_MS: i64 = 60_000;
/// How often a firing alert is resent to the built-in Alertmanager. The alert stays valid for four times as
/// long, so that an outage of this shard does not resolve it.
const BUILT_IN_RESEND_MS: i64 = 900_000;
/// How often a firing alert is resent to external Alertmanagers, as in Prometheus.
const EXTERNAL_RESEND_MS: i64 = 60_000;

/// The evaluation loop and state of one rule group.
pub(crate) struct Evaluator {
    pub(crate) context: Arc<EvaluationContext>,
    store: Arc<ShardStore>,
    busy: Arc<BusyTime>,
    pub(crate) stored: StoredGroup,
    pub(crate) group: RuleGroup,
    pub(crate) schedule: Schedule,
    /// The queries that do not read the group's own output.
    independent_queries: BTreeSet<String>,
    /// Held during an evaluation.
    pub(crate) evaluating: tokio::sync::Mutex<()>,
    progress: Mutex<Progress>,
    share: Arc<TenantShare>,
    /// The memory of the group's state, in the tenant's share.
    memory: MemoryReservation,
    /// The end of the group's last quarantine, in Unix milliseconds.
    pub(crate) quarantined_until_ms: AtomicI64,
}

/// The time that the groups of one shard have spent in evaluations, in microseconds.
#[derive(Default)]
pub(crate) struct BusyTime(AtomicU64);

impl BusyTime {
    fn add(&self, time: Duration) {
        self.0.fetch_add(u64::try_from(time.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Returns the seconds since the last call.
    pub(crate) fn take_seconds(&self) -> f64 {
        self.0.swap(0, Ordering::Relaxed) as f64 / 1e6
    }
}

/// The state of a group after its last evaluation.
struct Progress {
    state: Arc<GroupState>,
    timings: Vec<EvaluationTiming>,
    /// Time of the last committed evaluation.
    stored: Option<TimestampMs>,
    unhealthy: UnhealthyRules,
}

/// An evaluation with incomplete query results is retried for this long: other nodes take over within seconds
/// after a failure.
const COMPLETE_WITHIN_MS: i64 = 5_000;

/// Rules wait at least this long for samples, so more recent writes are later than the evaluation time.
const AGE_MAX: Duration = Duration::from_secs(1);

impl Evaluator {
    pub(crate) fn new(
        context: Arc<EvaluationContext>,
        store: Arc<ShardStore>,
        busy: Arc<BusyTime>,
        stored: StoredGroup,
        group: RuleGroup,
        state: GroupState,
    ) -> Self {
        let name = &stored.name;
        let schedule = Schedule::of(&name.tenant, &name.namespace, &group, INTERVAL_MS);
        let share = context.share(&name.tenant);
        let memory = share.memory.empty_reservation();
        memory.resize(state.bytes());
        let progress = Progress {
            stored: state.last_evaluation,
            state: Arc::new(state),
            timings: Vec::new(),
            unhealthy: UnhealthyRules::default(),
        };
        let (evaluating, progress) = (tokio::sync::Mutex::default(), Mutex::new(progress));
        let independent_queries = group.prefetchable_queries().into_iter().map(str::to_owned).collect();
        Self {
            context,
            store,
            busy,
            stored,
            group,
            schedule,
            independent_queries,
            evaluating,
            progress,
            share,
            memory,
            quarantined_until_ms: AtomicI64::new(0),
        }
    }

    pub(crate) fn state(&self) -> Arc<GroupState> {
        Arc::clone(&self.progress.lock().state)
    }

    pub(crate) fn tenant(&self) -> &TenantId {
        &self.stored.name.tenant
    }

    /// How long the next evaluation is overdue, in milliseconds.
    pub(crate) fn lag_ms(&self, now: TimestampMs) -> i64 {
        let last = self.progress.lock().state.last_evaluation;
        last.map_or(0, |last| (now.0 - self.schedule.next_after(last).0).max(0))
    }

    pub(crate) fn report(&self) -> GroupReport {
        let progress = self.progress.lock();
        GroupReport {
            name: self.stored.name.clone(),
            version: self.stored.document.version,
            state: (*progress.state).clone(),
            timings: progress.timings.clone(),
        }
    }

    /// The time after which a group without a committed evaluation is due. Its first leader may have failed
    /// before the first evaluation, so this is when the group was saved. An older group without state was
    /// restored from an archive, and starts now.
    fn first_due(&self) -> TimestampMs {
        let (saved, now) = (self.stored.document.at, self.context.now());
        if (0..CATCH_UP_MS_MAX).contains(&(now.0 - saved.0)) { saved } else { now }
    }

    /// Runs all evaluations in order, including missed ones. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let context = &self.context;
        if !context.is_enabled {
            return std::future::pending().await;
        }
        let mut last =
            self.state().last_evaluation.unwrap_or_else(|| self.schedule.at_or_before(self.first_due()));
        // The previous leader may have failed after it committed an evaluation and before it sent the alerts.
        let mut is_sent = false;
        loop {
            // A group with a query offset need not wait for the newest samples.
            let wait_ms = context.wait_ms(self.tenant()) - self.group.query_offset_ms.unwrap_or(0);
            let wait_ms = wait_ms.max(0);
            let missed = self.schedule.missed(last, TimestampMs(context.now().0 - wait_ms));
            if let Some((from, to)) = missed.gap {
                let (tenant, group) = (self.tenant(), &self.group.name);
                tracing::warn!(
                    %tenant, group, %from, %to,
                    "missed rule evaluations are too old to catch up; skipping them"
                );
            }
            let times = missed.times.len();
            context.metrics.record_catch_up(self.tenant(), times.saturating_sub(1));
            let (mut prefetched, due) =
                (PrefetchedResults::default(), Arc::<[TimestampMs]>::from(missed.times));
            for (index, at) in due.iter().copied().enumerate() {
                let _evaluating = self.evaluating.lock().await;
                let evaluation =
                    self.evaluate_in_turn(Arc::clone(&due), index, std::mem::take(&mut prefetched));
                match AssertUnwindSafe(evaluation).catch_unwind().await {
                    Ok(Ok(left)) => prefetched = left,
                    Ok(Err(error)) => {
                        tracing::debug!(
                            group = self.group.name, %error,
                            "cannot evaluate rule group; retrying"
                        );
                        tokio::time::sleep(RETRY_INTERVAL).await;
                        break;
                    }
                    // One rule must not crash the node repeatedly.
                    Err(_) => {
                        let (tenant, group) = (self.tenant(), &self.group.name);
                        tracing::error!(
                            %tenant, group, slot = %at,
                            "internal error: rule group evaluation panicked; skipping this evaluation"
                        );
                    }
                }
                last = at;
            }
            if times > 0 || !is_sent {
                let this = Arc::clone(&self);
                let sending = async move { this.send_due_alerts(last).await };
                let has_alerts = self.state().rules.iter().any(|rule| !rule.alerts.is_empty());
                let sent =
                    if has_alerts { context.pool.run(self.tenant(), sending).await } else { sending.await };
                is_sent = sent.is_ok();
                if let Err(error) = sent
                    && times > 0
                {
                    let (tenant, group) = (self.tenant(), &self.group.name);
                    tracing::warn!(
                        %tenant, group, %error,
                        "cannot send alerts to the Alertmanager; retrying every second"
                    );
                }
            }
            let next = self.schedule.next_after(last).0 + wait_ms - context.now().0;
            let next = Duration::from_millis(next.try_into().unwrap_or(0));
            tokio::time::sleep(if is_sent { next } else { next.min(RETRY_INTERVAL) }).await;
        }
    }

    /// Waits for an evaluation slot, and runs one of the due evaluations off the async threads. Returns the
    /// prefetched results that are left.
    async fn evaluate_in_turn(
        self: &Arc<Self>,
        times: Arc<[TimestampMs]>,
        index: usize,
        mut prefetched: PrefetchedResults,
    ) -> Result<PrefetchedResults, AlertingError> {
        let _alone = self.wait_for_other_suspects().await;
        let _queued = self.share.queued.acquire().await;
        let requester =
            Requester { tenant: self.tenant().clone(), is_critical: false, running_max: usize::MAX };
        let _slot = self.context.slots.acquire(requester).await.expect("the queue has no limit");
        let this = Arc::clone(self);
        let evaluation = async move {
            let outcome = this.evaluate(&times, index, &mut prefetched).await;
            this.memory.resize(this.state().bytes());
            outcome.map(|()| prefetched)
        };
        self.context.pool.run(self.tenant(), evaluation).await
    }

    /// Runs one of the due evaluations, and commits its state changes.
    async fn evaluate(
        &self,
        times: &[TimestampMs],
        index: usize,
        prefetched: &mut PrefetchedResults,
    ) -> Result<(), AlertingError> {
        let at = times[index];
        let context = &self.context;
        let began = Instant::now();
        // Two leaders would write two values for one timestamp.
        self.store.confirm().await?;
        self.quarantine_if_due().await?;
        let (quarantine, limits) = (self.quarantine_reason(), self.store.limits(self.tenant())?);
        let attempt = quarantine.is_none().then(|| context.crashes.begin(self.crash_id()));
        if attempt.is_some() {
            failpoints::hit("rules: evaluating");
        }
        self.share.memory.set_bytes_max(limits.rule_memory_max.min(context.pool.tenant_bytes_max()));
        let rejections = self.share.memory.rejections();
        if index.is_multiple_of(catch_up::EVALUATIONS_MAX) && quarantine.is_none() {
            let next = &times[index..times.len().min(index + catch_up::EVALUATIONS_MAX)];
            *prefetched = PrefetchedResults::fetch(
                &context.querier,
                self.tenant(),
                &self.group,
                next,
                limits.work_memory_max,
            )
            .await;
        }
        let before = self.state();
        let mut evaluation =
            GroupEvaluation::new(&self.group, &before, at, 0, context.server()).with_memory(&self.memory);
        let timings = self.run_rules(&mut evaluation, prefetched, quarantine, limits.work()).await;
        if work::is_cancelled() {
            return Err(AlertingError::IncompleteResults);
        }
        let (mut after, mut changes) = evaluation.finish();
        attempt.into_iter().for_each(crash_log::Attempt::succeed);
        if self.share.memory.rejections() > rejections {
            self.record_blocked("rule_memory_max");
        }
        let is_new = is_incomplete(&after) && !is_incomplete(&before);
        if is_new && context.now().0 - at.0 < context.wait_ms(self.tenant()) + COMPLETE_WITHIN_MS {
            return Err(AlertingError::IncompleteResults);
        }
        if before.last_evaluation.is_none() {
            restore::from_series(&context.querier, self.tenant(), &self.group, &mut after, &mut changes)
                .await;
        }
        let stored = self.commit(at, &changes).await?;
        self.busy.add(began.elapsed());
        let failed = after.rules.iter().filter(|rule| matches!(rule.health, RuleHealth::Failed(_))).count();
        let incomplete =
            after.rules.iter().filter(|rule| matches!(rule.health, RuleHealth::Incomplete { .. })).count();
        let took = timings.iter().map(|timing| timing.seconds).sum();
        context.metrics.record_evaluation(
            self.tenant(),
            RuleCounts { all: after.rules.len(), failed, incomplete },
            took,
        );
        let mut progress = self.progress.lock();
        (progress.state, progress.timings, progress.stored) = (Arc::new(after), timings, stored);
        Ok(())
    }

    /// Runs the queries and writes of an evaluation, and returns the time of each rule. In a `quarantine`,
    /// each rule fails with its reason.
    async fn run_rules(
        &self,
        evaluation: &mut GroupEvaluation<'_>,
        prefetched: &mut PrefetchedResults,
        quarantine: Option<String>,
        limits: WorkLimits,
    ) -> Vec<EvaluationTiming> {
        let context = &self.context;
        // Each rule has a work budget of its own.
        let mut budget = (0, context.pool.budget(self.tenant(), limits));
        let mut timings = vec![EvaluationTiming { at: context.now(), seconds: 0.0 }; self.group.rules.len()];
        let mut unwritten = Vec::new();
        loop {
            let (rule, began) = (evaluation.rule(), Instant::now());
            let reads_own_output = |text: &str| !self.independent_queries.contains(text);
            let needs_output = match evaluation.next() {
                EvaluationStep::Query { text, .. } => reads_own_output(text),
                EvaluationStep::Write(_) => false,
                EvaluationStep::Done => true,
            };
            if needs_output && !unwritten.is_empty() {
                self.write(std::mem::take(&mut unwritten), evaluation).await;
            }
            match evaluation.next() {
                EvaluationStep::Query { text, time } => {
                    let quarantined = quarantine.clone().map(RuleQueryResult::Failed);
                    let result = match quarantined.or_else(|| prefetched.take(text, time)) {
                        Some(result) => result,
                        None => {
                            let age_max = if reads_own_output(text) { Duration::ZERO } else { AGE_MAX };
                            context
                                .querier
                                .query(self.tenant(), RuleQuery { age_max, ..RuleQuery::instant(text, time) })
                                .await
                        }
                    };
                    if budget.0 != rule {
                        budget = (rule, context.pool.budget(self.tenant(), limits));
                    }
                    budget.1.enter(|| evaluation.complete_query(result));
                    if let Some(setting) = budget.1.exceeded().and_then(|error| error.setting()) {
                        self.record_blocked(setting);
                    }
                }
                EvaluationStep::Write(samples) => {
                    unwritten.push((rule, samples.to_vec()));
                    evaluation.complete_write(Ok(()));
                }
                EvaluationStep::Done => break,
            }
            if let Some(timing) = timings.get_mut(rule) {
                timing.seconds += began.elapsed().as_secs_f64();
            }
        }
        timings
    }

    fn record_blocked(&self, setting: &'static str) {
        self.context.querier.state.record_blocked(setting, &format!("rules of tenant {}", self.tenant()));
    }

    /// Writes the output of several rules in one request.
    async fn write(&self, samples: Vec<(usize, Vec<VectorSample>)>, evaluation: &mut GroupEvaluation<'_>) {
        let write =
            async |samples: &[VectorSample]| self.context.appender.append(self.tenant(), samples).await;
        let all: Vec<VectorSample> = samples.iter().flat_map(|(_, samples)| samples).cloned().collect();
        if write(&all).await.is_ok() {
            return;
        }
        // Retry rule by rule, to find out whose samples were rejected.
        for (rule, samples) in samples {
            if let Err(error) = write(&samples).await {
                evaluation.fail_write(rule, error.to_string());
            }
        }
    }

    /// Commits state changes and their history events. Returns the time of the last committed evaluation.
    async fn commit(
        &self,
        at: TimestampMs,
        changes: &GroupChanges,
    ) -> Result<Option<TimestampMs>, AlertingError> {
        let stored = self.progress.lock().stored;
        let is_due = stored.is_none_or(|stored| at.0 - stored.0 >= CHECKPOINT_INTERVAL_MS);
        if changes.is_empty() && !is_due {
            return Ok(stored);
        }
        let prefix = self.stored.name.prefix();
        let entry = |(key, text): (String, Option<String>)| StoreEntry {
            key: format!("{prefix}state/{key}").into(),
            value: text.map(Into::into),
        };
        let events = changes.alerts.iter().filter_map(|change| event(change, at));
        let events: Vec<StoreEntry> = events.map(|event| event_entry(self.tenant(), &event)).collect();
        let has_events = !events.is_empty();
        if has_events {
            failpoints::hit("rules: evaluated");
        }
        self.store
            .commit(events.into_iter().chain(changes.entries().into_iter().map(entry)).collect())
            .await?;
        if has_events {
            failpoints::hit("rules: committed");
        }
        Ok(Some(at))
    }

    /// Sends the alerts that are due after an evaluation.
    async fn send_due_alerts(&self, at: TimestampMs) -> Result<(), AlertingError> {
        let (state, mut unhealthy) = {
            let progress = self.progress.lock();
            (Arc::clone(&progress.state), progress.unhealthy.clone())
        };
        let mut sent = (*state).clone();
        let mut alerts = alerts_to_send(&self.group, &mut sent, at, &self.send_options());
        alerts.extend(unhealthy.alerts(&self.stored.name, &self.group, &state, at));
        if !alerts.is_empty() {
            self.send(&alerts).await?;
        }
        let mut progress = self.progress.lock();
        (progress.state, progress.unhealthy) = (Arc::new(sent), unhealthy);
        Ok(())
    }

    pub(crate) fn send_options(&self) -> SendOptions<'_> {
        let context = &self.context;
        let is_built_in = context.notifier.is_built_in();
        SendOptions {
            resend_delay_ms: if is_built_in { BUILT_IN_RESEND_MS } else { EXTERNAL_RESEND_MS },
            interval_ms: self.schedule.interval_ms,
            server: context.server(),
        }
    }

    pub(crate) async fn send(&self, alerts: &[OutgoingAlert]) -> Result<(), AlertingError> {
        self.context.notifier.send(self.tenant(), alerts).await
    }
}

fn is_incomplete(state: &GroupState) -> bool {
    state.rules.iter().any(|rule| matches!(rule.health, RuleHealth::Incomplete { .. }))
}

/// The history event for a change of an alert.
fn event(change: &AlertChange, at: TimestampMs) -> Option<Event> {
    let kind = match (change.before, change.after.as_ref().map(|alert| alert.state)) {
        (Some(AlertState::Firing { .. }), Some(AlertState::Firing { .. }))
        | (Some(AlertState::Resolved { .. }), None) => {
            return None;
        }
        (_, Some(AlertState::Pending)) => EventKind::Pending,
        (_, Some(AlertState::Firing { .. })) => EventKind::Firing,
        (_, Some(AlertState::Resolved { .. })) => EventKind::Resolved,
        (_, None) => EventKind::Cleared,
    };
    let pairs = change.labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
    let detail = change.after.as_ref().map(|alert| format!("value {}", format_value(alert.value)));
    let (labels, by) = (pairs.collect::<BTreeMap<_, _>>(), String::new());
    Some(Event { at, kind, labels, by, detail: detail.unwrap_or_default() })
}
