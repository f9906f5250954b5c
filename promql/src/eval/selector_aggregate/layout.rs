//! Computes the windows of all steps over a column of timestamps. Series from the same scrape share their
//! timestamps, so the result is cached and reused for many series.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::ops::Range;

use super::SelectorAggregate;
use crate::eval::base::counts::StepCounts;
use crate::eval::base::window::Slider;
use crate::eval::functions::extrapolate::{CounterChange, PlainTiming, RecentTiming};
use crate::eval::functions::thinned;

/// Approximate maximum size of the cached layouts. The cache is cleared when it is exceeded.
const BYTES_MAX: usize = 16 << 20;

/// The non-empty window of one step: the samples at `first..end`, of which `new` were in no earlier step's
/// window.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sight {
    pub(super) step: u32,
    pub(super) first: u32,
    pub(super) past: u32,
    pub(super) new: u32,
}

impl Sight {
    pub(super) fn range(self) -> Range<usize> {
        self.first as usize..self.past as usize
    }
}

/// The windows of all steps over one column of timestamps.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) timestamps: Vec<i64>,
    /// The number of samples omitted before each timestamp; empty if none were.
    left_out: Vec<u32>,
    /// The windows in step order. For an instant selector, a window has only the newest sample.
    pub(super) windows: Vec<Sight>,
    /// The timing of each window, for `rate`, `increase` and `delta`.
    pub(super) timings: Vec<Option<PlainTiming>>,
    /// The number of series that used this layout and whose samples have not been counted yet.
    pub(super) series: u64,
}

/// A cache of layouts, keyed by a hash of their timestamps.
#[derive(Debug, Default)]
pub(super) struct Layouts {
    known: HashMap<u64, Layout>,
    bytes: usize,
}

impl Layouts {
    /// Returns the layout for these timestamps, computing it if it is not cached.
    pub(super) fn of(
        &mut self,
        (timestamps, left_out): (&[i64], &[u32]),
        (plan, change): (&SelectorAggregate, Option<CounterChange>),
        counts: &mut StepCounts,
    ) -> &mut Layout {
        if self.bytes > BYTES_MAX {
            self.finish(counts);
        }
        match self.known.entry(hash_of(timestamps)) {
            Entry::Occupied(known) => {
                let known = known.into_mut();
                if known.timestamps != timestamps || known.left_out != left_out {
                    let new = Layout::of((timestamps, left_out), plan, change);
                    self.bytes = self.bytes + new.bytes() - known.bytes();
                    std::mem::replace(known, new).count(counts);
                }
                known
            }
            Entry::Vacant(place) => {
                let new = Layout::of((timestamps, left_out), plan, change);
                self.bytes += new.bytes();
                place.insert(new)
            }
        }
    }

    /// Clears the cache, and adds the samples of its layouts to `counts`.
    pub(super) fn finish(&mut self, counts: &mut StepCounts) {
        self.known.drain().for_each(|(_, layout)| layout.count(counts));
        self.bytes = 0;
    }
}

/// Hashes the length and the first and last few timestamps. That distinguishes targets, which have different
/// scrape offsets, and catches late scrapes near either end.
fn hash_of(timestamps: &[i64]) -> u64 {
    const SOME: usize = 4;
    let ends = timestamps.iter().take(SOME).chain(timestamps.iter().rev().take(SOME));
    ends.fold(timestamps.len() as u64, |hash, time| {
        (hash.rotate_left(5) ^ time.cast_unsigned()).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    })
}

impl Layout {
    fn of(
        (timestamps, left_out): (&[i64], &[u32]),
        plan: &SelectorAggregate,
        change: Option<CounterChange>,
    ) -> Self {
        let index = |at: usize| u32::try_from(at).expect("fewer than 2^32 steps and samples are held");
        let (mut windows, mut timings) = (Vec::new(), Vec::new());
        let (mut slider, mut recent) = (Slider::default(), RecentTiming::default());
        for step in 0..plan.grid.count {
            let sight = plan.sight(step);
            let seen = slider.past;
            slider.slide(timestamps, sight.0, sight.1);
            if slider.first == slider.past {
                continue;
            }
            let new = slider.past - seen.max(slider.first);
            let first = match plan.function {
                Some(_) => slider.first,
                None => slider.past - 1,
            };
            let new = if plan.function.is_some() { new } else { new.min(1) };
            let (past, step) = (index(slider.past), index(step));
            windows.push(Sight { step, first: index(first), past, new: index(new) });
            if let Some(change) = change {
                let range = first..slider.past;
                let samples = thinned::count(range.len(), left_out.get(range.clone()).unwrap_or_default());
                timings.push(recent.of((&timestamps[range], samples), sight, change).cloned());
            }
        }
        let (timestamps, left_out) = (timestamps.to_vec(), left_out.to_vec());
        Self { timestamps, left_out, windows, timings, series: 0 }
    }

    fn bytes(&self) -> usize {
        size_of::<Self>()
            + size_of_val(self.timestamps.as_slice())
            + size_of_val(self.left_out.as_slice())
            + size_of_val(self.windows.as_slice())
            + size_of_val(self.timings.as_slice())
    }

    /// Adds the samples of the series that used this layout to `counts`.
    fn count(&self, counts: &mut StepCounts) {
        let series = usize::try_from(self.series).expect("series fit into memory");
        for window in self.windows.iter().filter(|_| series > 0) {
            counts.count(window.step as usize, window.range().len() * series, window.new as usize * series);
        }
    }
}
