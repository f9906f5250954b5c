//! Downsampling: selects the samples of a day that are retained for years, and determines which queries they
//! answer exactly.
//!
//! Of each period of a [`Tier`], these samples are retained: the first of each interval, the newest two, both sides of
//! each decrease of the value, and markers with their neighbours. If the value decreases often, as a gauge does, its
//! decreases are not retained. A period of more than six hours retains these samples for each of its sections.
//!
//! Each retained sample carries the number of samples omitted since the previous one, and their aggregates
//! (`GapAggregate`). So a window `(start, end]` that cuts no gap is exact: its first and last samples are retained,
//! and the others are counted. That holds for windows that end with a period and begin with an interval, and
//! also for those that begin one scrape earlier. Where a window cuts a gap, the whole period is read from the
//! raw samples.
//!
//! The downsampled data of a series and day is always copied as a whole, so its size is limited. Where a tier of a very
//! wide histogram would be too large, it holds the samples of a coarser tier. [`effective_tier`] recognizes that.
//!
//! This file does no IO and knows no segments. A sample at the first millisecond of a day belongs to the last
//! period of the previous day, but to the segments of the new day, where it forms a period of its own.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use saturn_model::{
    Buckets, CounterResetHint, GapAggregate, Histogram, QueryWindows, Sketch, Tier, is_retraction,
    is_stale_nan,
};

use crate::codec::{self, DownsampledColumns, DownsampledPart, Effort, Scratch};

/// Maximum number of samples in a downsampled chunk.
pub(crate) const DOWNSAMPLED_CHUNK_SAMPLES_MAX: usize = 1024;

/// Maximum number of decreases per period for which both sides of each are retained.
const DECREASES_MAX: usize = 4;

/// A series may be a counter, regardless of its name, if fewer than one in this many of its samples is a
/// decrease.
const COUNTER_DECREASE_SHARE: usize = 8;

/// An optional tier keeps all samples if that takes no more space, and queries then read at most this many times as
/// many values.
const RAW_SAMPLES_FACTOR_MAX: usize = 8;

/// The maximum size of a day of one series in a tier. Those of all tiers together fit into `EXPORT_BYTES_MAX`.
fn tier_bytes_max(tier: Tier) -> usize {
    if tier == Tier::ONE_MINUTE { 8 << 20 } else { 4 << 20 }
}

/// Tiers with this period retain so few samples that they need no limit.
const UNLIMITED_PERIOD_MS: i64 = Tier::SIX_HOURS.period_ms();

/// `tier` and all coarser ones, finest first.
fn tiers_from(tier: Tier) -> impl Iterator<Item = Tier> {
    Tier::finest_first().into_iter().skip_while(move |finer| *finer != tier)
}

/// The tier whose samples were selected for data that is stored in `tier`. No gap spans two of its periods.
pub(crate) fn effective_tier(tier: Tier, timestamps: &[i64], omitted: &[u32]) -> Tier {
    let fits = |tier: &Tier| {
        let mut gaps = timestamps.windows(2).zip(omitted.iter().skip(1)).filter(|(_, count)| **count > 0);
        gaps.all(|(ends, _)| ends[1] <= tier.period_end(ends[0]))
    };
    tiers_from(tier).find(fits).unwrap_or(tier)
}

/// If more than one in this many periods must be read raw, the whole day is.
pub(crate) const RAW_SHARE: i64 = 4;

/// The properties of a series that determine what is stored about its omitted floats.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SeriesTraits {
    /// Whether the metric is named like a counter, which only ever adds to the stored data.
    pub(crate) is_counter: bool,
    pub(crate) has_sketches: bool,
}

/// Which decreases of a value are retained.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Decreases {
    /// Those in periods that have few.
    Rare,
    None,
}

/// The downsampled data of one series and day, in one tier.
#[derive(Debug, Default)]
pub(crate) struct DownsampledSamples {
    pub(crate) timestamps: Vec<i64>,
    pub(crate) columns: DownsampledColumns,
    /// The positions of the retained samples among the raw samples.
    positions: Vec<usize>,
    /// The positions of the current period's samples that are not stale markers. Only filled if the period
    /// has markers.
    non_stale: Vec<usize>,
}

impl DownsampledSamples {
    /// Replaces the content by downsampling these samples: those of a segment, or of a part of it that begins
    /// with a period.
    pub(crate) fn downsample(
        &mut self,
        tier: Tier,
        traits: SeriesTraits,
        timestamps: &[i64],
        values: &[f64],
    ) {
        let decreases_often = self.select(tier, Decreases::Rare, timestamps, values);
        if decreases_often && tier.is_compact() {
            // The aggregates describe all decreases. In short periods, retaining some would double the size.
            self.select(tier, Decreases::None, timestamps, values);
        }

        self.columns.values.extend(self.positions.iter().map(|position| values[*position]));
        self.add_aggregates(traits.is_counter, decreases_often, values);
        if traits.has_sketches {
            self.add_sketches(values);
        }
        self.keep_all_if_no_larger(tier, timestamps, |columns| columns.values = values.to_vec());
    }

    /// Like [`DownsampledSamples::downsample`], for native histograms.
    pub(crate) fn downsample_histograms(
        &mut self,
        tier: Tier,
        timestamps: &[i64],
        values: &[Arc<Histogram>],
    ) {
        for effective in tiers_from(tier) {
            let decreases_often = self.select(effective, Decreases::Rare, timestamps, values);
            self.columns.is_compact = tier.is_compact();
            self.columns
                .histograms
                .extend(self.positions.iter().map(|position| Arc::clone(&values[*position])));
            self.columns.set_histograms_decrease(decreases_often);
            if effective.period_ms() >= UNLIMITED_PERIOD_MS || self.histograms_fit(tier_bytes_max(tier)) {
                break;
            }
        }
        self.keep_all_if_no_larger(tier, timestamps, |columns| columns.histograms = values.to_vec());
    }

    fn histograms_fit(&self, bytes_max: usize) -> bool {
        let in_memory: usize = self.columns.histograms.iter().map(|histogram| histogram.size_bytes()).sum();
        in_memory <= bytes_max || self.encoded_bytes() <= bytes_max
    }

    /// Samples without gaps. `fill` adds their values.
    pub(crate) fn without_gaps(timestamps: &[i64], fill: impl FnOnce(&mut DownsampledColumns)) -> Self {
        let mut all = Self { timestamps: timestamps.to_vec(), ..Self::default() };
        all.columns.omitted = vec![0; timestamps.len()];
        fill(&mut all.columns);
        all
    }

    fn keep_all_if_no_larger(
        &mut self,
        tier: Tier,
        timestamps: &[i64],
        fill: impl FnOnce(&mut DownsampledColumns),
    ) {
        let sketched: usize = self.columns.sketches.iter().map(|sketch| sketch.entries().len()).sum();
        let candidates =
            self.timestamps.len() + 1..=RAW_SAMPLES_FACTOR_MAX * (self.timestamps.len() + sketched);
        if !tier.is_optional() || !candidates.contains(&timestamps.len()) {
            return;
        }

        let mut all = Self::without_gaps(timestamps, fill);
        all.columns.is_compact = self.columns.is_compact;
        if all.encoded_bytes() <= self.encoded_bytes() {
            *self = all;
        }
    }

    /// The positions of the samples in each chunk.
    pub(crate) fn chunks(&self) -> impl Iterator<Item = Range<usize>> {
        let chunk_at = |from: usize| {
            let has_more = from < self.timestamps.len();
            has_more.then(|| from..from + self.columns.next_chunk(from, DOWNSAMPLED_CHUNK_SAMPLES_MAX))
        };
        std::iter::successors(chunk_at(0), move |chunk| chunk_at(chunk.end))
    }

    fn encoded_bytes(&self) -> usize {
        let mut scratch = Scratch::default();
        let mut bytes = Vec::new();
        for chunk in self.chunks() {
            let timestamps = &self.timestamps[chunk.clone()];
            codec::encode_timestamps(timestamps, timestamps[0], Effort::Fast, &mut scratch, &mut bytes);
            self.columns.encode((chunk.start, chunk.len()), Effort::Fast, &mut scratch, &mut bytes);
        }
        bytes.len()
    }

    /// Concatenates the downsampled data of several days, either floats or histograms. Returns `None` if a
    /// part is corrupt.
    pub(crate) fn concatenate(&mut self, parts: &[DownsampledPart], of_histograms: bool) -> Option<()> {
        self.timestamps.clear();
        let times = parts.iter().flat_map(|part| &part.timestamps[part.range.clone()]);
        self.timestamps.extend(times);
        self.columns.concatenate(parts, of_histograms, &mut Scratch::default())
    }

    /// Selects the samples to retain. Returns whether the values decrease too often to retain each decrease.
    fn select<T: SampleValue>(
        &mut self,
        tier: Tier,
        retained: Decreases,
        timestamps: &[i64],
        values: &[T],
    ) -> bool {
        self.positions.clear();
        let (mut decreases_often, mut from) = (false, 0);
        while from < timestamps.len() {
            let (_, end) = tier.around(timestamps[from], timestamps[from]);
            let to = from + timestamps[from..].partition_point(|time| *time <= end);
            decreases_often |= self.select_in_period(tier, retained, (timestamps, values), from..to);
            from = to;
        }
        self.timestamps.clear();
        self.timestamps.extend(self.positions.iter().map(|position| timestamps[*position]));
        self.columns.clear();
        self.columns.is_compact = tier.is_compact();
        self.columns.omitted.extend(self.positions.iter().enumerate().map(|(at, position)| {
            let before = if at == 0 { *position } else { self.positions[at - 1] + 1 };
            u32::try_from(position - before).expect("a segment has fewer samples of a series")
        }));
        decreases_often
    }

    /// Adds the positions of the samples to retain from one period. Returns whether its value decreases too
    /// often to retain each decrease.
    fn select_in_period<T: SampleValue>(
        &mut self,
        tier: Tier,
        retained: Decreases,
        (timestamps, values): (&[i64], &[T]),
        period: Range<usize>,
    ) -> bool {
        let first_retained = self.positions.len();
        let of_period = &values[period.clone()];
        let mut keep = |position: usize| self.positions.push(position);
        let is_stale = of_period.iter().fold(false, |any, value| any | value.is_marker());
        let mut decreases = 0;
        self.non_stale.clear();
        if is_stale {
            let is_non_stale = |position: &usize| !values[*position].is_marker();
            self.non_stale.extend(period.clone().filter(is_non_stale));
            for marker in period.clone().filter(|position| values[*position].is_marker()) {
                (marker.saturating_sub(1).max(period.start)..=(marker + 1).min(period.end - 1))
                    .for_each(&mut keep);
            }
            decreases += self
                .non_stale
                .windows(2)
                .filter(|pair| values[pair[1]].decreases_from(&values[pair[0]]))
                .count();
        } else {
            decreases += T::count_decreases(of_period);
        }
        // `position_of` maps n to the position of the n-th sample that is not a stale marker.
        let non_stale_count = if is_stale { self.non_stale.len() } else { period.len() };
        let position_of = |at: usize| if is_stale { self.non_stale[at] } else { period.start + at };
        if non_stale_count > 0 {
            let end = tier.period_end(timestamps[period.start]);
            keep(position_of(0));
            let mut from = 0;
            for tail in tier.tails_ms() {
                let mut left = non_stale_count - from;
                // Binary search for the first sample after the boundary.
                while left > 0 {
                    let half = left / 2;
                    if timestamps[position_of(from + half)] <= end - tail {
                        from += half + 1;
                        left -= half + 1;
                    } else {
                        left = half;
                    }
                }
                if from < non_stale_count {
                    keep(position_of(from));
                }
            }
            (non_stale_count.saturating_sub(2)..non_stale_count).for_each(|at| keep(position_of(at)));
        }
        if retained == Decreases::Rare && (1..=DECREASES_MAX).contains(&decreases) {
            for at in 1..non_stale_count {
                if values[position_of(at)].decreases_from(&values[position_of(at - 1)]) {
                    keep(position_of(at - 1));
                    keep(position_of(at));
                }
            }
        }
        self.positions[first_retained..].sort_unstable();
        self.positions.dedup();
        decreases > DECREASES_MAX
    }

    fn add_sketches(&mut self, values: &[f64]) {
        let gaps = self.positions.windows(2).map(|pair| Sketch::of(&values[pair[0] + 1..pair[1]]));
        self.columns.sketches.extend(std::iter::once(Sketch::default()).chain(gaps));
        self.columns.is_compact = true;
    }

    /// Adds the aggregates of the omitted samples, unless they follow from the retained ones.
    fn add_aggregates(&mut self, is_counter: bool, decreases_often: bool, values: &[f64]) {
        let gaps = || self.positions.windows(2).filter(|pair| pair[1] - pair[0] > 1);
        let is_constant = |pair: &[usize]| values[pair[0]] == values[pair[1]];
        let varies = decreases_often || !gaps().all(is_constant);
        let mostly_rises = || f64::count_decreases(values) * COUNTER_DECREASE_SHARE < values.len();
        let mut add = |aggregate: GapAggregate, of: fn(&[f64]) -> f64| {
            let column = self.columns.column(aggregate);
            column.resize(self.positions.len().min(1), 0.0);
            column.extend(self.positions.windows(2).map(|pair| match pair[1] - pair[0] {
                1 => 0.0,
                _ => of(&values[pair[0]..=pair[1]]),
            }));
        };
        if varies {
            add(GapAggregate::Sum, |around| sum(omitted_between(around)));
            add(GapAggregate::Changes, |around| {
                let changes = count_pairs(around, |before, value| {
                    (before != value) & !(before.is_nan() & value.is_nan())
                });
                f64::from(u32::try_from(changes).unwrap_or(u32::MAX))
            });
        }
        if decreases_often {
            add(GapAggregate::Min, |around| extreme(omitted_between(around), |a, b| a < b));
            add(GapAggregate::Max, |around| extreme(omitted_between(around), |a, b| a > b));
            if is_counter || mostly_rises() {
                add(GapAggregate::ResetCorrection, |around| {
                    around.windows(2).filter(|pair| pair[1] < pair[0]).fold(0.0, |lost, pair| lost + pair[0])
                });
            }
        }
    }
}

/// The omitted samples of a gap, without the retained samples on both sides.
fn omitted_between(around: &[f64]) -> &[f64] {
    &around[1..around.len() - 1]
}

/// The properties of a sample value that determine whether it is retained.
trait SampleValue {
    /// Whether the value is a stale marker or a retraction marker.
    fn is_marker(&self) -> bool;

    /// Whether the value may be lower than the previous one. This includes comparisons with NaN.
    fn decreases_from(&self, before: &Self) -> bool;

    /// The number of decreases in `values`.
    fn count_decreases(values: &[Self]) -> usize
    where
        Self: Sized,
    {
        values.windows(2).filter(|pair| pair[1].decreases_from(&pair[0])).count()
    }
}

impl SampleValue for f64 {
    fn is_marker(&self) -> bool {
        is_stale_nan(*self) || is_retraction(*self)
    }

    fn decreases_from(&self, before: &Self) -> bool {
        !matches!(before.partial_cmp(self), Some(Ordering::Less | Ordering::Equal))
    }

    fn count_decreases(values: &[Self]) -> usize {
        values.len() - 1 - count_pairs(values, |before, value| before <= value)
    }
}

impl SampleValue for Arc<Histogram> {
    fn is_marker(&self) -> bool {
        self.is_stale()
    }

    /// A histogram also counts as a decrease if anything but its counts differs, or if it has a reset hint.
    /// The two are then not compared further.
    fn decreases_from(&self, before: &Self) -> bool {
        let grows = |before: f64, now: f64| before <= now;
        let is_same_layout = self.schema == before.schema
            && self.zero_threshold.to_bits() == before.zero_threshold.to_bits()
            && self.custom_values == before.custom_values
            && self.hint == before.hint
            && self.hint != CounterResetHint::Reset;
        let each_grows = |now: &Buckets, before: &Buckets| {
            let mut now = now.iter().peekable();
            before.iter().all(|(index, count)| {
                while now.next_if(|(at, _)| *at < index).is_some() {}
                now.peek().is_some_and(|(at, now)| *at == index && grows(count, *now))
            })
        };
        !(is_same_layout
            && grows(before.count, self.count)
            && grows(before.zero_count, self.zero_count)
            && each_grows(&self.positive, &before.positive)
            && each_grows(&self.negative, &before.negative))
    }
}

/// Counts the adjacent pairs that satisfy the predicate. It has no branches, so that several pairs are
/// compared at a time.
fn count_pairs(values: &[f64], predicate: impl Fn(f64, f64) -> bool) -> usize {
    values
        .iter()
        .zip(&values[1..])
        .fold(0, |count, (before, value)| count + usize::from(predicate(*before, *value)))
}

/// The value that beats all others. It is NaN only if all are. Four searches run at once, like the sums of [`sum`].
fn extreme(values: &[f64], beats: impl Fn(f64, f64) -> bool) -> f64 {
    let better = |best: f64, value: &f64| if beats(*value, best) { *value } else { best };
    let first = values.iter().copied().find(|value| !value.is_nan()).unwrap_or(f64::NAN);
    let (several, rest) = values.as_chunks::<4>();
    let best = several
        .iter()
        .fold([first; 4], |best, values| std::array::from_fn(|at| better(best[at], &values[at])));
    best.iter().chain(rest).fold(first, better)
}

/// A compensated sum: the running total and its rounding error.
#[derive(Clone, Copy, Default)]
struct CompensatedSum {
    sum: f64,
    error: f64,
}

impl CompensatedSum {
    fn add(&mut self, value: f64) {
        let next = self.sum + value;
        let added = next - self.sum;
        self.error += (self.sum - (next - added)) + (value - added);
        self.sum = next;
    }
}

/// Sums with error compensation. Four independent sums have shorter dependency chains than one.
fn sum(values: &[f64]) -> f64 {
    let mut sums = [CompensatedSum::default(); 4];
    let (several, rest) = values.as_chunks::<4>();
    for values in several {
        sums.iter_mut().zip(values).for_each(|(sum, value)| sum.add(*value));
    }
    let [mut total, others @ ..] = sums;
    rest.iter().for_each(|value| total.add(*value));
    for other in others {
        total.add(other.sum);
        total.error += other.error;
    }
    let corrected = total.sum + total.error;
    if corrected.is_nan() { total.sum } else { corrected }
}

/// The time range of a day, both ends inclusive, that must be read from raw samples because windows cut gaps
/// there or need an unknown aggregate. Returns `Some(None)` if there is no such range, and `None` if it is
/// most of the day.
pub(crate) fn raw_range_needed(
    tier: Tier,
    windows: &QueryWindows,
    day: (i64, i64),
    (timestamps, omitted, aggregates): (&[i64], &[u32], &[f64]),
) -> Option<Option<(i64, i64)>> {
    let mut unknown: Option<(i64, i64)> = None;
    let mut add = |at: usize| {
        let end = tier.period_end(timestamps[at]);
        let (first, last) = unknown.unwrap_or((end, end));
        unknown = Some((first.min(end), last.max(end)));
    };
    let is_gap = |at: &usize| omitted.get(*at).is_some_and(|count| *count > 0);
    let mut next = 0;
    let advance_past = |next: &mut usize, time: i64| {
        *next += timestamps[*next..].iter().take_while(|at| **at <= time).count();
    };
    let is_boundary = |time: i64| time.rem_euclid(tier.period_ms()) == 0;
    if !(is_boundary(windows.first_ms) && is_boundary(windows.step_ms)) {
        for end in windows.ends_between(day.0, day.1) {
            advance_past(&mut next, end);
            // The newest two samples are retained at the end of a period. Elsewhere they are needed too, and
            // may lie beyond a stale marker.
            if !is_boundary(end) {
                (next.saturating_sub(2)..=next).find(is_gap).into_iter().for_each(&mut add);
            }
        }
    }
    if windows.range_ms > 0 && !tier.is_aligned(windows) {
        let mut next = 0;
        let window_end = |time: i64| time.saturating_add(windows.range_ms);
        for end in windows.ends_between(window_end(day.0), window_end(day.1)) {
            let start = end.saturating_sub(windows.range_ms);
            advance_past(&mut next, start);
            // If the window begins with an interval, all omitted samples lie before it.
            let is_known = |at: &usize| {
                let interval = tier.interval_start(timestamps[*at]);
                interval <= start && at.checked_sub(1).is_some_and(|before| timestamps[before] <= interval)
            };
            Some(next).filter(is_gap).filter(|at| !is_known(at)).into_iter().for_each(&mut add);
        }
    }
    let first_start = windows.first_ms.saturating_sub(windows.range_ms);
    for (at, aggregate) in aggregates.iter().enumerate() {
        if GapAggregate::is_unknown(*aggregate) && timestamps[at] > first_start {
            add(at);
        }
    }
    let all = (day.1 - day.0) / tier.period_ms() + 1;
    let Some((first, last)) = unknown else { return Some(None) };
    let span = (last - first) / tier.period_ms() + 1;
    (span * RAW_SHARE <= all.max(RAW_SHARE)).then_some(Some((first - tier.period_ms() + 1, last)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;
    const DAY: i64 = 24 * 60 * MINUTE;

    /// Downsamples a counter that is scraped every minute from midnight on, and resets after 100 minutes.
    fn downsampled_counter(tier: Tier) -> DownsampledSamples {
        let times: Vec<i64> = (1..=12 * 60).map(|minute| minute * MINUTE).collect();
        let values: Vec<f64> =
            (0..720_u32).map(|at| f64::from(if at < 100 { at } else { at - 100 })).collect();
        let mut downsampled = DownsampledSamples::default();
        downsampled.downsample(tier, SeriesTraits { is_counter: true, has_sketches: false }, &times, &values);
        downsampled
    }

    #[test]
    fn interval_edges_and_both_sides_of_a_reset_are_retained() {
        let DownsampledSamples { timestamps, columns, .. } = downsampled_counter(Tier::THIRTY_MINUTES);
        let minutes: Vec<i64> = timestamps.iter().map(|time| time / MINUTE).take(17).collect();
        assert_eq!(minutes, [1, 26, 29, 30, 31, 56, 59, 60, 61, 86, 89, 90, 91, 100, 101, 116, 119]);
        assert_eq!(columns.omitted[..8], [0, 24, 2, 0, 0, 24, 2, 0]);
        let DownsampledSamples { timestamps, .. } = downsampled_counter(Tier::SIX_HOURS);
        let minutes: Vec<i64> = timestamps.iter().map(|time| time / MINUTE).collect();
        assert_eq!(minutes, [1, 100, 101, 301, 356, 359, 360, 361, 661, 716, 719, 720]);
    }

    #[test]
    fn windows_that_cut_a_gap_need_all_samples_of_its_period() {
        let DownsampledSamples { timestamps, columns, .. } = downsampled_counter(Tier::THIRTY_MINUTES);
        let unknown = |end: i64, range: i64| {
            let (first_ms, range_ms) = (end * MINUTE, range * MINUTE);
            let windows = QueryWindows { first_ms, last_ms: first_ms, step_ms: 0, range_ms, aggregate: None };
            let found = raw_range_needed(
                Tier::THIRTY_MINUTES,
                &windows,
                (0, DAY),
                (&timestamps, &columns.omitted, &[]),
            );
            found.map(|found| found.map(|(first, last)| ((first - 1) / MINUTE, last / MINUTE)))
        };
        assert_eq!(unknown(120, 60), Some(None), "from the end of a period to that of another");
        assert_eq!(unknown(120, 5), Some(None), "the last stretch");
        assert_eq!(unknown(120, 31), Some(None), "a scrape more than a period");
        assert_eq!(unknown(120, 50), Some(Some((60, 90))), "begins within a period");
        assert_eq!(unknown(200, 20), Some(Some((180, 210))), "both edges are in one period");
        assert_eq!(unknown(700, 605), None, "from morning to night: all samples");
    }

    /// Downsamples a day of a gauge.
    fn downsampled_gauge(tier: Tier, interval_ms: i64) -> DownsampledSamples {
        let times = Vec::from_iter((1..DAY / interval_ms).map(|at| at * interval_ms));
        let mut random = fastrand::Rng::with_seed(1);
        let values = Vec::from_iter(times.iter().map(|_| f64::from(random.u16(..))));
        let mut downsampled = DownsampledSamples::default();
        downsampled.downsample(tier, SeriesTraits::default(), &times, &values);
        downsampled
    }

    #[test]
    fn an_optional_tier_keeps_the_raw_samples_unless_it_is_smaller() {
        let samples = |tier, interval_ms| downsampled_gauge(tier, interval_ms).timestamps.len();
        assert_eq!(samples(Tier::ONE_MINUTE, 1000), 3 * 1440);
        assert_eq!(samples(Tier::ONE_MINUTE, 10_000), 6 * 1440 - 1);
        assert_eq!(samples(Tier::ONE_HOUR, 10 * MINUTE), 6 * 24 - 1);
    }

    #[test]
    fn no_gap_of_the_one_day_tier_spans_two_quarters_of_a_day() {
        let DownsampledSamples { timestamps, .. } = downsampled_gauge(Tier::ONE_DAY, MINUTE);
        let minutes = Vec::from_iter(timestamps.iter().map(|time| time / MINUTE));
        assert_eq!(minutes, [1, 359, 360, 361, 719, 720, 721, 1079, 1080, 1081, 1438, 1439]);
    }
}
