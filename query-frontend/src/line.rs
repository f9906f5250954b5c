//! Fair queue that limits concurrency across tenants.
//!
//! The next permit goes to the tenant with the fewest running requests, and among those to the one that was
//! served least recently. When the queue is full, the tenant with the most queued requests loses its newest
//! one.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use saturn_model::TenantId;
use tokio::sync::oneshot;

/// A fair queue for a fixed number of permits. Clones share the same queue.
#[derive(Clone)]
pub struct Line(Arc<Inner>);

struct Inner {
    gauge: Gauge,
    state: Mutex<State>,
}

struct State {
    running_max: usize,
    queue_max: usize,
    running: usize,
    /// Usage of the tenants that received a permit since the queue was last empty.
    shares: HashMap<TenantId, Share>,
    /// In order of arrival.
    waiting: Vec<Waiting>,
    /// Permits granted in total and at the last [`FairQueue::take_throughput`], and whether the queue was
    /// empty at any time since.
    turns: u64,
    turns_before: u64,
    was_empty: bool,
}

/// One tenant's use of the permits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Share {
    running: usize,
    /// Sequence number of the tenant's latest permit.
    turn: u64,
}

struct Waiting {
    standing: Standing,
    go: oneshot::Sender<Place>,
}

/// The tenant and priority of a request.
#[derive(Clone, Debug)]
pub struct Standing {
    /// The tenant that sent the request.
    pub tenant: TenantId,
    /// Whether the request goes ahead of others.
    pub is_critical: bool,
    /// Maximum number of concurrent requests of the tenant.
    pub running_max: usize,
}

/// Permission to run. Dropping it admits the next request.
pub struct Place {
    line: Line,
    tenant: TenantId,
}

/// The queue is full, or the request was evicted to make room for another tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{running_max} requests are running and {queue_max} are waiting")]
pub struct LineIsFull {
    /// Maximum number of running requests.
    pub running_max: usize,
    /// Maximum number of queued requests.
    pub queue_max: usize,
}

impl State {
    /// Whether there is no room for another request. Cancelled and timed-out requests take no room.
    fn is_full(&mut self) -> bool {
        self.waiting.retain(|waiting| !waiting.go.is_closed());
        self.running >= self.running_max && self.waiting.len() >= self.queue_max
    }

    fn full(&self) -> LineIsFull {
        LineIsFull { running_max: self.running_max, queue_max: self.queue_max }
    }

    fn share_of(&self, tenant: &TenantId) -> Share {
        self.shares.get(tenant).copied().unwrap_or_default()
    }

    /// The queued request to evict for a new one: the newest of the tenant with the most queued requests, if
    /// that tenant has more than the requester would have. Critical requests are never evicted, and always
    /// evict another.
    fn surplus(&self, standing: &Standing) -> Option<usize> {
        let yielding = || self.waiting.iter().map(|waiting| &waiting.standing).filter(|one| !one.is_critical);
        let own = yielding().filter(|one| one.tenant == standing.tenant).count();
        // Fast path: most rejected requests find only their own tenant in the queue.
        if !standing.is_critical && own == yielding().count() {
            return None;
        }
        let mut counts: HashMap<&TenantId, usize> = HashMap::new();
        yielding().for_each(|one| *counts.entry(&one.tenant).or_default() += 1);
        let (most, count) = counts.into_iter().max_by_key(|(_, count)| *count)?;
        let makes_room = |one: &Standing| !one.is_critical && one.tenant == *most;
        let latest = || self.waiting.iter().rposition(|waiting| makes_room(&waiting.standing));
        (standing.is_critical || count > own + 1).then(latest)?
    }
}

impl Line {
    /// Creates a queue. `gauge` counts the running requests.
    pub fn new((running_max, queue_max): (usize, usize), gauge: Gauge) -> Self {
        let state = State {
            running_max,
            queue_max,
            running: 0,
            shares: HashMap::new(),
            waiting: Vec::new(),
            turns: 0,
            turns_before: 0,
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
    pub fn take_pace(&self) -> Option<usize> {
        let mut state = self.0.state.lock();
        let pace = usize::try_from(state.turns - state.turns_before).ok().filter(|_| !state.was_empty);
        (state.turns_before, state.was_empty) = (state.turns, state.waiting.is_empty());
        pace
    }

    /// Checks whether a request that arrives now could be queued.
    ///
    /// # Errors
    ///
    /// If the queue is full.
    pub fn check(&self, standing: &Standing) -> Result<(), LineIsFull> {
        let mut state = self.0.state.lock();
        if state.is_full() && state.surplus(standing).is_none() { Err(state.full()) } else { Ok(()) }
    }

    /// Queues the request immediately, and returns a future for its permit.
    ///
    /// # Errors
    ///
    /// If the queue is full.
    pub fn place(
        &self,
        standing: Standing,
    ) -> impl Future<Output = Result<Place, LineIsFull>> + Send + use<> {
        let (line, (go, place)) = (self.clone(), oneshot::channel());
        self.stand(Waiting { standing, go });
        // The sender is dropped if the queue is full or the request is evicted.
        async move { place.await.map_err(|_| line.0.state.lock().full()) }
    }

    fn stand(&self, waiting: Waiting) {
        let mut state = self.0.state.lock();
        if state.is_full() {
            let Some(surplus) = state.surplus(&waiting.standing) else { return };
            state.waiting.remove(surplus);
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
            if state.running >= state.running_max || state.waiting.is_empty() {
                return;
            }
            // Remove cancelled and timed-out requests.
            state.waiting.retain(|waiting| !waiting.go.is_closed());
            let all = state.waiting.iter().map(|waiting| &waiting.standing).enumerate();
            let shares = all.map(|(at, standing)| (at, standing, state.share_of(&standing.tenant)));
            let mays = shares.filter(|(_, standing, share)| share.running < standing.running_max);
            let next = mays.min_by_key(|(at, standing, share)| (!standing.is_critical, *share, *at));
            let Some((at, ..)) = next else { return };
            let Waiting { standing: Standing { tenant, .. }, go } = state.waiting.remove(at);
            state.running += 1;
            state.turns += 1;
            let turn = state.turns;
            let share = state.shares.entry(tenant.clone()).or_default();
            (share.running, share.turn) = (share.running + 1, turn);
            drop(state);
            self.0.gauge.inc();
            // If the receiver is gone, the permit is dropped, which admits the next request.
            drop(go.send(Place { line: self.clone(), tenant }));
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.line.0.gauge.dec();
        let mut state = self.line.0.state.lock();
        state.running -= 1;
        if let Some(share) = state.shares.get_mut(&self.tenant) {
            share.running -= 1;
        }
        if state.waiting.is_empty() {
            state.shares.retain(|_, share| share.running > 0);
        }
        drop(state);
        self.line.advance();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn line(running: usize, queue: usize) -> Line {
        Line::new((running, queue), Gauge::default())
    }

    fn of(tenant: &str) -> Standing {
        let tenant = TenantId::new(tenant).expect("valid");
        Standing { tenant, is_critical: false, running_max: usize::MAX }
    }

    #[tokio::test(start_paused = true)]
    async fn the_line_is_bounded() {
        let line = line(1, 1);
        let first = line.place(of("a")).await.expect("there is room");
        let (second, third) = (line.place(of("a")), async {
            tokio::task::yield_now().await;
            assert!(line.check(&of("a")).is_err());
            let refused = line.place(of("a")).await.map(drop);
            drop(first);
            refused
        });
        let (second, third) = tokio::join!(second, third);
        assert_eq!(line.0.gauge.get(), 1);
        assert_eq!((second.is_ok(), third), (true, Err(LineIsFull { running_max: 1, queue_max: 1 })));
        assert!(line.check(&of("a")).is_ok());
    }

    /// Sends the requests in order, and returns the tenants in the order of their admission.
    async fn order(line: &Line, standings: &[Standing]) -> Vec<String> {
        let (order, running) = (Mutex::new(Vec::new()), line.place(of("first")).await);
        let ask = |standing: Standing| {
            let order = &order;
            async move {
                let tenant = standing.tenant.to_string();
                if let Ok(place) = line.place(standing).await {
                    order.lock().push(tenant);
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    drop(place);
                }
            }
        };
        let end = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            drop(running);
        };
        tokio::join!(futures::future::join_all(standings.iter().cloned().map(ask)), end);
        order.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn tenants_take_turns_and_critical_requests_come_first() {
        let line = line(2, 5);
        let running = line.place(of("noisy")).await.expect("there is room");
        let critical = Standing { is_critical: true, ..of("late") };
        let standings = [of("noisy"), of("noisy"), of("quiet"), critical];
        assert_eq!(order(&line, &standings).await, ["late", "quiet", "noisy", "noisy"]);
        drop(running);
        assert_eq!(line.0.state.lock().running, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn tenants_take_turns_at_a_single_place() {
        let line = line(1, 9);
        let standings = ["noisy", "noisy", "noisy", "quiet", "third", "quiet"].map(of);
        assert_eq!(order(&line, &standings).await, ["noisy", "quiet", "third", "noisy", "quiet", "noisy"]);
        assert!(line.0.state.lock().shares.is_empty(), "nobody is remembered for ever");
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_that_fills_the_line_loses_its_latest_requests() {
        let standings = ["noisy", "noisy", "noisy", "noisy", "quiet", "quiet"].map(of);
        assert_eq!(order(&line(1, 3), &standings).await, ["noisy", "quiet", "noisy"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_waits_for_its_own_requests() {
        let line = line(5, 5);
        let one = Standing { running_max: 1, ..of("a") };
        let first = line.place(one.clone()).await.expect("there is room");
        let soon = Duration::from_secs(1);
        assert!(tokio::time::timeout(soon, line.place(one.clone())).await.is_err(), "it has to wait");
        assert!(tokio::time::timeout(soon, line.place(of("b"))).await.is_ok());
        drop(first);
        assert!(tokio::time::timeout(soon, line.place(one)).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_gave_up_takes_no_room() {
        let line = line(1, 1);
        let _running = line.place(of("a")).await.expect("there is room");
        let soon = Duration::from_secs(1);
        assert!(tokio::time::timeout(soon, line.place(of("a"))).await.is_err(), "it has to wait");
        assert!(line.check(&of("a")).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn critical_requests_are_refused_last() {
        let critical = Standing { is_critical: true, ..of("a") };
        let standings = [of("a"), critical.clone(), critical.clone(), critical.clone(), of("b")];
        assert_eq!(order(&line(1, 2), &standings).await, ["a", "a"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_shorter_line_refuses_sooner() {
        let line = line(1, 5);
        let _running = line.place(of("a")).await.expect("there is room");
        assert!(line.check(&of("a")).is_ok());
        line.set_queue_max(0);
        assert!(line.check(&of("a")).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn the_pace_is_known_while_somebody_waits() {
        let line = line(1, 5);
        let serve = async || {
            let _place = line.place(of("a")).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        };
        let look = async {
            assert_eq!(line.take_pace(), None);
            tokio::time::sleep(Duration::from_millis(2500)).await;
            assert_eq!(line.take_pace(), Some(2));
            tokio::time::sleep(Duration::from_millis(2500)).await;
            assert_eq!(line.take_pace(), None, "the last one left an empty line");
        };
        tokio::join!(serve(), serve(), serve(), serve(), look);
    }
}
