//! The union of two versions of a series, either of which may be downsampled.
//!
//! Downsampling leaves gaps: between two stored samples, only the number of omitted samples is known. So a
//! sample of one version that lies in a gap of the other cannot be distinguished from a duplicate. Wherever
//! the versions overlap in time, the version that counts more samples wins. Everything else is taken from
//! both. Merging the same samples again therefore changes nothing.

use std::ops::Range;

use super::{GapAggregate, OmittedSamples, SeriesColumns, Sketch};

/// The timestamps of stored samples, and the number of omitted samples before each. Missing counts are zero.
pub type SampleTimes<'a> = (&'a [i64], &'a [u32]);

/// Returns the pieces of the union in time order, each as a version index and a range of that version's
/// samples. With equal counts, the first version wins.
pub fn union_pieces(versions: [SampleTimes<'_>; 2]) -> Vec<(usize, Range<usize>)> {
    let omitted =
        |version: usize, at: usize| versions[version].1.get(at).map_or(0, |count| u64::from(*count));
    let next = |version: usize, at: [usize; 2]| versions[version].0.get(at[version]).copied();
    let (mut pieces, mut at): (Vec<(usize, Range<usize>)>, _) = (Vec::new(), [0, 0]);
    while let Some(mut until) = next(0, at).into_iter().chain(next(1, at)).min() {
        let (from, mut counts) = (at, [0, 0]);
        while let Some(version) = (0..2).find(|version| next(*version, at).is_some_and(|time| time <= until))
        {
            // Consume one sample, and all following samples that gaps connect to it.
            counts[version] += 1;
            at[version] += 1;
            while omitted(version, at[version]) > 0 {
                counts[version] += 1 + omitted(version, at[version]);
                at[version] += 1;
            }
            until = until.max(versions[version].0[at[version] - 1]);
        }
        let version = usize::from(counts[1] > counts[0]);
        match pieces.last_mut() {
            Some((last, piece)) if *last == version && piece.end == from[version] => piece.end = at[version],
            _ => pieces.push((version, from[version]..at[version])),
        }
    }
    pieces
}

/// The samples that were omitted before a stored sample.
struct Gap {
    /// The timestamp of the stored sample.
    end_ms: i64,
    count: u32,
    aggregate: f64,
    sketch: Sketch,
}

/// The timestamps and the gaps of a union. Raw samples from the archive pass through it, so the work for a
/// sample without a gap must stay small.
struct UnionSamples {
    timestamps: Vec<i64>,
    gaps: Vec<Gap>,
    has_aggregates: bool,
}

impl UnionSamples {
    fn of(versions: [(&[i64], &OmittedSamples); 2]) -> Self {
        let (mut timestamps, mut gaps) = (Vec::new(), Vec::new());
        for (version, piece) in union_pieces(versions.map(|(times, omitted)| (times, &omitted.counts[..]))) {
            let (times, omitted) = versions[version];
            // A gap before a version's first sample begins outside of what was read.
            let first = piece.start.max(usize::from(!timestamps.is_empty()));
            let positions = first..piece.end.min(omitted.counts.len());
            gaps.extend(positions.filter(|at| omitted.counts[*at] > 0).map(|at| Gap {
                end_ms: times[at],
                count: omitted.counts[at],
                aggregate: omitted.aggregates.get(at).copied().unwrap_or(GapAggregate::UNKNOWN),
                sketch: sketch_of(versions, times[at], omitted.counts[at]).cloned().unwrap_or_default(),
            }));
            timestamps.extend_from_slice(&times[piece]);
        }
        let has_aggregates = versions.iter().any(|(_, omitted)| !omitted.aggregates.is_empty());
        Self { timestamps, gaps, has_aggregates }
    }

    /// Reduces columns that hold the samples of both versions to the samples of the union.
    fn apply<T>(self, times: &mut Vec<i64>, values: &mut Vec<T>, omitted: &mut OmittedSamples) {
        if *times != self.timestamps {
            let mut union = self.timestamps.iter().peekable();
            let mut is_in_union = |time: &i64| {
                while union.next_if(|next| *next < time).is_some() {}
                union.peek() == Some(&time)
            };
            (*times, *values) =
                times.iter().copied().zip(values.drain(..)).filter(|(time, _)| is_in_union(time)).unzip();
        }
        // A sample is missing from the columns if one of the other type has replaced it.
        let gaps: Vec<(usize, &Gap)> =
            self.gaps.iter().filter_map(|gap| Some((times.binary_search(&gap.end_ms).ok()?, gap))).collect();
        let length = if gaps.is_empty() { 0 } else { times.len() };
        omitted.counts = vec![0; length];
        omitted.aggregates = vec![0.0; if self.has_aggregates { length } else { 0 }];
        let has_sketches = gaps.iter().any(|(_, gap)| !gap.sketch.is_empty());
        omitted.sketches = vec![Sketch::default(); if has_sketches { length } else { 0 }];
        for (at, gap) in &gaps {
            omitted.counts[*at] = gap.count;
            if has_sketches {
                omitted.sketches[*at] = gap.sketch.clone();
            }
            if self.has_aggregates {
                omitted.aggregates[*at] = gap.aggregate;
            }
        }
        omitted.resolutions.remove_before(gaps.first().map_or(i64::MAX, |(_, gap)| gap.end_ms));
    }
}

/// The sketch of a gap, from whichever version has one.
fn sketch_of<'a>(versions: [(&[i64], &'a OmittedSamples); 2], end_ms: i64, count: u32) -> Option<&'a Sketch> {
    let with_sketches = versions.into_iter().filter(|(_, omitted)| !omitted.sketches.is_empty());
    let mut sketches =
        with_sketches.filter_map(|(times, omitted)| omitted.sketches.get(times.binary_search(&end_ms).ok()?));
    sketches.find(|sketch| sketch.count() == u64::from(count))
}

impl SeriesColumns {
    /// Whether any samples were omitted.
    pub fn has_gaps(&self) -> bool {
        self.omitted.counts.iter().chain(&self.histograms.omitted.counts).any(|count| *count > 0)
    }

    /// Adds another version of the series by [`union_pieces`]. With equal counts, the other version is taken.
    pub fn merge_downsampled(&mut self, other: &Self) {
        let (own, others) = (&self.histograms, &other.histograms);
        let floats =
            UnionSamples::of([(&other.timestamps, &other.omitted), (&self.timestamps, &self.omitted)]);
        let histograms =
            UnionSamples::of([(&others.timestamps, &others.omitted), (&own.timestamps, &own.omitted)]);
        self.merge(&other.timestamps, &other.values);
        self.merge_histograms(&others.timestamps, &others.values);
        self.omitted.resolutions.join(&other.resolutions());
        self.omitted.unread.join(&other.omitted.unread);
        // Reads record all resolutions with the floats, including those of histograms.
        self.histograms.omitted.resolutions.join(&self.omitted.resolutions);
        floats.apply(&mut self.timestamps, &mut self.values, &mut self.omitted);
        let own = &mut self.histograms;
        histograms.apply(&mut own.timestamps, &mut own.values, &mut own.omitted);
    }

    /// Removes the samples outside of a time range. With `keeps_gap`, if `first_ms` falls into a gap, the
    /// sample before that gap is kept.
    pub fn clip(&mut self, first_ms: i64, last_ms: i64, keeps_gap: bool) {
        fn clip<T>(column: &mut Vec<T>, kept: &Range<usize>) {
            column.truncate(kept.end);
            column.drain(..kept.start.min(column.len()));
        }
        let kept = |times: &[i64], omitted: &OmittedSamples| {
            let from = times.partition_point(|time| *time < first_ms);
            let is_cut = keeps_gap && omitted.counts.get(from).is_some_and(|count| *count > 0);
            from.saturating_sub(usize::from(is_cut))..times.partition_point(|time| *time <= last_ms)
        };
        let floats = kept(&self.timestamps, &self.omitted);
        clip(&mut self.timestamps, &floats);
        clip(&mut self.values, &floats);
        clip(&mut self.omitted.counts, &floats);
        clip(&mut self.omitted.aggregates, &floats);
        clip(&mut self.omitted.sketches, &floats);
        let own = &mut self.histograms;
        let histograms = kept(&own.timestamps, &own.omitted);
        clip(&mut own.timestamps, &histograms);
        clip(&mut own.values, &histograms);
        clip(&mut own.omitted.counts, &histograms);
        clip(&mut own.omitted.aggregates, &histograms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Labels;

    fn series(samples: &[(i64, u32)]) -> SeriesColumns {
        let (times, counts): (Vec<i64>, _) = samples.iter().copied().unzip();
        let values = vec![1.0; times.len()];
        let omitted = OmittedSamples { counts, ..OmittedSamples::default() };
        SeriesColumns { omitted, ..SeriesColumns::floats(Labels::empty(), times, values) }
    }

    fn union(one: &[(i64, u32)], other: &[(i64, u32)]) -> Vec<(i64, u32)> {
        let mut union = series(one);
        union.merge_downsampled(&series(other));
        let counts = union.omitted.counts.iter().copied().chain(std::iter::repeat(0));
        union.timestamps.iter().copied().zip(counts).collect()
    }

    #[test]
    fn the_version_with_more_samples_wins_where_two_overlap() {
        let downsampled = [(10, 0), (40, 2), (50, 0)];
        assert_eq!(union(&downsampled, &downsampled), downsampled);
        assert_eq!(union(&downsampled, &[(20, 0), (50, 0)]), downsampled, "duplicates");
        assert_eq!(union(&downsampled, &[(5, 0), (45, 0)]), [(5, 0), (10, 0), (40, 2), (45, 0), (50, 0)]);
        let raw = [10, 20, 30, 40].map(|time| (time, 0));
        assert_eq!(union(&downsampled, &raw), [10, 20, 30, 40, 50].map(|time| (time, 0)));
        assert_eq!(union(&[(10, 0), (30, 1)], &downsampled), downsampled, "an incomplete replica");
        assert_eq!(union(&downsampled, &[(10, 0), (30, 1)]), downsampled);
    }

    #[test]
    fn values_and_aggregates_stay_with_their_samples() {
        let mut merged = series(&[(10, 0), (40, 2), (50, 0), (80, 1)]);
        merged.values = vec![1.0, 4.0, 5.0, 8.0];
        merged.omitted.aggregates = vec![0.0, 5.5, 0.0, 6.5];
        // The sample at 20 is a duplicate, and the one at 60 fills a gap.
        let (times, values) = (vec![5, 20, 50, 60, 80, 90], vec![0.5, 2.0, 5.0, 6.0, 8.0, 9.0]);
        merged.merge_downsampled(&SeriesColumns::floats(Labels::empty(), times, values));
        assert_eq!(merged.timestamps, [5, 10, 40, 50, 60, 80, 90]);
        assert_eq!(merged.values, [0.5, 1.0, 4.0, 5.0, 6.0, 8.0, 9.0]);
        assert_eq!(merged.omitted.counts, [0, 0, 2, 0, 0, 0, 0]);
        assert_eq!(merged.omitted.aggregates, [0.0, 0.0, 5.5, 0.0, 0.0, 0.0, 0.0]);
    }
}
