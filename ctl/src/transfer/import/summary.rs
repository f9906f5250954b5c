//! The result of an import.

use std::collections::{BTreeMap, BTreeSet};

use saturn_proto::import::DAY_MS;
use serde::Serialize;

use super::args::JobArgs;
use super::checkpoint::Checkpoint;
use super::sink::Missing;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, print_error, print_stderr};
use crate::terminal::table::pluralize;
use crate::transfer::selection::{date, describe_days};

/// The number of a day's incomplete metrics that JSON names, and that text names.
const METRICS_MAX: usize = 100;
const METRICS_IN_TEXT: usize = 5;

/// Statistics of an import.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[serde(rename = "Written")]
pub(super) struct ImportSummary {
    /// Samples of the source that Saturn has now.
    samples: u64,
    /// Those of them that it already had.
    existing_samples: u64,
    /// Stored samples that `--replace` has changed or removed.
    replaced_samples: u64,
    /// Samples that the tenant's ingest settings dropped.
    dropped_samples: u64,
    /// Samples in whose place Saturn has those of another writer.
    covered_samples: u64,
    /// Rounded samples that a live writer is still to deliver.
    awaited_samples: u64,
    rejected_samples: u64,
    /// Requests in which the node permanently rejected some samples.
    refused_requests: u64,
    /// The errors from reading the source.
    problems: Vec<String>,
    missing: Vec<MissingDay>,
    #[serde(skip)]
    rejection: Option<String>,
    #[serde(skip)]
    downsampled: BTreeSet<i64>,
    #[serde(skip)]
    expired: BTreeSet<i64>,
}

/// The samples of a day that the source has and Saturn lacks.
#[derive(Debug, Serialize)]
pub(super) struct MissingDay {
    #[serde(skip)]
    day: i64,
    date: String,
    samples: u64,
    metrics: BTreeMap<String, u64>,
}

impl MissingDay {
    pub(super) fn list(missing: Missing) -> Vec<Self> {
        let of_day = |(day, metrics): (i64, BTreeMap<String, u64>)| Self {
            day,
            date: date(day),
            samples: metrics.values().sum(),
            metrics: metrics.into_iter().take(METRICS_MAX).collect(),
        };
        missing.into_iter().map(of_day).collect()
    }

    fn describe(&self) -> String {
        let named = Vec::from_iter(
            self.metrics.iter().take(METRICS_IN_TEXT).map(|(metric, count)| format!("{count} of {metric}")),
        );
        let more = if self.metrics.len() > METRICS_IN_TEXT { ", and further metrics" } else { "" };
        format!(
            "{}: Saturn lacks {}: {}{more}",
            self.date,
            pluralize(self.samples, "sample"),
            named.join(", ")
        )
    }
}

impl ImportSummary {
    pub(super) fn new(problems: Vec<String>) -> Self {
        Self { problems, ..Self::default() }
    }

    /// Adds a task. `may_expire` says whether the user has accepted that retention removes the samples of a time.
    pub(super) fn add(
        &mut self,
        mut task: Checkpoint,
        missing: Vec<MissingDay>,
        may_expire: impl Fn(i64) -> bool,
    ) {
        let counts = task.samples;
        self.samples +=
            (counts.stored + counts.present).saturating_sub(missing.iter().map(|day| day.samples).sum());
        self.existing_samples += counts.present;
        self.replaced_samples += task.replaced;
        self.dropped_samples += counts.dropped;
        self.covered_samples += counts.covered;
        self.awaited_samples += counts.awaited;
        self.rejected_samples += counts.rejected;
        self.refused_requests += task.rejections;

        self.rejection = self.rejection.take().or(task.rejection);
        self.problems.append(&mut task.problems);
        self.downsampled.append(&mut task.downsampled);
        for day in missing {
            if may_expire(day.day * DAY_MS) {
                self.expired.insert(day.day);
            } else {
                self.missing.push(day);
            }
        }
    }

    /// The reasons why the import is incomplete.
    pub(super) fn failures(&self) -> Vec<String> {
        let rejected = self.rejection.iter().map(|reason| {
            format!("the node rejected {}, such as {reason}", pluralize(self.rejected_samples, "sample"))
        });
        self.problems
            .iter()
            .cloned()
            .chain(rejected)
            .chain(self.missing.iter().map(MissingDay::describe))
            .collect()
    }

    pub(super) fn print(&self, args: &JobArgs, output: Output) -> anyhow::Result<Exit> {
        let verb = if args.verify_only { "found" } else { "imported" };
        output.print(self, |summary| format!("{verb} {}\n", pluralize(summary.samples, "sample")))?;

        let replaced = if args.verify_only { "the import would replace" } else { "replaced" };
        for (count, before, after) in [
            (self.replaced_samples, replaced, "that Saturn had"),
            (
                self.dropped_samples,
                "the node dropped",
                "by relabeling, HA deduplication or aggregation rules: see `saturnctl tenant ingest`",
            ),
            (
                self.covered_samples,
                "skipped",
                "that overlap other data of their series: raw samples, downsampled data, or those of another writer (see --interleave and --replace)",
            ),
            (
                self.awaited_samples,
                "skipped",
                "of the last minutes, whose exact values live clients are still to send",
            ),
        ] {
            if count > 0 {
                print_stderr(&format!("{before} {} {after}\n", pluralize(count, "sample")));
            }
        }
        for (days, text) in [
            (&self.downsampled, "the source has only downsampled data of"),
            (&self.expired, "retention has already deleted samples of"),
        ] {
            if !days.is_empty() {
                print_stderr(&format!("{text} {}\n", describe_days(days)));
            }
        }

        let failures = self.failures();
        if failures.is_empty() {
            return Ok(Exit::Success);
        }
        failures.iter().for_each(|failure| print_error(failure));
        print_error(
            "the import is incomplete: remove the cause and repeat it (err-saturn-import-incomplete)",
        );
        Ok(if self.problems.is_empty() { Exit::Problem } else { Exit::Failure })
    }
}
