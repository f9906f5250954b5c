//! Computes the windows of all steps over a column of timestamps. Series from the same scrape share their
//! timestamps, so the result is cached and reused for many series.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::ops::Range;

use super::SelectorAggregate;
use crate::eval::base::counts::StepCounts;
use crate::eval::base::window::WindowCursor;
use crate::eval::functions::downsampled;
use crate::eval::functions::extrapolate::{ChangeFunction, PlainTiming, TimingCache};

/// Approximate maximum size of the cached layouts. The cache is cleared when it is exceeded.
const BYTES_MAX: usize = 16 << 20;

/// The non-empty window of one step: the samples at `first..end`, of which `new` were in no earlier step's
/// window.
#[derive(Clone, Copy, Debug)]
pub(super) struct StepWindow {
    pub(super) step: u32,
    pub(super) first: u32,
    pub(super) end: u32,
    pub(super) new: u32,
}

impl StepWindow {
    pub(super) fn range(self) -> Range<usize> {
        self.first as usize..self.end as usize
    }
}

/// The windows of all steps over one column of timestamps.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) timestamps: Vec<i64>,
    /// The number of samples omitted before each timestamp; empty if none were.
    omitted: Vec<u32>,
    /// The windows in step order. For an instant selector, a window has only the newest sample.
    pub(super) windows: Vec<StepWindow>,
    /// For `rate`, `increase` and `delta`: the windows that have a result, and the steps of these.
    pub(super) timings: Vec<(Range<usize>, PlainTiming)>,
    pub(super) timed_steps: Vec<u32>,
    /// The number of series that used this layout and whose samples have not been counted yet.
    pub(super) series: u64,
}

/// A cache of layouts, keyed by a hash of their timestamps.
#[derive(Debug, Default)]
pub(super) struct LayoutCache {
    by_hash: HashMap<u64, Layout>,
    bytes: usize,
}

impl LayoutCache {
    /// Returns the layout for these timestamps, computing it if it is not cached.
    pub(super) fn of(
        &mut self,
        (timestamps, omitted): (&[i64], &[u32]),
        (plan, change): (&SelectorAggregate, Option<ChangeFunction>),
        counts: &mut StepCounts,
    ) -> &mut Layout {
        if self.bytes > BYTES_MAX {
            self.finish(counts);
        }
        match self.by_hash.entry(hash_of(timestamps)) {
            Entry::Occupied(cached) => {
                let cached = cached.into_mut();
                if cached.timestamps != timestamps || cached.omitted != omitted {
                    let new = Layout::of((timestamps, omitted), plan, change);
                    self.bytes = self.bytes + new.bytes() - cached.bytes();
                    std::mem::replace(cached, new).count(counts);
                }
                cached
            }
            Entry::Vacant(entry) => {
                let new = Layout::of((timestamps, omitted), plan, change);
                self.bytes += new.bytes();
                entry.insert(new)
            }
        }
    }

    /// Clears the cache, and adds the samples of its layouts to `counts`.
    pub(super) fn finish(&mut self, counts: &mut StepCounts) {
        self.by_hash.drain().for_each(|(_, layout)| layout.count(counts));
        self.bytes = 0;
    }
}

/// Hashes the length and the first and last few timestamps. That distinguishes targets, which have different
/// scrape offsets, and catches late scrapes near either end.
fn hash_of(timestamps: &[i64]) -> u64 {
    const EDGE_SAMPLES: usize = 4;
    let ends = timestamps.iter().take(EDGE_SAMPLES).chain(timestamps.iter().rev().take(EDGE_SAMPLES));
    ends.fold(timestamps.len() as u64, |hash, time| {
        (hash.rotate_left(5) ^ time.cast_unsigned()).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    })
}

impl Layout {
    fn of(
        (timestamps, omitted): (&[i64], &[u32]),
        plan: &SelectorAggregate,
        change: Option<ChangeFunction>,
    ) -> Self {
        let index = |at: usize| u32::try_from(at).expect("fewer than 2^32 steps and samples are held");
        let (mut windows, mut timings, mut timed_steps) = (Vec::new(), Vec::new(), Vec::new());
        let (mut cursor, mut timing_cache) = (WindowCursor::default(), TimingCache::default());
        for step in 0..plan.grid.count {
            let bounds = plan.window_bounds(step);
            let seen = cursor.end;
            cursor.slide(timestamps, bounds.0, bounds.1);
            if cursor.first == cursor.end {
                continue;
            }
            let new = cursor.end - seen.max(cursor.first);
            let first = match plan.function {
                Some(_) => cursor.first,
                None => cursor.end - 1,
            };
            let new = if plan.function.is_some() { new } else { new.min(1) };
            let (end, step) = (index(cursor.end), index(step));
            windows.push(StepWindow { step, first: index(first), end, new: index(new) });
            if let Some(change) = change {
                let range = first..cursor.end;
                let samples = downsampled::count(range.len(), omitted.get(range.clone()).unwrap_or_default());
                if let Some(timing) = timing_cache.of((&timestamps[range.clone()], samples), bounds, change) {
                    timings.push((range, timing.clone()));
                    timed_steps.push(step);
                }
            }
        }
        let (timestamps, omitted) = (timestamps.to_vec(), omitted.to_vec());
        Self { timestamps, omitted, windows, timings, timed_steps, series: 0 }
    }

    fn bytes(&self) -> usize {
        size_of::<Self>()
            + size_of_val(self.timestamps.as_slice())
            + size_of_val(self.omitted.as_slice())
            + size_of_val(self.windows.as_slice())
            + size_of_val(self.timings.as_slice())
            + size_of_val(self.timed_steps.as_slice())
    }

    /// Adds the samples of the series that used this layout to `counts`.
    fn count(&self, counts: &mut StepCounts) {
        let series = usize::try_from(self.series).expect("series fit into memory");
        for window in self.windows.iter().filter(|_| series > 0) {
            counts.count(window.step as usize, window.range().len() * series, window.new as usize * series);
        }
    }
}
