//! Read load, which checks that a result without warnings contains all acknowledged samples.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::task::JoinHandle;

use crate::load::history::{WRITER_METRIC, longest_gap};
use crate::{Endpoint, now_ms};

/// A task that repeatedly queries the number of all samples. It fails at the first complete result that lacks
/// samples that were acknowledged before the query.
#[derive(Debug)]
pub struct Reader {
    stop: Arc<AtomicBool>,
    complete: Arc<AtomicUsize>,
    /// The times of all results, complete or not.
    response_times: Arc<Mutex<Vec<i64>>>,
    task: JoinHandle<Result<()>>,
}

impl Reader {
    /// The usual pause between two queries.
    const PAUSE: Duration = Duration::from_millis(100);

    /// Starts to query the targets round-robin. `acked` returns how many samples were acknowledged so far.
    pub fn start(targets: Vec<Endpoint>, acked: impl Fn() -> usize + Send + 'static) -> Self {
        Self::with_pause(targets, acked, Self::PAUSE)
    }

    /// Like [`Reader::start`], with a custom pause between two queries.
    pub fn with_pause(
        targets: Vec<Endpoint>,
        acked: impl Fn() -> usize + Send + 'static,
        pause: Duration,
    ) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let complete = Arc::new(AtomicUsize::new(0));
        let response_times: Arc<Mutex<Vec<i64>>> = Arc::default();
        let (stopped, counted, times) =
            (Arc::clone(&stop), Arc::clone(&complete), Arc::clone(&response_times));
        let task = tokio::spawn(async move {
            let query = format!("sum(count_over_time({WRITER_METRIC}[2h]))");
            for target in targets.iter().cycle() {
                if stopped.load(Ordering::Acquire) {
                    break;
                }
                let before = acked();
                // Neither a node that is down nor a result with warnings is a failure.
                let result = target.query(&query, now_ms() + 1000).await;
                if result.is_ok() {
                    times.lock().expect("nobody panics with it").push(now_ms());
                }
                if let Ok(result) = result
                    && let Ok(result) = result.complete()
                {
                    let found: f64 = if result.is_empty() { 0.0 } else { result.single()?.parse()? };
                    ensure!(found >= before as f64, "{} has {found} of {before} acked samples", target.url());
                    counted.fetch_add(1, Ordering::AcqRel);
                }
                tokio::time::sleep(pause).await;
            }
            Ok(())
        });
        Self { stop, complete, response_times, task }
    }

    /// Returns the longest time without a result within a time range.
    pub fn longest_gap(&self, from_ms: i64, until_ms: i64) -> Duration {
        let response_times = self.response_times.lock().expect("nobody panics with it");
        longest_gap(response_times.iter().copied(), from_ms, until_ms)
    }

    /// Stops the reader, and returns how many results were complete.
    ///
    /// # Errors
    ///
    /// If one of them lacked acknowledged samples.
    pub async fn stop(self) -> Result<usize> {
        self.stop.store(true, Ordering::Release);
        self.task.await.context("the reader panicked")??;
        Ok(self.complete.load(Ordering::Acquire))
    }
}
