//! Admission control for writes. As many requests run as there are cores; the others wait in a fair queue, or
//! are rejected before their body is read.
//!
//! There is one permit per core. More permits would only move the waiting to a place where tenants do not
//! take turns.
//!
//! A write returns its permit once it only waits for disks and other nodes. Under sustained load, the queue
//! is limited to the number of requests that the node serves in [`WAIT_MAX`], which bounds the latency.

use std::num::NonZero;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use saturn_api::{FairQueue, Permit, QueueFull, QueueLimits, Requester};

/// Maximum time that a write waits in the queue under sustained load.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// Bounds of the queue length per core. The maximum applies while the node is not under sustained load.
const QUEUE_MIN: usize = 16;
const QUEUE_MAX: usize = 1024;

/// Limits the number of running and queued writes.
pub(crate) struct WriteAdmission {
    queue: FairQueue,
    cores: usize,
    queue_max: Gauge,
    /// The number of periods of [`WAIT_MAX`] since the last one in which the queue was never empty.
    idle_periods: AtomicU32,
}

impl WriteAdmission {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let (running, queue_max) = (Gauge::default(), Gauge::default());
        let registry = registry.sub_registry_with_prefix("saturn_node");
        registry.register("writes_running", "Write requests currently being processed", running.clone());
        let help = "Capacity of the write queue; further write requests are rejected";
        registry.register("writes_waiting_max", help, queue_max.clone());
        Self {
            queue: FairQueue::new(
                QueueLimits { running_max: cores, spare: 0, queue_max: cores * QUEUE_MAX },
                running,
            ),
            cores,
            queue_max,
            idle_periods: u32::MAX.into(),
        }
    }

    /// Checks whether a write could be queued.
    pub(crate) fn check(&self, requester: &Requester) -> Result<(), QueueFull> {
        self.queue.check(requester)
    }

    /// Whether the queue was never empty in the last period.
    pub(crate) fn is_busy(&self) -> bool {
        self.idle_periods.load(Ordering::Relaxed) == 0
    }

    /// The multiple of real time at which agents may replay their backlogs. It stays low for a minute after
    /// the node was busy.
    pub(crate) fn replay_rate(&self) -> u32 {
        if WAIT_MAX * self.idle_periods.load(Ordering::Relaxed) < Duration::from_mins(1) { 2 } else { 10 }
    }

    /// Queues the write immediately, and returns a future for its permit.
    pub(crate) fn acquire(
        &self,
        requester: Requester,
    ) -> impl Future<Output = Result<Permit, QueueFull>> + Send + use<> {
        self.queue.acquire(requester)
    }

    /// Adapts the queue length to the throughput. Never returns.
    pub(crate) async fn adapt(&self) {
        loop {
            let served = self.queue.take_throughput().unwrap_or(usize::MAX);
            let idle_periods = if served == usize::MAX {
                self.idle_periods.load(Ordering::Relaxed).saturating_add(1)
            } else {
                0
            };
            self.idle_periods.store(idle_periods, Ordering::Relaxed);
            let queue_max = served.clamp(self.cores * QUEUE_MIN, self.cores * QUEUE_MAX);
            self.queue.set_queue_max(queue_max);
            self.queue_max.set(i64::try_from(queue_max).unwrap_or(i64::MAX));
            tokio::time::sleep(WAIT_MAX).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn replay_waits_under_load_and_stays_slow_afterwards() {
        let admission = WriteAdmission::new(&mut Registry::default());
        let a_moment_later = || {
            admission.adapt().now_or_never();
            (admission.is_busy(), admission.replay_rate())
        };
        let requester = Requester {
            tenant: saturn_model::TenantId::new("t").expect("valid"),
            is_critical: false,
            running_max: usize::MAX,
        };
        let places: Vec<_> = (0..=admission.cores).map(|_| admission.acquire(requester.clone())).collect();
        assert_eq!([a_moment_later(), a_moment_later()], [(false, 10), (true, 2)]);
        drop(places);
        assert_eq!(a_moment_later(), (false, 2));
    }
}
