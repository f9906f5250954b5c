//! Prepares the samples of a series for evaluation: stale markers and counter reset hints.

use std::ops::Range;
use std::sync::Arc;

use saturn_model::{CounterResetHint, Histogram, HistogramColumns, OmittedSamples, SeriesColumns};

use crate::eval::base::row::{any_absent, present_runs};
use crate::histogram::detect_reset;

/// Clears the counter reset hints of histograms, because they do not apply to the steps of a subquery.
pub(crate) fn clear_reset_hints(columns: &mut SeriesColumns) {
    for histogram in &mut columns.histograms.values {
        if matches!(histogram.hint, CounterResetHint::Reset | CounterResetHint::NotReset) {
            let hint = CounterResetHint::Unknown;
            *histogram = Arc::new(Histogram { hint, ..Histogram::clone(histogram) });
        }
    }
}

/// Returns a copy of the series with unknown counter reset hints resolved by comparing adjacent histograms.
/// Returns `None` if no hint needs resolving.
pub(crate) fn with_detected_resets(columns: &SeriesColumns) -> Option<SeriesColumns> {
    let is_unknown = |histogram: &Arc<Histogram>| histogram.hint == CounterResetHint::Unknown;
    if !columns.histograms.values.iter().skip(1).any(is_unknown) {
        return None;
    }
    let mut detected = columns.clone();
    let samples = &columns.histograms;
    for index in 1..samples.values.len() {
        let (before, current) = (&samples.values[index - 1], &samples.values[index]);
        let (from, to) = (samples.timestamps[index - 1], samples.timestamps[index]);
        // Histograms with a float between them are not compared.
        let floats_until = |time| columns.timestamps.partition_point(|t| *t < time);
        let hidden = floats_until(from) != floats_until(to);
        if is_unknown(current) && !hidden && !before.is_stale() && !current.is_stale() {
            let hint = match detect_reset(current, before) {
                true => CounterResetHint::Reset,
                false => CounterResetHint::NotReset,
            };
            detected.histograms.values[index] = Arc::new(Histogram { hint, ..Histogram::clone(current) });
        }
    }
    Some(detected)
}

/// Returns a copy of the series without its stale markers, or `None` if it has none.
pub(crate) fn without_stale_markers(columns: &SeriesColumns) -> Option<SeriesColumns> {
    fn kept<T: Clone>(column: &[T], runs: &[Range<usize>]) -> Vec<T> {
        let mut kept = Vec::with_capacity(column.len());
        for run in runs.iter().take_while(|run| run.start < column.len()) {
            kept.extend_from_slice(&column[run.start..run.end.min(column.len())]);
        }
        kept
    }

    let histograms = &columns.histograms;
    if !any_absent(&columns.values) && !histograms.values.iter().any(|histogram| histogram.is_stale()) {
        return None;
    }

    let keep = Vec::from_iter(present_runs(&columns.values));
    let fresh = (0..histograms.values.len()).filter(|at| !histograms.values[*at].is_stale());
    let keep_histograms = Vec::from_iter(fresh.map(|at| at..at + 1));
    Some(SeriesColumns {
        labels: columns.labels.clone(),
        timestamps: kept(&columns.timestamps, &keep),
        values: kept(&columns.values, &keep),
        start_timestamps: kept(&columns.start_timestamps, &keep),
        histograms: HistogramColumns {
            timestamps: kept(&histograms.timestamps, &keep_histograms),
            values: kept(&histograms.values, &keep_histograms),
            start_timestamps: kept(&histograms.start_timestamps, &keep_histograms),
            omitted: OmittedSamples {
                counts: kept(&histograms.omitted.counts, &keep_histograms),
                ..OmittedSamples::default()
            },
        },
        omitted: OmittedSamples {
            counts: kept(&columns.omitted.counts, &keep),
            aggregates: kept(&columns.omitted.aggregates, &keep),
            sketches: kept(&columns.omitted.sketches, &keep),
            is_condensed: columns.omitted.is_condensed,
            ..OmittedSamples::default()
        },
    })
}
