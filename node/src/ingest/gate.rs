//! Lets in as many writes as the cores can work on. Others wait in a line that tenants share fairly, or are refused before their
//! body is read.
//!
//! Each core has one place. A second one would only let writes wait where tenants do not take turns.
//!
//! A write leaves its place when it only waits for disks and other nodes. While the line never is empty, it is as long as what the
//! node serves in a moment: nobody waits for long.

use std::num::NonZero;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use saturn_query_frontend::{Line, LineIsFull, Place, Standing};

/// How long a write waits, at most, in a line that never is empty.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// Writes that may wait for each core: always, and after a moment without a line.
const QUEUE_MIN: usize = 16;
const QUEUE_MAX: usize = 1024;

/// See the module's description.
pub(crate) struct Gate {
    line: Line,
    cores: usize,
    queue_max: Gauge,
    /// Moments since the last one in which the line never was empty.
    calm: AtomicU32,
}

impl Gate {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let (running, queue_max) = (Gauge::default(), Gauge::default());
        let registry = registry.sub_registry_with_prefix("saturn_node");
        registry.register("writes_running", "Write requests that the cores work on", running.clone());
        let help = "Write requests that may wait for a core; others are refused";
        registry.register("writes_waiting_max", help, queue_max.clone());
        Self { line: Line::new((cores, cores * QUEUE_MAX), running), cores, queue_max, calm: u32::MAX.into() }
    }

    /// Whether a write may wait for a place.
    pub(crate) fn check(&self, standing: &Standing) -> Result<(), LineIsFull> {
        self.line.check(standing)
    }

    /// Whether writes had to wait all the time, a moment ago.
    pub(crate) fn is_busy(&self) -> bool {
        self.calm.load(Ordering::Relaxed) == 0
    }

    /// At how many times real time agents may send their backlogs: slowly for a minute after the node was busy.
    pub(crate) fn replay_rate(&self) -> u32 {
        if WAIT_MAX * self.calm.load(Ordering::Relaxed) < Duration::from_mins(1) { 2 } else { 10 }
    }

    /// Stands in the line from now on, and waits for a place.
    pub(crate) fn place(
        &self,
        standing: Standing,
    ) -> impl Future<Output = Result<Place, LineIsFull>> + Send + use<> {
        self.line.place(standing)
    }

    /// Adjusts the length of the line, for ever.
    pub(crate) async fn follow(&self) {
        loop {
            let served = self.line.take_pace().unwrap_or(usize::MAX);
            let calm =
                if served == usize::MAX { self.calm.load(Ordering::Relaxed).saturating_add(1) } else { 0 };
            self.calm.store(calm, Ordering::Relaxed);
            let queue_max = served.clamp(self.cores * QUEUE_MIN, self.cores * QUEUE_MAX);
            self.line.set_queue_max(queue_max);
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
    async fn backlogs_wait_while_there_is_a_line_and_stay_slow_after_it() {
        let gate = Gate::new(&mut Registry::default());
        let a_moment_later = || {
            gate.follow().now_or_never();
            (gate.is_busy(), gate.replay_rate())
        };
        let standing = Standing {
            tenant: saturn_model::TenantId::new("t").expect("valid"),
            is_critical: false,
            running_max: usize::MAX,
        };
        let places: Vec<_> = (0..=gate.cores).map(|_| gate.place(standing.clone())).collect();
        assert_eq!([a_moment_later(), a_moment_later()], [(false, 10), (true, 2)]);
        drop(places);
        assert_eq!(a_moment_later(), (false, 2));
    }
}
