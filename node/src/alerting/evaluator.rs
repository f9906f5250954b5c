//! Evaluates a rule group at each of its scheduled times. State changes are committed before alerts are sent.

mod catch_up;
mod restore;
mod trouble;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use parking_lot::Mutex;
use saturn_cluster::{Row, steps};
use saturn_model::{TenantId, TimestampMs};
use saturn_promql::{VectorSample, format_value};
use saturn_query_frontend::QueryTime;
use saturn_ruler::rules::{
    AlertChange, AlertState, CATCH_UP_MS_MAX, Changes, Evaluation, Group, GroupState, Health, PostedAlert,
    Schedule, Sending, Step, Timing, alerts_to_send,
};

use super::ledger::Ledger;
use super::query::query_at;
use super::questions::GroupReport;
use super::stored::{Event, StoredGroup, What, event_row};
use super::{INTERVAL_MS, REST};
use crate::ingest::own;
use crate::life::Serving;
use catch_up::Ahead;
use trouble::Troubles;

/// An evaluation without state changes is committed only this often. A new leader repeats the later ones,
/// with the same results.
const SLOT_STORED_EVERY_MS: i64 = 60_000;
/// How often a firing alert is resent to the built-in Alertmanager. The alert stays valid for four times as
/// long, so that an outage of this shard does not resolve it.
const RETOLD_EVERY_MS: i64 = 900_000;
/// How often a firing alert is resent to external Alertmanagers, as in Prometheus.
const RESENT_EVERY_MS: i64 = 60_000;

/// The evaluation loop and state of one rule group.
pub(super) struct Evaluator {
    pub(super) ledger: Arc<Ledger>,
    pub(super) stored: StoredGroup,
    pub(super) group: Group,
    pub(super) schedule: Schedule,
    /// The queries that do not read the group's own output.
    reads_others: BTreeSet<String>,
    /// Held during an evaluation.
    pub(super) working: tokio::sync::Mutex<()>,
    progress: Mutex<Progress>,
}

/// The state of a group after its last evaluation.
struct Progress {
    state: Arc<GroupState>,
    timings: Vec<Timing>,
    /// Time of the last committed evaluation.
    stored: Option<TimestampMs>,
    troubles: Troubles,
}

/// An evaluation with incomplete query results is retried for this long: other nodes take over within seconds
/// after a failure.
const COMPLETE_WITHIN_MS: i64 = 5_000;

/// Rules wait at least this long for samples, so more recent writes are later than the evaluation time.
const AGE_MAX: Duration = Duration::from_secs(1);

impl Evaluator {
    pub(super) fn new(ledger: Arc<Ledger>, stored: StoredGroup, group: Group, state: GroupState) -> Self {
        let name = &stored.name;
        let schedule = Schedule::of(&name.tenant, &name.namespace, &group, INTERVAL_MS);
        let progress = Progress {
            stored: state.last_slot,
            state: Arc::new(state),
            timings: Vec::new(),
            troubles: Troubles::default(),
        };
        let (working, progress) = (tokio::sync::Mutex::default(), Mutex::new(progress));
        let reads_others = group.queries_ahead().into_iter().map(str::to_owned).collect();
        Self { ledger, stored, group, schedule, reads_others, working, progress }
    }

    pub(super) fn state(&self) -> Arc<GroupState> {
        Arc::clone(&self.progress.lock().state)
    }

    pub(super) fn tenant(&self) -> &TenantId {
        &self.stored.name.tenant
    }

    /// How long the next evaluation is overdue, in milliseconds.
    pub(super) fn lag_ms(&self, now: TimestampMs) -> i64 {
        let last = self.progress.lock().state.last_slot;
        last.map_or(0, |last| (now.0 - self.schedule.next_after(last).0).max(0))
    }

    pub(super) fn report(&self) -> GroupReport {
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
        let (saved, now) = (self.stored.document.at, self.ledger.alerting.time());
        if (0..CATCH_UP_MS_MAX).contains(&(now.0 - saved.0)) { saved } else { now }
    }

    /// Runs all evaluations in order, including missed ones. Never returns.
    pub(super) async fn run(self: Arc<Self>) {
        let alerting = &self.ledger.alerting;
        let mut last = self.state().last_slot.unwrap_or_else(|| self.schedule.at_or_before(self.first_due()));
        // The previous leader may have failed after it committed an evaluation and before it sent the alerts.
        let mut is_told = false;
        loop {
            // A group with a query offset need not wait for the newest samples.
            let wait_ms = alerting.wait_ms(self.tenant()) - self.group.query_offset_ms.unwrap_or(0);
            let wait_ms = wait_ms.max(0);
            let missed = self.schedule.missed(last, TimestampMs(alerting.time().0 - wait_ms));
            if let Some((from, to)) = missed.gap {
                let (tenant, group) = (self.tenant(), &self.group.name);
                tracing::warn!(%tenant, group, %from, %to, "rules were not evaluated for too long: these slots are lost");
            }
            let slots = missed.slots.len();
            alerting.metrics.caught_up(self.tenant(), slots.saturating_sub(1));
            let mut ahead = Ahead::default();
            for (place, slot) in missed.slots.iter().copied().enumerate() {
                let _working = self.working.lock().await;
                let evaluation = self.evaluate(&missed.slots, place, &mut ahead);
                match AssertUnwindSafe(evaluation).catch_unwind().await {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => {
                        tracing::debug!(
                            group = self.group.name,
                            error,
                            "cannot evaluate a group of rules yet"
                        );
                        tokio::time::sleep(REST).await;
                        break;
                    }
                    // One rule must not crash the node repeatedly.
                    Err(_) => {
                        let (tenant, group) = (self.tenant(), &self.group.name);
                        tracing::error!(%tenant, group, %slot, "a defect of Saturn: the rules are not evaluated at this time");
                    }
                }
                last = slot;
            }
            if slots > 0 || !is_told {
                let told = self.tell(last).await;
                is_told = told.is_ok();
                if let Err(error) = told
                    && slots > 0
                {
                    let (tenant, group) = (self.tenant(), &self.group.name);
                    tracing::warn!(%tenant, group, error, "cannot pass alerts on yet; trying again every second");
                }
            }
            let next = self.schedule.next_after(last).0 + wait_ms - alerting.time().0;
            let next = Duration::from_millis(next.try_into().unwrap_or(0));
            tokio::time::sleep(if is_told { next } else { next.min(REST) }).await;
        }
    }

    /// Runs one of the due evaluations, and commits its state changes.
    async fn evaluate(&self, slots: &[TimestampMs], place: usize, ahead: &mut Ahead) -> Result<(), String> {
        let slot = slots[place];
        let alerting = &self.ledger.alerting;
        let _turn = alerting.evaluations.acquire().await.map_err(|error| error.to_string())?;
        let began = Instant::now();
        // Two leaders would write two values for one timestamp.
        self.ledger.confirm().await.map_err(|refusal| refusal.to_string())?;
        let serving = alerting.now.serving().map_err(|error| error.to_string())?;
        if place.is_multiple_of(catch_up::SLOTS_MAX) {
            let next = &slots[place..slots.len().min(place + catch_up::SLOTS_MAX)];
            *ahead = Ahead::ask(&serving, self.tenant(), &self.group, next).await;
        }
        let before = self.state();
        let mut evaluation = Evaluation::new(&self.group, &before, slot, 0, alerting.surroundings());
        let mut timings = vec![Timing { at: alerting.time(), seconds: 0.0 }; self.group.rules.len()];
        let mut unwritten = Vec::new();
        loop {
            let (rule, began) = (evaluation.rule(), Instant::now());
            let may_read_them = |text: &str| !self.reads_others.contains(text);
            let needs_them = match evaluation.next() {
                Step::Query { text, .. } => may_read_them(text),
                Step::Write(_) => false,
                Step::Done => true,
            };
            if needs_them && !unwritten.is_empty() {
                self.write(&serving, std::mem::take(&mut unwritten), &mut evaluation).await;
            }
            match evaluation.next() {
                Step::Query { text, time } => {
                    let answer = match ahead.take(text, time) {
                        Some(answer) => answer,
                        None => {
                            let age_max = if may_read_them(text) { Duration::ZERO } else { AGE_MAX };
                            let time = QueryTime::Instant(time);
                            query_at(&serving, self.tenant(), text, time, (None, age_max)).await
                        }
                    };
                    evaluation.answer(answer);
                }
                Step::Write(samples) => {
                    unwritten.push((rule, samples.to_vec()));
                    evaluation.written(Ok(()));
                }
                Step::Done => break,
            }
            if let Some(timing) = timings.get_mut(rule) {
                timing.seconds += began.elapsed().as_secs_f64();
            }
        }
        let (mut after, mut changes) = evaluation.finish();
        let is_new = is_incomplete(&after) && !is_incomplete(&before);
        if is_new && alerting.time().0 - slot.0 < alerting.wait_ms(self.tenant()) + COMPLETE_WITHIN_MS {
            return Err("answers are incomplete".into());
        }
        if before.last_slot.is_none() {
            restore::from_series(&serving, self.tenant(), &self.group, &mut after, &mut changes).await;
        }
        let stored = self.store(slot, &changes).await?;
        self.ledger.has_worked(began.elapsed());
        let failed = after.rules.iter().filter(|rule| matches!(rule.health, Health::Failed(_))).count();
        let incomplete =
            after.rules.iter().filter(|rule| matches!(rule.health, Health::Incomplete { .. })).count();
        let took = timings.iter().map(|timing| timing.seconds).sum();
        alerting.metrics.evaluated(self.tenant(), (after.rules.len(), failed, incomplete), took);
        let mut progress = self.progress.lock();
        (progress.state, progress.timings, progress.stored) = (Arc::new(after), timings, stored);
        Ok(())
    }

    /// Writes the output of several rules in one request.
    async fn write(
        &self,
        serving: &Serving,
        samples: Vec<(usize, Vec<VectorSample>)>,
        evaluation: &mut Evaluation<'_>,
    ) {
        let write = async |samples: &[VectorSample]| {
            own::write(&self.ledger.alerting.ingest, serving, self.tenant(), samples).await
        };
        let all: Vec<VectorSample> = samples.iter().flat_map(|(_, samples)| samples).cloned().collect();
        if write(&all).await.is_ok() {
            return;
        }
        // Retry rule by rule, to find out whose samples were rejected.
        for (rule, samples) in samples {
            if let Err(reason) = write(&samples).await {
                evaluation.not_written(rule, reason);
            }
        }
    }

    /// Commits state changes and their history events. Returns the time of the last committed evaluation.
    async fn store(&self, slot: TimestampMs, changes: &Changes) -> Result<Option<TimestampMs>, String> {
        let stored = self.progress.lock().stored;
        let is_due = stored.is_none_or(|stored| slot.0 - stored.0 >= SLOT_STORED_EVERY_MS);
        if changes.is_empty() && !is_due {
            return Ok(stored);
        }
        let prefix = self.stored.name.prefix();
        let row = |(key, text): (String, Option<String>)| Row {
            key: format!("{prefix}state/{key}").into(),
            value: text.map(Into::into),
        };
        let events = changes.alerts.iter().filter_map(|change| event(change, slot));
        let events: Vec<Row> = events.map(|event| event_row(self.tenant(), &event)).collect();
        let moves = !events.is_empty();
        if moves {
            steps::reach("rules: evaluated");
        }
        self.ledger.commit(events.into_iter().chain(changes.rows().into_iter().map(row)).collect()).await?;
        if moves {
            steps::reach("rules: committed");
        }
        Ok(Some(slot))
    }

    /// Sends the alerts that are due after an evaluation.
    async fn tell(&self, slot: TimestampMs) -> Result<(), String> {
        let (state, mut troubles) = {
            let progress = self.progress.lock();
            (Arc::clone(&progress.state), progress.troubles.clone())
        };
        let mut told = (*state).clone();
        let mut alerts = alerts_to_send(&self.group, &mut told, slot, &self.sending());
        alerts.extend(troubles.alerts(&self.stored.name, &self.group, &state, slot));
        if !alerts.is_empty() {
            self.send(&alerts).await?;
        }
        let mut progress = self.progress.lock();
        (progress.state, progress.troubles) = (Arc::new(told), troubles);
        Ok(())
    }

    pub(super) fn sending(&self) -> Sending<'_> {
        let alerting = &self.ledger.alerting;
        let is_built_in = alerting.settings.alertmanagers.is_empty();
        Sending {
            resend_delay_ms: if is_built_in { RETOLD_EVERY_MS } else { RESENT_EVERY_MS },
            interval_ms: self.schedule.interval_ms,
            surroundings: alerting.surroundings(),
        }
    }

    pub(super) async fn send(&self, alerts: &[PostedAlert]) -> Result<(), String> {
        self.ledger.alerting.pass_on(self.tenant(), alerts).await
    }
}

fn is_incomplete(state: &GroupState) -> bool {
    state.rules.iter().any(|rule| matches!(rule.health, Health::Incomplete { .. }))
}

/// The history event for a change of an alert.
fn event(change: &AlertChange, slot: TimestampMs) -> Option<Event> {
    let what = match (change.before, change.after.as_ref().map(|alert| alert.state)) {
        (Some(AlertState::Firing { .. }), Some(AlertState::Firing { .. }))
        | (Some(AlertState::Resolved { .. }), None) => {
            return None;
        }
        (_, Some(AlertState::Pending)) => What::Pending,
        (_, Some(AlertState::Firing { .. })) => What::Firing,
        (_, Some(AlertState::Resolved { .. })) => What::Resolved,
        (_, None) => What::Cleared,
    };
    let pairs = change.labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
    let detail = change.after.as_ref().map(|alert| format!("value {}", format_value(alert.value)));
    let (labels, by) = (pairs.collect::<BTreeMap<_, _>>(), String::new());
    Some(Event { at: slot, what, labels, by, detail: detail.unwrap_or_default() })
}
