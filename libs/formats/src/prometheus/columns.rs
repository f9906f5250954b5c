//! Converts between the series of remote read and blocks, and columns of samples.

use std::sync::Arc;

use saturn_model::{InvalidHistogram, SeriesColumns, resolve};

use super::histogram_chunks::histogram_chunks;
use super::remote_read::{Chunk, TimeSeries, xor_chunks};

/// Moves the samples of a series into columns, sorted and without duplicates. The result has no labels. Invalid histograms
/// are left out, and their errors are returned.
pub fn take_columns(series: &mut TimeSeries) -> (SeriesColumns, Vec<InvalidHistogram>) {
    if !series.samples.is_sorted_by(|a, b| a.timestamp < b.timestamp) {
        series.samples.sort_by_key(|sample| sample.timestamp);
        series.samples.dedup_by(|next, kept| {
            if next.timestamp == kept.timestamp {
                kept.value = resolve(kept.value, next.value);
            }
            next.timestamp == kept.timestamp
        });
    }

    let mut columns = SeriesColumns::default();
    columns.timestamps.extend(series.samples.iter().map(|sample| sample.timestamp));
    columns.values.extend(series.samples.iter().map(|sample| sample.value));
    series.samples.clear();

    let mut histograms = SeriesColumns::default();
    let mut errors = Vec::new();
    series.histograms.sort_by_key(|histogram| histogram.timestamp);
    for message in series.histograms.drain(..) {
        match message.to_model() {
            Ok(histogram) => histograms.merge_histograms(&[message.timestamp], &[Arc::new(histogram)]),
            Err(error) => errors.push(error),
        }
    }
    columns.merge_raw(&histograms);
    (columns, errors)
}

/// Encodes a series. Floats and native histograms go into separate chunks that do not overlap in time.
pub fn chunks_of(series: &SeriesColumns) -> Vec<Chunk> {
    let mut float_times = series.timestamps.as_slice();
    let mut floats = series.values.as_slice();
    let mut times = series.histograms.timestamps.as_slice();
    let mut histograms = series.histograms.values.as_slice();
    let before = |times: &[i64], other: &[i64]| match other.first() {
        Some(first) => times.partition_point(|time| time < first),
        None => times.len(),
    };
    let mut chunks = Vec::new();
    while !float_times.is_empty() || !times.is_empty() {
        let len = before(float_times, times);
        chunks.extend(xor_chunks(&float_times[..len], &floats[..len]));
        (float_times, floats) = (&float_times[len..], &floats[len..]);
        let len = before(times, float_times);
        chunks.extend(histogram_chunks(&times[..len], &histograms[..len]));
        (times, histograms) = (&times[len..], &histograms[len..]);
    }
    chunks
}
