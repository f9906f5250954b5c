//! Evaluates a rule group at each of its scheduled times. State changes are committed before alerts are sent.
//!
//! `scheduler` and `pace` decide when, and `early` fires alerts ahead of the wait for late samples. `recovery` bridges the
//! time after an outage. `handover` continues rules that come from other groups, and `failover` those of another region.
//! `derived` and `reunion` correct earlier results, and `slo_history` backfills an SLO.

pub(crate) mod backfill;
mod catch_up;
pub(crate) mod changes;
pub(crate) mod context;
pub(crate) mod crash_log;
pub(crate) mod derived;
mod early;
mod failover;
mod handover;
mod pace;
pub(crate) mod past_queries;
pub(crate) mod quarantine;
mod recompute;
mod recovery;
mod restore;
mod reunion;
mod revise;
mod rule_health;
mod scheduler;
pub(crate) mod slo_history;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use catch_up::PrefetchedResults;
use parking_lot::Mutex;
use rule_health::UnhealthyRules;
use saturn_cluster::store::ShardStore;
use saturn_cluster::{StoreEntry, failpoints};
use saturn_model::work::{self, WorkLimits};
use saturn_model::{Limits, MemoryReservation, TenantId, TimestampMs, is_stale_nan};
use saturn_promql::{SampleValue, StandingPlans, VectorSample, format_value};
use saturn_query_frontend::CacheMode;
use saturn_ruler::recompute::Backlog;
use saturn_ruler::rules::{
    AlertChange, AlertState, CATCH_UP_MS_MAX, EarlyAlerts, EvaluationStep, EvaluationTiming, GroupChanges,
    GroupEvaluation, GroupState, OutgoingAlert, RuleGroup, RuleHealth, RuleKey, RuleQueryResult, SendOptions,
    alerts_to_send, firing_labels, has_alerts_to_send, metrics_of,
};

use self::context::TenantShare;
use super::rpc::GroupReport;
use super::stored::{Event, EventKind, HistoryProgress, StoredGroup, event_entry};
use crate::error::AlertingError;
use crate::evaluator::context::EvaluationContext;
use crate::metrics::RuleCounts;
use crate::querier::RuleQuery;
use crate::rule_index::{GroupProgress, IndexedGroup, Registration};
use crate::timing::Timing;

/// An evaluation without state changes is committed only this often, and before a handover. After a
/// failure, the new leader repeats the later ones, with the same results.
const CHECKPOINT_INTERVAL_MS: i64 = 60_000;

/// The standing plans of all tenants may take this part of what the work of one may.
const PLAN_MEMORY_DIVISOR: usize = 2;

/// The evaluation loop and state of one rule group.
pub(crate) struct Evaluator {
    pub(crate) context: Arc<EvaluationContext>,
    store: Arc<ShardStore>,
    busy: Arc<BusyTime>,
    pub(crate) stored: StoredGroup,
    pub(crate) group: Registration,
    /// The keys of the rules that may write the metrics which the group reads.
    inputs: BTreeSet<RuleKey>,
    /// The queries that do not read the group's own output.
    independent_queries: BTreeSet<String>,
    /// Set if the group's series are recomputed.
    derived: Option<Arc<derived::Derived>>,
    /// Held during an evaluation.
    pub(crate) evaluating: tokio::sync::Mutex<()>,
    status: Mutex<Status>,
    early: EarlyAlerts,
    /// For each rule, whether it is evaluated at the ticks between the intervals.
    frequent: Vec<bool>,
    /// `None` if the group reads other tenants or regions, or is recomputed.
    plans: Option<Arc<StandingPlans>>,
    share: Arc<TenantShare>,
    /// The memory of the group's state, in the tenant's share.
    memory: MemoryReservation,
    /// The end of the group's last quarantine, in Unix milliseconds.
    pub(crate) quarantined_until_ms: AtomicI64,
}

/// The state of a group that an earlier leader or version has left.
pub(crate) struct InitialState {
    pub(crate) state: GroupState,
    pub(crate) backlog: Option<Backlog>,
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

/// The parts of a group's state that other groups do not need.
#[derive(Default)]
struct Status {
    timings: Vec<EvaluationTiming>,
    /// Time of the last committed evaluation.
    stored: Option<TimestampMs>,
    unhealthy: UnhealthyRules,
    /// The unsent ends of alerts that are pending again, because their `for` was raised.
    withdrawn: Vec<OutgoingAlert>,
    provisional: Option<recovery::Provisional>,
    history: Option<HistoryProgress>,
    last_early: Option<pace::LastEarly>,
}

/// Rules wait at least this long for samples, so more recent writes are later than the evaluation time.
const AGE_MAX: Duration = Duration::from_secs(1);

impl Evaluator {
    pub(crate) fn new(
        context: Arc<EvaluationContext>,
        store: Arc<ShardStore>,
        busy: Arc<BusyTime>,
        stored: StoredGroup,
        group: RuleGroup,
        InitialState { state, backlog }: InitialState,
    ) -> Self {
        let name = &stored.name;
        let limits = store.limits(&name.tenant).unwrap_or_default();
        let Timing { schedule, ticks } = Timing::of(&name.tenant, &name.namespace, &group, &limits);
        let early = EarlyAlerts::new(&group);
        let frequent = group.rules_with_alert_interval();
        let share = context.share(&name.tenant);
        let memory = share.memory.empty_reservation();
        memory.resize(state.bytes());
        let status = Mutex::new(Status { stored: state.last_evaluation, ..Status::default() });
        let cursor = state
            .last_evaluation
            .unwrap_or_else(|| ticks.at_or_before(first_due(stored.document.at, context.now())));
        let progress = Mutex::new(GroupProgress { state: Arc::new(state), cursor, is_sent: false });
        let inputs = group
            .rules
            .iter()
            .flat_map(|rule| metrics_of(&rule.query))
            .map(|name| RuleKey::output(&name))
            .collect();
        let independent_queries = group.prefetchable_queries().into_iter().map(str::to_owned).collect();
        let derived =
            derived::Derived::new(&stored, &group, schedule, backlog, context.now().0).map(Arc::new);
        let plans = (derived.is_none() && !group.has_sources())
            .then(|| Arc::new(StandingPlans::new([share.plan_memory.clone(), context.plan_memory.clone()])));
        let group = context.index.register(IndexedGroup {
            name: name.clone(),
            rules: group,
            schedule,
            ticks,
            is_removed: false,
            pending: Mutex::default(),
            progress,
        });
        Self {
            context,
            store,
            busy,
            stored,
            group,
            inputs,
            independent_queries,
            derived,
            evaluating: tokio::sync::Mutex::default(),
            status,
            early,
            frequent,
            plans,
            share,
            memory,
            quarantined_until_ms: AtomicI64::new(0),
        }
    }

    pub(crate) fn state(&self) -> Arc<GroupState> {
        Arc::clone(&self.group.progress.lock().state)
    }

    /// Replaces the state after an evaluation, whose alerts are still to be sent.
    fn set_state(&self, state: GroupState) {
        let mut progress = self.group.progress.lock();
        progress.cursor = state.last_evaluation.map_or(progress.cursor, |at| at.max(progress.cursor));
        (progress.state, progress.is_sent) = (Arc::new(state), false);
    }

    /// The time after which the regular evaluations continue.
    fn cursor(&self) -> TimestampMs {
        self.group.progress.lock().cursor
    }

    /// The time of the last evaluation, whether regular or provisional.
    fn evaluated_until(&self) -> TimestampMs {
        let cursor = self.cursor();
        let provisional =
            self.status.lock().provisional.as_ref().and_then(|provisional| provisional.state.last_evaluation);
        provisional.map_or(cursor, |at| at.max(cursor))
    }

    /// Whether the group has only provisional results since an outage.
    pub(crate) fn is_recovering(&self) -> bool {
        self.status.lock().provisional.is_some()
    }

    /// Reads the tenant's limits, and applies those on the memory of its rules.
    fn limits(&self) -> Result<Limits, AlertingError> {
        let limits = self.store.limits(self.tenant())?;
        let bytes_max = self.context.pool.tenant_bytes_max();
        self.share.memory.set_bytes_max(limits.rule_memory_max.min(bytes_max));
        self.share.plan_memory.set_bytes_max(limits.rule_memory_max);
        self.context.plan_memory.set_bytes_max(bytes_max / PLAN_MEMORY_DIVISOR);
        Ok(limits)
    }

    /// Makes the next queries read their samples, instead of sharing the values of earlier ones.
    fn forget_values(&self) {
        self.plans.iter().for_each(|plans| plans.forget_values());
    }

    pub(crate) fn tenant(&self) -> &TenantId {
        &self.stored.name.tenant
    }

    /// Whether the tenant's settings have changed the times of the group since it started.
    pub(crate) fn has_outdated_timing(&self) -> bool {
        let timing =
            |limits| Timing::of(self.tenant(), &self.stored.name.namespace, &self.group.rules, &limits);
        self.store.limits(self.tenant()).is_ok_and(|limits| timing(limits) != self.group.timing())
    }

    /// How long the next evaluation is overdue, in milliseconds.
    pub(crate) fn lag_ms(&self, now: TimestampMs) -> i64 {
        if self.is_standby() {
            return 0;
        }
        (now.0 - self.pace(true).next_after(self.evaluated_until()).0).max(0)
    }

    pub(crate) fn report(&self) -> GroupReport {
        let recomputation_error = self.recomputation_error();
        let (state, status) = (self.state(), self.status.lock());
        let provisional = status.provisional.as_ref().map(|provisional| provisional.state.view(&state));
        GroupReport {
            name: self.stored.name.clone(),
            version: self.stored.document.version,
            state: provisional.unwrap_or_else(|| (*state).clone().with_early_alerts()),
            timings: status.timings.clone(),
            history: status.history.clone(),
            recomputation_error,
        }
    }

    /// Runs a regular evaluation, and commits its state changes. With `needs_complete`, it fails if query
    /// results have become incomplete.
    async fn evaluate(
        &self,
        at: TimestampMs,
        prefetched: &mut PrefetchedResults,
        needs_complete: bool,
    ) -> Result<(), AlertingError> {
        let context = &self.context;
        let began = Instant::now();
        let before = self.state();
        let records = self.group.schedule.includes(at);
        // Two leaders would write two values for one timestamp. Most ticks between the intervals write and send nothing.
        let is_quiet = !records && !before.rules.iter().any(pace::has_active_alerts);
        if !is_quiet {
            self.store.confirm().await?;
        }
        if context
            .outages
            .recovery(self.tenant(), &self.group.rules)
            .is_some_and(|recovery| recovery.is_waiting(context.now()))
        {
            return Err(AlertingError::Recovering);
        }
        self.quarantine_if_due().await?;
        let (quarantine, limits) = (self.quarantine_reason(), self.limits()?);
        let attempt = quarantine.is_none().then(|| context.crashes.begin(self.crash_id()));
        if attempt.is_some() {
            failpoints::hit("rules: evaluating");
        }
        let rejections = self.share.memory.rejections();
        if let Some(derived) = &self.derived {
            // The results of a catch-up are as old as its first evaluation.
            derived.begin_evaluation(self.step_of(at), prefetched.began.get_or_insert(context.now()).0);
        }
        if quarantine.is_none() {
            prefetched.fetch(&context.querier, &self.group, limits.work_memory_max).await;
        }
        let mut evaluation = GroupEvaluation::new(&self.group.rules, &before, at, 0, context.server())
            .with_memory(&self.memory)
            .holding_alerts(self.is_holding_alerts(at))
            .only((!records).then_some(&self.frequent));
        let mut timings =
            self.run_rules(&mut evaluation, prefetched, quarantine, limits.work(), !is_quiet).await?;
        if work::is_cancelled() {
            return Err(AlertingError::IncompleteResults);
        }
        let (mut after, mut changes) = evaluation.finish();
        attempt.into_iter().for_each(crash_log::Attempt::succeed);
        if self.share.memory.rejections() > rejections {
            self.record_blocked("rule_memory_max");
        }
        if needs_complete && is_incomplete(&after) && !is_incomplete(&before) {
            return Err(AlertingError::IncompleteResults);
        }
        if before.last_evaluation.is_none() {
            restore::from_series(
                &context.querier,
                self.tenant(),
                &self.group.rules,
                &mut after,
                &mut changes,
            )
            .await;
        }
        let stored = self.commit(at, &changes).await?;
        self.busy.add(began.elapsed());
        let is_evaluated = |rule: &usize| records || self.frequent[*rule];
        let healths = || (0..after.rules.len()).filter(is_evaluated).map(|rule| &after.rules[rule].health);
        let counts = RuleCounts {
            all: healths().count(),
            failed: healths().filter(|health| matches!(health, RuleHealth::Failed(_))).count(),
            incomplete: healths().filter(|health| matches!(health, RuleHealth::Incomplete { .. })).count(),
        };
        context.metrics.record_evaluation(
            self.tenant(),
            counts,
            timings.iter().map(|timing| timing.seconds).sum(),
        );
        let withdrawn = self.withdrawn_alerts(&before, &after, &changes);
        self.set_state(after);
        let mut status = self.status.lock();
        for (rule, earlier) in status.timings.iter().enumerate().filter(|(rule, _)| !is_evaluated(rule)) {
            timings[rule] = *earlier;
        }
        (status.timings, status.stored) = (timings, stored);
        status.withdrawn.extend(withdrawn);
        Ok(())
    }

    /// The ends of the alerts that went from firing back to pending.
    fn withdrawn_alerts(
        &self,
        before: &GroupState,
        after: &GroupState,
        changes: &GroupChanges,
    ) -> Vec<OutgoingAlert> {
        let firing = std::cell::LazyCell::new(|| firing_labels(&after.rules));
        let withdrawn = changes.alerts.iter().filter(|change| {
            change.after.as_ref().is_some_and(|alert| alert.state == AlertState::Pending)
                && !firing.contains(&change.labels)
        });
        let end = |change: &AlertChange| {
            let alert = before.rules[change.rule].firing(&change.labels)?;
            OutgoingAlert::of(
                &self.group.rules,
                &self.group.rules.rules[change.rule],
                alert,
                changes.eval_time,
                self.context.server(),
            )
        };
        withdrawn.filter_map(end).collect()
    }

    /// Runs the queries and writes of an evaluation, and returns the time of each rule. In a `quarantine`,
    /// each rule fails with its reason. Unless the leadership `is_confirmed`, that happens before a write.
    async fn run_rules(
        &self,
        evaluation: &mut GroupEvaluation<'_>,
        prefetched: &mut PrefetchedResults,
        quarantine: Option<String>,
        limits: WorkLimits,
        is_confirmed: bool,
    ) -> Result<Vec<EvaluationTiming>, AlertingError> {
        let context = &self.context;
        // Each rule has a work budget of its own.
        let mut budget = (0, context.pool.budget(self.tenant(), limits));
        let mut timings =
            vec![EvaluationTiming { at: context.now(), seconds: 0.0 }; self.group.rules.rules.len()];
        let mut unwritten = Vec::new();
        // A total stores its values itself.
        let mut stored_rule = None;
        let mut queried_rule = None;
        self.forget_values();
        loop {
            let (rule, began) = (evaluation.rule(), Instant::now());
            let reads_own_output = |text: &str| !self.independent_queries.contains(text);
            let needs_output = match evaluation.next() {
                EvaluationStep::Query { text, .. } => reads_own_output(text),
                EvaluationStep::Write(_) => false,
                EvaluationStep::Done => true,
            };
            if needs_output && !unwritten.is_empty() {
                if !is_confirmed {
                    self.store.confirm().await?;
                }
                self.write(std::mem::take(&mut unwritten), evaluation).await?;
                self.forget_values();
            }
            match evaluation.next() {
                EvaluationStep::Query { text, time } => {
                    // Further queries of a rule come from its templates.
                    let plans = self.plans.as_ref().filter(|_| queried_rule.replace(rule) != Some(rule));
                    let quarantined = quarantine.clone().map(RuleQueryResult::Failed);
                    let result = match quarantined {
                        Some(result) => result,
                        None => match self.evaluate_total(rule, time.0).await? {
                            Some(result) => {
                                stored_rule = Some(rule);
                                result
                            }
                            None => self.query(text, time, prefetched, plans).await,
                        },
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
                    let is_new = |sample: &&VectorSample| {
                        stored_rule != Some(rule)
                            || matches!(sample.value, SampleValue::Float(value) if is_stale_nan(value))
                    };
                    let samples = Vec::from_iter(samples.iter().filter(is_new).cloned());
                    if !self.group.rules.is_shadow && !samples.is_empty() {
                        unwritten.push((rule, samples));
                    }
                    evaluation.complete_write(Ok(()));
                }
                EvaluationStep::Done => break,
            }
            if let Some(timing) = timings.get_mut(rule) {
                timing.seconds += began.elapsed().as_secs_f64();
            }
        }
        Ok(timings)
    }

    /// Runs an evaluation whose samples are discarded. `query` gives the query of a rule, or the reason why it waits.
    async fn run_without_output(
        &self,
        evaluation: &mut GroupEvaluation<'_>,
        limits: WorkLimits,
        query: impl Fn(usize) -> Result<String, String>,
        lookback_ms: impl Fn(TimestampMs) -> Option<i64>,
    ) {
        let context = &self.context;
        let mut current = None;
        self.forget_values();
        let mut budget = context.pool.budget(self.tenant(), limits);
        loop {
            let rule = evaluation.rule();
            let result = match evaluation.next() {
                // Further queries of a rule come from its templates.
                EvaluationStep::Query { text, time } if current == Some(rule) => {
                    let query = RuleQuery::instant(text, time).of_group(&self.group.rules);
                    context.querier.query(self.tenant(), query).await
                }
                EvaluationStep::Query { time, .. } => {
                    current = Some(rule);
                    budget = context.pool.budget(self.tenant(), limits);
                    match query(rule) {
                        Ok(text) => {
                            let query = RuleQuery {
                                lookback_ms: lookback_ms(time),
                                age_max: AGE_MAX,
                                // The queries of provisional evaluations are rare, and differ from the others.
                                plans: self.plans.as_ref().filter(|_| lookback_ms(time).is_none()),
                                ..RuleQuery::instant(&text, time).of_group(&self.group.rules)
                            };
                            context.querier.query(self.tenant(), query).await
                        }
                        Err(reason) => RuleQueryResult::Incomplete(reason),
                    }
                }
                EvaluationStep::Write(_) => {
                    evaluation.complete_write(Ok(()));
                    continue;
                }
                EvaluationStep::Done => return,
            };
            budget.enter(|| evaluation.complete_query(result));
        }
    }

    /// Runs a query of a regular evaluation.
    async fn query(
        &self,
        text: &str,
        time: TimestampMs,
        prefetched: &mut PrefetchedResults,
        plans: Option<&Arc<StandingPlans>>,
    ) -> RuleQueryResult {
        let calendar = self.derived.as_ref().and_then(|derived| derived.plan.calendar.as_ref());
        if let Some(calendar) = calendar.filter(|calendar| calendar.is_in(text)) {
            // Its range differs each time.
            let text = calendar.query_at(text, time.0);
            let query = RuleQuery { cache: CacheMode::Bypass, ..RuleQuery::instant(&text, time) };
            return self.context.querier.query(self.tenant(), query).await;
        }
        if let Some(result) = prefetched.take(text, time) {
            return result;
        }

        // A recomputed group learns only of the samples that arrive after its evaluation.
        let may_be_stale = self.independent_queries.contains(text) && self.derived.is_none();
        let age_max = if may_be_stale { AGE_MAX } else { Duration::ZERO };
        let query =
            RuleQuery { age_max, plans, ..RuleQuery::instant(text, time).of_group(&self.group.rules) };
        self.context.querier.query(self.tenant(), query).await
    }

    fn record_blocked(&self, setting: &'static str) {
        self.context.querier.state.record_blocked(setting, &format!("rules of tenant {}", self.tenant()));
    }

    /// Writes the output of several rules in one request. Fails if the evaluation must be repeated.
    async fn write(
        &self,
        samples: Vec<(usize, Vec<VectorSample>)>,
        evaluation: &mut GroupEvaluation<'_>,
    ) -> Result<(), AlertingError> {
        let rejection =
            async |samples: &[VectorSample]| match self.context.appender.append(self.tenant(), samples).await
            {
                Err(error) if error.is_retryable() => Err(error),
                outcome => Ok(outcome.err()),
            };
        let all: Vec<VectorSample> = samples.iter().flat_map(|(_, samples)| samples).cloned().collect();
        if rejection(&all).await?.is_none() {
            return Ok(());
        }
        // Retry rule by rule, to find out whose samples were rejected.
        for (rule, samples) in samples {
            if let Some(error) = rejection(&samples).await? {
                evaluation.fail_write(rule, error.to_string());
            }
        }
        Ok(())
    }

    /// Commits state changes and their history events. Returns the time of the last committed evaluation.
    async fn commit(
        &self,
        at: TimestampMs,
        changes: &GroupChanges,
    ) -> Result<Option<TimestampMs>, AlertingError> {
        let stored = self.status.lock().stored;
        let is_due = stored.is_none_or(|stored| at.0 - stored.0 >= CHECKPOINT_INTERVAL_MS);
        if changes.is_empty() && !is_due {
            return Ok(stored);
        }
        let events = self.event_entries(&changes.alerts, at);
        let has_events = !events.is_empty();
        if has_events {
            failpoints::hit("rules: evaluated");
        }
        let state = self.stored.name.state_entries(changes.entries());
        self.store.commit(events.into_iter().chain(state).chain(self.backlog_entry()).collect()).await?;
        if has_events {
            failpoints::hit("rules: committed");
        }
        Ok(Some(at))
    }

    /// The entries that add changes of alerts to the history.
    fn event_entries(&self, changes: &[AlertChange], at: TimestampMs) -> Vec<StoreEntry> {
        let events = changes.iter().filter_map(|change| event(&self.group.rules, change, at));
        events.map(|event| event_entry(self.tenant(), &event)).collect()
    }

    /// The entries that commit the last evaluation, if it changed nothing and is not committed yet, and the backlog.
    pub(crate) fn checkpoint(&self) -> Vec<StoreEntry> {
        let state = self.state();
        let is_due = self.status.lock().stored.is_some_and(|stored| Some(stored) < state.last_evaluation);
        let mut entries =
            self.stored.name.state_entries(Vec::from_iter(state.time_entry().filter(|_| is_due)));
        entries.extend(self.backlog_entry());
        entries
    }

    /// Sends the alerts that are due at `at`. Rules that wait count as unhealthy only while the cluster
    /// `is_down`, because the wait for a backlog ends by itself.
    async fn send_due_alerts(
        self: &Arc<Self>,
        at: TimestampMs,
        is_late: bool,
        is_down: bool,
    ) -> Result<(), AlertingError> {
        if self.group.rules.is_shadow {
            self.group.progress.lock().is_sent = true;
            return Ok(());
        }

        let (context, state) = (&self.context, self.state());
        let (mut alerts, unhealthy) = {
            let status = self.status.lock();
            let (mut alerts, mut unhealthy) = (status.withdrawn.clone(), status.unhealthy.clone());
            let view = status
                .provisional
                .as_ref()
                .filter(|_| is_down)
                .map(|provisional| provisional.state.view(&state));
            alerts.extend(unhealthy.alerts(
                &self.stored.name,
                &self.group.rules,
                view.as_ref().unwrap_or(&state),
                at,
            ));
            (alerts, unhealthy)
        };
        if !alerts.is_empty() || has_alerts_to_send(&state, at, &self.send_options()) {
            let this = Arc::clone(self);
            let sending = async move {
                let mut sent = (*state).clone();
                alerts.extend(alerts_to_send(&this.group.rules, &mut sent, at, &this.send_options()));
                this.context
                    .notifier
                    .send(&this.stored.name, &alerts, is_late)
                    .await
                    .map(|()| this.set_state(sent))
            };
            context.pool.run(self.tenant(), sending).await?;
        }
        self.group.progress.lock().is_sent = true;
        let mut status = self.status.lock();
        (status.unhealthy, status.withdrawn) = (unhealthy, Vec::new());
        Ok(())
    }

    fn send_options(&self) -> SendOptions<'_> {
        self.context.notifier.options(self.group.ticks.interval_ms, self.context.server())
    }
}

/// The time after which a group without a committed evaluation is due. Its first leader may have failed before
/// the first evaluation, so this is when the group was saved. An older group without state was restored from
/// an archive, and starts now.
fn first_due(saved: TimestampMs, now: TimestampMs) -> TimestampMs {
    if (0..CATCH_UP_MS_MAX).contains(&(now.0 - saved.0)) { saved } else { now }
}

fn is_incomplete(state: &GroupState) -> bool {
    state.rules.iter().any(|rule| matches!(rule.health, RuleHealth::Incomplete { .. }))
}

/// The history event for a change of an alert.
fn event(group: &RuleGroup, change: &AlertChange, at: TimestampMs) -> Option<Event> {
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
    let mode = if group.is_shadow { ", in shadow mode" } else { "" };
    let detail = change.after.as_ref().map(|alert| format!("value {}{mode}", format_value(alert.value)));
    let (labels, by) = (pairs.collect::<BTreeMap<_, _>>(), String::new());
    let detail = detail.unwrap_or_default();
    Some(Event { at, kind, labels, by, detail, alerts: Vec::new(), matchers: Vec::new() })
}
