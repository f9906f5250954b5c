//! The two send queues of a spool. The live queue sends fresh collections immediately and does not retry.
//! Collections that it cannot deliver form the backlog, which the replay queue sends at a rate that a
//! recovering cluster can handle.
//!
//! A receiver that needs the samples of each series in order gets a single queue, in which fresh collections
//! wait behind the backlog.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use saturn_formats::collection::Collection;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::endpoint::{Endpoint, QueueKind, SendOutcome, Transport};
use crate::clock;
use crate::health::Health;
use crate::spool::{Lease, Spool};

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
pub(super) struct SendIntervals {
    pub(super) interval: Duration,
    pub(super) send_every: Option<Duration>,
}

/// The live and replay queues of one receiver, with their spool and endpoints.
pub(crate) struct SendQueues {
    pub(crate) spool: RefCell<Spool>,
    transport: Transport,
    endpoints: Vec<Endpoint>,
    health: Arc<Health>,
    pub(super) is_in_order: Cell<bool>,
    /// The fresh collections and their total number of values.
    fresh: RefCell<(VecDeque<(Lease, Collection)>, usize)>,
    /// The index of the endpoint that accepted the last fresh collections, if any did.
    active_endpoint: Cell<Option<usize>>,
    /// The time at which fresh samples were last delivered.
    pub(crate) delivered_at: Cell<Option<Instant>>,
    is_stopping: Cell<bool>,
    wake_live: Notify,
    wake_replay: Notify,
}

impl SendQueues {
    pub(super) fn new(
        spool: Spool,
        transport: Transport,
        endpoints: Vec<Endpoint>,
        health: Arc<Health>,
    ) -> Self {
        let (is_in_order, fresh, active_endpoint, delivered_at, is_stopping, wake_live, wake_replay) =
            Default::default();
        Self {
            spool: spool.into(),
            transport,
            endpoints,
            health,
            is_in_order,
            fresh,
            active_endpoint,
            delivered_at,
            is_stopping,
            wake_live,
            wake_replay,
        }
    }

    pub(crate) fn open_circuits(&self) -> usize {
        self.endpoints.iter().filter(|endpoint| endpoint.is_open()).count()
    }

    pub(super) fn enqueue(&self, collection: Collection, queue: QueueKind) {
        let (mut spool, (fresh, values)) = (self.spool.borrow_mut(), &mut *self.fresh.borrow_mut());
        let Some(lease) = spool.append(&collection) else { return };
        self.wake_live.notify_one();
        if queue == QueueKind::Replay {
            return spool.requeue(&[lease]);
        }
        while *values > FRESH_SAMPLES_MAX
            && let Some((lease, collection)) = fresh.pop_front()
        {
            *values -= collection.values.len();
            spool.requeue(&[lease]);
        }
        *values += collection.values.len();
        fresh.push_back((lease, collection));
    }

    fn take_fresh(&self, samples_max: usize) -> (Vec<Lease>, Vec<Collection>) {
        let (fresh, values) = &mut *self.fresh.borrow_mut();
        let left = values.saturating_sub(samples_max);
        std::iter::from_fn(|| {
            fresh
                .pop_front_if(|_| *values > left)
                .inspect(|(_, collection)| *values -= collection.values.len())
        })
        .unzip()
    }

    /// Takes the collections for the live queue's next request.
    fn next_batch(&self) -> (Vec<Lease>, Vec<Collection>) {
        let mut spool = self.spool.borrow_mut();
        if self.is_in_order.get() && spool.has_backlog() {
            spool.requeue(&self.take_fresh(usize::MAX).0);
            // Without a working endpoint, the request is only a probe and can be small.
            return spool.lease_oldest(if self.active_endpoint.get().is_some() { SAMPLES_MAX } else { 1 });
        }
        self.take_fresh(SAMPLES_MAX)
    }

    /// Runs the live queue forever. Collections that arrive shortly after a request are batched into the next
    /// one.
    pub(super) async fn run_live(&self, intervals: SendIntervals) {
        let mut due = Instant::now();
        loop {
            self.wake_live.notified().await;
            while Instant::now() < due && self.fresh.borrow().1 < SAMPLES_MAX && !self.is_stopping.get() {
                let _ = tokio::time::timeout_at(due.into(), self.wake_live.notified()).await;
            }
            due = Instant::now() + intervals.send_every.unwrap_or(PAUSE_MIN.min(intervals.interval / 2));
            let (leases, collections) = self.next_batch();
            if !leases.is_empty() {
                self.send_fresh(&leases, &collections, PROBE_EVERY.min(intervals.interval / 2)).await;
            }
            let can_replay = self.active_endpoint.get().is_some() && self.spool.borrow().has_backlog();
            if can_replay && !self.is_in_order.get() {
                self.wake_replay.notify_one();
            } else if can_replay && !leases.is_empty() {
                due = Instant::now();
                self.wake_live.notify_one();
            }
            if self.fresh.borrow().1 > 0 {
                self.wake_live.notify_one();
            }
        }
    }

    async fn send_fresh(&self, leases: &[Lease], collections: &[Collection], probe_every: Duration) {
        let (began, mut pause) = (Instant::now(), Duration::ZERO);
        let (mut open, closed): (Vec<_>, Vec<_>) =
            self.endpoints.iter().enumerate().partition(|(_, one)| one.is_open());
        open.sort_by_key(|(_, endpoint)| endpoint.failed_at.get());
        open.retain(|(_, endpoint)| endpoint.failed_at.get().is_none_or(|at| at.elapsed() >= probe_every));
        for (at, endpoint) in closed.into_iter().chain(open) {
            if endpoint.is_open() && began.elapsed() >= self.transport.timeout {
                break;
            }
            match endpoint.send(&self.transport, collections, QueueKind::Live).await {
                Ok(sent) => {
                    endpoint.record_success();
                    self.active_endpoint.set(Some(at));
                    if sent.rejected == 0
                        || sent.rejected
                            < collections.iter().map(|collection| collection.samples() as u64).sum::<u64>()
                                / 2
                    {
                        self.delivered_at.set(Some(Instant::now()));
                    }
                    self.health.set("send_duration_seconds", began.elapsed().as_secs_f64());
                    return self.acknowledge(endpoint, leases, sent);
                }
                Err(failure) => {
                    self.health.report_problem(&endpoint.subject, failure.error);
                    // Do not try other endpoints, because the tenant's quota is the same on all of them.
                    if failure.status == Some(429) {
                        pause = failure.retry_after;
                        break;
                    }
                    endpoint.record_failure();
                }
            }
        }
        self.active_endpoint.set(None);
        self.spool.borrow_mut().requeue(leases);
        sleep(pause).await;
    }

    fn acknowledge(&self, endpoint: &Endpoint, leases: &[Lease], sent: SendOutcome) {
        self.is_in_order.update(|is_in_order| is_in_order && sent.replay_rate.is_none());
        self.spool.borrow_mut().acknowledge(leases, sent.rejected);
        self.health.record(
            &endpoint.subject,
            sent.error_message.map_or(Ok(()), |text| Err(format!("samples rejected: {text}"))),
        );
    }

    /// Runs the replay queue forever. It sends the backlog to the endpoint that currently accepts fresh
    /// collections.
    pub(super) async fn run_replay(&self) {
        let between = |from_ms: i64, to_ms: i64| Duration::from_millis(from_ms.abs_diff(to_ms));
        loop {
            self.wake_replay.notified().await;
            let Some(oldest_ms) = self.spool.borrow_mut().oldest_ms() else { continue };
            // Add jitter, because all hosts see the end of an outage at the same time.
            sleep(PAUSE_MAX.min(between(oldest_ms, clock::now_ms()) / 4).mul_f64(fastrand::f64())).await;
            let (mut backoff, mut reached_ms) = (PAUSE_MIN, oldest_ms);
            while let Some(endpoint) = self.active_endpoint.get().map(|at| &self.endpoints[at]) {
                let ((leases, collections), began) =
                    (self.spool.borrow_mut().lease_oldest(SAMPLES_MAX), Instant::now());
                let Some(last) = collections.last() else { break };
                let pause = match endpoint.send(&self.transport, &collections, QueueKind::Replay).await {
                    Ok(sent) => {
                        let rate = sent.replay_rate.unwrap_or(REPLAY_RATE).max(1);
                        self.acknowledge(endpoint, &leases, sent);
                        let span = between(reached_ms, last.time_ms);
                        (backoff, reached_ms) = (PAUSE_MIN, last.time_ms);
                        span.div_f64(rate as f64).min(3 * PAUSE_MAX).saturating_sub(began.elapsed())
                    }
                    Err(failure) => {
                        self.spool.borrow_mut().requeue(&leases);
                        self.health.report_problem("replay", failure.error);
                        backoff = PAUSE_MAX.min(2 * backoff);
                        backoff.mul_f64(0.5 + fastrand::f64() / 2.0).max(failure.retry_after)
                    }
                };
                if !self.spool.borrow().has_backlog() {
                    break;
                }
                drop(collections);
                sleep(pause).await;
            }
            self.health.clear_problem("replay");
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

    /// Moves the collections that the queues held to the backlog, once their tasks have ended.
    pub(super) fn reclaim(&self) {
        self.fresh.take();
        self.spool.borrow_mut().requeue_all();
    }

    /// Sends the whole backlog without pausing. Returns whether it succeeded.
    pub(crate) async fn drain(&self) -> bool {
        loop {
            self.flush().await;
            let (leases, collections) = self.spool.borrow_mut().lease_oldest(SAMPLES_MAX);
            if leases.is_empty() {
                return true;
            }
            self.send_fresh(&leases, &collections, Duration::ZERO).await;
            if self.active_endpoint.get().is_none() {
                return false;
            }
        }
    }

    /// Posts JSON to `path` on the first endpoint that responds with status 200, and returns the response.
    pub(crate) async fn post_json(&self, path: &str, body: &[u8]) -> anyhow::Result<serde_json::Value> {
        let mut outcome = Err(anyhow!("no endpoint available"));
        for endpoint in self
            .endpoints
            .iter()
            .cycle()
            .skip(self.active_endpoint.get().unwrap_or_default())
            .take(self.endpoints.len())
        {
            outcome = match self
                .transport
                .post(
                    &endpoint.address.join_path(path),
                    &[("content-type", "application/json")],
                    body.to_vec(),
                )
                .await
            {
                Ok(response) if response.status() == 200 => return crate::client::json(response).await,
                Ok(response) => Err(anyhow!(crate::client::error_message(response).await)),
                Err(error) => Err(error),
            };
        }
        outcome
    }
}
