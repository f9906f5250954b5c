//! Collects the series of one task into a batch for each day, and sends those.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Seek as _, Write as _};

use anyhow::Context as _;
use saturn_formats::prometheus::columns::take_columns;
use saturn_formats::prometheus::remote_read::TimeSeries;
use saturn_model::{Labels, Matcher, SeriesColumns};
use saturn_proto::import::{BATCH_SERIES_MAX, BATCH_WEIGHT_MAX, DAY_MS};
use saturn_storage::{ColumnCodec, HISTORY_SERIES_WEIGHT_MAX, HistoryRecord, SourceResolution};
use tempfile::SpooledTempFile;

use super::checkpoint::Checkpoint;
use super::held_records::HeldRecords;
use super::target::Target;
use super::tracker::Tracker;
use crate::transfer::selection::{Times, day_of, is_selected};

/// The limits of a batch and a record. They are below those of the API, which a small node has no memory for.
const WEIGHT_MAX: usize = BATCH_WEIGHT_MAX / 2;
const SERIES_MAX: usize = BATCH_SERIES_MAX / 5;
const RECORD_WEIGHT_MAX: usize = HISTORY_SERIES_WEIGHT_MAX / 8;
/// If a task has several days, each batch moves to a temporary file at this size.
const SHARED_MEMORY_BYTES: usize = 1 << 20;
/// The number of series that a spot check compares.
const PROBED_SERIES: usize = 50;

/// Whether a sink imports or compares samples.
#[derive(Clone, Copy)]
pub(super) enum Mode<'a> {
    /// Imports them as the task with an index, or with `--verify-only` compares them.
    Task(&'a Tracker<'a>, usize),
    /// Imports them, without any checkpoints.
    Complete,
    /// Only finds those that Saturn lacks.
    Compare,
    /// Like `Compare`, but ends with [`Probed`] after a few series.
    Probe,
}

/// Ends a spot check.
#[derive(Debug, thiserror::Error)]
#[error("the spot check is over")]
pub(super) struct Probed;

/// The numbers of samples by day and metric.
pub(super) type Missing = BTreeMap<i64, BTreeMap<String, u64>>;

/// The origin of a series.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub(super) resolution: SourceResolution,
    /// Whether it comes from the replicas of an HA pair.
    pub(super) is_replicated: bool,
}

impl Origin {
    pub(super) const RAW: Self = Self { resolution: SourceResolution::Raw, is_replicated: false };
}

struct Batch {
    records: SpooledTempFile,
    bytes: usize,
    series: usize,
    samples: usize,
    weight: usize,
}

pub(super) struct Sink<'a> {
    target: &'a Target<'a>,
    mode: Mode<'a>,
    codec: ColumnCodec,
    batches: BTreeMap<i64, Batch>,
    /// All records until the source has been read, if the target needs whole series.
    held: Option<HeldRecords>,
    /// The size at which a batch moves to a temporary file.
    memory_bytes: usize,
    /// The samples since the last checkpoint, and the number at which the next one is due.
    unsaved: usize,
    unsaved_max: usize,
    pub(super) state: Checkpoint,
    pub(super) missing: Missing,
}

impl<'a> Sink<'a> {
    pub(super) fn new(target: &'a Target<'a>, mode: Mode<'a>, state: Checkpoint) -> Self {
        let codec = ColumnCodec::default();
        let mut sink = Self {
            target,
            mode,
            codec,
            batches: BTreeMap::new(),
            held: (target.needs_whole_series && !matches!(mode, Mode::Probe)).then(HeldRecords::new),
            memory_bytes: usize::MAX,
            unsaved: 0,
            unsaved_max: 0,
            state,
            missing: Missing::new(),
        };
        sink.schedule_checkpoint();
        sink
    }

    /// Keeps large batches in temporary files, for a source that fills those of many days at once.
    pub(super) fn spool(&mut self) {
        self.memory_bytes = SHARED_MEMORY_BYTES;
    }

    pub(super) fn times(&self) -> Times {
        self.state.times.clone()
    }

    /// The number of samples after which a source should offer a checkpoint.
    pub(super) fn wanted_samples(&self) -> usize {
        self.unsaved_max.min(WEIGHT_MAX)
    }

    /// The most samples that a source should pass without offering a checkpoint, because a resumed import reads them again.
    pub(super) fn piece_samples_max(&self) -> usize {
        if matches!(self.mode, Mode::Task(..)) && self.held.is_none() {
            self.unsaved_max / 2
        } else {
            usize::MAX
        }
    }

    pub(super) fn add_downsampled(&mut self, days: &BTreeSet<i64>) {
        self.state.downsampled.extend(days);
    }

    /// Records which selectors match a series of the source. Returns whether any does.
    pub(super) fn select(&mut self, selectors: &[Vec<Matcher>], labels: &Labels) -> bool {
        let mut matching =
            (0..selectors.len()).filter(|at| is_selected(&selectors[*at..=*at], labels)).peekable();
        let is_any = matching.peek().is_some();
        self.state.matched.extend(matching);
        is_any
    }

    /// Takes the valid samples of a series, and counts the others as rejected.
    pub(super) fn columns(&mut self, labels: &Labels, series: &mut TimeSeries) -> SeriesColumns {
        let (columns, invalid) = take_columns(series);
        if let Some(error) = invalid.first() {
            self.reject(invalid.len(), &format!("{labels}: {error}"));
        }
        SeriesColumns { labels: labels.clone(), ..columns }
    }

    pub(super) fn reject(&mut self, samples: usize, reason: &str) {
        self.state.samples.rejected += samples as u64;
        self.state.rejections += 1;
        self.state.rejection.get_or_insert_with(|| format!("{reason:.700}"));
    }

    /// Counts samples that give way to other data of their series.
    pub(super) fn skip_covered(&mut self, samples: usize) {
        self.state.samples.covered += samples as u64;
    }

    /// Adds the samples of a series that lie in the task's time range.
    pub(super) fn push(&mut self, mut series: SeriesColumns, origin: Origin) -> anyhow::Result<()> {
        series.clip(*self.state.times.start(), *self.state.times.end(), false);

        let args = self.target.args;
        let mut replica = if origin.is_replicated { "merged".to_owned() } else { String::new() };
        if !args.label.is_empty() || !args.replica_label.is_empty() {
            let mut labels = series.labels.to_builder();
            for (name, value) in &args.label {
                if labels.get(name).is_none() {
                    labels.set(name, value);
                }
            }
            for name in &args.replica_label {
                replica.extend(labels.get(name).map(|value| format!(",{value}")));
                labels.remove(name);
            }
            series.labels = labels.build();
        }

        self.add_records(&series, origin.resolution, &replica)
    }

    /// Splits a series at midnights, and where it has too many samples for a record.
    fn add_records(
        &mut self,
        series: &SeriesColumns,
        resolution: SourceResolution,
        replica: &str,
    ) -> anyhow::Result<()> {
        let Some((first, last)) = series.time_bounds() else { return Ok(()) };
        let day = day_of(first);
        if day < day_of(last) || series.weight() > RECORD_WEIGHT_MAX && first < last {
            let cut = if day < day_of(last) {
                (day + (day_of(last) - day) / 2 + 1) * DAY_MS
            } else {
                first + (last - first) / 2 + 1
            };
            self.add_records(&series.between(first, cut - 1), resolution, replica)?;
            return self.add_records(&series.between(cut, last), resolution, replica);
        }

        let record = HistoryRecord::encode(&mut self.codec, series, resolution, replica);
        match &mut self.held {
            Some(held) => held.add(day, &series.labels, &record).context("cannot write a temporary file"),
            None => self.add_to_batch(day, &[record]),
        }
    }

    /// Adds records that must be sent together.
    fn add_to_batch(&mut self, day: i64, records: &[Vec<u8>]) -> anyhow::Result<()> {
        let new = || Batch {
            records: SpooledTempFile::new(self.memory_bytes),
            bytes: 0,
            series: 0,
            samples: 0,
            weight: 0,
        };
        let batch = self.batches.entry(day).or_insert_with(new);
        for record in records {
            let HistoryRecord { count, weight, .. } = HistoryRecord::read(record)?;
            batch.records.write_all(record).context("cannot write a temporary file")?;
            batch.bytes += record.len();
            batch.series += 1;
            batch.samples += count;
            batch.weight += weight;
            self.unsaved += count;
        }

        // A batch that is almost full goes with the next checkpoint, if the source offers one in time.
        let series_max = if matches!(self.mode, Mode::Probe) { PROBED_SERIES } else { SERIES_MAX };
        let percent = (100 * batch.bytes / self.target.batch_bytes())
            .max(100 * batch.series / series_max)
            .max(100 * batch.weight / WEIGHT_MAX);
        if percent >= 90 {
            self.unsaved = self.unsaved.max(self.unsaved_max);
        }
        if percent >= 100 { self.send_batches() } else { Ok(()) }
    }

    /// Whether the source should call [`Self::checkpoint`] at its next opportunity. That never holds while records are held back.
    pub(super) fn wants_checkpoint(&self) -> bool {
        self.unsaved >= self.unsaved_max
    }

    /// Whether the source should call [`Self::checkpoint`] before it passes this many samples at once.
    pub(super) fn wants_checkpoint_before(&self, samples: usize) -> bool {
        self.unsaved > 0 && self.unsaved.saturating_add(samples) >= self.unsaved_max
    }

    /// Sends all samples, and records that the source can continue after `cursor`.
    pub(super) fn checkpoint(&mut self, cursor: Option<String>, progress: f64) -> anyhow::Result<()> {
        self.send_batches()?;
        self.state.cursor = cursor;
        self.state.progress = progress;
        if let Mode::Task(tracker, task) = self.mode {
            tracker.set(task, progress, self.state.samples.total());
            tracker.save(task, &self.state)?;
        }

        self.schedule_checkpoint();
        Ok(())
    }

    /// Shows the progress of a source that cannot resume.
    pub(super) fn report_progress(&self, progress: f64) {
        if let Mode::Task(tracker, task) = self.mode {
            tracker.set(task, progress, self.state.samples.total());
        }
    }

    pub(super) fn finish(&mut self) -> anyhow::Result<()> {
        if let Some(held) = self.held.take() {
            held.drain(|day, records| {
                if !self.batches.is_empty() && !self.batches.contains_key(&day) {
                    self.send_batches()?;
                }
                self.add_to_batch(day, records)
            })?;
        }
        self.state.is_done = true;
        self.checkpoint(None, 1.0)
    }

    fn schedule_checkpoint(&mut self) {
        self.unsaved = 0;
        self.unsaved_max = match self.mode {
            Mode::Task(tracker, _) => tracker.checkpoint_samples().min(usize::MAX / 2),
            Mode::Complete | Mode::Compare => WEIGHT_MAX,
            Mode::Probe => 1,
        };
    }

    fn send_batches(&mut self) -> anyhow::Result<()> {
        let is_dry_run = self.target.args.verify_only || matches!(self.mode, Mode::Compare | Mode::Probe);
        while let Some((day, mut batch)) = self.batches.pop_last() {
            let mut records = Vec::with_capacity(batch.bytes);
            batch.records.rewind()?;
            batch.records.read_to_end(&mut records).context("cannot read a temporary file")?;
            drop(batch.records);

            for report in
                self.target.send(day, &self.state.times, &records.into(), batch.samples, is_dry_run)?
            {
                self.state.add(day, &report);
                for (metric, counts) in
                    report.metrics.into_iter().filter(|(_, counts)| is_dry_run && counts.stored > 0)
                {
                    *self.missing.entry(day).or_default().entry(metric).or_default() += counts.stored;
                }
            }
        }

        if matches!(self.mode, Mode::Probe) { Err(Probed.into()) } else { Ok(()) }
    }
}
