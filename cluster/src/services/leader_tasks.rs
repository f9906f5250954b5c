//! Runs the background work of shard leaders, and ends it with their leaderships.

use std::collections::HashMap;
use std::fmt::Display;
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use tokio::sync::{Semaphore, watch};
use tokio::time::MissedTickBehavior;

use crate::metadata::raft::Leadership;
use crate::node_state::{NodeContext, Serving};
use crate::runtime::tasks::TaskGuard;

/// Many groups elect leaders at once. Changes within this time are handled together.
const CHANGES_COMBINED: Duration = Duration::from_millis(20);
/// The pause after a failed run grows by this step with each further failure.
const BACKOFF_STEP: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// A request can load a value just after its leadership has ended. Such values are dropped at this interval.
const EVICTION_INTERVAL: Duration = Duration::from_secs(60);

/// The schedule of a background task of shard leaders.
#[derive(Clone, Copy, Debug)]
pub struct LeaderTask {
    /// The name in logs and in `saturn_leader_task_failures_total`.
    pub name: &'static str,
    /// How often the jobs are listed, and those that have ended run again.
    pub interval: Duration,
    /// Maximum number of jobs that run concurrently.
    pub concurrency: usize,
}

impl NodeContext {
    /// Runs the jobs that `list` derives from this node's leaderships. A job starts as soon as it is listed, and is cancelled
    /// when it no longer is. Never returns.
    pub async fn while_leading<J, F, E>(
        &self,
        task: LeaderTask,
        list: impl Fn(&Serving, &[Leadership]) -> Vec<J>,
        run: impl Fn(Arc<Serving>, J) -> F,
    ) where
        J: Clone + Eq + Hash,
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Display,
    {
        let mut jobs = Jobs::new(task, self.services.task_failures(task.name));
        let serving = self.state.until_serving().await;
        let mut changes = serving.cluster.leadership_changes();
        let mut leaderships = serving.cluster.leaderships();
        let mut ticks = tokio::time::interval(task.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            let is_due = tokio::select! {
                _ = ticks.tick() => true,
                Ok(()) = changes.changed() => false,
            };
            if !is_due {
                combine(&mut changes).await;
                leaderships = serving.cluster.leaderships();
            }
            jobs.update(list(&serving, &leaderships), is_due, |job| run(Arc::clone(&serving), job));
        }
    }

    /// Frees the values of each [`LeaderMap`](crate::LeaderMap) whose leaderships have ended. Never returns.
    pub async fn evict_leader_state(self) {
        let cluster = &self.state.until_serving().await.cluster;
        let mut changes = cluster.leadership_changes();
        loop {
            let _ = tokio::time::timeout(EVICTION_INTERVAL, changes.changed()).await;
            combine(&mut changes).await;
            self.services.drop_ended_leaderships(&|leadership| {
                cluster.leadership(leadership.shard) == Some(leadership)
            });
        }
    }
}

async fn combine(changes: &mut watch::Receiver<()>) {
    tokio::time::sleep(CHANGES_COMBINED).await;
    changes.mark_unchanged();
}

/// The listed jobs of one task.
struct Jobs<J> {
    name: &'static str,
    permits: Arc<Semaphore>,
    failures: Counter,
    listed: HashMap<J, Job>,
}

struct Job {
    last_run: TaskGuard,
    consecutive_failures: Arc<AtomicU32>,
}

impl<J: Clone + Eq + Hash> Jobs<J> {
    fn new(task: LeaderTask, failures: Counter) -> Self {
        let permits = Arc::new(Semaphore::new(task.concurrency.min(Semaphore::MAX_PERMITS)));
        Self { name: task.name, permits, failures, listed: HashMap::new() }
    }

    /// Starts the new jobs, and cancels those that are not `wanted`. If a run `is_due`, also restarts those that have ended.
    fn update<F, E>(&mut self, wanted: Vec<J>, is_due: bool, run: impl Fn(J) -> F)
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Display,
    {
        let mut before = std::mem::replace(&mut self.listed, HashMap::with_capacity(wanted.len()));
        for key in wanted {
            let job = match before.remove(&key) {
                Some(job) if !is_due || !job.last_run.is_finished() => job,
                Some(job) => self.start(run(key.clone()), job.consecutive_failures),
                None => self.start(run(key.clone()), Arc::default()),
            };
            self.listed.insert(key, job);
        }
    }

    fn start<E: Display>(
        &self,
        work: impl Future<Output = Result<(), E>> + Send + 'static,
        consecutive_failures: Arc<AtomicU32>,
    ) -> Job {
        let task = self.name;
        let permits = Arc::clone(&self.permits);
        let failures = self.failures.clone();
        let consecutive = Arc::clone(&consecutive_failures);
        let running = async move {
            let permit = permits.acquire().await;
            let outcome = work.await.map_err(|error| format!("{error:#}"));
            drop(permit);
            let Err(error) = outcome else { return consecutive.store(0, Ordering::Relaxed) };

            failures.inc();
            let earlier = consecutive.fetch_add(1, Ordering::Relaxed);
            // One failure is normal while a leadership ends.
            if earlier.is_power_of_two() {
                tracing::info!(task, error, "a task of a shard leader failed; retrying");
            }
            tokio::time::sleep(BACKOFF_MAX.min(BACKOFF_STEP * earlier)).await;
        };
        Job { last_run: TaskGuard::spawn(task, running), consecutive_failures }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    const TASK: LeaderTask =
        LeaderTask { name: "test", interval: Duration::from_millis(100), concurrency: 1 };

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_job_makes_room_for_the_next() {
        let mut jobs = Jobs::new(TASK, Counter::default());
        let started = Arc::new(Mutex::new(Vec::new()));
        let run = |job| {
            let started = Arc::clone(&started);
            async move {
                started.lock().push(job);
                std::future::pending::<Result<(), String>>().await
            }
        };

        for (wanted, expected) in [(vec![1, 2], vec![1]), (vec![1, 2], vec![1]), (vec![2], vec![1, 2])] {
            jobs.update(wanted, true, run);
            tokio::time::sleep(TASK.interval).await;
            assert_eq!(*started.lock(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn failures_are_counted_and_delay_the_next_run() {
        let failures = Counter::default();
        let mut jobs = Jobs::new(TASK, failures.clone());
        for _ in 0..100 {
            jobs.update(vec![()], true, async |()| Err("no quorum"));
            tokio::time::sleep(TASK.interval).await;
        }
        assert!((9..=11).contains(&failures.get()), "{} runs in ten seconds", failures.get());
    }
}
