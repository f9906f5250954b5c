//! Runs the CPU-heavy work of tenants off the async threads, in fair turns, and creates their work budgets.
//!
//! Each poll of a future is one turn on a blocking thread. A future that waits for I/O holds no turn.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use saturn_model::work::{CancelOnDrop, CancelToken, WorkBudget, WorkLimits};
use saturn_model::{MemoryPool, TenantId};
use tokio::sync::{Notify, RwLock};
use tokio::task::{JoinError, JoinSet};
use tracing::Instrument as _;

use crate::fair_queue::{FairQueue, QueueLimits, Requester};

/// The budgets of one tenant may together hold one part in this many of the memory for requests.
const TENANT_MEMORY_PART: usize = 2;
/// From this number of tenants on, the memory shares of idle ones are dropped.
const IDLE_SHARES_MAX: usize = 1000;

/// The threads and the memory for parsing, regular expressions and templates. Clones share their state.
#[derive(Clone)]
pub struct WorkPool {
    queue: FairQueue,
    running: Gauge,
    /// Each running turn holds a read lock.
    turns: Arc<RwLock<()>>,
    memory: MemoryPool,
    shares: Arc<Mutex<HashMap<TenantId, MemoryPool>>>,
}

/// Asks for another turn.
#[derive(Default)]
struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

fn queue_for_all_cores(running: &Gauge) -> FairQueue {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    FairQueue::new(
        QueueLimits { running_max: cores, spare: 2 * cores, queue_max: usize::MAX },
        running.clone(),
    )
}

impl WorkPool {
    /// Creates a pool with one turn per core. `memory` is the node's pool for requests.
    pub fn new(memory: MemoryPool, registry: &mut Registry) -> Self {
        let running = Gauge::default();
        let help = "Threads that are parsing requests, evaluating rules or expanding templates";
        registry.register("saturn_work_threads_busy", help, running.clone());
        Self {
            queue: queue_for_all_cores(&running),
            running,
            turns: Arc::default(),
            memory,
            shares: Arc::default(),
        }
    }

    /// Returns a pool with its own turns, whose budgets use another handle of the node's memory and have their own
    /// shares of it. Requests then cannot take the time or the memory that a tenant's alerts need.
    #[must_use]
    pub fn separate(&self, memory: MemoryPool) -> Self {
        Self { queue: queue_for_all_cores(&self.running), memory, shares: Arc::default(), ..self.clone() }
    }

    /// The tenant's share of the memory for requests.
    pub(crate) fn share(&self, tenant: &TenantId) -> MemoryPool {
        let mut shares = self.shares.lock();
        if shares.len() >= IDLE_SHARES_MAX && !shares.contains_key(tenant) {
            shares.retain(|_, share| share.reserved() > 0);
        }
        let share = shares.entry(tenant.clone()).or_insert_with(MemoryPool::unlimited);
        share.set_bytes_max(self.tenant_bytes_max());
        share.clone()
    }

    /// The most memory that the work of one tenant may hold at the moment.
    pub fn tenant_bytes_max(&self) -> usize {
        self.memory.bytes_max() / TENANT_MEMORY_PART
    }

    /// Creates the budget of one request or rule evaluation.
    pub fn budget(&self, tenant: &TenantId, limits: WorkLimits) -> Arc<WorkBudget> {
        WorkBudget::new(limits, [&self.memory, &self.share(tenant)])
    }

    /// Waits for the running turns, and starts no more. Call this before the runtime shuts down, because a
    /// turn that polls a timer after that panics.
    pub async fn stop(&self) {
        std::mem::forget(self.turns.write().await);
    }

    /// Runs a future in the tenant's turns. Dropping the returned future cancels it at its next charge to a
    /// work budget. A panic is passed on to the caller.
    pub async fn run<F>(&self, tenant: &TenantId, future: F) -> F::Output
    where
        F: Future + Send + 'static,
        F::Output: Send,
    {
        let cancel = CancelOnDrop::default();
        let requester = Requester { tenant: tenant.clone(), is_critical: false, running_max: usize::MAX };

        // The caller may itself run in the pool. If it waited in the queue, it would hold a turn that it could only use
        // with a second one.
        let mut task = JoinSet::new();
        task.spawn(self.clone().take_turns(requester, Box::pin(future.in_current_span()), cancel.token()));

        match task.join_next().await.expect("it has a task").flatten().map_err(JoinError::try_into_panic) {
            Ok(output) => output,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(Err(_)) => std::future::pending().await,
        }
    }

    async fn take_turns<F>(
        self,
        requester: Requester,
        mut future: Pin<Box<F>>,
        token: CancelToken,
    ) -> Result<F::Output, JoinError>
    where
        F: Future + Send + 'static,
        F::Output: Send,
    {
        let wakeup = Arc::new(Wakeup::default());
        loop {
            let permit = self.queue.acquire(requester.clone()).await.expect("the queue has no limit");
            let running = Arc::clone(&self.turns).read_owned().await;
            let waker = Waker::from(Arc::clone(&wakeup));
            let token = token.clone();
            let turn = tokio::task::spawn_blocking(move || {
                let _held = (permit, running);
                match token.run(|| future.as_mut().poll(&mut Context::from_waker(&waker))) {
                    Poll::Ready(output) => Ok(output),
                    Poll::Pending => Err(future),
                }
            });

            future = match turn.await? {
                Ok(output) => return Ok(output),
                Err(pending) => pending,
            };
            wakeup.0.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use saturn_model::work;

    use super::*;

    #[tokio::test]
    async fn no_turn_runs_after_the_pool_has_stopped() {
        let pool = WorkPool::new(MemoryPool::unlimited(), &mut Registry::default());
        let (events, mut received) = tokio::sync::mpsc::unbounded_channel();
        let work = std::future::poll_fn(move |context| {
            events.send("started").unwrap();
            std::thread::sleep(Duration::from_millis(20));
            events.send("ended").unwrap();
            context.waker().wake_by_ref();
            Poll::<()>::Pending
        });
        let derived = pool.separate(MemoryPool::unlimited());
        tokio::spawn(async move { derived.run(&TenantId::new("a").unwrap(), work).await });
        assert_eq!(received.recv().await, Some("started"));
        pool.stop().await;
        assert_eq!(std::iter::from_fn(|| received.try_recv().ok()).last(), Some("ended"));
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert!(received.is_empty());
    }

    #[tokio::test]
    async fn work_in_the_pool_can_wait_for_more_work_in_the_pool() {
        let pool = WorkPool::new(MemoryPool::unlimited(), &mut Registry::default());
        let tenant = TenantId::new("a").unwrap();
        let nest = |_| {
            let (inner, own) = (pool.clone(), tenant.clone());
            pool.run(&tenant, async move {
                for _ in 0..10 {
                    inner.run(&own, async {}).await;
                }
            })
        };

        let all = futures::future::join_all((0..200).map(nest));
        tokio::time::timeout(Duration::from_secs(60), all).await.expect("the turns are deadlocked");
    }

    #[tokio::test]
    async fn busy_tenant_blocks_neither_the_runtime_nor_another_tenant_and_can_be_cancelled() {
        let pool = WorkPool::new(MemoryPool::unlimited(), &mut Registry::default());
        let [busy, quiet] = ["busy", "quiet"].map(|name| TenantId::new(name).unwrap());
        let (started, mut starts) = tokio::sync::mpsc::unbounded_channel();
        let spin = |_| {
            let (pool, busy, started) = (pool.clone(), busy.clone(), started.clone());
            let budget = pool.budget(&busy, WorkLimits { bytes_max: 0, steps_max: u64::MAX });
            let work = budget.scope(async move {
                started.send(()).unwrap();
                while work::charge_steps(1).is_ok() {
                    std::thread::sleep(Duration::from_millis(1));
                }
            });
            tokio::spawn(async move { pool.run(&busy, work).await })
        };
        let tasks: Vec<_> = (0..1000).map(spin).collect();
        starts.recv().await.unwrap();
        let answer = async {
            tokio::time::sleep(Duration::from_millis(1)).await;
            42
        };
        assert_eq!(pool.run(&quiet, answer).await, 42);
        tasks.iter().for_each(tokio::task::JoinHandle::abort);
        drop(started);
        // The channel closes when all the work has ended.
        while starts.recv().await.is_some() {}
    }
}
