//! The two send queues of a spool. The live queue sends fresh collections immediately and does not retry.
//! Collections that it cannot deliver form the backlog, which the replay queue sends at a rate that a
//! recovering cluster can handle.
//!
//! A receiver that needs the samples of each series in order gets a single queue, in which fresh collections
//! wait behind the backlog.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use saturn_proto::rounds::Round;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::endpoint::{Delivered, Endpoint, Lane, Link};
use crate::clock;
use crate::health::Health;
use crate::spool::{Spool, Ticket};

/// Maximum number of samples per request, unless a single collection has more.
const SAMPLES_MAX: usize = 10_000;
/// Maximum number of fresh samples in memory. Beyond that, the oldest collections move to the backlog.
const FRESH_SAMPLES_MAX: usize = 200_000;
/// The replay speed as a multiple of real time, unless the receiver requests another.
const REPLAY_RATE: u64 = 2;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_mins(1);
/// Minimum interval between probes of an endpoint whose circuit is open.
const PROBE_EVERY: Duration = Duration::from_secs(4);

/// The intervals that determine how often the live queue sends.
pub(super) struct Pace {
    pub(super) interval: Duration,
    pub(super) send_every: Option<Duration>,
}

/// The live and replay queues of one receiver, with their spool and endpoints.
pub(crate) struct Lanes {
    pub(crate) spool: RefCell<Spool>,
    link: Link,
    endpoints: Vec<Endpoint>,
    health: Rc<Health>,
    pub(super) is_in_order: Cell<bool>,
    /// The fresh collections and their total number of values.
    fresh: RefCell<(VecDeque<(Ticket, Round)>, usize)>,
    /// The index of the endpoint that accepted the last fresh collections, if any did.
    working: Cell<Option<usize>>,
    /// The time at which fresh samples were last delivered.
    pub(crate) delivered_at: Cell<Option<Instant>>,
    is_stopping: Cell<bool>,
    wake_live: Notify,
    wake_replay: Notify,
}

impl Lanes {
    pub(super) fn new(spool: Spool, link: Link, endpoints: Vec<Endpoint>, health: Rc<Health>) -> Self {
        let (is_in_order, fresh, working, delivered_at, is_stopping, wake_live, wake_replay) =
            Default::default();
        Self {
            spool: spool.into(),
            link,
            endpoints,
            health,
            is_in_order,
            fresh,
            working,
            delivered_at,
            is_stopping,
            wake_live,
            wake_replay,
        }
    }

    pub(crate) fn open_circuits(&self) -> usize {
        self.endpoints.iter().filter(|endpoint| endpoint.is_open()).count()
    }

    pub(super) fn take(&self, round: Round, lane: Lane) {
        let (mut spool, (fresh, values)) = (self.spool.borrow_mut(), &mut *self.fresh.borrow_mut());
        let Some(ticket) = spool.append(&round) else { return };
        self.wake_live.notify_one();
        if lane == Lane::Replay {
            return spool.give_back(&[ticket]);
        }
        while *values > FRESH_SAMPLES_MAX
            && let Some((ticket, round)) = fresh.pop_front()
        {
            *values -= round.values.len();
            spool.give_back(&[ticket]);
        }
        *values += round.values.len();
        fresh.push_back((ticket, round));
    }

    fn take_fresh(&self, samples_max: usize) -> (Vec<Ticket>, Vec<Round>) {
        let (fresh, values) = &mut *self.fresh.borrow_mut();
        let left = values.saturating_sub(samples_max);
        std::iter::from_fn(|| {
            fresh.pop_front_if(|_| *values > left).inspect(|(_, round)| *values -= round.values.len())
        })
        .unzip()
    }

    /// Takes the collections for the live queue's next request.
    fn next_batch(&self) -> (Vec<Ticket>, Vec<Round>) {
        let mut spool = self.spool.borrow_mut();
        if self.is_in_order.get() && spool.has_backlog() {
            spool.give_back(&self.take_fresh(usize::MAX).0);
            // Without a working endpoint, the request is only a probe and can be small.
            return spool.take_oldest(if self.working.get().is_some() { SAMPLES_MAX } else { 1 });
        }
        self.take_fresh(SAMPLES_MAX)
    }

    /// Runs the live queue forever. Collections that arrive shortly after a request are batched into the next
    /// one.
    pub(super) async fn live(&self, pace: Pace) {
        let mut due = Instant::now();
        loop {
            self.wake_live.notified().await;
            while Instant::now() < due && self.fresh.borrow().1 < SAMPLES_MAX && !self.is_stopping.get() {
                let _ = tokio::time::timeout_at(due.into(), self.wake_live.notified()).await;
            }
            due = Instant::now() + pace.send_every.unwrap_or(PAUSE_MIN.min(pace.interval / 2));
            let (tickets, rounds) = self.next_batch();
            if !tickets.is_empty() {
                self.send_fresh(&tickets, &rounds, PROBE_EVERY.min(pace.interval / 2)).await;
            }
            let can_replay = self.working.get().is_some() && self.spool.borrow().has_backlog();
            if can_replay && !self.is_in_order.get() {
                self.wake_replay.notify_one();
            } else if can_replay && !tickets.is_empty() {
                due = Instant::now();
                self.wake_live.notify_one();
            }
            if self.fresh.borrow().1 > 0 {
                self.wake_live.notify_one();
            }
        }
    }

    async fn send_fresh(&self, tickets: &[Ticket], rounds: &[Round], probe_every: Duration) {
        let (began, mut pause) = (Instant::now(), Duration::ZERO);
        let (mut open, closed): (Vec<_>, Vec<_>) =
            self.endpoints.iter().enumerate().partition(|(_, one)| one.is_open());
        open.sort_by_key(|(_, endpoint)| endpoint.failed_at.get());
        open.retain(|(_, endpoint)| endpoint.failed_at.get().is_none_or(|at| at.elapsed() >= probe_every));
        for (at, endpoint) in closed.into_iter().chain(open) {
            if endpoint.is_open() && began.elapsed() >= self.link.timeout {
                break;
            }
            match endpoint.send(&self.link, rounds, Lane::Live).await {
                Ok(delivered) => {
                    endpoint.note_success();
                    self.working.set(Some(at));
                    if delivered.refused == 0
                        || delivered.refused
                            < rounds.iter().map(|round| round.samples() as u64).sum::<u64>() / 2
                    {
                        self.delivered_at.set(Some(Instant::now()));
                    }
                    self.health.set("send_duration_seconds", began.elapsed().as_secs_f64());
                    return self.settle(endpoint, tickets, delivered);
                }
                Err(failed) => {
                    self.health.complain(&endpoint.subject, failed.error);
                    // Do not try other endpoints, because the tenant's quota is the same on all of them.
                    if failed.status == Some(429) {
                        pause = failed.retry_after;
                        break;
                    }
                    endpoint.note_failure();
                }
            }
        }
        self.working.set(None);
        self.spool.borrow_mut().give_back(tickets);
        sleep(pause).await;
    }

    fn settle(&self, endpoint: &Endpoint, tickets: &[Ticket], delivered: Delivered) {
        self.is_in_order.update(|is_in_order| is_in_order && delivered.replay_rate.is_none());
        self.spool.borrow_mut().acknowledge(tickets, delivered.refused);
        self.health.note(
            &endpoint.subject,
            delivered.complaint.map_or(Ok(()), |text| Err(format!("it refuses samples: {text}"))),
        );
    }

    /// Runs the replay queue forever. It sends the backlog to the endpoint that currently accepts fresh
    /// collections.
    pub(super) async fn replay(&self) {
        let between = |from_ms: i64, to_ms: i64| Duration::from_millis(from_ms.abs_diff(to_ms));
        loop {
            self.wake_replay.notified().await;
            let Some(oldest_ms) = self.spool.borrow_mut().oldest_ms() else { continue };
            // Add jitter, because all hosts see the end of an outage at the same time.
            sleep(PAUSE_MAX.min(between(oldest_ms, clock::now_ms()) / 4).mul_f64(fastrand::f64())).await;
            let (mut backoff, mut reached_ms) = (PAUSE_MIN, oldest_ms);
            while let Some(endpoint) = self.working.get().map(|at| &self.endpoints[at]) {
                let ((tickets, rounds), began) =
                    (self.spool.borrow_mut().take_oldest(SAMPLES_MAX), Instant::now());
                let Some(last) = rounds.last() else { break };
                let pause = match endpoint.send(&self.link, &rounds, Lane::Replay).await {
                    Ok(delivered) => {
                        let rate = delivered.replay_rate.unwrap_or(REPLAY_RATE).max(1);
                        self.settle(endpoint, &tickets, delivered);
                        let span = between(reached_ms, last.time_ms);
                        (backoff, reached_ms) = (PAUSE_MIN, last.time_ms);
                        span.div_f64(rate as f64).min(3 * PAUSE_MAX).saturating_sub(began.elapsed())
                    }
                    Err(failed) => {
                        self.spool.borrow_mut().give_back(&tickets);
                        self.health.complain("replay", failed.error);
                        backoff = PAUSE_MAX.min(2 * backoff);
                        backoff.mul_f64(0.5 + fastrand::f64() / 2.0).max(failed.retry_after)
                    }
                };
                if !self.spool.borrow().has_backlog() {
                    break;
                }
                drop(rounds);
                sleep(pause).await;
            }
            self.health.forget("replay");
        }
    }

    /// Waits until the live queue has attempted all fresh collections. Called before the agent stops.
    pub(super) async fn flush(&self) {
        self.is_stopping.set(true);
        while self.spool.borrow().is_in_use() {
            if self.fresh.borrow().1 > 0 {
                self.wake_live.notify_one();
            }
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Sends the whole backlog without pausing. Returns whether it succeeded.
    pub(crate) async fn drain(&self) -> bool {
        loop {
            self.flush().await;
            let (tickets, rounds) = self.spool.borrow_mut().take_oldest(SAMPLES_MAX);
            if tickets.is_empty() {
                return true;
            }
            self.send_fresh(&tickets, &rounds, Duration::ZERO).await;
            if self.working.get().is_none() {
                return false;
            }
        }
    }

    /// Posts JSON to `path` on the first endpoint that responds with status 200, and returns the response.
    pub(crate) async fn ask(&self, path: &str, question: &[u8]) -> anyhow::Result<serde_json::Value> {
        let mut outcome = Err(anyhow!("there is no endpoint"));
        for endpoint in self
            .endpoints
            .iter()
            .cycle()
            .skip(self.working.get().unwrap_or_default())
            .take(self.endpoints.len())
        {
            outcome = match self
                .link
                .post(
                    &endpoint.address.below(path),
                    &[("content-type", "application/json")],
                    question.to_vec(),
                )
                .await
            {
                Ok(response) if response.status() == 200 => return crate::client::json(response).await,
                Ok(response) => Err(anyhow!(crate::client::complaint(response).await)),
                Err(error) => Err(error),
            };
        }
        outcome
    }
}
