//! Tracks the agent's current problems and internal metrics. A problem is logged when it starts and when it
//! ends, not at every collection.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::time::{Duration, Instant};

/// Minimum interval between log lines for a problem whose message keeps changing.
const LOG_EVERY: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(crate) struct Health {
    /// The current problems by subject, each with the time at which it was last logged.
    problems: RefCell<BTreeMap<String, (String, Instant)>>,
    /// For each target id, the index of its job and whether its last scrape succeeded.
    pub(crate) targets: RefCell<HashMap<u64, (Option<usize>, bool)>>,
    /// The internal metrics, by name without the `saturn_agent_` prefix.
    pub(crate) metrics: RefCell<BTreeMap<&'static str, f64>>,
}

impl Health {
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
        let (error, mut problems) = (format!("{error:#}"), self.problems.borrow_mut());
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
        self.problems.borrow_mut().remove(subject).is_some()
    }

    pub(crate) fn problems(&self) -> Vec<String> {
        self.problems.borrow().iter().map(|(subject, (error, _))| format!("{subject}: {error}")).collect()
    }

    pub(crate) fn count(&self, name: &'static str, amount: usize) {
        *self.metrics.borrow_mut().entry(name).or_default() += amount as f64;
    }

    pub(crate) fn set(&self, name: &'static str, value: f64) {
        self.metrics.borrow_mut().insert(name, value);
    }

    /// The numbers of targets that are up and down.
    pub(crate) fn up_and_down(&self) -> (usize, usize) {
        let targets = self.targets.borrow();
        let up = targets.values().filter(|(_, is_up)| *is_up).count();
        (up, targets.len() - up)
    }
}
