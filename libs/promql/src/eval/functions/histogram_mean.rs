//! Computes means of native histograms, and checks the counter reset hints of combined histograms.
//!
//! Source: `funcAvgOverTime` in Prometheus's `functions.go`, and `aggregation` in `engine.go`.

use saturn_model::{CounterResetHint, Histogram};
use serde::{Deserialize, Serialize};

use crate::eval::base::annotator::{Annotator, Operation};
use crate::histogram::{AdditionOutcome, HistogramSum, IncompatibleSchemas, divided};

/// A running mean of histograms that switches to incremental computation if the sum would overflow.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HistogramMean {
    count: f64,
    sum: HistogramSum,
    /// Whether `sum` holds the running mean instead of the sum.
    incremental: bool,
}

impl HistogramMean {
    /// Starts a mean with one histogram.
    pub(crate) fn new(first: &Histogram) -> Self {
        Self { count: 1.0, sum: first.into(), incremental: false }
    }

    /// Adds a histogram.
    pub(crate) fn add(&mut self, histogram: &Histogram) -> Result<AdditionOutcome, IncompatibleSchemas> {
        self.count += 1.0;
        if !self.incremental {
            let mut sum = self.sum.clone();
            let outcome = sum.add(histogram)?;
            if !sum.has_overflow() {
                self.sum = sum;
                return Ok(outcome);
            }
            self.incremental = true;
            self.sum.divide(self.count - 1.0);
        }
        self.sum.scale((self.count - 1.0) / self.count);
        self.sum.add(&divided(histogram.clone(), self.count))
    }

    /// Adds the histograms of another mean.
    pub(crate) fn merge(&mut self, mut other: Self) -> Result<AdditionOutcome, IncompatibleSchemas> {
        let count = self.count + other.count;
        if !self.incremental && !other.incremental {
            let mut sum = self.sum.clone();
            let outcome = sum.merge(&other.sum)?;
            if !sum.has_overflow() {
                *self = Self { count, sum, incremental: false };
                return Ok(outcome);
            }
        }

        for mean in [&mut *self, &mut other] {
            mean.sum.divide(if mean.incremental { count / mean.count } else { count });
        }
        self.count = count;
        self.incremental = true;
        self.sum.merge(&other.sum)
    }

    pub(crate) fn bucket_bytes(&self) -> usize {
        self.sum.bucket_bytes()
    }

    /// Returns the mean.
    pub(crate) fn finish(mut self) -> Histogram {
        if !self.incremental {
            self.sum.divide(self.count);
        }
        self.sum.finish()
    }
}

/// Tracks reset hints and reconciled buckets while histograms are combined, to emit annotations afterwards.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct HintTracker {
    reset: bool,
    not_reset: bool,
    reconciled: bool,
}

impl HintTracker {
    /// Records the reset hint of a histogram.
    pub(crate) fn observe(&mut self, histogram: &Histogram) {
        match histogram.hint {
            CounterResetHint::Reset => self.reset = true,
            CounterResetHint::NotReset => self.not_reset = true,
            CounterResetHint::Unknown | CounterResetHint::Gauge => {}
        }
    }

    /// Records the outcome of an addition.
    pub(crate) fn record_addition(&mut self, outcome: AdditionOutcome) {
        self.reconciled |= outcome.bounds_reconciled;
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.reset |= other.reset;
        self.not_reset |= other.not_reset;
        self.reconciled |= other.reconciled;
    }

    /// Emits the annotations for conflicting hints and reconciled buckets.
    pub(crate) fn annotate(&self, annotator: &Annotator<'_>) {
        if self.reset && self.not_reset {
            annotator.reset_collision(Operation::Aggregation);
        }
        if self.reconciled {
            annotator.reconciled(Operation::Aggregation);
        }
    }
}
