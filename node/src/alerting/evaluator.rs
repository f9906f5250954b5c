//! Evaluates a group of rules, slot after slot. What a slot changes is stored before anybody is told.
//!
//! After an outage, `catch_up.rs` answers many slots at once. `restore.rs` goes on with the alerts of a Prometheus. `trouble.rs`
//! tells people of rules that cannot say how things are.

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

/// A slot without changes is stored only so often. A new owner evaluates those after it again, with the same results.
const SLOT_STORED_EVERY_MS: i64 = 60_000;
/// Time after which the built-in Alertmanager is told again that an alert fires. It believes that for four times as long, so
/// that an outage of this shard resolves nothing.
const RETOLD_EVERY_MS: i64 = 900_000;
/// The same for other Alertmanagers, as in Prometheus.
const RESENT_EVERY_MS: i64 = 60_000;

/// See the module's description.
pub(super) struct Evaluator {
    pub(super) ledger: Arc<Ledger>,
    pub(super) stored: StoredGroup,
    pub(super) group: Group,
    pub(super) schedule: Schedule,
    /// The queries that do not read what the group writes.
    reads_others: BTreeSet<String>,
    /// Held while a slot is evaluated.
    pub(super) working: tokio::sync::Mutex<()>,
    progress: Mutex<Progress>,
}

/// How far a group is.
struct Progress {
    state: Arc<GroupState>,
    timings: Vec<Timing>,
    /// The last slot that is stored.
    stored: Option<TimestampMs>,
    troubles: Troubles,
}

/// A slot whose answers are incomplete is evaluated again for so long: when a node dies, others take its place within seconds.
const COMPLETE_WITHIN_MS: i64 = 5_000;

/// Rules wait at least so long for samples, so what came since then is later than they look.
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

    /// How long the next slot is due, in milliseconds.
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

    /// The time after which a group without a stored slot is due. Its first owner may have died before the first evaluation, so this is
    /// when the group was saved. An older group without state was restored from an archive, and starts now.
    fn first_due(&self) -> TimestampMs {
        let (saved, now) = (self.stored.document.at, self.ledger.alerting.time());
        if (0..CATCH_UP_MS_MAX).contains(&(now.0 - saved.0)) { saved } else { now }
    }

    /// Evaluates for ever: each slot in its order, also those that were missed.
    pub(super) async fn run(self: Arc<Self>) {
        let alerting = &self.ledger.alerting;
        let mut last = self.state().last_slot.unwrap_or_else(|| self.schedule.at_or_before(self.first_due()));
        // The owner before this one may have ended after it stored a slot and before it told anybody.
        let mut is_told = false;
        loop {
            // A group that looks at older samples need not wait for the new ones.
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
                    // One rule must not end the node again and again.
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

    /// Evaluates one of the slots that are due, and stores what it changed.
    async fn evaluate(&self, slots: &[TimestampMs], place: usize, ahead: &mut Ahead) -> Result<(), String> {
        let slot = slots[place];
        let alerting = &self.ledger.alerting;
        let _turn = alerting.evaluations.acquire().await.map_err(|error| error.to_string())?;
        let began = Instant::now();
        // Two owners would write two values for one time.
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

    /// Writes what some rules gave, all at once.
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
        // Again, to know whose samples were refused.
        for (rule, samples) in samples {
            if let Err(reason) = write(&samples).await {
                evaluation.not_written(rule, reason);
            }
        }
    }

    /// Stores changes with what they mean for people. Returns the last slot that is stored.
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

    /// Tells the notifier, or other Alertmanagers, what they have to know after a slot.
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

/// What a change of an alert means for its history.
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
