//! Tracks the agent's current problems and internal metrics. A problem is logged when it starts and when it
//! ends, not at every collection.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Display;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// Minimum interval between log lines for a problem whose message keeps changing.
const LOG_EVERY: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(crate) struct Health {
    /// The current problems by subject, each with the time at which it was last logged.
    problems: Mutex<BTreeMap<String, (String, Instant)>>,
    /// For each target id, the index of its job and whether its last scrape succeeded.
    targets: Mutex<HashMap<u64, (Option<usize>, bool)>>,
    /// The internal metrics, by name without the `saturn_agent_` prefix.
    metrics: Mutex<BTreeMap<&'static str, f64>>,
    /// The service discoveries that have not succeeded yet.
    undiscovered: Mutex<BTreeSet<String>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("a panic aborts the agent")
}

impl Health {
    pub(crate) fn targets(&self) -> MutexGuard<'_, HashMap<u64, (Option<usize>, bool)>> {
        lock(&self.targets)
    }

    pub(crate) fn metrics(&self) -> MutexGuard<'_, BTreeMap<&'static str, f64>> {
        lock(&self.metrics)
    }

    pub(crate) fn undiscovered(&self) -> MutexGuard<'_, BTreeSet<String>> {
        lock(&self.undiscovered)
    }

    /// Records an error as a problem of `subject`, or clears the problem on success. Returns the success
    /// value.
    pub(crate) fn record<T>(&self, subject: &str, outcome: Result<T, impl Display>) -> Option<T> {
        match &outcome {
            Err(error) => self.report_problem(subject, error),
            Ok(_) if self.clear_problem(subject) => tracing::info!(subject, "recovered"),
            Ok(_) => {}
        }
        outcome.ok()
    }

    pub(crate) fn report_problem(&self, subject: &str, error: impl Display) {
        let (error, mut problems) = (format!("{error:#}"), lock(&self.problems));
        match problems.get_mut(subject) {
            Some((known, logged)) if *known == error || logged.elapsed() < LOG_EVERY => *known = error,
            _ => {
                tracing::warn!(subject, "{error}");
                problems.insert(subject.to_owned(), (error, Instant::now()));
            }
        }
    }

    /// Clears the problem of `subject`. Returns whether there was one.
    pub(crate) fn clear_problem(&self, subject: &str) -> bool {
        lock(&self.problems).remove(subject).is_some()
    }

    pub(crate) fn problems(&self) -> Vec<String> {
        lock(&self.problems).iter().map(|(subject, (error, _))| format!("{subject}: {error}")).collect()
    }

    pub(crate) fn count(&self, name: &'static str, amount: usize) {
        *lock(&self.metrics).entry(name).or_default() += amount as f64;
    }

    pub(crate) fn set(&self, name: &'static str, value: f64) {
        lock(&self.metrics).insert(name, value);
    }

    /// The numbers of targets that are up and down.
    pub(crate) fn up_and_down(&self) -> (usize, usize) {
        let targets = lock(&self.targets);
        let up = targets.values().filter(|(_, is_up)| *is_up).count();
        (up, targets.len() - up)
    }
}
