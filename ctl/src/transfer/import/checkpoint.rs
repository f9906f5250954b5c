//! The tasks of an import, and what each has done so far.

use std::collections::{BTreeMap, BTreeSet};

use saturn_proto::import::{BatchReport, SampleCounts};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::transfer::selection::{Times, date, day_of};

/// Maximum number of problems that one task names.
const PROBLEMS_MAX: usize = 50;

/// A time range that one thread imports. No two tasks share a day.
#[derive(Clone, Debug)]
pub(super) struct Task {
    pub(super) times: Times,
    /// Its size, relative to other tasks.
    pub(super) weight: f64,
    /// Changes with the data that the source has for the task, as far as that is known.
    pub(super) signature: u64,
}

impl Task {
    pub(super) fn name(&self) -> String {
        day_of(*self.times.end()).to_string()
    }
}

/// A hash that is the same in all releases.
pub(super) fn hash(text: &str) -> u64 {
    u64::from_be_bytes(*Sha256::digest(text).first_chunk().expect("a digest is longer"))
}

/// The state of a task after a batch.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    pub(super) times: Times,
    signature: u64,
    /// The position after which the source continues.
    pub(super) cursor: Option<String>,
    /// The finished share of the task.
    pub(super) progress: f64,
    pub(super) is_done: bool,
    pub(super) samples: SampleCounts,
    /// The stored samples that were changed or removed.
    #[serde(default)]
    pub(super) replaced: u64,
    pub(super) days: BTreeMap<i64, DayCounts>,
    /// The days of which the source has only downsampled data.
    pub(super) downsampled: BTreeSet<i64>,
    /// The positions of the selectors that have matched a series.
    #[serde(default)]
    pub(super) matched: BTreeSet<usize>,
    /// The errors from reading the source.
    pub(super) problems: Vec<String>,
    /// The batches with rejected samples, and the first reason.
    pub(super) rejections: u64,
    pub(super) rejection: Option<String>,
}

/// The samples of a day that Saturn must have.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct DayCounts {
    /// Those that were new.
    pub(super) stored: u64,
    /// See [`digest`].
    pub(super) digest: u64,
    /// The labels that all of their series have.
    pub(super) labels: BTreeMap<String, String>,
}

/// Combines counts by metric into a number that differs if any of them does. The digests of parts add up to that of the whole.
pub(super) fn digest<'a>(counts: impl Iterator<Item = (&'a String, u64)>) -> u64 {
    counts.map(|(metric, count)| (hash(metric) | 1).wrapping_mul(count)).fold(0, u64::wrapping_add)
}

impl Checkpoint {
    pub(super) fn new(task: &Task) -> Self {
        Self {
            times: task.times.clone(),
            signature: task.signature,
            cursor: None,
            progress: 0.0,
            is_done: false,
            samples: SampleCounts::default(),
            replaced: 0,
            days: BTreeMap::new(),
            downsampled: BTreeSet::new(),
            matched: BTreeSet::new(),
            problems: Vec::new(),
            rejections: 0,
            rejection: None,
        }
    }

    /// Whether a task can continue from here. The start of a relative time range has advanced since.
    pub(super) fn resumes(&self, task: &Task) -> bool {
        let has_failed = self.is_done && (self.rejections > 0 || !self.problems.is_empty());
        let covers = self.times.start() <= task.times.start() && self.times.end() == task.times.end();
        self.signature == task.signature && covers && !has_failed
    }

    pub(super) fn add(&mut self, day: i64, report: &BatchReport) {
        self.samples += report.samples;
        self.replaced += report.replaced.unwrap_or(0);
        if report.samples.rejected > 0 {
            self.rejections += 1;
            self.rejection = self.rejection.take().or_else(|| report.rejections.first().cloned());
        }
        if report.metrics.is_empty() {
            return;
        }

        let counts = self
            .days
            .entry(day)
            .or_insert_with(|| DayCounts { labels: report.common_labels.clone(), ..DayCounts::default() });
        counts.labels.retain(|name, value| report.common_labels.get(name) == Some(value));
        counts.stored += report.samples.stored;
        let by_metric =
            report.metrics.iter().map(|(metric, counts)| (metric, counts.stored + counts.present));
        counts.digest = counts.digest.wrapping_add(digest(by_metric));
    }

    pub(super) fn add_problem(&mut self, problem: &str) {
        let problem = format!("{problem:.700}");
        if self.problems.len() < PROBLEMS_MAX && !self.problems.contains(&problem) {
            self.problems.push(problem);
        } else if self.problems.len() == PROBLEMS_MAX {
            self.problems
                .push(format!("{}: further problems are not listed", date(day_of(*self.times.end()))));
        }
    }
}
