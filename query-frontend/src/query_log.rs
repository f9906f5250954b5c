//! Query log: the running and recent queries of this node, with their durations and sample counts.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_model::{TenantId, shorten_message};
use tokio::sync::Notify;

use crate::admission::QueryContext;

/// Number of finished queries that the log keeps.
const FINISHED_MAX: usize = 2000;
/// Query strings are truncated to this many characters.
const TEXT_CHARS_MAX: usize = 1000;

/// A running or finished query.
#[derive(Clone, Debug)]
pub struct QueryLogEntry {
    /// Sequence number on this node.
    pub number: u64,
    /// The caller's name.
    pub caller: String,
    /// The queried tenants.
    pub tenants: Vec<TenantId>,
    /// The PromQL expression.
    pub text: String,
    /// Time from the first to the last step.
    pub range: Duration,
    /// Arrival time.
    pub began: Instant,
    /// The outcome, or `None` while the query runs.
    pub end: Option<QueryOutcome>,
}

/// The outcome of a finished query.
#[derive(Clone, Debug)]
pub struct QueryOutcome {
    /// Duration, including the time in the queue.
    pub duration: Duration,
    /// Number of samples read.
    pub samples: u64,
    /// The error message, if the query failed.
    pub error: Option<String>,
}

/// The running and recent queries. Clones share the same log.
#[derive(Clone, Default)]
pub(crate) struct QueryLog(Arc<Entries>);

#[derive(Default)]
struct Entries {
    next: AtomicU64,
    running: Mutex<BTreeMap<u64, (QueryLogEntry, Arc<Notify>)>>,
    /// Oldest first.
    finished: Mutex<VecDeque<QueryLogEntry>>,
}

/// A running query. Dropping it moves the entry to the finished queries.
pub(crate) struct RunningQuery {
    log: QueryLog,
    number: u64,
    killed: Arc<Notify>,
    /// Number of samples read, and the error message if the query failed.
    end: Option<(u64, Option<String>)>,
}

impl QueryLog {
    pub(crate) fn begin(&self, context: &QueryContext, text: &str, range: Duration) -> RunningQuery {
        let number = self.0.next.fetch_add(1, Ordering::Relaxed);
        let entry = QueryLogEntry {
            number,
            caller: context.caller.clone(),
            tenants: context.tenants.clone(),
            text: text.chars().take(TEXT_CHARS_MAX).collect(),
            range,
            began: Instant::now(),
            end: None,
        };
        let killed = Arc::new(Notify::new());
        self.0.running.lock().insert(number, (entry, Arc::clone(&killed)));
        RunningQuery { log: self.clone(), number, killed, end: None }
    }

    /// Returns the running and then the finished queries, newest first.
    pub(crate) fn entries(&self) -> Vec<QueryLogEntry> {
        let running = self.0.running.lock();
        let finished = self.0.finished.lock();
        running.values().rev().map(|(entry, _)| entry).chain(finished.iter().rev()).cloned().collect()
    }

    /// Average time per sample of recent queries. `None` if they read no samples.
    pub(crate) fn seconds_per_sample(&self) -> Option<f64> {
        let finished = self.0.finished.lock();
        let ends = finished.iter().filter_map(|entry| entry.end.as_ref()).filter(|end| end.error.is_none());
        let (duration, samples) = ends.fold((Duration::ZERO, 0), |(duration, samples), end| {
            (duration + end.duration, samples + end.samples)
        });
        (samples > 0).then(|| duration.as_secs_f64() / samples as f64)
    }

    /// Cancels a query. Returns whether it was running.
    pub(crate) fn kill(&self, number: u64) -> bool {
        let running = self.0.running.lock();
        running.get(&number).map(|(_, killed)| killed.notify_one()).is_some()
    }
}

impl RunningQuery {
    /// Completes when an operator cancels the query.
    pub(crate) async fn killed(&self) {
        self.killed.notified().await;
    }

    /// Records the outcome of the query.
    pub(crate) fn end(mut self, samples: u64, error: Option<String>) {
        self.end = Some((samples, error.map(shorten_message)));
    }
}

impl Drop for RunningQuery {
    fn drop(&mut self) {
        let Some((mut entry, _)) = self.log.0.running.lock().remove(&self.number) else { return };
        let abandoned = || (0, Some("client disconnected before the response".into()));
        let (samples, error) = self.end.take().unwrap_or_else(abandoned);
        entry.end = Some(QueryOutcome { duration: entry.began.elapsed(), samples, error });
        let mut finished = self.log.0.finished.lock();
        if finished.len() >= FINISHED_MAX {
            finished.pop_front();
        }
        finished.push_back(entry);
    }
}
