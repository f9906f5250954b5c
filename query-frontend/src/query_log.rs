//! Query log: the running and recent queries of this node, with their durations and sample counts. Slow queries stay
//! in it longer, and `costs.rs` has the totals of all.

mod costs;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_cluster::clock;
use saturn_model::{TenantId, shorten_message};
use saturn_promql::SampleStats;
use saturn_proto::report::{QueryCostReport, QueryCostsReport};
use tokio::sync::Notify;

use self::costs::QueryCosts;
use crate::admission::QueryContext;
use crate::error::QueryError;

/// Number of finished queries that the log keeps.
const FINISHED_MAX: usize = 2000;
/// Number of older queries that it keeps because they were slow or timed out.
const SLOW_MAX: usize = 200;
/// A query that takes this long is slow.
const SLOW_DURATION: Duration = Duration::from_secs(1);
/// After this time, a slow query gives way to any newer one.
const SLOW_KEPT_FOR: Duration = Duration::from_hours(24);
/// Number of tenants by which the totals tell queries apart.
const COST_TENANTS_MAX: usize = 20;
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
#[derive(Clone, Debug, Default)]
pub struct QueryOutcome {
    /// Duration, including the time in the queue.
    pub duration: Duration,
    /// Number of samples read.
    pub samples: u64,
    /// The error message, if the query failed.
    pub error: Option<String>,
    peak_samples: u64,
    is_timeout: bool,
}

/// The running and recent queries. Clones share the same log.
#[derive(Clone, Default)]
pub(crate) struct QueryLog(Arc<Entries>);

#[derive(Default)]
struct Entries {
    next: AtomicU64,
    running: Mutex<BTreeMap<u64, (QueryLogEntry, Arc<Notify>)>>,
    finished: Mutex<Finished>,
    costs: Mutex<QueryCosts>,
}

/// The finished queries, oldest first.
#[derive(Default)]
struct Finished {
    /// The slow queries that are no longer recent.
    slow: Vec<QueryLogEntry>,
    recent: VecDeque<QueryLogEntry>,
}

impl Finished {
    fn push(&mut self, entry: QueryLogEntry) {
        self.recent.push_back(entry);
        if self.recent.len() <= FINISHED_MAX {
            return;
        }

        let is_slow = |end: &QueryOutcome| end.is_timeout || end.duration >= SLOW_DURATION;
        self.slow.extend(self.recent.pop_front().filter(|oldest| oldest.end.as_ref().is_some_and(is_slow)));
        if self.slow.len() > SLOW_MAX {
            // The oldest one goes among equals.
            let importance = |entry: &QueryLogEntry| {
                let end = entry.end.as_ref().filter(|_| entry.began.elapsed() < SLOW_KEPT_FOR)?;
                Some((end.duration.max(SLOW_DURATION).as_secs(), end.is_timeout))
            };
            let least = (0..self.slow.len()).min_by_key(|at| importance(&self.slow[*at]));
            self.slow.remove(least.unwrap_or_default());
        }
    }
}

/// A running query. Dropping it moves the entry to the finished queries.
pub(crate) struct RunningQuery {
    log: QueryLog,
    number: u64,
    killed: Arc<Notify>,
    /// The outcome, without its duration.
    end: Option<QueryOutcome>,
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
        let finished = finished.slow.iter().chain(&finished.recent);
        running.values().rev().map(|(entry, _)| entry).chain(finished.rev()).cloned().collect()
    }

    /// The total cost of each query since the beginning of the hour of `start_ms`.
    pub(crate) fn costs(&self, start_ms: i64, tenant: Option<&TenantId>) -> QueryCostsReport {
        self.0.costs.lock().since(start_ms, tenant.map(TenantId::as_str))
    }

    /// Average time per sample of recent queries. `None` if they read no samples.
    pub(crate) fn seconds_per_sample(&self) -> Option<f64> {
        let finished = self.0.finished.lock();
        let ends =
            finished.recent.iter().filter_map(|entry| entry.end.as_ref()).filter(|end| end.error.is_none());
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
    pub(crate) fn end(mut self, outcome: Result<&SampleStats, &QueryError>) {
        self.end = Some(match outcome {
            Ok(stats) => QueryOutcome {
                samples: stats.read(),
                peak_samples: stats.peak as u64,
                ..QueryOutcome::default()
            },
            Err(error) => QueryOutcome {
                error: Some(shorten_message(error.to_string())),
                is_timeout: matches!(error, QueryError::Timeout { .. }),
                ..QueryOutcome::default()
            },
        });
    }
}

impl Drop for RunningQuery {
    fn drop(&mut self) {
        let Some((mut entry, _)) = self.log.0.running.lock().remove(&self.number) else { return };
        let abandoned = || {
            let error = Some("client disconnected before the response".into());
            QueryOutcome { error, ..QueryOutcome::default() }
        };
        let end =
            QueryOutcome { duration: entry.began.elapsed(), ..self.end.take().unwrap_or_else(abandoned) };

        let cost = cost_of(&entry, &end);
        self.log.0.costs.lock().add(cost, clock::unix_ms());
        entry.end = Some(end);
        self.log.0.finished.lock().push(entry);
    }
}

fn cost_of(entry: &QueryLogEntry, end: &QueryOutcome) -> QueryCostReport {
    QueryCostReport {
        tenants: entry.tenants.iter().take(COST_TENANTS_MAX).map(ToString::to_string).collect(),
        other_tenants: entry.tenants.len().saturating_sub(COST_TENANTS_MAX),
        query: entry.text.clone(),
        by: entry.caller.clone(),
        count: 1,
        failures: end.error.is_some().into(),
        seconds: end.duration.as_secs_f64(),
        seconds_max: end.duration.as_secs_f64(),
        samples: end.samples,
        peak_samples: end.peak_samples,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(number: u64, ms: u64, is_timeout: bool) -> QueryLogEntry {
        QueryLogEntry {
            number,
            caller: String::new(),
            tenants: Vec::new(),
            text: String::new(),
            range: Duration::ZERO,
            began: Instant::now(),
            end: Some(QueryOutcome {
                duration: Duration::from_millis(ms),
                is_timeout,
                ..QueryOutcome::default()
            }),
        }
    }

    #[test]
    fn quicker_queries_do_not_evict_slow_ones_and_timeouts() {
        let log = QueryLog::default();
        let mut finished = log.0.finished.lock();
        finished.push(entry(0, 12_000, false));
        finished.push(entry(1, 50, true));
        for number in 2..5000 {
            finished.push(entry(number, if number % 2 == 0 { 1500 } else { 5 }, false));
        }
        drop(finished);

        let numbers = Vec::from_iter(log.entries().iter().map(|entry| entry.number));
        assert_eq!(numbers.len(), FINISHED_MAX + SLOW_MAX);
        assert!(numbers.is_sorted_by(|a, b| a > b) && numbers.ends_with(&[1, 0]));
    }
}
