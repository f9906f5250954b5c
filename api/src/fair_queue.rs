//! Fair queue that limits concurrency across tenants.
//!
//! The next permit goes to the tenant with the fewest running requests, and among those to the one that was
//! served least recently. When the queue is full, the tenant with the most queued requests loses its newest
//! one. Spare permits are for tenants that have no running request, so that the slow requests of one tenant
//! cannot make another wait.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use saturn_model::TenantId;
use tokio::sync::oneshot;

/// A fair queue for a fixed number of permits. Clones share the same queue.
#[derive(Clone)]
pub struct FairQueue(Arc<Inner>);

/// The capacity of a [`FairQueue`].
#[derive(Clone, Copy, Debug)]
pub struct QueueLimits {
    /// Maximum number of running requests.
    pub running_max: usize,
    /// Number of further requests that may run, one each of tenants that have no other running request.
    pub spare: usize,
    /// Maximum number of queued requests.
    pub queue_max: usize,
}

struct Inner {
    gauge: Gauge,
    state: Mutex<State>,
}

struct State {
    running_max: usize,
    spare: usize,
    queue_max: usize,
    running: usize,
    /// Usage of the tenants that received a permit since the queue was last empty.
    usage: HashMap<TenantId, TenantUsage>,
    /// In order of arrival.
    waiting: Vec<Waiter>,
    /// Permits granted in total and at the last [`FairQueue::take_throughput`], and whether the queue was
    /// empty at any time since.
    granted: u64,
    granted_before: u64,
    was_empty: bool,
}

/// One tenant's use of the permits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct TenantUsage {
    running: usize,
    /// Sequence number of the tenant's latest permit.
    last_grant: u64,
}

struct Waiter {
    requester: Requester,
    grant: oneshot::Sender<Permit>,
}

/// The tenant and priority of a request.
#[derive(Clone, Debug)]
pub struct Requester {
    /// The tenant that sent the request.
    pub tenant: TenantId,
    /// Whether the request goes ahead of others.
    pub is_critical: bool,
    /// Maximum number of concurrent requests of the tenant.
    pub running_max: usize,
}

/// Permission to run. Dropping it admits the next request.
pub struct Permit {
    queue: FairQueue,
    tenant: TenantId,
}

/// The queue is full, or the request was evicted to make room for another tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{running_max} requests are running and {queue_max} are waiting")]
pub struct QueueFull {
    /// Maximum number of running requests.
    pub running_max: usize,
    /// Maximum number of queued requests.
    pub queue_max: usize,
}

impl State {
    /// Whether there is no room for another request. Cancelled and timed-out requests take no room.
    fn is_full(&mut self) -> bool {
        self.waiting.retain(|waiting| !waiting.grant.is_closed());
        self.running >= self.running_max && self.waiting.len() >= self.queue_max
    }

    fn full_error(&self) -> QueueFull {
        QueueFull { running_max: self.running_max, queue_max: self.queue_max }
    }

    fn usage_of(&self, tenant: &TenantId) -> TenantUsage {
        self.usage.get(tenant).copied().unwrap_or_default()
    }

    /// The queued request to evict for a new one: the newest of the tenant with the most queued requests, if
    /// that tenant has more than the requester would have. Critical requests are never evicted, and always
    /// evict another.
    fn eviction_candidate(&self, requester: &Requester) -> Option<usize> {
        let evictable =
            || self.waiting.iter().map(|waiting| &waiting.requester).filter(|one| !one.is_critical);
        let own = evictable().filter(|one| one.tenant == requester.tenant).count();
        // Fast path: most rejected requests find only their own tenant in the queue.
        if !requester.is_critical && own == evictable().count() {
            return None;
        }
        let mut counts: HashMap<&TenantId, usize> = HashMap::new();
        evictable().for_each(|one| *counts.entry(&one.tenant).or_default() += 1);
        let (most, count) = counts.into_iter().max_by_key(|(_, count)| *count)?;
        let makes_room = |one: &Requester| !one.is_critical && one.tenant == *most;
        let latest = || self.waiting.iter().rposition(|waiting| makes_room(&waiting.requester));
        (requester.is_critical || count > own + 1).then(latest)?
    }
}

impl FairQueue {
    /// Creates a queue. `gauge` counts the running requests.
    pub fn new(QueueLimits { running_max, spare, queue_max }: QueueLimits, gauge: Gauge) -> Self {
        let state = State {
            running_max,
            spare,
            queue_max,
            running: 0,
            usage: HashMap::new(),
            waiting: Vec::new(),
            granted: 0,
            granted_before: 0,
            was_empty: true,
        };
        Self(Arc::new(Inner { gauge, state: Mutex::new(state) }))
    }

    /// Changes the queue length. Requests that are already queued stay.
    pub fn set_queue_max(&self, queue_max: usize) {
        self.0.state.lock().queue_max = queue_max;
    }

    /// Returns the number of permits granted since the last call, if the queue was never empty in that time.
    /// That number is then the maximum throughput.
    pub fn take_throughput(&self) -> Option<usize> {
        let mut state = self.0.state.lock();
        let throughput =
            usize::try_from(state.granted - state.granted_before).ok().filter(|_| !state.was_empty);
        (state.granted_before, state.was_empty) = (state.granted, state.waiting.is_empty());
        throughput
    }

    /// Checks whether a request that arrives now could be queued.
    ///
    /// # Errors
    ///
    /// If the queue is full.
    pub fn check(&self, requester: &Requester) -> Result<(), QueueFull> {
        let mut state = self.0.state.lock();
        if state.is_full() && state.eviction_candidate(requester).is_none() {
            Err(state.full_error())
        } else {
            Ok(())
        }
    }

    /// Queues the request immediately, and returns a future for its permit.
    ///
    /// # Errors
    ///
    /// If the queue is full.
    pub fn acquire(
        &self,
        requester: Requester,
    ) -> impl Future<Output = Result<Permit, QueueFull>> + Send + use<> {
        let (queue, (grant, permit)) = (self.clone(), oneshot::channel());
        self.enqueue(Waiter { requester, grant });
        // The sender is dropped if the queue is full or the request is evicted.
        async move { permit.await.map_err(|_| queue.0.state.lock().full_error()) }
    }

    fn enqueue(&self, waiting: Waiter) {
        let mut state = self.0.state.lock();
        if state.is_full() {
            let Some(evicted) = state.eviction_candidate(&waiting.requester) else { return };
            state.waiting.remove(evicted);
        }
        state.waiting.push(waiting);
        drop(state);
        self.advance();
    }

    /// Grants permits to queued requests until none is left.
    fn advance(&self) {
        loop {
            let mut state = self.0.state.lock();
            state.was_empty |= state.waiting.is_empty();
            if state.running >= state.running_max + state.spare || state.waiting.is_empty() {
                return;
            }
            // Remove cancelled and timed-out requests.
            state.waiting.retain(|waiting| !waiting.grant.is_closed());
            let all = state.waiting.iter().map(|waiting| &waiting.requester).enumerate();
            let usages = all.map(|(at, requester)| (at, requester, state.usage_of(&requester.tenant)));
            let is_full = state.running >= state.running_max;
            let eligible = usages.filter(|(_, requester, usage)| {
                usage.running < if is_full { 1 } else { requester.running_max }
            });
            let next = eligible.min_by_key(|(at, requester, usage)| (!requester.is_critical, *usage, *at));
            let Some((at, ..)) = next else { return };
            let Waiter { requester: Requester { tenant, .. }, grant } = state.waiting.remove(at);
            state.running += 1;
            state.granted += 1;
            let sequence = state.granted;
            let usage = state.usage.entry(tenant.clone()).or_default();
            (usage.running, usage.last_grant) = (usage.running + 1, sequence);
            drop(state);
            self.0.gauge.inc();
            // If the receiver is gone, the permit is dropped, which admits the next request.
            drop(grant.send(Permit { queue: self.clone(), tenant }));
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.queue.0.gauge.dec();
        let mut state = self.queue.0.state.lock();
        state.running -= 1;
        if let Some(usage) = state.usage.get_mut(&self.tenant) {
            usage.running -= 1;
        }
        if state.waiting.is_empty() {
            state.usage.retain(|_, usage| usage.running > 0);
        }
        drop(state);
        self.queue.advance();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn queue(running: usize, queue: usize) -> FairQueue {
        FairQueue::new(QueueLimits { running_max: running, spare: 0, queue_max: queue }, Gauge::default())
    }

    fn requester(tenant: &str) -> Requester {
        let tenant = TenantId::new(tenant).expect("valid");
        Requester { tenant, is_critical: false, running_max: usize::MAX }
    }

    #[tokio::test(start_paused = true)]
    async fn the_queue_is_bounded() {
        let line = queue(1, 1);
        let first = line.acquire(requester("a")).await.expect("there is room");
        let (second, third) = (line.acquire(requester("a")), async {
            tokio::task::yield_now().await;
            assert!(line.check(&requester("a")).is_err());
            let refused = line.acquire(requester("a")).await.map(drop);
            drop(first);
            refused
        });
        let (second, third) = tokio::join!(second, third);
        assert_eq!(line.0.gauge.get(), 1);
        assert_eq!((second.is_ok(), third), (true, Err(QueueFull { running_max: 1, queue_max: 1 })));
        assert!(line.check(&requester("a")).is_ok());
    }

    /// Sends the requests in order, and returns the tenants in the order of their admission.
    async fn order(queue: &FairQueue, requesters: &[Requester]) -> Vec<String> {
        let (order, running) = (Mutex::new(Vec::new()), queue.acquire(requester("first")).await);
        let request = |standing: Requester| {
            let order = &order;
            async move {
                let tenant = standing.tenant.to_string();
                if let Ok(permit) = queue.acquire(standing).await {
                    order.lock().push(tenant);
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    drop(permit);
                }
            }
        };
        let end = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            drop(running);
        };
        tokio::join!(futures::future::join_all(requesters.iter().cloned().map(request)), end);
        order.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn tenants_take_turns_and_critical_requests_come_first() {
        let line = queue(2, 5);
        let running = line.acquire(requester("noisy")).await.expect("there is room");
        let critical = Requester { is_critical: true, ..requester("late") };
        let requesters = [requester("noisy"), requester("noisy"), requester("quiet"), critical];
        assert_eq!(order(&line, &requesters).await, ["late", "quiet", "noisy", "noisy"]);
        drop(running);
        assert_eq!(line.0.state.lock().running, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn tenants_take_turns_with_a_single_permit() {
        let line = queue(1, 9);
        let requesters = ["noisy", "noisy", "noisy", "quiet", "third", "quiet"].map(requester);
        assert_eq!(order(&line, &requesters).await, ["noisy", "quiet", "third", "noisy", "quiet", "noisy"]);
        assert!(line.0.state.lock().usage.is_empty(), "nobody is remembered for ever");
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_that_fills_the_queue_loses_its_newest_requests() {
        let requesters = ["noisy", "noisy", "noisy", "noisy", "quiet", "quiet"].map(requester);
        assert_eq!(order(&queue(1, 3), &requesters).await, ["noisy", "quiet", "noisy"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_waits_for_its_own_requests() {
        let line = queue(5, 5);
        let one = Requester { running_max: 1, ..requester("a") };
        let first = line.acquire(one.clone()).await.expect("there is room");
        let soon = Duration::from_secs(1);
        assert!(tokio::time::timeout(soon, line.acquire(one.clone())).await.is_err(), "it has to wait");
        assert!(tokio::time::timeout(soon, line.acquire(requester("b"))).await.is_ok());
        drop(first);
        assert!(tokio::time::timeout(soon, line.acquire(one)).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_request_takes_no_room() {
        let line = queue(1, 1);
        let _running = line.acquire(requester("a")).await.expect("there is room");
        let soon = Duration::from_secs(1);
        assert!(tokio::time::timeout(soon, line.acquire(requester("a"))).await.is_err(), "it has to wait");
        assert!(line.check(&requester("a")).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn critical_requests_are_rejected_last() {
        let critical = Requester { is_critical: true, ..requester("a") };
        let requesters =
            [requester("a"), critical.clone(), critical.clone(), critical.clone(), requester("b")];
        assert_eq!(order(&queue(1, 2), &requesters).await, ["a", "a"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_shorter_queue_rejects_sooner() {
        let line = queue(1, 5);
        let _running = line.acquire(requester("a")).await.expect("there is room");
        assert!(line.check(&requester("a")).is_ok());
        line.set_queue_max(0);
        assert!(line.check(&requester("a")).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn throughput_is_reported_while_requests_are_queued() {
        let line = queue(1, 5);
        let serve = async || {
            let _place = line.acquire(requester("a")).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        };
        let look = async {
            assert_eq!(line.take_throughput(), None);
            tokio::time::sleep(Duration::from_millis(2500)).await;
            assert_eq!(line.take_throughput(), Some(2));
            tokio::time::sleep(Duration::from_millis(2500)).await;
            assert_eq!(line.take_throughput(), None, "the last one left an empty line");
        };
        tokio::join!(serve(), serve(), serve(), serve(), look);
    }
}
