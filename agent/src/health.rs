//! What is wrong at the moment, and what the agent counts. A problem is logged when it begins and when it ends, not with each round.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::time::{Duration, Instant};

/// A problem whose text keeps changing is logged so often.
const LOG_EVERY: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(crate) struct Health {
    /// By their subjects, with when they were logged.
    problems: RefCell<BTreeMap<String, (String, Instant)>>,
    /// By the id of each target: the place of its job, and whether its last scrape succeeded.
    pub(crate) targets: RefCell<HashMap<u64, (usize, bool)>>,
    /// By their names without `saturn_agent_`.
    pub(crate) figures: RefCell<BTreeMap<&'static str, f64>>,
}

impl Health {
    /// Notes how something went, and passes its result on.
    pub(crate) fn note<T>(&self, subject: &str, outcome: Result<T, impl Display>) -> Option<T> {
        match &outcome {
            Err(error) => self.complain(subject, error),
            Ok(_) if self.forget(subject) => tracing::info!(subject, "a problem is over"),
            Ok(_) => {}
        }
        outcome.ok()
    }

    pub(crate) fn complain(&self, subject: &str, error: impl Display) {
        let (error, mut problems) = (format!("{error:#}"), self.problems.borrow_mut());
        match problems.get_mut(subject) {
            Some((known, logged)) if *known == error || logged.elapsed() < LOG_EVERY => *known = error,
            _ => {
                tracing::warn!(subject, error, "a problem has begun");
                problems.insert(subject.to_owned(), (error, Instant::now()));
            }
        }
    }

    /// Whether it had a problem.
    pub(crate) fn forget(&self, subject: &str) -> bool {
        self.problems.borrow_mut().remove(subject).is_some()
    }

    pub(crate) fn problems(&self) -> Vec<String> {
        self.problems.borrow().iter().map(|(subject, (error, _))| format!("{subject}: {error}")).collect()
    }

    pub(crate) fn count(&self, name: &'static str, more: usize) {
        *self.figures.borrow_mut().entry(name).or_default() += more as f64;
    }

    pub(crate) fn set(&self, name: &'static str, value: f64) {
        self.figures.borrow_mut().insert(name, value);
    }

    /// How many targets are up, and how many are down.
    pub(crate) fn up_and_down(&self) -> (usize, usize) {
        let targets = self.targets.borrow();
        let up = targets.values().filter(|(_, is_up)| *is_up).count();
        (up, targets.len() - up)
    }
}
