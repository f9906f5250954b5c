//! Downsampling: selects the samples of a day that are retained for years, and determines which queries they
//! answer exactly.
//!
//! Time is divided into periods `(end - length, end]`, and each period into *intervals*: a long one, and
//! short ones at its end. Of each period, these samples are retained: the first of each interval, the newest
//! two, both sides of each decrease of the value, and stale markers with their neighbours. If the value
//! decreases often, as a gauge does, its decreases are not retained.
//!
//! Each retained sample carries the number of samples omitted since the previous one, and their aggregates
//! (`Figure`). So a window `(start, end]` that cuts no gap is exact: its first and last samples are retained,
//! and the others are counted. That holds for windows that end with a period and begin with an interval, and
//! also for those that begin one scrape earlier. Where a window cuts a gap, the whole period is read from the
//! raw samples.
//!
//! This file does no IO and knows no segments. A sample at the first millisecond of a day belongs to the last
//! period of the previous day, but to the segments of the new day, where it forms a period of its own.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use saturn_model::{Buckets, CounterResetHint, Figure, Histogram, Resolution, Windows, is_stale_nan};

use crate::codec::{Scratch, Thinned, ThinnedPart};

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;

/// Maximum number of decreases per period for which both sides of each are retained.
const FALLS_MAX: usize = 4;

/// A series may be a counter, regardless of its name, if fewer than one in this many of its samples is a
/// decrease.
const COUNTER_FALLS_SHARE: usize = 8;

/// A window that begins at most this long before an interval is likely to begin between retained samples.
const SCRAPE_MAX_MS: i64 = MINUTE;

/// A downsampling tier, identified by the length of its periods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Kind {
    HalfHours,
    QuarterDays,
    /// Only written for series whose retention policy enables it.
    FiveMinutes,
}

/// The period length of a tier, and the intervals within each period.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    period_ms: i64,
    /// How long before the end of a period each of its short intervals begins.
    tails_ms: &'static [i64],
}

impl Kind {
    /// All tiers, in the order of their stored byte values.
    pub(crate) const ALL: [Self; 3] = [Self::HalfHours, Self::QuarterDays, Self::FiveMinutes];
    /// The tiers that every compacted day has.
    pub(crate) const USUAL: [Self; 2] = [Self::HalfHours, Self::QuarterDays];

    pub(crate) fn shape(self) -> Shape {
        match self {
            Self::FiveMinutes => Shape { period_ms: 5 * MINUTE, tails_ms: &[MINUTE] },
            Self::HalfHours => Shape { period_ms: HOUR / 2, tails_ms: &[5 * MINUTE] },
            Self::QuarterDays => Shape { period_ms: 6 * HOUR, tails_ms: &[HOUR, 5 * MINUTE] },
        }
    }

    pub(crate) fn to_byte(self) -> u8 {
        match self {
            Self::HalfHours => 0,
            Self::QuarterDays => 1,
            Self::FiveMinutes => 2,
        }
    }

    pub(crate) fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.to_byte() == byte)
    }

    /// The number of this tier's segment, which a compaction writes together with the day segment numbered
    /// `day`.
    pub(crate) fn number(self, day: u64) -> u64 {
        day + 1 + u64::from(self.to_byte())
    }

    /// The tier worth reading for a query with these windows. Returns `None` if the raw samples must be read.
    pub(crate) fn for_windows(windows: &Windows) -> Option<Self> {
        if windows.figure == Some(Figure::Values) {
            return None;
        }
        let suits = |kind: &Self| kind.shape().suits(windows);
        if let Some(kind) = Self::USUAL.into_iter().rev().find(suits) {
            return Some(kind);
        }
        // A query with few windows needs raw samples only at their edges.
        let length = windows.last_ms.saturating_sub(windows.first_ms).saturating_add(windows.range_ms);
        let periods = length / Self::HalfHours.shape().period_ms;
        let are_few = windows.count().saturating_mul(2 * UNKNOWN_SHARE) <= periods;
        if are_few { Some(Self::HalfHours) } else { Some(Self::FiveMinutes).filter(suits) }
    }

    /// All tiers in order of preference, for a day without raw samples: those that suit the windows, coarsest
    /// first, then the others, finest first.
    pub(crate) fn by_preference(windows: Option<&Windows>) -> [Self; 3] {
        let windows = windows.filter(|windows| windows.figure != Some(Figure::Values));
        let mut kinds = Self::ALL;
        kinds.sort_by_key(|kind| {
            let shape = kind.shape();
            if windows.is_some_and(|windows| shape.suits(windows)) {
                -shape.period_ms
            } else {
                shape.period_ms
            }
        });
        kinds
    }
}

/// If more than one in this many periods must be read raw, the whole day is.
const UNKNOWN_SHARE: i64 = 4;

impl Shape {
    /// The end of the period that contains `time`.
    fn end_of(self, time: i64) -> i64 {
        time.saturating_add(self.period_ms - 1).div_euclid(self.period_ms).saturating_mul(self.period_ms)
    }

    /// Widens a time range to whole periods, and returns its first and last millisecond.
    pub(crate) fn around(self, first: i64, last: i64) -> (i64, i64) {
        (self.end_of(first).saturating_sub(self.period_ms - 1), self.end_of(last))
    }

    /// The resolution to report for data that exists only in this tier.
    pub(crate) fn resolution(self, until_ms: i64) -> Resolution {
        Resolution { period_ms: self.period_ms, until_ms }
    }

    /// The start (exclusive) of the interval that contains `time`.
    fn stretch_start(self, time: i64) -> i64 {
        let end = self.end_of(time);
        let starts = self.tails_ms.iter().rev().map(|tail| end - tail);
        starts.into_iter().find(|start| *start < time).unwrap_or(end - self.period_ms)
    }

    /// Whether all windows end with periods and begin with intervals.
    fn begins_stretches(self, windows: &Windows) -> bool {
        let begins = windows.range_ms.rem_euclid(self.period_ms);
        self.suits(windows) && (begins == 0 || self.tails_ms.contains(&begins))
    }

    /// Whether all windows end with periods, and begin with intervals or shortly before.
    fn suits(self, windows: &Windows) -> bool {
        let begins = windows.range_ms.rem_euclid(self.period_ms);
        windows.first_ms.rem_euclid(self.period_ms) == 0
            && windows.step_ms.rem_euclid(self.period_ms) == 0
            && (begins <= SCRAPE_MAX_MS || self.tails_ms.contains(&begins))
    }
}

/// The downsampled data of one series and day, in one tier.
#[derive(Debug, Default)]
pub(crate) struct Kept {
    pub(crate) timestamps: Vec<i64>,
    pub(crate) thinned: Thinned,
    /// The positions of the retained samples among the raw samples.
    places: Vec<usize>,
    /// The positions of the current period's samples that are not stale markers. Only filled if the period
    /// has markers.
    real: Vec<usize>,
}

impl Kept {
    /// Replaces the content by downsampling these samples: those of a segment, or of a part of it that begins
    /// with a period. `is_counter` says whether the metric is named like a counter, which only ever adds to
    /// the stored data.
    pub(crate) fn replace(&mut self, shape: Shape, is_counter: bool, timestamps: &[i64], values: &[f64]) {
        let falls_often = self.choose(shape, timestamps, values);
        self.thinned.values.extend(self.places.iter().map(|place| values[*place]));
        self.add_figures(is_counter, falls_often, values);
    }

    /// Like [`DownsampledSamples::downsample`], for native histograms.
    pub(crate) fn replace_histograms(&mut self, shape: Shape, timestamps: &[i64], values: &[Arc<Histogram>]) {
        let falls_often = self.choose(shape, timestamps, values);
        self.thinned.histograms.extend(self.places.iter().map(|place| Arc::clone(&values[*place])));
        self.thinned.set_falls(falls_often);
    }

    /// Concatenates the downsampled data of several days, either floats or histograms. Returns `None` if a
    /// part is corrupt.
    pub(crate) fn join(&mut self, parts: &[ThinnedPart], of_histograms: bool) -> Option<()> {
        self.timestamps.clear();
        let times = parts.iter().flat_map(|part| &part.timestamps[part.range.clone()]);
        self.timestamps.extend(times);
        self.thinned.join(parts, of_histograms, &mut Scratch::default())
    }

    /// Selects the samples to retain. Returns whether the values decrease too often to retain each decrease.
    fn choose<T: Value>(&mut self, shape: Shape, timestamps: &[i64], values: &[T]) -> bool {
        self.places.clear();
        let (mut falls_often, mut from) = (false, 0);
        while from < timestamps.len() {
            let end = shape.end_of(timestamps[from]);
            let to = from + timestamps[from..].partition_point(|time| *time <= end);
            falls_often |= self.keep_of_period(shape, (timestamps, values), from..to);
            from = to;
        }
        self.timestamps.clear();
        self.timestamps.extend(self.places.iter().map(|place| timestamps[*place]));
        self.thinned.clear();
        self.thinned.left_out.extend(self.places.iter().enumerate().map(|(at, place)| {
            let before = if at == 0 { *place } else { self.places[at - 1] + 1 };
            u32::try_from(place - before).expect("a segment has fewer samples of a series")
        }));
        falls_often
    }

    /// Adds the positions of the samples to retain from one period. Returns whether its value decreases too
    /// often to retain each decrease.
    fn keep_of_period<T: Value>(
        &mut self,
        shape: Shape,
        (timestamps, values): (&[i64], &[T]),
        period: Range<usize>,
    ) -> bool {
        let first_kept = self.places.len();
        let of_period = &values[period.clone()];
        let mut keep = |place: usize| self.places.push(place);
        let is_stale = of_period.iter().fold(false, |any, value| any | value.is_marker());
        let mut falls = 0;
        self.real.clear();
        if is_stale {
            let is_real = |place: &usize| !values[*place].is_marker();
            self.real.extend(period.clone().filter(is_real));
            for marker in period.clone().filter(|place| values[*place].is_marker()) {
                (marker.saturating_sub(1).max(period.start)..=(marker + 1).min(period.end - 1))
                    .for_each(&mut keep);
            }
            falls += self.real.windows(2).filter(|pair| values[pair[1]].falls_from(&values[pair[0]])).count();
        } else {
            falls += T::falls(of_period);
        }
        // `position_of` maps n to the position of the n-th sample that is not a stale marker.
        let real_count = if is_stale { self.real.len() } else { period.len() };
        let place_of = |at: usize| if is_stale { self.real[at] } else { period.start + at };
        if real_count > 0 {
            let end = shape.end_of(timestamps[period.start]);
            keep(place_of(0));
            let mut from = 0;
            for tail in shape.tails_ms {
                let mut left = real_count - from;
                // Binary search for the first sample after the boundary.
                while left > 0 {
                    let half = left / 2;
                    if timestamps[place_of(from + half)] <= end - tail {
                        from += half + 1;
                        left -= half + 1;
                    } else {
                        left = half;
                    }
                }
                if from < real_count {
                    keep(place_of(from));
                }
            }
            (real_count.saturating_sub(2)..real_count).for_each(|at| keep(place_of(at)));
        }
        if (1..=FALLS_MAX).contains(&falls) {
            for at in 1..real_count {
                if values[place_of(at)].falls_from(&values[place_of(at - 1)]) {
                    keep(place_of(at - 1));
                    keep(place_of(at));
                }
            }
        }
        self.places[first_kept..].sort_unstable();
        self.places.dedup();
        falls > FALLS_MAX
    }

    /// Adds the aggregates of the omitted samples, unless they follow from the retained ones.
    fn add_figures(&mut self, is_counter: bool, falls_often: bool, values: &[f64]) {
        let gaps = || self.places.windows(2).filter(|pair| pair[1] - pair[0] > 1);
        let is_constant = |pair: &[usize]| values[pair[0]] == values[pair[1]];
        let varies = falls_often || !gaps().all(is_constant);
        let mostly_rises = || f64::falls(values) * COUNTER_FALLS_SHARE < values.len();
        let mut add = |figure: Figure, of: fn(&[f64]) -> f64| {
            let column = self.thinned.column(figure);
            column.resize(self.places.len().min(1), 0.0);
            column.extend(self.places.windows(2).map(|pair| match pair[1] - pair[0] {
                1 => 0.0,
                _ => of(&values[pair[0]..=pair[1]]),
            }));
        };
        if varies {
            add(Figure::Sum, |around| sum(left_out_of(around)));
            add(Figure::Changes, |around| {
                let changes = count_pairs(around, |before, value| {
                    (before != value) & !(before.is_nan() & value.is_nan())
                });
                f64::from(u32::try_from(changes).unwrap_or(u32::MAX))
            });
        }
        if falls_often {
            add(Figure::Min, |around| left_out_of(around).iter().copied().fold(f64::NAN, f64::min));
            add(Figure::Max, |around| left_out_of(around).iter().copied().fold(f64::NAN, f64::max));
            if is_counter || mostly_rises() {
                add(Figure::Lost, |around| {
                    around.windows(2).filter(|pair| pair[1] < pair[0]).fold(0.0, |lost, pair| lost + pair[0])
                });
            }
        }
    }
}

/// The omitted samples of a gap, without the retained samples on both sides.
fn left_out_of(around: &[f64]) -> &[f64] {
    &around[1..around.len() - 1]
}

/// The properties of a sample value that determine whether it is retained.
trait Value {
    /// Whether the value is a stale marker.
    fn is_marker(&self) -> bool;

    /// Whether the value may be lower than the previous one. This includes comparisons with NaN.
    fn falls_from(&self, before: &Self) -> bool;

    /// The number of decreases in `values`.
    fn falls(values: &[Self]) -> usize
    where
        Self: Sized,
    {
        values.windows(2).filter(|pair| pair[1].falls_from(&pair[0])).count()
    }
}

impl Value for f64 {
    fn is_marker(&self) -> bool {
        is_stale_nan(*self)
    }

    fn falls_from(&self, before: &Self) -> bool {
        !matches!(before.partial_cmp(self), Some(Ordering::Less | Ordering::Equal))
    }

    fn falls(values: &[Self]) -> usize {
        values.len() - 1 - count_pairs(values, |before, value| before <= value)
    }
}

impl Value for Arc<Histogram> {
    fn is_marker(&self) -> bool {
        self.is_stale()
    }

    /// A histogram also counts as a decrease if anything but its counts differs, or if it has a reset hint.
    /// The two are then not compared further.
    fn falls_from(&self, before: &Self) -> bool {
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
fn count_pairs(values: &[f64], is_so: impl Fn(f64, f64) -> bool) -> usize {
    values
        .iter()
        .zip(&values[1..])
        .fold(0, |count, (before, value)| count + usize::from(is_so(*before, *value)))
}

/// A compensated sum: the running total and its rounding error.
#[derive(Clone, Copy, Default)]
struct Sum {
    sum: f64,
    lost: f64,
}

impl Sum {
    fn add(&mut self, value: f64) {
        let next = self.sum + value;
        let added = next - self.sum;
        self.lost += (self.sum - (next - added)) + (value - added);
        self.sum = next;
    }
}

/// Sums with error compensation. Four independent sums have shorter dependency chains than one.
fn sum(values: &[f64]) -> f64 {
    let mut sums = [Sum::default(); 4];
    let (several, rest) = values.as_chunks::<4>();
    for values in several {
        sums.iter_mut().zip(values).for_each(|(sum, value)| sum.add(*value));
    }
    let [mut total, others @ ..] = sums;
    rest.iter().for_each(|value| total.add(*value));
    for other in others {
        total.add(other.sum);
        total.lost += other.lost;
    }
    let corrected = total.sum + total.lost;
    if corrected.is_nan() { total.sum } else { corrected }
}

/// The time range of a day, both ends inclusive, that must be read from raw samples because windows cut gaps
/// there or need an unknown aggregate. Returns `Some(None)` if there is no such range, and `None` if it is
/// most of the day.
pub(crate) fn unknown_times(
    shape: Shape,
    windows: &Windows,
    day: (i64, i64),
    (timestamps, left_out, figures): (&[i64], &[u32], &[f64]),
) -> Option<Option<(i64, i64)>> {
    let mut unknown: Option<(i64, i64)> = None;
    let mut add = |at: usize| {
        let end = shape.end_of(timestamps[at]);
        let (first, last) = unknown.unwrap_or((end, end));
        unknown = Some((first.min(end), last.max(end)));
    };
    let is_gap = |at: &usize| left_out.get(*at).is_some_and(|count| *count > 0);
    let mut next = 0;
    let go_behind = |next: &mut usize, time: i64| {
        *next += timestamps[*next..].iter().take_while(|at| **at <= time).count();
    };
    let is_border = |time: i64| time.rem_euclid(shape.period_ms) == 0;
    if !(is_border(windows.first_ms) && is_border(windows.step_ms)) {
        for end in windows.ends_between(day.0, day.1) {
            go_behind(&mut next, end);
            // The newest two samples are retained at the end of a period. Elsewhere they are needed too, and
            // may lie beyond a stale marker.
            if !is_border(end) {
                (next.saturating_sub(2)..=next).find(is_gap).into_iter().for_each(&mut add);
            }
        }
    }
    if windows.range_ms > 0 && !shape.begins_stretches(windows) {
        let mut next = 0;
        let behind = |time: i64| time.saturating_add(windows.range_ms);
        for end in windows.ends_between(behind(day.0), behind(day.1)) {
            let start = end.saturating_sub(windows.range_ms);
            go_behind(&mut next, start);
            // If the window begins with an interval, all omitted samples lie before it.
            let is_known = |at: &usize| {
                let stretch = shape.stretch_start(timestamps[*at]);
                stretch <= start && at.checked_sub(1).is_some_and(|before| timestamps[before] <= stretch)
            };
            Some(next).filter(is_gap).filter(|at| !is_known(at)).into_iter().for_each(&mut add);
        }
    }
    let first_start = windows.first_ms.saturating_sub(windows.range_ms);
    for (at, figure) in figures.iter().enumerate() {
        if Figure::is_unknown(*figure) && timestamps[at] > first_start {
            add(at);
        }
    }
    let all = (day.1 - day.0) / shape.period_ms + 1;
    let Some((first, last)) = unknown else { return Some(None) };
    let span = (last - first) / shape.period_ms + 1;
    (span * UNKNOWN_SHARE <= all.max(UNKNOWN_SHARE)).then_some(Some((first - shape.period_ms + 1, last)))
}
#[cfg(test)]
mod tests {
    use super::*;

    /// Downsamples a counter that is scraped every minute from midnight on, and resets after 100 minutes.
    fn kept(kind: Kind) -> Kept {
        let times: Vec<i64> = (1..=12 * 60).map(|minute| minute * MINUTE).collect();
        let values: Vec<f64> =
            (0..720_u32).map(|at| f64::from(if at < 100 { at } else { at - 100 })).collect();
        let mut kept = Kept::default();
        kept.replace(kind.shape(), true, &times, &values);
        kept
    }

    #[test]
    fn the_edges_of_stretches_and_both_sides_of_a_fall_are_kept() {
        let Kept { timestamps, thinned, .. } = kept(Kind::HalfHours);
        let minutes: Vec<i64> = timestamps.iter().map(|time| time / MINUTE).take(17).collect();
        assert_eq!(minutes, [1, 26, 29, 30, 31, 56, 59, 60, 61, 86, 89, 90, 91, 100, 101, 116, 119]);
        assert_eq!(thinned.left_out[..8], [0, 24, 2, 0, 0, 24, 2, 0]);
        let Kept { timestamps, .. } = kept(Kind::QuarterDays);
        let minutes: Vec<i64> = timestamps.iter().map(|time| time / MINUTE).collect();
        assert_eq!(minutes, [1, 100, 101, 301, 356, 359, 360, 361, 661, 716, 719, 720]);
    }

    #[test]
    fn windows_that_cut_a_gap_need_all_samples_of_its_period() {
        let Kept { timestamps, thinned, .. } = kept(Kind::HalfHours);
        let unknown = |end: i64, range: i64| {
            let (first_ms, range_ms) = (end * MINUTE, range * MINUTE);
            let windows = Windows { first_ms, last_ms: first_ms, step_ms: 0, range_ms, figure: None };
            let shape = Kind::HalfHours.shape();
            let found = unknown_times(shape, &windows, (0, DAY), (&timestamps, &thinned.left_out, &[]));
            found.map(|found| found.map(|(first, last)| ((first - 1) / MINUTE, last / MINUTE)))
        };
        assert_eq!(unknown(120, 60), Some(None), "from the end of a period to that of another");
        assert_eq!(unknown(120, 5), Some(None), "the last stretch");
        assert_eq!(unknown(120, 31), Some(None), "a scrape more than a period");
        assert_eq!(unknown(120, 50), Some(Some((60, 90))), "begins within a period");
        assert_eq!(unknown(200, 20), Some(Some((180, 210))), "both edges are in one period");
        assert_eq!(unknown(700, 605), None, "from morning to night: all samples");
    }

    const DAY: i64 = 24 * HOUR;

    #[test]
    fn the_coarsest_kind_that_suits_is_looked_at() {
        let windows = |step_ms: i64, range_ms: i64, count: i64| {
            let first_ms = 10 * DAY;
            let last_ms = first_ms + (count - 1) * step_ms;
            Kind::for_windows(&Windows { first_ms, last_ms, step_ms, range_ms, figure: None })
        };
        assert_eq!(windows(6 * HOUR, HOUR, 100), Some(Kind::QuarterDays));
        assert_eq!(windows(6 * HOUR, 6 * HOUR + 15_000, 100), Some(Kind::QuarterDays));
        assert_eq!(windows(6 * HOUR, 2 * HOUR, 100), Some(Kind::HalfHours));
        assert_eq!(windows(HOUR, 5 * MINUTE, 100), Some(Kind::HalfHours));
        assert_eq!(windows(10 * MINUTE, 5 * MINUTE, 100), Some(Kind::FiveMinutes));
        assert_eq!(windows(2 * MINUTE, 5 * MINUTE, 100), None);
        assert_eq!(
            windows(0, 30 * DAY + 3 * HOUR, 1),
            Some(Kind::HalfHours),
            "one window reads all samples at its edges"
        );
    }
}
