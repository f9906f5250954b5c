//! Runs an import: plans it, resumes from its checkpoints, imports the rest, and verifies all of it.

use std::collections::BTreeMap;
use std::time::Duration;

use saturn_proto::import::{ImportState, ImportStatus};

use super::args::JobArgs;
use super::checkpoint::{Checkpoint, Task, hash};
use super::parallel;
use super::retention::RetentionCheck;
use super::sink::{Mode, Probed, Sink};
use super::sources::Source;
use super::summary::{ImportSummary, MissingDay};
use super::target::Target;
use super::tracker::Tracker;
use super::verify::verify;
use crate::terminal::output::print_stderr;

pub(super) struct Job<'a> {
    pub(super) args: &'a JobArgs,
    pub(super) source: &'a dyn Source,
    pub(super) target: &'a Target<'a>,
    pub(super) retention: &'a RetentionCheck,
}

/// A task that has read its source to the end.
struct Finished {
    state: Checkpoint,
    missing: Vec<MissingDay>,
}

impl Job<'_> {
    pub(super) fn run(&self) -> anyhow::Result<ImportSummary> {
        let name = self.name();
        let saved = self.target.checkpoints(&name)?;

        // Recent history is the most useful, and passes exact values on to rounded ones.
        let mut plan = self.source.plan(self.retention)?;
        plan.tasks.sort_by_key(|task| -task.times.end());
        let options = hash(&self.options());
        plan.tasks.iter_mut().for_each(|task| task.signature ^= options);

        let status = ImportStatus { name, source: self.source.describe(), ..ImportStatus::default() };
        let tracker = Tracker::new(self.target, &plan.tasks, status);
        let finished = self.run_tasks(&tracker, &plan.tasks, &saved).inspect_err(|error| {
            // Saturn may be the cause.
            let _ = tracker.finish(&[format!("{error:#}")], Duration::ZERO);
        })?;

        for (at, selector) in self.source.selectors().iter().enumerate() {
            if !finished.iter().any(|task| task.state.matched.contains(&at)) {
                print_stderr(&format!(
                    "warning: the source has no series that match {selector} in this time range\n"
                ));
            }
        }

        let mut summary = ImportSummary::new(plan.problems);
        for Finished { mut state, missing } in finished.into_iter().rev() {
            state.rejection.take_if(|reason| self.args.force && reason.contains("err-saturn-sample-expired"));
            summary.add(state, missing, |time_ms| self.args.force && self.retention.has_expired(time_ms));
        }
        tracker.finish(&summary.failures(), self.args.retry_for)?;
        Ok(summary)
    }

    /// Everything that determines which samples are stored.
    fn options(&self) -> String {
        let JobArgs { label, replica_label, interleave, replace, .. } = self.args;
        format!(
            "{} {} {label:?} {replica_label:?} {interleave} {replace}",
            self.source.describe(),
            self.source.options()
        )
    }

    fn name(&self) -> String {
        // The same path or address can mean another source on another host.
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let default = || format!("import-{:010x}", hash(&format!("{host} {}", self.options())) >> 24);
        let name = self.args.name.clone().unwrap_or_else(default);
        match self.args.part.zip(self.args.parts) {
            Some((part, parts)) => format!("{name}-part-{part}-of-{parts}"),
            None => name,
        }
    }

    fn run_tasks(
        &self,
        tracker: &Tracker<'_>,
        tasks: &[Task],
        saved: &BTreeMap<String, String>,
    ) -> anyhow::Result<Vec<Finished>> {
        let states = match self.resume(tasks, saved)? {
            Some(states) => states,
            None => {
                tracker.reset()?;
                tasks.iter().map(Checkpoint::new).collect()
            }
        };
        for (at, state) in states.iter().enumerate() {
            tracker.set(at, state.progress, state.samples.total());
        }

        let import = |at, state: &Checkpoint| {
            let mut sink = Sink::new(self.target, Mode::Task(tracker, at), state.clone());
            if !state.is_done {
                self.source.read(&mut sink)?;
                sink.finish()?;
            }
            Ok(Finished { state: sink.state, missing: MissingDay::list(sink.missing) })
        };
        let phase = if self.args.verify_only { ImportState::Verifying } else { ImportState::Importing };
        let imported = tracker.during(phase, || parallel::map(&states, self.args.parallel, import))?;
        if self.args.verify_only {
            return Ok(imported);
        }

        for (at, finished) in imported.iter().enumerate() {
            tracker.set(at, 0.0, finished.state.samples.total());
        }
        let check = |at, finished: &Finished| {
            let mut state = finished.state.clone();
            let missing = MissingDay::list(verify(self.source, self.target, &tasks[at], &mut state)?);
            tracker.set(at, 1.0, state.samples.total());
            if !missing.is_empty() {
                tracker.save(at, &Checkpoint::new(&tasks[at]))?;
            }
            Ok(Finished { state, missing })
        };
        tracker.during(ImportState::Verifying, || parallel::map(&imported, self.args.parallel, check))
    }

    /// The state in which each task continues, or `None` to begin anew.
    fn resume(
        &self,
        tasks: &[Task],
        saved: &BTreeMap<String, String>,
    ) -> anyhow::Result<Option<Vec<Checkpoint>>> {
        if self.args.restart || self.args.verify_only || !self.source.is_repeatable() {
            return Ok(None);
        }

        let state_of = |task: &Task| {
            let saved =
                saved.get(&task.name()).and_then(|text| serde_json::from_str::<Checkpoint>(text).ok());
            saved.filter(|saved| saved.resumes(task)).unwrap_or_else(|| Checkpoint::new(task))
        };
        let states: Vec<Checkpoint> = tasks.iter().map(state_of).collect();
        let begun = || tasks.iter().zip(&states).filter(|(_, state)| !state.days.is_empty());

        // An address can lead to another server by now, as with a forwarded port.
        for (task, _) in begun().take(3) {
            if self.has_first_series(task)? {
                let samples: u64 = begun().map(|(_, state)| state.samples.total()).sum();
                print_stderr(&format!("resuming after {samples} samples; --restart would begin anew\n"));
                return Ok(Some(states));
            }
        }
        if begun().next().is_some() {
            print_stderr("beginning anew: Saturn lacks samples that the saved progress counts as imported\n");
        }
        Ok(None)
    }

    fn has_first_series(&self, task: &Task) -> anyhow::Result<bool> {
        let mut sink = Sink::new(self.target, Mode::Probe, Checkpoint::new(task));
        match self.source.read(&mut sink).and_then(|()| sink.finish()) {
            Err(error) if !error.is::<Probed>() => Err(error),
            _ => Ok(sink.missing.is_empty()),
        }
    }
}
