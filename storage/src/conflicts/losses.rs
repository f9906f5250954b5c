//! Finds the samples of an append that have lost a conflict, so that their sender can be told.
//!
//! It reads the contested series back after the append, as a query would. A sample has lost if its timestamp now has
//! another value, whether that is in memory, on disk or from the same request.

use std::collections::HashMap;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{
    Fingerprint, Histogram, LostSamples, MatchOp, Matcher, SeriesColumns, ShardBatch, TenantId, WINDOW_MS,
};

use super::{is_same, is_value, time_range};
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::shard::Shard;
use crate::read::Scan;
use crate::rocks::CacheHint;
use crate::segments::disk_index::search::EvictedDays;
use crate::segments::disk_index::{self, SeriesLabels};
use saturn_model::{Selection, TimestampMs};

/// The samples of one series of a batch.
struct SentSeries<'a> {
    index: u32,
    tenant: &'a TenantId,
    series: &'a SeriesLabels,
    times: RangeInclusive<i64>,
    float_times: &'a [i64],
    floats: &'a [f64],
    histogram_times: &'a [i64],
    histograms: &'a [Arc<Histogram>],
}

impl SentSeries<'_> {
    /// Series with the same first and last window are read together.
    fn windows(&self) -> [i64; 2] {
        [self.times.start(), self.times.end()].map(|time| time.div_euclid(WINDOW_MS))
    }

    fn lost(&self, stored: &SeriesColumns) -> Option<LostSamples> {
        let float_at = |time: &i64| Some(stored.values[stored.timestamps.binary_search(time).ok()?]);
        let histogram_at = |time: &i64| {
            Some(&stored.histograms.values[stored.histograms.timestamps.binary_search(time).ok()?])
        };

        let floats = self.float_times.iter().zip(self.floats).filter(|(time, sent)| {
            let is_other = |kept: f64| !is_same(kept, **sent) || !is_value(kept);
            is_value(**sent) && (float_at(time).is_some_and(is_other) || histogram_at(time).is_some())
        });
        let histograms = self.histogram_times.iter().zip(self.histograms).filter(|(time, sent)| {
            let is_other = |kept: &Arc<Histogram>| kept.total_cmp(sent).is_ne();
            !sent.is_stale() && histogram_at(time).map_or_else(|| float_at(time).is_some(), is_other)
        });

        let times: Vec<i64> =
            floats.map(|(time, _)| *time).chain(histograms.map(|(time, _)| *time)).collect();
        let samples = u32::try_from(times.len()).unwrap_or(u32::MAX);
        Some(LostSamples { series: self.index, samples, timestamp_ms: *times.first()? })
    }

    /// The times from the last sent sample to the next stored one, which was read up to `read_until_ms`.
    fn gap(&self, stored: &SeriesColumns, read_until_ms: i64) -> Range<i64> {
        let start = self.times.end() + 1;
        let next = |times: &[i64]| times.get(times.partition_point(|time| *time < start)).copied();
        let ends = next(&stored.timestamps).into_iter().chain(next(&stored.histograms.timestamps));
        start..ends.min().unwrap_or(read_until_ms)
    }
}

/// Returns the lost samples of the `contested` series, ascending by their index in the batch. Blocks.
pub(crate) fn find(
    store: &Store,
    shard: &Arc<Shard>,
    batch: &ShardBatch,
    contested: &RoaringBitmap,
) -> Result<Vec<LostSamples>, StorageError> {
    let version = shard.head.lock().flushed.version();
    let known = disk_index::labels_of(store, shard, contested)?;
    let mut sent = sent_series(store, batch, &known);
    sent.sort_by_key(SentSeries::windows);

    let mut lost = Vec::new();
    let mut gaps = Vec::new();
    for together in sent.chunk_by(|a, b| a.windows() == b.windows()) {
        let start_ms = together.iter().map(|sent| *sent.times.start()).fold(i64::MAX, i64::min);
        // The next window shows how far a backlog can continue without another lookup.
        let end_ms = (together[0].windows()[1] + 2) * WINDOW_MS;
        let mut by_fingerprint: HashMap<Fingerprint, Vec<&SentSeries<'_>>> = HashMap::new();
        for sent in together {
            by_fingerprint.entry(sent.series.key.fingerprint()).or_default().push(sent);
        }

        let one_of_each = by_fingerprint.values().map(|same| same[0]);
        let ordinals = all_ordinals(store, shard, one_of_each, start_ms..end_ms)?;
        let mut series = disk_index::in_key_order(store, shard, &ordinals, CacheHint::ReadAgain)?;
        series.retain(|(key, _)| by_fingerprint.contains_key(&key.fingerprint()));

        let range = start_ms..=end_ms - 1;
        let mut scan =
            Scan::new(store, Arc::clone(shard), series, range, CacheHint::ReadAgain).without_labels();
        let mut stored = SeriesColumns::default();
        while let Some(fingerprint) = scan.next_into(&mut stored)? {
            for sent in &by_fingerprint[&fingerprint] {
                lost.extend(sent.lost(&stored));
                gaps.push((sent.series.ordinal, sent.gap(&stored, end_ms)));
            }
        }
    }

    shard.head.lock().flushed.add_gaps(version, gaps);
    lost.sort_unstable_by_key(|lost| lost.series);
    Ok(lost)
}

/// The series of the batch that are `known`, except those of tenants whose conflicts are intended.
fn sent_series<'a>(store: &Store, batch: &'a ShardBatch, known: &'a [SeriesLabels]) -> Vec<SentSeries<'a>> {
    let known: HashMap<Fingerprint, &SeriesLabels> =
        known.iter().map(|series| (series.key.fingerprint(), series)).collect();
    let expected = store.metrics.conflicts.expected.read();
    let mut all_histograms = batch.histograms.iter().peekable();

    let mut sent = Vec::new();
    for (index, (at, fingerprint, float_times, floats)) in (0_u32..).zip(batch.series()) {
        let (_, histogram_times, histograms) =
            all_histograms.next_if(|(of, ..)| *of == index).unwrap_or_default();
        let tenant = batch.tenant_of(at);
        if let Some(series) = known.get(&fingerprint)
            && let Some(times) = time_range(float_times.iter().chain(histogram_times))
            && !expected.of(tenant)
        {
            sent.push(SentSeries {
                index,
                tenant,
                series,
                times,
                float_times,
                floats,
                histogram_times,
                histograms,
            });
        }
    }
    sent
}

/// The ordinals of these series, with those that they had before they were evicted, and possibly some others.
fn all_ordinals<'a>(
    store: &Store,
    shard: &Shard,
    sent: impl Iterator<Item = &'a SentSeries<'a>>,
    times: Range<i64>,
) -> Result<RoaringBitmap, StorageError> {
    let (start, end) = (TimestampMs(times.start), TimestampMs(times.end - 1));
    let mut ordinals = RoaringBitmap::new();
    for SentSeries { tenant, series, .. } in sent {
        ordinals.insert(series.ordinal);
        let mut selection = Selection { start, end, ..Selection::whole_tenant((*tenant).clone()) };
        let evicted = EvictedDays::of(store, &[shard.id], &selection)?;
        if !evicted.days.is_empty() {
            let equal = |(name, value)| Matcher::new(name, MatchOp::Equal, value).ok();
            selection.matchers = series.labels.iter().filter_map(equal).collect();
            evicted.search(store, &selection)?.values().for_each(|earlier| ordinals |= earlier);
        }
    }
    Ok(ordinals)
}
