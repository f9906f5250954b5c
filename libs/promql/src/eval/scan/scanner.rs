//! Collects the series that one thread reads into batches, and evaluates them.

use std::cell::RefCell;
use std::sync::Arc;

use saturn_model::{Fingerprint, Footprint, Labels, METRIC_NAME, MemoryReservation, SeriesColumns};

use super::batch::SeriesBatch;
use super::numbered::POSITIONS;
use super::{Scan, ScanResult};
use crate::error::EvalError;
use crate::eval::base::layout::LayoutCache;
use crate::eval::base::names::is_metadata;
use crate::eval::base::params::IsCancelled;
use crate::eval::plan::pipeline::Sink;

/// Limits of a batch, which keep it in the processor's cache.
const BATCH_SERIES_MAX: usize = POSITIONS;
const BATCH_STEPS_MAX: usize = 256 << 10;
/// A series with this many samples is a batch of its own, which saves copying it.
const ALONE_SAMPLES_MIN: usize = 1 << 10;
/// The share of a query's limit of samples that a batch may have.
const LIMIT_DIVISOR: usize = 64;

/// The sizes at which a result should be passed on. Groups and candidates grow more slowly the longer they stay.
const ROW_BYTES_MAX: usize = 1 << 20;
const GROUP_BYTES_MAX: usize = 16 << 20;

/// The size of a result is extrapolated from at least this many of the largest series, and may then be too high by
/// a few percent.
const EXTRAPOLATED_SERIES_MIN: usize = 256;

/// Evaluates a [`Scan`] for the series that one thread reads.
#[derive(Debug)]
pub struct Scanner {
    result: ScanResult,
    batch: SeriesBatch,
    batch_series_max: usize,
    layouts: RefCell<LayoutCache>,
    /// Covers the batch and the layouts.
    buffers: MemoryReservation,
    /// The size of the results that were taken, for each pipeline.
    taken: Vec<Footprint>,
    /// The most samples that one series can add to a result.
    series_samples_max: usize,
    /// That of the next series.
    fingerprint: Option<Fingerprint>,
}

impl Scanner {
    /// Creates a scanner that has seen no series.
    pub fn new(scan: &Arc<Scan>) -> Self {
        let samples_max = scan.params.samples_max.min(scan.params.bytes_max / size_of::<f64>());
        let steps_max = BATCH_STEPS_MAX.min(samples_max / LIMIT_DIVISOR);
        Self {
            result: ScanResult::new(scan),
            batch: SeriesBatch::default(),
            batch_series_max: BATCH_SERIES_MAX.min(steps_max / scan.steps_max()),
            layouts: RefCell::default(),
            buffers: scan.budget.memory().empty_reservation(),
            taken: vec![Footprint::default(); scan.pipelines.len()],
            series_samples_max: scan.steps_max(),
            fingerprint: None,
        }
    }

    /// Names the series that is added next. Only the scans of standing plans need this.
    pub fn identify(&mut self, series: Fingerprint) {
        self.fingerprint = Some(series);
    }

    /// Adds a series with its samples in the requested range, including stale markers. It may have other samples too.
    ///
    /// # Errors
    ///
    /// If the query fails, exceeds a limit, or is cancelled.
    pub fn add(&mut self, series: &SeriesColumns, cancelled: IsCancelled<'_>) -> Result<(), EvalError> {
        let samples = series.weight();
        if self.add_without_evaluating(series) || !self.observe(series, samples) {
            return Ok(());
        }
        if samples >= ALONE_SAMPLES_MIN && self.result.scan.numbers.is_none() {
            return self.evaluate(std::slice::from_ref(series), samples, cancelled);
        }

        self.push(series, samples);
        self.flush(cancelled)
    }

    /// Like [`Scanner::add`], unless that would evaluate anything. Returns whether it has added the series.
    pub fn add_without_evaluating(&mut self, series: &SeriesColumns) -> bool {
        let samples = series.weight();
        let has_room =
            samples < ALONE_SAMPLES_MIN && !self.batch.is_filled_by(samples, self.batch_series_max);
        if has_room && self.observe(series, samples) {
            self.push(series, samples);
        }
        has_room
    }

    fn push(&mut self, series: &SeriesColumns, samples: usize) {
        self.batch.push(series, samples);
        if let Some(numbers) = &self.result.scan.numbers {
            let fingerprint = self.fingerprint.take().expect("the series is identified");
            self.batch.relabel_last(self.result.numbered.push(numbers, fingerprint, &series.labels));
        }
    }

    /// Records a series. Returns false if the query will be planned again, so that evaluating it is useless.
    fn observe(&mut self, series: &SeriesColumns, samples: usize) -> bool {
        let ScanResult { scan, found, .. } = &mut self.result;
        found.series += 1;
        found.samples += samples;
        found.resolutions.join(&series.resolutions());
        self.series_samples_max = self.series_samples_max.max(samples);

        let expects_none =
            scan.pipelines.iter().any(|pipeline| pipeline.has_one_metric && pipeline.drops_names);
        found.has_unexpected_labels |= expects_none && has_type_or_unit(&series.labels);
        !found.has_unexpected_labels && scan.params.resolutions.cover(&found.resolutions)
    }

    fn flush(&mut self, cancelled: IsCancelled<'_>) -> Result<(), EvalError> {
        let mut batch = std::mem::take(&mut self.batch);
        if !batch.series().is_empty() {
            self.evaluate(batch.series(), batch.samples(), cancelled)?;
        }

        batch.clear();
        self.batch = batch;
        Ok(())
    }

    fn evaluate(
        &mut self,
        batch: &[SeriesColumns],
        samples: usize,
        cancelled: IsCancelled<'_>,
    ) -> Result<(), EvalError> {
        let sample_bytes = samples * size_of::<(i64, f64)>();
        let scan = &self.result.scan;
        if let Some(pipeline) = scan.pipelines.iter().find(|pipeline| !pipeline.is_aggregated()) {
            scan.budget.check_bytes(sample_bytes).map_err(|error| scan.blame(pipeline, error))?;
        }

        // Removing stale markers copies a series.
        let bytes = 2 * sample_bytes + self.layouts.get_mut().bytes();
        if bytes > self.buffers.bytes() {
            self.buffers.grow(bytes - self.buffers.bytes())?;
        }
        self.result.add_batch(batch, &self.layouts, cancelled)
    }

    /// Whether the result should be taken and passed on, so that the memory of a query does not grow with its threads.
    pub fn is_full(&self) -> bool {
        self.batch.series().is_empty()
            && self.result.scan.pipelines.iter().zip(&self.result.partials).any(|(pipeline, partial)| {
                let is_reduced = matches!(pipeline.sink, Sink::Groups(_) | Sink::Candidates(_));
                let bytes_max = if is_reduced { GROUP_BYTES_MAX } else { ROW_BYTES_MAX };
                partial.footprint().bytes > bytes_max.min(self.result.scan.params.samples_max)
            })
    }

    /// Returns the result for the series since the last call.
    ///
    /// # Errors
    ///
    /// As for [`Scanner::add`].
    pub fn take(&mut self, cancelled: IsCancelled<'_>) -> Result<ScanResult, EvalError> {
        self.flush(cancelled)?;
        for (taken, partial) in self.taken.iter_mut().zip(&self.result.partials) {
            *taken += partial.footprint();
        }

        let empty = ScanResult::new(&self.result.scan);
        Ok(std::mem::replace(&mut self.result, empty))
    }

    /// Refuses a query before it has used its memory. The series are divided at random into `parts`, and this
    /// scanner has seen `read` of them.
    ///
    /// # Errors
    ///
    /// If the rows of all series would be far above a limit of the query, or the node's memory.
    pub fn check_extrapolated(&self, read: usize, parts: usize) -> Result<(), EvalError> {
        let scan = &self.result.scan;
        let at_least = |seen: usize| seen.saturating_mul(parts) / read.max(1) / 3 * 2;

        for (at, pipeline) in scan.pipelines.iter().enumerate() {
            let mut seen = self.taken[at];
            seen += self.result.partials[at].footprint();
            if matches!(pipeline.sink, Sink::Rows | Sink::Samples)
                && seen.samples / EXTRAPOLATED_SERIES_MIN >= self.series_samples_max
            {
                let expected = Footprint { samples: at_least(seen.samples), bytes: at_least(seen.bytes) };
                scan.budget.check_alone(expected).map_err(|error| scan.blame(pipeline, error))?;
            }
        }
        Ok(())
    }
}

fn has_type_or_unit(labels: &Labels) -> bool {
    let mut names = labels.iter().map(|(name, _)| name).take_while(|name| *name < "a");
    names.any(|name| name != METRIC_NAME && is_metadata(name))
}
