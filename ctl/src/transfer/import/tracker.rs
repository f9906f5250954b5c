//! Tracks the progress of an import, shows it, and saves it in the cluster.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_model::format_duration;
use saturn_proto::import::{ImportState, ImportStatus, ProgressUpdate};
use tokio::runtime::Handle;

use super::checkpoint::{Checkpoint, Task};
use super::target::Target;
use crate::terminal::progress::Progress;
use crate::terminal::table::pluralize;

/// The unsaved work of all threads stays below one in this many parts of the import.
const UNSAVED_SHARE: f64 = 25.0;
/// Smaller batches would not be worth their fixed cost.
const BATCH_SAMPLES_MIN: usize = 20_000;
/// Only a file with samples of many years has a larger checkpoint. It is not saved.
const CHECKPOINT_BYTES_MAX: usize = 200 << 10;
const SHOW_EVERY: Duration = Duration::from_millis(500);
const REPORT_EVERY: Duration = Duration::from_secs(20);

pub(super) struct Tracker<'a> {
    target: &'a Target<'a>,
    tasks: &'a [Task],
    state: Mutex<State>,
}

struct State {
    status: ImportStatus,
    /// The finished share and the samples of each task.
    progress: Vec<f64>,
    samples: Vec<u64>,
    /// When the current phase began in this process, and its progress then.
    began: Instant,
    initial_progress: f64,
}

impl<'a> Tracker<'a> {
    pub(super) fn new(target: &'a Target<'a>, tasks: &'a [Task], status: ImportStatus) -> Self {
        let state = State {
            status,
            progress: vec![0.0; tasks.len()],
            samples: vec![0; tasks.len()],
            began: Instant::now(),
            initial_progress: 0.0,
        };
        Self { target, tasks, state: Mutex::new(state) }
    }

    /// Records the progress of the task with an index.
    pub(super) fn set(&self, task: usize, progress: f64, samples: u64) {
        let mut state = self.state.lock();
        state.progress[task] = progress;
        state.samples[task] = samples;
    }

    fn status(&self) -> ImportStatus {
        let state = self.state.lock();
        let all: f64 = self.tasks.iter().map(|task| task.weight).sum();
        let done: f64 =
            self.tasks.iter().zip(&state.progress).map(|(task, progress)| task.weight * progress).sum();
        let progress = if all > 0.0 { done / all } else { 1.0 };

        let speed = (progress - state.initial_progress) / state.began.elapsed().as_secs_f64();
        let remaining_seconds = (speed > 0.0).then(|| ((1.0 - progress) / speed) as u64);
        ImportStatus {
            progress,
            remaining_seconds,
            samples: state.samples.iter().sum(),
            ..state.status.clone()
        }
    }

    /// The number of samples after which a task should save a checkpoint.
    pub(super) fn checkpoint_samples(&self) -> usize {
        let status = self.status();
        let expected = status.samples as f64 / status.progress.max(f64::MIN_POSITIVE);
        let threads = self.tasks.len().min(self.target.args.parallel.into());
        ((expected / UNSAVED_SHARE / threads as f64) as usize).max(BATCH_SAMPLES_MIN)
    }

    pub(super) fn save(&self, task: usize, checkpoint: &Checkpoint) -> anyhow::Result<()> {
        let text = Some(serde_json::to_string(checkpoint)?).filter(|text| text.len() <= CHECKPOINT_BYTES_MAX);
        let checkpoints = BTreeMap::from_iter(text.map(|text| (self.tasks[task].name(), text)));
        self.send(
            &ProgressUpdate { status: self.status(), reset: false, checkpoints },
            self.target.args.retry_for,
        )
    }

    /// Removes all checkpoints.
    pub(super) fn reset(&self) -> anyhow::Result<()> {
        self.send(
            &ProgressUpdate { status: self.status(), reset: true, ..ProgressUpdate::default() },
            self.target.args.retry_for,
        )
    }

    /// Saves the outcome. After a complete import, the same command begins anew.
    pub(super) fn finish(&self, problems: &[String], retry_for: Duration) -> anyhow::Result<()> {
        let state = if problems.is_empty() { ImportState::Complete } else { ImportState::Failed };
        let problems = problems.iter().take(10).map(|problem| format!("{problem:.700}")).collect();
        let status = ImportStatus { state, problems, remaining_seconds: None, ..self.status() };
        self.send(
            &ProgressUpdate { status, reset: state == ImportState::Complete, ..ProgressUpdate::default() },
            retry_for,
        )
    }

    fn send(&self, update: &ProgressUpdate, retry_for: Duration) -> anyhow::Result<()> {
        if self.target.args.verify_only {
            return Ok(());
        }
        self.target
            .save(update, retry_for)
            .map_err(|error| anyhow::anyhow!("cannot save the progress: {error}"))
    }

    /// Shows the progress while a phase runs.
    pub(super) fn during<T>(&self, phase: ImportState, work: impl FnOnce() -> T) -> T {
        let progress = self.status().progress;
        let mut state = self.state.lock();
        state.status.state = phase;
        state.began = Instant::now();
        state.initial_progress = progress;
        drop(state);

        let runtime = Handle::current();
        std::thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                let _entered = runtime.enter();
                self.show_until(&ended);
            });
            work()
        })
    }

    fn show_until(&self, ended: &mpsc::Receiver<()>) {
        let mut display = Progress::start();
        let mut reported = Instant::now();
        while ended.recv_timeout(SHOW_EVERY) == Err(RecvTimeoutError::Timeout) {
            let status = self.status();
            let percent = (100.0 * status.progress) as usize;
            let left =
                describe_remaining(&status).map_or_else(String::new, |time| format!(", about {time} left"));
            display.show(
                percent,
                100,
                &format!(
                    "{}: {percent}%, {}{left}",
                    state_name(status.state),
                    pluralize(status.samples, "sample")
                ),
            );

            if reported.elapsed() >= REPORT_EVERY {
                // The tasks report an outage.
                let _ = self.send(&ProgressUpdate { status, ..ProgressUpdate::default() }, Duration::ZERO);
                reported = Instant::now();
            }
        }
        display.clear();
    }
}

pub(super) fn state_name(state: ImportState) -> String {
    format!("{state:?}").to_lowercase()
}

pub(super) fn describe_remaining(status: &ImportStatus) -> Option<String> {
    let seconds = status.remaining_seconds?.clamp(1, u32::MAX.into());
    Some(format_duration(Duration::from_secs(if seconds > 300 { seconds / 60 * 60 } else { seconds })))
}
