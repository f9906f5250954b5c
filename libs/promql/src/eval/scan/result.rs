//! The result of a scan for some of its series.

use std::cell::RefCell;
use std::sync::Arc;

use saturn_model::{Resolutions, SeriesColumns};
use serde::{Deserialize, Serialize};

use super::Scan;
use super::numbered::{NumberedResult, NumberedValues};
use super::partial::{Context, Output, Partial};
use crate::error::EvalError;
use crate::eval::base::layout::LayoutCache;
use crate::eval::base::params::IsCancelled;
use crate::eval::plan::pipeline::Pipeline;

/// The result of a [`Scan`] for some of its series. Its memory is charged to the query.
#[derive(Debug)]
pub struct ScanResult {
    pub(in crate::eval) scan: Arc<Scan>,
    /// One for each pipeline.
    pub(super) partials: Vec<Partial>,
    pub(in crate::eval) found: Found,
    /// The rows of a standing plan end up here instead.
    pub(super) numbered: NumberedValues,
}

/// The size and properties of the series that a scan has read.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(in crate::eval) struct Found {
    pub(super) series: usize,
    pub(super) samples: usize,
    /// The time ranges that have only downsampled data.
    pub(in crate::eval) resolutions: Resolutions,
    /// Whether a series has a type or unit, contrary to [`Pipeline::has_one_metric`].
    pub(super) has_unexpected_labels: bool,
}

impl Found {
    pub(super) fn add(&mut self, other: Self) {
        self.series = self.series.saturating_add(other.series);
        self.samples = self.samples.saturating_add(other.samples);
        self.resolutions.join(&other.resolutions);
        self.has_unexpected_labels |= other.has_unexpected_labels;
    }
}

impl Scan {
    /// Calls `each` for every pipeline with the item at its position.
    pub(super) fn each_pipeline<T, R>(
        &self,
        items: impl IntoIterator<Item = T>,
        layouts: &RefCell<LayoutCache>,
        cancelled: IsCancelled<'_>,
        mut each: impl FnMut(Context<'_>, T) -> Result<R, EvalError>,
    ) -> Result<Vec<R>, EvalError> {
        let results = self.pipelines.iter().zip(items).map(|(pipeline, item)| {
            each(Context { scan: self, pipeline, layouts, cancelled }, item)
                .map_err(|error| self.blame(pipeline, error))
        });
        results.collect()
    }

    /// Names a pipeline as the part that exceeds a limit. Its batches are small, so it does not matter
    /// which of their operations failed.
    pub(in crate::eval) fn blame(&self, pipeline: &Pipeline, mut error: EvalError) -> EvalError {
        if let Some(part) = error.part_mut() {
            *part = Some(self.tree.expr(pipeline.outermost()).span);
        }
        error
    }
}

impl ScanResult {
    /// The result for no series.
    pub fn new(scan: &Arc<Scan>) -> Self {
        let partials = scan.pipelines.iter().map(|pipeline| Partial::new(scan, pipeline)).collect();
        Self {
            scan: Arc::clone(scan),
            partials,
            found: Found::default(),
            numbered: NumberedValues::new(&scan.budget),
        }
    }

    /// The number of series that were read.
    pub fn series(&self) -> usize {
        self.found.series
    }

    /// The number of samples that were read.
    pub fn samples(&self) -> usize {
        self.found.samples
    }

    /// The size of the result in memory.
    pub fn bytes(&self) -> usize {
        self.partials.iter().map(|partial| partial.footprint().bytes).sum::<usize>() + self.numbered.bytes()
    }

    /// Adds the result of the same scan for other series.
    ///
    /// # Errors
    ///
    /// If the query exceeds a limit, or is cancelled.
    pub fn merge(&mut self, other: Self, cancelled: IsCancelled<'_>) -> Result<(), EvalError> {
        assert!(Arc::ptr_eq(&self.scan, &other.scan), "the results belong to different scans");
        if self.found.series == 0 {
            *self = other;
            return Ok(());
        }

        self.found.add(other.found);
        self.numbered.merge(other.numbered)?;
        let pairs = self.partials.iter_mut().zip(other.partials);
        self.scan.each_pipeline(pairs, &RefCell::default(), cancelled, |context, (own, other)| {
            own.merge(context, other)
        })?;
        Ok(())
    }

    pub(super) fn add_batch(
        &mut self,
        series: &[SeriesColumns],
        layouts: &RefCell<LayoutCache>,
        cancelled: IsCancelled<'_>,
    ) -> Result<(), EvalError> {
        self.scan.each_pipeline(&mut self.partials, layouts, cancelled, |context, partial| {
            partial.add_batch(context, series)
        })?;
        if self.scan.numbers.is_some() {
            self.numbered.end_batch(self.partials[0].take_rows())?;
        }
        Ok(())
    }

    /// Whether the series contradict an assumption of the plan.
    pub(in crate::eval) fn contradicts_plan(&mut self) -> bool {
        let mut pipelines = self.scan.pipelines.iter().zip(&mut self.partials);
        self.found.has_unexpected_labels
            || pipelines.any(|(pipeline, partial)| pipeline.spans_steps && partial.has_merged_series())
    }

    /// Returns the result of a standing plan's scan, once it covers all series.
    pub(in crate::eval) fn into_numbered(
        mut self,
        cancelled: IsCancelled<'_>,
    ) -> Result<NumberedResult, EvalError> {
        if !self.found.resolutions.is_empty() {
            return Err(EvalError::Execution("a standing plan cannot evaluate downsampled data".into()));
        }
        let known = std::mem::take(&mut self.numbered.known);
        let new = std::mem::take(&mut self.numbered.new);
        let series = self.found.series;
        let counts = self.finish(cancelled)?.swap_remove(0).computed.counts;
        Ok(NumberedResult { known, new, series, counts })
    }

    /// Returns the output of each pipeline, once the result covers all series.
    pub(in crate::eval) fn finish(mut self, cancelled: IsCancelled<'_>) -> Result<Vec<Output>, EvalError> {
        let layouts = RefCell::default();
        // Invalid arguments are errors even without series.
        if self.found.series == 0 {
            self.add_batch(&[], &layouts, cancelled)?;
        }
        self.scan
            .each_pipeline(self.partials, &layouts, cancelled, |context, partial| partial.finish(context))
    }
}
