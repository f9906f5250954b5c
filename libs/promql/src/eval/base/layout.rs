//! Finds the windows of all steps in a column of timestamps. The series of one target share their timestamps, so
//! the result is cached.

use std::hash::BuildHasher as _;
use std::ops::Range;

use foldhash::HashMap;
use saturn_model::SeriesColumns;

use crate::eval::base::grid::{Grid, ReferenceTime};
use crate::eval::base::window::{advance, sample_count};
use crate::eval::functions::change::ChangeFunction;
use crate::eval::functions::extrapolate::{Extrapolation, TimingCache};

/// Further layouts are not cached once the cache has this size.
const BYTES_MAX: usize = 12 << 20;
/// With fewer steps, computing a layout is as fast as finding it.
const CACHED_STEPS_MIN: usize = 24;

/// The windows of a selector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct WindowShape {
    pub(crate) grid: Grid,
    pub(crate) reference: ReferenceTime,
    pub(crate) range_ms: i64,
    /// The function whose extrapolations are needed.
    pub(crate) change: Option<ChangeFunction>,
}

impl WindowShape {
    /// The exclusive start and the inclusive end of a step's window.
    pub(crate) fn bounds(&self, step: usize) -> (i64, i64) {
        let end = self.reference.exact_at(self.grid.time(step));
        (end.saturating_sub(self.range_ms), end)
    }

    /// Whether each window is exactly one step after the one before. Pinned and saturated times are not.
    fn moves_evenly(&self) -> bool {
        let last = self.grid.count.saturating_sub(1);
        let length = i128::from(self.bounds(last).1) - i128::from(self.bounds(0).0);
        length == i128::from(self.range_ms) + last as i128 * i128::from(self.grid.step_ms)
    }

    /// The steps whose windows come within `margin_ms` of a series' samples.
    pub(crate) fn steps_near(&self, series: &SeriesColumns, margin_ms: i64) -> Range<usize> {
        let columns = [&series.timestamps, &series.histograms.timestamps];
        let first = columns.iter().filter_map(|times| times.first()).min();
        let last = columns.iter().filter_map(|times| times.last()).max();
        let (Some(first), Some(last)) = (first, last) else { return 0..0 };

        let start = self.steps_while(|(_, end)| end < first.saturating_sub(margin_ms));
        let end = self.steps_while(|(start, _)| start < last.saturating_add(margin_ms));
        start..end.max(start)
    }

    /// The number of leading steps whose bounds satisfy `is_early`.
    fn steps_while(&self, is_early: impl Fn((i64, i64)) -> bool) -> usize {
        let mut open = 0..self.grid.count;
        while !open.is_empty() {
            let middle = open.start.midpoint(open.end);
            if is_early(self.bounds(middle)) {
                open.start = middle + 1;
            } else {
                open.end = middle;
            }
        }
        open.start
    }
}

/// The samples in the window of one step, of which `new` were in no earlier window.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StepWindow {
    first: u32,
    pub(crate) len: u32,
    pub(crate) new: u32,
    /// This many following windows have the same length and extrapolation, and move by the same number of samples.
    pub(crate) repeats: u32,
}

impl StepWindow {
    #[inline]
    pub(crate) fn samples(self) -> Range<usize> {
        self.first as usize..self.first as usize + self.len as usize
    }
}

/// The windows of consecutive steps over the floats of a series. The other steps have no samples.
#[derive(Clone, Debug, Default)]
pub(crate) struct Layout {
    pub(crate) steps: Range<usize>,
    pub(crate) windows: Vec<StepWindow>,
    /// Parallel to `windows`, if the shape has a function. `None` for a window with too few samples.
    pub(crate) extrapolations: Vec<Option<Extrapolation>>,
    /// The largest number of samples in a window.
    pub(crate) widest: usize,
}

impl Layout {
    fn compute(&mut self, shape: &WindowShape, series: &SeriesColumns, steps: Range<usize>) {
        let index = |at: usize| u32::try_from(at).expect("a series has fewer than 2^32 samples");
        let timestamps = &series.timestamps[..];
        self.steps = steps.clone();
        self.windows.clear();
        self.extrapolations.clear();
        self.widest = 0;

        let mut first = StridingCursor::default();
        let mut end = StridingCursor::default();
        let mut timings = TimingCache::default();
        let may_repeat = series.omitted.counts.is_empty() && steps.len() > 2 && shape.moves_evenly();
        while self.windows.len() < steps.len() {
            let bounds = shape.bounds(steps.start + self.windows.len());
            let seen = end.at;
            end.pass(timestamps, bounds.1);
            first.pass(&timestamps[..end.at], bounds.0);

            let len = end.at - first.at;
            let new = end.at - seen.max(first.at);
            self.windows.push(StepWindow {
                first: index(first.at),
                len: index(len),
                new: index(new),
                repeats: 0,
            });
            self.widest = self.widest.max(len);

            if let Some(change) = shape.change {
                let omitted = series.omitted.counts.get(first.at..end.at).unwrap_or_default();
                let samples = sample_count(len, omitted);
                let timing = timings.of((&timestamps[first.at..end.at], samples), bounds, change);
                self.extrapolations.push(timing.map(|timing| timing.usual));
            }

            if may_repeat && first.at < end.at && end.stride > 0 {
                let window = MovingWindow { samples: first.at..end.at, bounds, stride: end.stride };
                let repeats =
                    window.repeats(timestamps, shape.grid.step_ms, steps.len() - self.windows.len());
                self.repeat_last(index(repeats), index(end.stride));
                first.at += repeats * end.stride;
                end.at += repeats * end.stride;
            }
        }
    }

    /// Appends copies of the last window, each `stride` samples after the one before.
    fn repeat_last(&mut self, count: u32, stride: u32) {
        let Some(mut window) = self.windows.last().copied().filter(|_| count > 0) else { return };
        window.new = stride.min(window.len);
        self.windows.extend((0..count).rev().map(move |repeats| {
            window.first = window.first.wrapping_add(stride);
            StepWindow { repeats, ..window }
        }));

        if let Some(last) = self.extrapolations.last().copied() {
            self.extrapolations.resize(self.windows.len(), last);
        }
    }

    fn bytes(&self) -> usize {
        size_of_val(&self.windows[..]) + size_of_val(&self.extrapolations[..])
    }
}

/// A window with samples, which has last moved by `stride` of them.
struct MovingWindow {
    samples: Range<usize>,
    bounds: (i64, i64),
    stride: usize,
}

impl MovingWindow {
    /// The number of following steps, up to `max`, whose windows have as many samples, and the same distances from
    /// their bounds to the first and the last one. That is most, if the step is a multiple of the scrape interval.
    #[inline(never)]
    fn repeats(&self, timestamps: &[i64], step_ms: i64, max: usize) -> usize {
        let first_ms = timestamps[self.samples.start];
        let last_ms = timestamps[self.samples.end - 1];
        let with_neighbours = self.samples.len() + 2;

        let mut at = self.samples.start + self.stride - 1;
        let mut moved = step_ms;
        for count in 0..max {
            let around = timestamps.get(at..at.wrapping_add(with_neighbours)).unwrap_or_default();
            let ([before, first, ..], [.., last, after]) = (around, around) else { return count };
            if *first != first_ms.wrapping_add(moved)
                || *last != last_ms.wrapping_add(moved)
                || *before > self.bounds.0.wrapping_add(moved)
                || *after <= self.bounds.1.wrapping_add(moved)
            {
                return count;
            }

            at = at.wrapping_add(self.stride);
            moved = moved.wrapping_add(step_ms);
        }
        max
    }
}

/// A position in a column of timestamps. It first tries to move as far as the last time.
#[derive(Default)]
struct StridingCursor {
    at: usize,
    stride: usize,
}

impl StridingCursor {
    /// Moves behind all timestamps up to `time`.
    #[inline]
    fn pass(&mut self, timestamps: &[i64], time: i64) {
        let rest = &timestamps[self.at..];
        let around = rest.get(self.stride.wrapping_sub(1)..);
        if !matches!(around, Some([before, after, ..]) if *before <= time && time < *after) {
            self.stride = advance(rest, time);
        }
        self.at += self.stride;
    }
}

#[derive(Debug)]
struct CachedLayout {
    shape: WindowShape,
    timestamps: Vec<i64>,
    omitted: Vec<u32>,
    layout: Layout,
}

/// The layouts of timestamp columns that have occurred more than once.
#[derive(Debug, Default)]
pub(crate) struct LayoutCache {
    /// `None` marks a column that has occurred once.
    by_hash: HashMap<u64, Option<Box<CachedLayout>>>,
    bytes: usize,
    uncached: Layout,
}

impl LayoutCache {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.uncached.bytes()
    }

    /// Returns the layout of a series' floats.
    pub(crate) fn of(&mut self, shape: &WindowShape, series: &SeriesColumns) -> &Layout {
        let steps = shape.steps_near(series, 0);
        if steps.len() < CACHED_STEPS_MIN {
            self.uncached.compute(shape, series, steps);
            return &self.uncached;
        }

        // The ends distinguish targets, which have different scrape offsets.
        let times = &series.timestamps;
        let hash = self.by_hash.hasher().hash_one((shape, times.len(), times.first(), times.last()));
        let is_same = |cached: &CachedLayout| {
            cached.shape == *shape && cached.timestamps == *times && cached.omitted == series.omitted.counts
        };
        if matches!(self.by_hash.get(&hash), Some(Some(cached)) if is_same(cached)) {
            return &self.by_hash[&hash].as_ref().expect("it was just found").layout;
        }

        self.uncached.compute(shape, series, steps);
        if self.bytes < BYTES_MAX {
            self.remember(hash, shape, series);
        }
        &self.uncached
    }

    fn remember(&mut self, hash: u64, shape: &WindowShape, series: &SeriesColumns) {
        match self.by_hash.get_mut(&hash) {
            None => {
                self.bytes += 32;
                self.by_hash.insert(hash, None);
            }
            Some(entry @ None) => {
                let timestamps = series.timestamps.clone();
                let omitted = series.omitted.counts.clone();
                let layout = self.uncached.clone();
                self.bytes += size_of::<CachedLayout>() + layout.bytes();
                self.bytes += size_of_val(&timestamps[..]) + size_of_val(&omitted[..]);
                *entry = Some(Box::new(CachedLayout { shape: *shape, timestamps, omitted, layout }));
            }
            Some(Some(_)) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;
    use saturn_model::{Labels, TimestampMs};

    use super::*;
    use crate::eval::base::params::EvalParams;
    use crate::eval::functions::extrapolate::PlainTiming;

    #[test]
    fn repeated_windows_equal_those_of_a_search() {
        for seed in 0..2000 {
            let mut random = Rng::with_seed(seed);
            let is_scraped = |time: &i64| if time % 4 == 0 { random.u8(..) > 20 } else { random.u8(..) < 8 };
            let times = Vec::from_iter((0..300).filter(is_scraped));
            let series = SeriesColumns::floats(Labels::empty(), times.clone(), vec![0.0; times.len()]);

            let params =
                EvalParams::range(TimestampMs(random.i64(0..8)), TimestampMs(280), 2 * random.i64(1..7));
            let shape = WindowShape {
                grid: Grid::of(&params),
                reference: ReferenceTime::new(&Default::default(), &params),
                range_ms: random.i64(1..30),
                change: Some(ChangeFunction::Rate),
            };
            let layout = LayoutCache::default().of(&shape, &series).clone();
            assert_eq!(layout.windows.len(), layout.steps.len());

            let mut seen = 0;
            for (at, step) in layout.steps.enumerate() {
                let (start, end) = shape.bounds(step);
                let samples = advance(&times, start)..advance(&times, end);
                assert_eq!(layout.windows[at].samples(), samples, "seed {seed}");
                assert_eq!(
                    layout.windows[at].new as usize,
                    samples.end - samples.start.max(seen),
                    "seed {seed}"
                );
                seen = samples.end;

                let own = &times[samples];
                let timing = PlainTiming::of((own, own.len()), (start, end), ChangeFunction::Rate);
                let apply = |usual: Extrapolation| usual.apply(9.0, 1.0);
                assert_eq!(layout.extrapolations[at].map(apply), timing.map(|timing| apply(timing.usual)));
            }
        }
    }
}
