//! Types of the read path: series selections, and the samples of one series as columns.

use std::cmp::Ordering;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    Footprint, Histogram, Labels, Matcher, TenantId, TimestampMs, float_beats_histogram, is_retraction,
    resolve, resolve_histograms,
};

mod omitted;
mod overlap;
mod revision;
mod sketch;
mod union;

pub use omitted::{GapAggregate, OmittedSamples, QueryWindows, Resolution, Resolutions, UnreadRange};
pub use overlap::{Overlap, OverlapRule};
pub use revision::{Cell, SeriesRevision};
pub use sketch::Sketch;
pub use union::{SampleTimes, union_pieces};

/// Memory per sample: its time, its value, and half as much again for spare capacity of the columns.
const SAMPLE_BYTES: usize = 24;

/// The series and the time range that a read selects from one tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// The tenant that owns the series.
    pub tenant: TenantId,
    /// A series must satisfy all of these matchers.
    pub matchers: Vec<Matcher>,
    /// First millisecond, inclusive.
    pub start: TimestampMs,
    /// Last millisecond, inclusive.
    pub end: TimestampMs,
    /// The windows that the query evaluates, if it does not need every sample. Not serialized: deletions are
    /// stored as selections, and they always apply to raw samples.
    #[serde(skip)]
    pub windows: Option<QueryWindows>,
}

/// Hashes of a shard's samples that a replica has without reading them. Replicas with equal hashes have equal
/// samples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardHashes {
    /// One checksum per window, starting with the window in which the selection begins.
    pub windows: Vec<u64>,
    /// The checksum of the last window up to a minute shortly before the end of the selection. Sums like
    /// `recent_sums` follow, from that minute on.
    pub tail_sums: Vec<u64>,
    /// For a recent selection: sums of sample hashes, up to the end of the selection and up to earlier times.
    pub recent_sums: Vec<u64>,
}

impl ShardHashes {
    /// Whether there are no hashes to compare.
    pub fn is_empty(&self) -> bool {
        self.windows.is_empty() && self.tail_sums.is_empty() && self.recent_sums.is_empty()
    }
}

/// The estimated size of a selection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SelectionEstimate {
    /// The number of series.
    pub series: u64,
    /// The number of samples in these series.
    pub samples: u64,
}

impl SelectionEstimate {
    /// The bytes that the series use of a query's budget, excluding their labels.
    pub fn bytes(self) -> u64 {
        self.samples * SAMPLE_BYTES as u64 + self.series * size_of::<SeriesColumns>() as u64
    }
}

/// The samples of one series: strictly ascending timestamps and parallel values. A timestamp never occurs
/// among both the floats and the histograms.
#[derive(Clone, Debug, Default)]
pub struct SeriesColumns {
    /// The labels of the series.
    pub labels: Labels,
    /// Milliseconds, strictly ascending.
    pub timestamps: Vec<i64>,
    /// Parallel to `timestamps`. Includes stale markers, bit for bit.
    pub values: Vec<f64>,
    /// When the counter of each float started, parallel to `timestamps` (0: unknown), or empty if none is known.
    pub start_timestamps: Vec<i64>,
    /// The samples that are native histograms.
    pub histograms: HistogramColumns,
    /// Describes the floats that downsampling omitted. Only set for reads that specify [`QueryWindows`].
    pub omitted: OmittedSamples,
}

/// Samples that are native histograms.
#[derive(Clone, Debug, Default)]
pub struct HistogramColumns {
    /// Milliseconds, strictly ascending.
    pub timestamps: Vec<i64>,
    /// Parallel to `timestamps`.
    pub values: Vec<Arc<Histogram>>,
    /// Start timestamps, as in [`SeriesColumns::start_timestamps`].
    pub start_timestamps: Vec<i64>,
    /// Describes the histograms that downsampling omitted. Has no aggregates.
    pub omitted: OmittedSamples,
}

/// Merges two runs of samples (each strictly ascending in time) into one. Where both hold a
/// time, [`resolve`] picks the value.
pub fn merge_columns(a: (&[i64], &[f64]), b: (&[i64], &[f64])) -> (Vec<i64>, Vec<f64>) {
    merge_runs(a, b, |a, b| resolve(*a, *b))
}

/// [`merge_columns`] for native histograms.
pub fn merge_histograms(
    a: (&[i64], &[Arc<Histogram>]),
    b: (&[i64], &[Arc<Histogram>]),
) -> (Vec<i64>, Vec<Arc<Histogram>>) {
    merge_runs(a, b, |a, b| Arc::clone(resolve_histograms(a, b)))
}

fn merge_runs<T: Clone>(
    (at, av): (&[i64], &[T]),
    (bt, bv): (&[i64], &[T]),
    resolve: impl Fn(&T, &T) -> T,
) -> (Vec<i64>, Vec<T>) {
    // The usual case needs no comparison of times.
    if at == bt {
        let values = av.iter().zip(bv).map(|(a, b)| resolve(a, b)).collect();
        return (at.to_vec(), values);
    }
    let mut timestamps = Vec::with_capacity(at.len().max(bt.len()));
    let mut values = Vec::with_capacity(at.len().max(bt.len()));
    let (mut i, mut j) = (0, 0);
    while i < at.len() && j < bt.len() {
        match at[i].cmp(&bt[j]) {
            Ordering::Less => {
                timestamps.push(at[i]);
                values.push(av[i].clone());
                i += 1;
            }
            Ordering::Greater => {
                timestamps.push(bt[j]);
                values.push(bv[j].clone());
                j += 1;
            }
            Ordering::Equal => {
                timestamps.push(at[i]);
                values.push(resolve(&av[i], &bv[j]));
                i += 1;
                j += 1;
            }
        }
    }
    timestamps.extend_from_slice(&at[i..]);
    values.extend_from_slice(&av[i..]);
    timestamps.extend_from_slice(&bt[j..]);
    values.extend_from_slice(&bv[j..]);
    (timestamps, values)
}

impl HistogramColumns {
    /// Adds a sample that is later than all others.
    pub fn push(&mut self, timestamp: i64, value: Arc<Histogram>) {
        self.timestamps.push(timestamp);
        self.values.push(value);
    }

    /// Adds another run of histograms of the same series, by [`merge_histograms`].
    fn merge(&mut self, timestamps: &[i64], values: &[Arc<Histogram>]) {
        debug_assert!(self.start_timestamps.is_empty(), "start timestamps would not be parallel any more");
        if self.timestamps.last() < timestamps.first() {
            self.timestamps.extend_from_slice(timestamps);
            self.values.extend_from_slice(values);
            return;
        }

        let own = (self.timestamps.as_slice(), self.values.as_slice());
        (self.timestamps, self.values) = merge_histograms(own, (timestamps, values));
    }
}

impl SeriesColumns {
    /// A series of floats without start timestamps.
    pub fn floats(labels: Labels, timestamps: Vec<i64>, values: Vec<f64>) -> Self {
        Self { labels, timestamps, values, ..Self::default() }
    }

    /// The number of samples, floats and histograms together.
    pub fn len(&self) -> usize {
        self.timestamps.len() + self.histograms.timestamps.len()
    }

    /// The number of samples that count against sample limits. As in Prometheus, a histogram counts as the
    /// number of float samples that would fit into its bytes. Each value of a sketch counts as a sample.
    pub fn weight(&self) -> usize {
        let histograms = self.histograms.values.iter().map(|histogram| (histogram.size_bytes() + 8) / 16);
        let sketches = self.omitted.sketches.iter().map(|sketch| sketch.entries().len());
        self.timestamps.len() + histograms.sum::<usize>() + sketches.sum::<usize>()
    }

    /// The amount of a query's budget that the series uses.
    pub fn footprint(&self) -> Footprint {
        let samples = self.weight();
        Footprint {
            samples,
            bytes: samples * SAMPLE_BYTES + self.labels.as_encoded().len() + size_of::<Self>(),
        }
    }

    /// Hashes all samples from `from_ms` on. Replicas compare their copies of a series by this digest, so all
    /// versions must compute the same value.
    pub fn digest(&self, from_ms: i64) -> u64 {
        let first = |times: &[i64]| times.partition_point(|time| *time < from_ms);
        let (float, histogram) = (first(&self.timestamps), first(&self.histograms.timestamps));
        let times = xxh3_64(bytemuck::cast_slice(&self.timestamps[float..]));
        let mut floats = xxh3_64_with_seed(bytemuck::cast_slice(&self.values[float..]), times);
        if let Some(counts) = self.omitted.counts.get(float..).filter(|counts| counts.iter().any(|n| *n > 0))
        {
            let aggregates = self.omitted.aggregates.get(float..).unwrap_or_default();
            floats = xxh3_64_with_seed(bytemuck::cast_slice(counts), floats);
            floats = xxh3_64_with_seed(bytemuck::cast_slice(aggregates), floats);
            let sketches = self.omitted.sketches.get(float..).unwrap_or_default();
            let sketched: u64 = sketches.iter().map(Sketch::count).sum();
            floats = floats.wrapping_add(sketched);
        }
        let mut bytes = Vec::new();
        for at in histogram..self.histograms.values.len() {
            bytes.extend_from_slice(&self.histograms.timestamps[at].to_le_bytes());
            self.histograms.values[at].append_bytes(&mut bytes);
            if let Some(count) = self.histograms.omitted.counts.get(at).filter(|count| **count > 0) {
                bytes.extend_from_slice(&count.to_le_bytes());
            }
        }
        if bytes.is_empty() { floats } else { xxh3_64_with_seed(&bytes, floats) }
    }

    /// Whether there is no sample.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The samples of a time range, both ends included. For series without start timestamps.
    pub fn between(&self, first_ms: i64, last_ms: i64) -> Self {
        let range = |times: &[i64]| {
            times.partition_point(|time| *time < first_ms)..times.partition_point(|time| *time <= last_ms)
        };
        let (floats, histograms) = (range(&self.timestamps), range(&self.histograms.timestamps));
        Self {
            labels: self.labels.clone(),
            timestamps: self.timestamps[floats.clone()].to_vec(),
            values: self.values[floats].to_vec(),
            start_timestamps: Vec::new(),
            histograms: HistogramColumns {
                timestamps: self.histograms.timestamps[histograms.clone()].to_vec(),
                values: self.histograms.values[histograms].to_vec(),
                start_timestamps: Vec::new(),
                omitted: OmittedSamples::default(),
            },
            omitted: OmittedSamples::default(),
        }
    }

    /// Keeps only the samples whose timestamp satisfies `is_kept`. Only for series without start timestamps
    /// or omitted samples.
    pub fn retain(&mut self, is_kept: impl Fn(i64) -> bool) {
        fn retain<T>(timestamps: &mut Vec<i64>, values: &mut Vec<T>, is_kept: impl Fn(i64) -> bool) {
            let mut times = timestamps.iter();
            values.retain(|_| times.next().is_some_and(|time| is_kept(*time)));
            timestamps.retain(|time| is_kept(*time));
        }
        retain(&mut self.timestamps, &mut self.values, &is_kept);
        retain(&mut self.histograms.timestamps, &mut self.histograms.values, &is_kept);
    }

    /// Whether the series has retraction markers, which no reader may see.
    pub fn has_retractions(&self) -> bool {
        // Without a branch, several values are compared at once.
        self.values.iter().fold(false, |any, value| any | is_retraction(*value))
    }

    /// Removes the retraction markers. Downsampling omits no sample next to one.
    pub fn remove_retractions(&mut self) {
        if !self.has_retractions() {
            return;
        }

        let markers = Vec::from_iter((0..self.values.len()).filter(|at| is_retraction(self.values[*at])));
        remove(&mut self.timestamps, &markers);
        remove(&mut self.values, &markers);
        remove(&mut self.start_timestamps, &markers);
        remove(&mut self.omitted.counts, &markers);
        remove(&mut self.omitted.aggregates, &markers);
        remove(&mut self.omitted.sketches, &markers);
    }

    /// Removes all samples, but keeps the allocated capacity.
    pub fn clear_samples(&mut self) {
        self.timestamps.clear();
        self.values.clear();
        self.start_timestamps.clear();
        self.histograms.timestamps.clear();
        self.histograms.values.clear();
        self.histograms.start_timestamps.clear();
        self.histograms.omitted.clear();
        self.omitted.clear();
    }

    /// Merges another replica's copy of the series. If the copies differ in a range with omitted samples, the
    /// result is their union, and [`OmittedSamples::differs`] is set.
    pub fn merge_copy(&mut self, other: &Self) {
        let bits = |value: &f64| value.to_bits();
        let floats = self.omitted.join(
            (&self.timestamps, self.values.iter().map(bits)),
            (&other.timestamps, other.values.iter().map(bits)),
            &other.omitted,
        );
        let (own, others) = (&self.histograms, &other.histograms);
        let histograms = own.omitted.join(
            (&own.timestamps, own.values.iter()),
            (&others.timestamps, others.values.iter()),
            &others.omitted,
        );
        if floats.differs || histograms.differs {
            // Parts from different shard generations follow each other, and so cannot conflict.
            let differs = !(self.ends_before(other) || other.ends_before(self))
                || self.has_downsampled_conflict()
                || other.has_downsampled_conflict();
            self.merge_downsampled(other);
            self.omitted.differs = differs;
            return;
        }
        self.merge(&other.timestamps, &other.values);
        self.merge_histograms(&other.histograms.timestamps, &other.histograms.values);
        (self.omitted, self.histograms.omitted) = (floats, histograms);
        self.pad_omitted();
    }

    /// Whether both series have samples, and all of this one precede those of `later`, including omitted ones.
    fn ends_before(&self, later: &Self) -> bool {
        let last = self.timestamps.last().max(self.histograms.timestamps.last());
        let first = later.timestamps.first().into_iter().chain(later.histograms.timestamps.first()).min();
        let begins_with_gap = [&later.omitted, &later.histograms.omitted]
            .iter()
            .any(|omitted| omitted.counts.first() > Some(&0));
        last.is_some() && last < first && !begins_with_gap
    }

    /// Whether copies of the series differ in a range with omitted samples.
    pub fn has_downsampled_conflict(&self) -> bool {
        self.omitted.differs || self.histograms.omitted.differs
    }

    /// The resolutions of floats and histograms together; see [`OmittedSamples::resolutions`].
    pub fn resolutions(&self) -> Resolutions {
        let mut all = self.omitted.resolutions;
        all.join(&self.histograms.omitted.resolutions);
        all
    }

    /// Pads the columns of omitted samples with zeros up to the number of samples.
    pub fn pad_omitted(&mut self) {
        self.omitted.extend_to(self.timestamps.len());
        self.histograms.omitted.extend_to(self.histograms.timestamps.len());
    }

    /// Adds another run of floats of the same series, by [`merge_columns`]. Only for series without start
    /// timestamps, as storage returns them.
    pub fn merge(&mut self, timestamps: &[i64], values: &[f64]) {
        debug_assert!(self.start_timestamps.is_empty(), "start timestamps would not be parallel any more");
        let after = match (self.timestamps.last(), timestamps.first()) {
            (Some(last), Some(first)) => last < first,
            _ => true,
        };
        if after {
            self.timestamps.extend_from_slice(timestamps);
            self.values.extend_from_slice(values);
        } else {
            let own = (self.timestamps.as_slice(), self.values.as_slice());
            (self.timestamps, self.values) = merge_columns(own, (timestamps, values));
        }
        self.resolve_kind_conflicts();
    }

    /// Adds native histograms of the same series, as [`SeriesColumns::merge`] adds floats.
    pub fn merge_histograms(&mut self, timestamps: &[i64], values: &[Arc<Histogram>]) {
        if !timestamps.is_empty() {
            self.histograms.merge(timestamps, values);
            self.resolve_kind_conflicts();
        }
    }

    /// Where there is a float and a histogram at the same time, removes the one that loses
    /// ([`float_beats_histogram`]).
    fn resolve_kind_conflicts(&mut self) {
        let (floats, histograms) = (&self.timestamps, &self.histograms.timestamps);
        let (mut i, mut j) = (0, 0);
        let (mut lost_floats, mut lost_histograms) = (Vec::new(), Vec::new());
        while i < floats.len() && j < histograms.len() {
            match floats[i].cmp(&histograms[j]) {
                Ordering::Less => i += 1,
                Ordering::Greater => j += 1,
                Ordering::Equal => {
                    match float_beats_histogram(self.values[i], &self.histograms.values[j]) {
                        true => lost_histograms.push(j),
                        false => lost_floats.push(i),
                    }
                    i += 1;
                    j += 1;
                }
            }
        }
        remove(&mut self.timestamps, &lost_floats);
        remove(&mut self.values, &lost_floats);
        remove(&mut self.histograms.timestamps, &lost_histograms);
        remove(&mut self.histograms.values, &lost_histograms);
    }
}

/// Removes the items at `positions`, which must be ascending.
fn remove<T>(column: &mut Vec<T>, positions: &[usize]) {
    if positions.is_empty() {
        return;
    }
    let (mut at, mut positions) = (0, positions.iter().peekable());
    column.retain(|_| {
        let is_removed = positions.next_if(|position| **position == at).is_some();
        at += 1;
        !is_removed
    });
}

impl Selection {
    /// Selects all series of a tenant at all times. No selector gives this selection, because each has a
    /// matcher. Deleting it also deletes the tenant's metric metadata.
    pub fn whole_tenant(tenant: TenantId) -> Self {
        Self {
            tenant,
            matchers: Vec::new(),
            start: TimestampMs(i64::MIN),
            end: TimestampMs(i64::MAX),
            windows: None,
        }
    }

    /// The selected sample times, with an exclusive end.
    pub fn times(&self) -> std::ops::Range<i64> {
        self.start.0..self.end.0.saturating_add(1)
    }

    /// Whether this is [`Selection::whole_tenant`].
    pub fn is_whole_tenant(&self) -> bool {
        self.matchers.is_empty() && (self.start.0, self.end.0) == (i64::MIN, i64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::STALE_NAN_BITS;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn run() -> impl Strategy<Value = BTreeMap<i64, u64>> {
        proptest::collection::btree_map(0_i64..40, any::<u64>(), 0..20)
    }

    fn columns(run: &BTreeMap<i64, u64>) -> SeriesColumns {
        SeriesColumns::floats(
            Labels::empty(),
            run.keys().copied().collect(),
            run.values().map(|bits| f64::from_bits(*bits)).collect(),
        )
    }

    proptest! {
        #[test]
        fn merging_equals_a_map(a in run(), b in run()) {
            let mut model = a.clone();
            for (t, bits) in &b {
                let merged = match model.get(t) {
                    Some(old) => resolve(f64::from_bits(*old), f64::from_bits(*bits)).to_bits(),
                    None => *bits,
                };
                model.insert(*t, merged);
            }
            let (a, b) = (columns(&a), columns(&b));
            let mut merged = a.clone();
            merged.merge(&b.timestamps, &b.values);
            let got: Vec<(i64, u64)> =
                merged.timestamps.iter().copied().zip(merged.values.iter().map(|v| v.to_bits())).collect();
            prop_assert_eq!(got, model.into_iter().collect::<Vec<_>>());
        }
    }

    #[test]
    fn digest_is_pinned_and_covers_every_bit() {
        let series = |timestamps: &[i64], values: &[f64]| {
            SeriesColumns::floats(Labels::empty(), timestamps.to_vec(), values.to_vec())
        };
        let mut digests = vec![
            SeriesColumns::default().digest(i64::MIN),
            series(&[1, 2], &[0.5, 1.5]).digest(i64::MIN),
            series(&[1, 2], &[1.5, 0.5]).digest(i64::MIN),
            series(&[1, 3], &[0.5, 1.5]).digest(i64::MIN),
            series(&[1], &[0.0]).digest(i64::MIN),
            series(&[1], &[-0.0]).digest(i64::MIN),
        ];
        let mut with_histogram = series(&[1], &[0.0]);
        with_histogram.merge_histograms(&[5], &[Arc::new(Histogram { count: 2.0, ..Histogram::default() })]);
        digests.push(with_histogram.digest(i64::MIN));
        // Replicas of different versions compare these digests.
        assert_eq!(digests[1], 5_592_276_004_654_477_258);
        digests.sort_unstable();
        assert!(digests.windows(2).all(|pair| pair[0] != pair[1]));
    }

    /// Generates timestamps and values. Even values are floats and odd values are histograms; 0 and 1 are
    /// their stale markers.
    fn mixed() -> impl Strategy<Value = Vec<(i64, u8)>> {
        proptest::collection::vec((0_i64..12, 0_u8..6), 0..9)
    }

    fn add(columns: &mut SeriesColumns, (time, value): (i64, u8)) {
        let stale = f64::from_bits(STALE_NAN_BITS);
        match value {
            0 => columns.merge(&[time], &[stale]),
            1 => {
                let marker = Histogram { sum: stale, ..Histogram::default() };
                columns.merge_histograms(&[time], &[Arc::new(marker)]);
            }
            value if value % 2 == 0 => columns.merge(&[time], &[f64::from(value)]),
            value => {
                let histogram = Histogram { count: f64::from(value), ..Histogram::default() };
                columns.merge_histograms(&[time], &[Arc::new(histogram)]);
            }
        }
    }

    proptest! {
        #[test]
        fn one_sample_per_timestamp_remains_of_floats_and_histograms(samples in mixed(), cut in any::<prop::sample::Index>()) {
            // 0 < 1 < 2, 4 < 3, 5: histograms above floats, both above stale markers.
            let rank = |value: u8| if value < 2 { (0, 0, value) } else { (1, value % 2, value) };
            let mut model: BTreeMap<i64, u8> = BTreeMap::new();
            for (time, value) in &samples {
                let best = model.entry(*time).or_insert(*value);
                *best = if rank(*best) < rank(*value) { *value } else { *best };
            }
            let (first, second) = samples.split_at(cut.index(samples.len() + 1));
            let (mut merged, mut other) = (SeriesColumns::default(), SeriesColumns::default());
            first.iter().for_each(|sample| add(&mut merged, *sample));
            second.iter().for_each(|sample| add(&mut other, *sample));
            merged.merge(&other.timestamps, &other.values);
            merged.merge_histograms(&other.histograms.timestamps, &other.histograms.values);
            let kind_of = |time: &i64| merged.timestamps.contains(time);
            prop_assert_eq!(merged.len(), model.len());
            for (time, value) in &model {
                prop_assert_eq!(kind_of(time), value % 2 == 0, "time {}", time);
                prop_assert_ne!(kind_of(time), merged.histograms.timestamps.contains(time));
            }
            let floats = merged.timestamps.iter().zip(&merged.values);
            prop_assert!(floats.into_iter().all(|(t, v)| model[t] == 0 || *v == f64::from(model[t])));
            let histograms = merged.histograms.timestamps.iter().zip(&merged.histograms.values);
            prop_assert!(histograms.into_iter().all(|(t, h)| model[t] == 1 || h.count == f64::from(model[t])));
        }
    }
}
