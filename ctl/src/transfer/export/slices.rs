//! The time slices of an export.

use crate::terminal::progress::Progress;
use crate::terminal::table::pluralize;
use crate::time::rfc3339;
use crate::transfer::selection::Times;

/// Splits a time range into slices, and adapts their length to the number of samples.
pub(super) struct TimeSlices {
    from: i64,
    to: i64,
    length: i64,
    start: i64,
}

impl TimeSlices {
    const SAMPLES: usize = 500_000;
    const SHORTEST: i64 = 60_000;
    const LONGEST: i64 = 24 * 3_600_000;

    pub(super) fn new(times: Times) -> Self {
        let (from, to) = times.into_inner();
        Self { from, to, length: 3_600_000, start: from }
    }

    /// The next slice.
    pub(super) fn next(&self) -> Option<Times> {
        (self.from <= self.to).then(|| self.from..=self.to.min(self.from + self.length - 1))
    }

    /// Advances past the current slice, which had `samples` samples.
    pub(super) fn advance(&mut self, samples: usize) {
        self.from += self.length;
        if samples < Self::SAMPLES / 4 {
            self.length = (self.length * 2).min(Self::LONGEST);
        } else if samples > Self::SAMPLES {
            self.shorten();
        }
    }

    /// Halves the length of the next slice. Returns `false` if it is already the shortest.
    pub(super) fn shorten(&mut self) -> bool {
        let can = self.length > Self::SHORTEST;
        self.length = (self.length / 2).max(Self::SHORTEST);
        can
    }

    pub(super) fn show(&self, progress: &mut Progress, samples: usize) {
        let hours = |ms: i64| usize::try_from(ms / 3_600_000).unwrap_or(0);
        let text = format!("up to {}, {}", rfc3339(self.from.min(self.to)), pluralize(samples, "sample"));
        progress.show(hours(self.from - self.start), hours(self.to - self.start).max(1), &text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_cover_the_range_and_adapt_to_the_data() {
        let hour = 3_600_000;
        let mut slices = TimeSlices::new(1000..=1000 + 100 * hour);
        let mut seen = Vec::new();
        while let Some(piece) = slices.next().map(Times::into_inner) {
            seen.push(piece);
            slices.advance(if piece.0 < 50 * hour { 10 } else { 10_000_000 });
        }
        assert!(seen.windows(2).all(|pair| pair[0].1 + 1 == pair[1].0), "{seen:?}");
        assert_eq!((seen[0].0, seen[seen.len() - 1].1), (1000, 1000 + 100 * hour));
        assert!(seen.iter().any(|piece| piece.1 - piece.0 + 1 == 24 * hour));
        assert!(seen[seen.len() - 2].1 - seen[seen.len() - 2].0 <= 6 * hour, "{seen:?}");
        slices.length = 2 * TimeSlices::SHORTEST;
        assert_eq!([slices.shorten(), slices.shorten()], [true, false]);
    }
}
