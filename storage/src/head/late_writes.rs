//! Screens late writes into downsampled days.
//!
//! A late sample is stored if it is certainly new, or certainly a duplicate. A sample that lies in a gap of
//! the downsampled data may be either, so it is rejected: storing it could count it twice, and dropping it
//! could lose it.

use std::collections::HashSet;
use std::sync::Arc;

use saturn_model::{
    BatchHistograms, Fingerprint, Labels, MatchOp, Matcher, Selection, SeriesColumns, ShardBatch, TimestampMs,
};

use crate::engine::options::ReadLimits;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::downsampling_watermark::DownsamplingWatermark;
use crate::head::shard::Shard;
use crate::read::{SeriesReader, SeriesStream};
use crate::segments::keys::{Span, Window};

/// A batch without the samples that cannot be stored.
#[derive(Debug)]
pub(crate) struct ScreenedBatch {
    pub(crate) batch: Arc<ShardBatch>,
    pub(crate) as_of: DownsamplingWatermark,
    /// Indexes of the series with rejected samples.
    pub(crate) rejected: Vec<u32>,
    /// Indexes of series that cannot be screened without their labels.
    pub(crate) unknown: Vec<u32>,
}

/// Screens a batch against the downsampled data of its series. Blocks.
pub(crate) fn screen(
    store: &Store,
    shard: &Shard,
    batch: Arc<ShardBatch>,
) -> Result<ScreenedBatch, StorageError> {
    let (as_of, segments) = {
        let _not_under_way = store.downsampling.lock();
        let head = shard.head.lock();
        (head.downsampling, Arc::clone(&head.segments))
    };
    let downsampled: HashSet<Window> =
        segments.iter().filter(|day| day.is_downsampled).map(|day| day.key.window).collect();
    let day_of = |time: i64| {
        Window::of(time).map(|window| Span::Day.first_window(window)).filter(|day| downsampled.contains(day))
    };
    let (mut rejected, mut unknown, mut dropped) = (Vec::new(), Vec::new(), HashSet::new());
    let mut histograms = batch.histograms.iter().peekable();
    for (index, (_, fingerprint, floats, _)) in (0_u32..).zip(batch.series()) {
        let histograms = histograms.next_if(|(of, ..)| *of == index).map_or(&[][..], |(_, times, _)| times);
        let mut late: Vec<(Window, i64)> =
            floats.iter().chain(histograms).filter_map(|time| Some((day_of(*time)?, *time))).collect();
        if late.is_empty() {
            continue;
        }
        let Some(labels) = labels_of(shard, &batch, (index, fingerprint)) else {
            dropped.extend(late.iter().map(|(_, time)| (index, *time)));
            unknown.push(index);
            continue;
        };
        late.sort_unstable();
        let before = dropped.len();
        for of_day in late.chunk_by(|a, b| a.0 == b.0) {
            let stored = read_day(store, &batch, index, (fingerprint, &labels), of_day[0].0)?;
            dropped.extend(
                of_day.iter().filter(|(_, time)| is_in_gap(&stored, *time)).map(|(_, time)| (index, *time)),
            );
        }
        rejected.extend((dropped.len() > before).then_some(index));
    }
    drop(histograms);
    let batch = if dropped.is_empty() { batch } else { Arc::new(without(&batch, &dropped)) };
    Ok(ScreenedBatch { batch, as_of, rejected, unknown })
}

fn labels_of(shard: &Shard, batch: &ShardBatch, (index, fingerprint): (u32, Fingerprint)) -> Option<Labels> {
    match batch.labels.binary_search_by_key(&index, |(index, _)| *index) {
        Ok(at) => Some(batch.labels[at].1.clone()),
        Err(_) => {
            shard.ordinal_of(fingerprint).and_then(|ordinal| Some(shard.index.read().get(ordinal)?.labels()))
        }
    }
}

fn read_day(
    store: &Store,
    batch: &ShardBatch,
    index: u32,
    (fingerprint, labels): (Fingerprint, &Labels),
    day: Window,
) -> Result<SeriesColumns, StorageError> {
    let matchers =
        labels.iter().filter_map(|(name, value)| Matcher::new(name, MatchOp::Equal, value).ok()).collect();
    let (start, end) = (TimestampMs(day.start()), TimestampMs(day.start() + Span::Day.ms() - 1));
    let tenant = batch.tenant_of(index as usize).clone();
    let selection = Selection { tenant, matchers, start, end, windows: None };
    let limits = ReadLimits { series_max: usize::MAX, bytes_max: u64::MAX };
    let reader = SeriesReader::new(store, &selection, None, limits);
    let mut stream = SeriesStream::open(reader, batch.shard, Some(&HashSet::from([fingerprint])))?;
    Ok(stream.next().transpose()?.unwrap_or_default())
}

fn is_in_gap(stored: &SeriesColumns, time: i64) -> bool {
    let histograms = &stored.histograms;
    [(&stored.timestamps, &stored.omitted), (&histograms.timestamps, &histograms.omitted)].into_iter().any(
        |(times, omitted)| {
            times
                .binary_search(&time)
                .is_err_and(|next| omitted.counts.get(next).is_some_and(|count| *count > 0))
        },
    )
}

/// Returns the batch without the `dropped` samples, each identified by series index and timestamp.
fn without(batch: &ShardBatch, dropped: &HashSet<(u32, i64)>) -> ShardBatch {
    let (timestamps, values, histograms) = (Vec::new(), Vec::new(), BatchHistograms::default());
    let mut rest = ShardBatch {
        sample_counts: vec![0; batch.series_count()],
        timestamps,
        values,
        histograms,
        ..batch.clone()
    };
    for (index, (at, _, times, values)) in (0_u32..).zip(batch.series()) {
        for (time, value) in times.iter().zip(values).filter(|(time, _)| !dropped.contains(&(index, **time)))
        {
            rest.sample_counts[at] += 1;
            rest.timestamps.push(*time);
            rest.values.push(*value);
        }
    }
    for (index, times, values) in batch.histograms.iter() {
        for (time, value) in times.iter().zip(values).filter(|(time, _)| !dropped.contains(&(index, **time)))
        {
            rest.histograms.push(index, TimestampMs(*time), Arc::clone(value));
        }
    }
    rest
}
