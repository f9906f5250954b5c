//! The sums or means of one group's native histograms, by step.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use saturn_model::Histogram;
use serde::{Deserialize, Serialize};

use crate::ast::AggregateOp;
use crate::eval::base::annotator::Annotator;
use crate::eval::base::params::SampleValue;
use crate::eval::base::row::Row;
use crate::eval::functions::histogram_mean::{HintTracker, HistogramMean};
use crate::histogram::{AdditionOutcome, HistogramSum, IncompatibleSchemas};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct HistogramTotals {
    by_step: BTreeMap<usize, StepTotal>,
    /// The first metric name with exponential buckets, and the first with custom ones, in alphabetical order.
    metrics: [Option<String>; 2],
}

#[derive(Debug, Serialize, Deserialize)]
struct StepTotal {
    total: Total,
    hints: HintTracker,
}

#[derive(Debug, Serialize, Deserialize)]
enum Total {
    Sum(HistogramSum),
    Mean(HistogramMean),
    /// The step has both exponential and custom buckets.
    Incompatible,
}

impl StepTotal {
    fn new(op: AggregateOp, first: &Histogram) -> Self {
        let total = if op == AggregateOp::Avg {
            Total::Mean(HistogramMean::new(first))
        } else {
            Total::Sum(first.into())
        };
        let mut hints = HintTracker::default();
        hints.observe(first);
        Self { total, hints }
    }

    fn add(&mut self, histogram: &Histogram) {
        self.hints.observe(histogram);
        let outcome = match &mut self.total {
            Total::Sum(sum) => sum.add(histogram),
            Total::Mean(mean) => mean.add(histogram),
            Total::Incompatible => Err(IncompatibleSchemas),
        };
        self.record(outcome);
    }

    fn merge(&mut self, other: Self) {
        self.hints.merge(other.hints);
        let outcome = match (&mut self.total, other.total) {
            (Total::Sum(sum), Total::Sum(other)) => sum.merge(&other),
            (Total::Mean(mean), Total::Mean(other)) => mean.merge(other),
            _ => Err(IncompatibleSchemas),
        };
        self.record(outcome);
    }

    fn record(&mut self, outcome: Result<AdditionOutcome, IncompatibleSchemas>) {
        match outcome {
            Ok(outcome) => self.hints.record_addition(outcome),
            Err(IncompatibleSchemas) => self.total = Total::Incompatible,
        }
    }

    fn bytes(&self) -> usize {
        let buckets = match &self.total {
            Total::Sum(sum) => sum.bucket_bytes(),
            Total::Mean(mean) => mean.bucket_bytes(),
            Total::Incompatible => 0,
        };
        2 * size_of::<Self>() + buckets
    }
}

impl HistogramTotals {
    /// Adds the histograms of a row. Returns the bytes by which the totals have grown.
    pub(super) fn add(&mut self, op: AggregateOp, metric: &str, row: &Row) -> usize {
        let mut grown = 0;
        for (step, histogram) in row.histograms() {
            self.observe_metric(usize::from(histogram.uses_custom_buckets()), metric);
            match self.by_step.entry(step) {
                Entry::Vacant(free) => grown += free.insert(StepTotal::new(op, histogram)).bytes(),
                Entry::Occupied(mut known) => {
                    let before = known.get().bytes();
                    known.get_mut().add(histogram);
                    grown += known.get().bytes().saturating_sub(before);
                }
            }
        }
        grown
    }

    fn observe_metric(&mut self, kind: usize, metric: &str) {
        if self.metrics[kind].as_deref().is_none_or(|known| metric < known) {
            self.metrics[kind] = Some(metric.to_owned());
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        for (kind, metric) in other.metrics.iter().enumerate() {
            if let Some(metric) = metric {
                self.observe_metric(kind, metric);
            }
        }

        for (step, total) in other.by_step {
            match self.by_step.entry(step) {
                Entry::Vacant(free) => _ = free.insert(total),
                Entry::Occupied(mut known) => known.get_mut().merge(total),
            }
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.by_step.values().map(StepTotal::bytes).sum()
    }

    pub(super) fn is_within(&self, steps: usize) -> bool {
        self.by_step.last_key_value().is_none_or(|(last, _)| *last < steps)
    }

    /// Adds the results to the group's floats. A step with both kinds has no result.
    pub(super) fn finish(self, row: &mut Row, annotator: &Annotator<'_>) {
        let mismatched = self.metrics.iter().flatten().max().map_or("", String::as_str);
        for (step, StepTotal { total, hints }) in self.by_step {
            if row.get(step).is_some() {
                annotator.mixed_aggregation();
                row.remove(step..step + 1);
                continue;
            }

            let result = match total {
                Total::Sum(sum) => sum.finish(),
                Total::Mean(mean) => mean.finish(),
                Total::Incompatible => {
                    Annotator { metric: mismatched, ..*annotator }.mixed_schemas();
                    continue;
                }
            };
            hints.annotate(annotator);
            row.set(step, SampleValue::Histogram(Arc::new(result)));
        }
    }
}
