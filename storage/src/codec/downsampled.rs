//! Chunk encoding for downsampled data: the retained samples of a series, with counts and aggregates of the
//! omitted ones.
//!
//! | field | bytes | content |
//! |---|---|---|
//! | kind | 1 | bits 0-2: class 7; bit 3: has sums and changes; bit 4: has minimums and maximums; bit 5: has reset corrections; bits 6-7: version 1 |
//! | columns | per column | its length in bytes (varint), and a chunk of values (`values.rs`); no bytes for an empty one |
//! | omitted | per value | varint: the number of omitted samples before it |
//!
//! The first column holds the values, or native histograms (`histograms.rs`), which have no aggregates. The
//! other columns have one entry for each value that follows a gap, and describe the samples in that gap:
//! their sum and number of value changes; their minimum and maximum; the amount lost through counter resets.
//!
//! An aggregate is not stored if it follows from the samples around the gap. Without minimums and maximums,
//! values never decrease between two stored samples. Without sums, values are constant between two equal
//! stored samples.

use std::ops::Range;
use std::sync::Arc;

use saturn_model::varint::put_varint;
use saturn_model::{GapAggregate, Histogram, OmittedSamples, SeriesColumns};

use super::histograms::{decode_histograms, encode_histograms, is_histograms, next_chunk};
use super::values::{decode_values, encode_values};
use super::{Effort, FORMAT_VERSION, Scratch, VERSION_SHIFT};
use crate::wire::Reader;

const CLASS: u8 = 7;
const VARIES: u8 = 0x08;
const DECREASES: u8 = 0x10;
const HAS_RESETS: u8 = 0x20;

/// The aggregate columns, in the order of their flags.
const COLUMNS: [(u8, GapAggregate); 5] = [
    (VARIES, GapAggregate::Sum),
    (VARIES, GapAggregate::Changes),
    (DECREASES, GapAggregate::Min),
    (DECREASES, GapAggregate::Max),
    (HAS_RESETS, GapAggregate::ResetCorrection),
];

/// A range of samples in a downsampled chunk, with the timestamps of the whole chunk.
#[derive(Clone, Debug)]
pub(crate) struct DownsampledPart {
    pub(crate) timestamps: Arc<[i64]>,
    pub(crate) bytes: Arc<[u8]>,
    pub(crate) range: Range<usize>,
}

impl DownsampledPart {
    /// Returns the part of the chunk from `start` (inclusive) to `end` (exclusive).
    pub(crate) fn between(&self, start: i64, end: i64) -> Self {
        let position = |limit: i64| self.timestamps.partition_point(|time| *time < limit);
        Self { range: position(start)..position(end), ..self.clone() }
    }

    /// Whether the chunk holds native histograms.
    pub(crate) fn has_histograms(&self) -> bool {
        let mut reader = Reader::new(self.bytes.get(1..).unwrap_or_default());
        reader.varint();
        is_histograms(reader.rest())
    }
}

/// The downsampled data of a series in parallel columns. An aggregate column is empty if its flag is not set.
#[derive(Clone, Debug, Default)]
pub(crate) struct DownsampledColumns {
    pub(crate) values: Vec<f64>,
    /// Native histograms, used instead of `values`.
    pub(crate) histograms: Vec<Arc<Histogram>>,
    /// The number of omitted samples before each retained sample.
    pub(crate) omitted: Vec<u32>,
    aggregates: [Vec<f64>; COLUMNS.len()],
    histograms_decrease: bool,
}

impl DownsampledColumns {
    pub(crate) fn clear(&mut self) {
        self.values.clear();
        self.histograms.clear();
        self.omitted.clear();
        self.aggregates.iter_mut().for_each(Vec::clear);
        self.histograms_decrease = false;
    }

    /// The column of an aggregate, parallel to the values. Panics for an aggregate that is never stored.
    pub(crate) fn column(&mut self, aggregate: GapAggregate) -> &mut Vec<f64> {
        let at = COLUMNS.iter().position(|(_, of)| *of == aggregate).expect("the figure has a column");
        &mut self.aggregates[at]
    }

    /// Replaces the content with the concatenation of chunk parts, either all floats or all histograms.
    /// Returns `None` if a part is corrupt.
    pub(crate) fn concatenate(
        &mut self,
        parts: &[DownsampledPart],
        of_histograms: bool,
        scratch: &mut Scratch,
    ) -> Option<()> {
        self.clear();
        let flags = parts.iter().fold(0, |flags, part| flags | part.bytes.first().copied().unwrap_or(0));
        self.histograms_decrease = of_histograms && flags & DECREASES > 0;
        let mut columns = SeriesColumns::default();
        for (at, (flag, aggregate)) in COLUMNS.into_iter().enumerate() {
            if at > 0 && (of_histograms || flags & flag == 0) {
                continue;
            }
            let mut aggregates = Vec::new();
            for DownsampledPart { timestamps, bytes, range } in parts {
                columns.clear_samples();
                decode_downsampled(bytes, timestamps, Some(aggregate), scratch, &mut columns)?;
                let omitted = if of_histograms { &columns.histograms.omitted } else { &columns.omitted };
                aggregates.extend_from_slice(omitted.aggregates.get(range.clone())?);
                if at == 0 {
                    self.omitted.extend_from_slice(omitted.counts.get(range.clone())?);
                    self.values.extend_from_slice(columns.values.get(range.clone()).unwrap_or_default());
                    self.histograms
                        .extend(columns.histograms.values.get(range.clone()).into_iter().flatten().cloned());
                }
            }
            if flags & flag > 0 && !of_histograms {
                self.aggregates[at] = aggregates;
            }
        }
        Some(())
    }

    /// Records whether the histograms decrease too often for every decrease to be retained.
    pub(crate) fn set_histograms_decrease(&mut self, decreases: bool) {
        self.histograms_decrease = decreases;
    }

    /// Returns how many of the samples from `from` on form the next chunk, at most `len`. A chunk never
    /// starts after a gap.
    pub(crate) fn next_chunk(&self, from: usize, len: usize) -> usize {
        let len = match self.histograms.get(from..) {
            Some(histograms @ [_, ..]) => next_chunk(histograms).0.min(len),
            _ => len.min(self.values.len().saturating_sub(from)),
        };
        let is_cut = |len: &usize| self.omitted.get(from + len).is_none_or(|count| *count == 0);
        (1..=len).rev().find(is_cut).unwrap_or(len)
    }

    /// Appends the chunk of the `len` samples from `from` on.
    pub(crate) fn encode(
        &self,
        (from, len): (usize, usize),
        effort: Effort,
        scratch: &mut Scratch,
        out: &mut Vec<u8>,
    ) {
        let to = from + len;
        let omitted = &self.omitted[from..to];
        let columns = COLUMNS.iter().zip(&self.aggregates).filter(|(_, column)| !column.is_empty());
        let decreases = if self.histograms_decrease { DECREASES } else { 0 };
        let flags = columns.clone().fold(decreases, |flags, ((flag, _), _)| flags | flag);
        out.push(FORMAT_VERSION << VERSION_SHIFT | CLASS | flags);
        let mut bytes = Vec::new();
        let mut put = |column: &[f64], histograms: &[Arc<Histogram>]| {
            bytes.clear();
            if !column.is_empty() {
                encode_values(column, effort, scratch, &mut bytes);
            } else if !histograms.is_empty() {
                encode_histograms(histograms, effort, scratch, &mut bytes);
            }
            put_varint(out, bytes.len() as u64);
            out.extend_from_slice(&bytes);
        };
        put(self.values.get(from..to).unwrap_or_default(), self.histograms.get(from..to).unwrap_or_default());
        for (_, column) in columns {
            let known = column[from..to].iter().zip(omitted).filter(|(_, count)| **count > 0);
            put(&known.map(|(aggregate, _)| *aggregate).collect::<Vec<f64>>(), &[]);
        }
        omitted.iter().for_each(|count| put_varint(out, u64::from(*count)));
    }
}

/// Decodes a chunk with the given timestamps and appends it to `columns`, with the `wanted` aggregate.
/// Returns `None` if the chunk is corrupt.
pub(crate) fn decode_downsampled(
    chunk: &[u8],
    timestamps: &[i64],
    wanted: Option<GapAggregate>,
    scratch: &mut Scratch,
    columns: &mut SeriesColumns,
) -> Option<()> {
    let mut reader = Reader::new(chunk);
    let kind = reader.u8()?;
    if kind & !(VARIES | DECREASES | HAS_RESETS) != FORMAT_VERSION << VERSION_SHIFT | CLASS {
        return None;
    }
    let mut column = || {
        let bytes = reader.count()?;
        reader.take(bytes)
    };
    let samples = column()?;
    if is_histograms(samples) {
        let histograms = &mut columns.histograms;
        let from = histograms.values.len();
        histograms.timestamps.extend_from_slice(timestamps);
        decode_histograms(samples, scratch, &mut histograms.values)?;
        let unknown = || GapAggregate::UNKNOWN;
        let aggregate = |_: usize, _: u32| match wanted {
            Some(GapAggregate::ResetCorrection | GapAggregate::Resets) if kind & DECREASES == 0 => 0.0,
            _ => unknown(),
        };
        let len =
            (histograms.timestamps.len() == histograms.values.len()).then_some(histograms.values.len())?;
        return read_omitted(reader, (from, len), &mut histograms.omitted, wanted.map(|_| aggregate));
    }
    let values = &mut columns.values;
    let from = values.len();
    columns.timestamps.extend_from_slice(timestamps);
    decode_values(samples, scratch, values)?;
    let mut stored: Option<Vec<f64>> = None;
    for (_, aggregate) in COLUMNS.into_iter().filter(|(flag, _)| kind & flag > 0) {
        let bytes = column()?;
        if Some(aggregate) == wanted {
            let aggregates = stored.insert(Vec::new());
            if !bytes.is_empty() {
                decode_values(bytes, scratch, aggregates)?;
            }
        }
    }
    let mut stored = stored.map(Vec::into_iter);
    let aggregate = |at: usize, count: u32| match (&mut stored, wanted) {
        (Some(stored), _) => stored.next().unwrap_or(GapAggregate::UNKNOWN),
        (None, Some(wanted)) if at > 0 => implied(wanted, kind, (values[at - 1], values[at]), count),
        _ => GapAggregate::UNKNOWN,
    };
    let len = (columns.timestamps.len() == values.len()).then_some(values.len())?;
    read_omitted(reader, (from, len), &mut columns.omitted, wanted.map(|_| aggregate))
}

/// Reads the omitted counts of the samples from `from` to `len`, and adds their aggregates if one was
/// requested.
fn read_omitted(
    mut reader: Reader<'_>,
    (from, len): (usize, usize),
    omitted: &mut OmittedSamples,
    aggregate: Option<impl FnMut(usize, u32) -> f64>,
) -> Option<()> {
    if omitted.counts.len() != from {
        return None;
    }
    for _ in from..len {
        omitted.counts.push(u32::try_from(reader.varint()?).ok()?);
    }
    if let Some(mut aggregate) = aggregate {
        omitted.aggregates.resize(from, 0.0);
        let counts = omitted.counts.iter().enumerate().skip(from);
        omitted
            .aggregates
            .extend(counts.map(|(at, count)| if *count == 0 { 0.0 } else { aggregate(at, *count) }));
    }
    reader.is_empty().then_some(())
}

/// Derives the aggregate of a gap from the samples around it, or returns the unknown marker.
fn implied(aggregate: GapAggregate, kind: u8, (before, after): (f64, f64), count: u32) -> f64 {
    let never_decreases = kind & DECREASES == 0;
    match aggregate {
        GapAggregate::Min if never_decreases => before,
        GapAggregate::Max if never_decreases => after,
        GapAggregate::ResetCorrection | GapAggregate::Resets if never_decreases => 0.0,
        GapAggregate::Sum if never_decreases && before == after => f64::from(count) * before,
        GapAggregate::Changes if never_decreases && before == after => 0.0,
        _ => GapAggregate::UNKNOWN,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn downsampled_columns(samples: &[(f64, u32)], flags: u8) -> DownsampledColumns {
        let mut downsampled = DownsampledColumns::default();
        downsampled.values.extend(samples.iter().map(|(value, _)| value));
        downsampled.omitted.extend(samples.iter().map(|(_, count)| count));
        // No samples are omitted before the first one.
        downsampled.omitted[0] = 0;
        for (at, (_, aggregate)) in (0_u32..).zip(COLUMNS).filter(|(_, (flag, _))| flags & flag > 0) {
            let aggregates =
                samples.iter().zip(0_u32..).map(|((value, _), position)| value + f64::from(position + at));
            downsampled.column(aggregate).extend(aggregates);
        }
        downsampled
    }

    fn read(chunks: &[(Vec<u8>, usize)], wanted: Option<GapAggregate>) -> Option<(Vec<f64>, OmittedSamples)> {
        let mut columns = SeriesColumns::default();
        for (chunk, len) in chunks {
            decode_downsampled(chunk, &vec![0; *len], wanted, &mut Scratch::default(), &mut columns)?;
        }
        Some((columns.values, columns.omitted))
    }

    proptest! {
        #[test]
        fn chunks_round_trip_and_corrupt_ones_are_rejected_or_decoded(
            samples in proptest::collection::vec((-1e9..1e9, 0_u32..3), 1..40), flags in 0_u8..8, cut in 1_usize..50,
            at in any::<prop::sample::Index>(), with in any::<u8>(),
        ) {
            let downsampled = downsampled_columns(&samples, flags << 3);
            let (mut chunks, mut from): (Vec<(Vec<u8>, usize)>, _) = (Vec::new(), 0);
            while from < samples.len() {
                let (len, mut out) = (downsampled.next_chunk(from, cut), Vec::new());
                downsampled.encode((from, len), Effort::Dense, &mut Scratch::default(), &mut out);
                chunks.push((out, len));
                from += len;
            }
            for (at, (flag, aggregate)) in COLUMNS.into_iter().enumerate() {
                let (values, omitted) = read(&chunks, Some(aggregate)).expect("own bytes");
                prop_assert_eq!(&values, &downsampled.values);
                prop_assert_eq!(&omitted.counts, &downsampled.omitted);
                for (position, aggregate) in omitted.aggregates.iter().enumerate().filter(|_| flags << 3 & flag > 0) {
                    let want = if downsampled.omitted[position] == 0 { 0.0 } else { downsampled.aggregates[at][position] };
                    prop_assert_eq!(*aggregate, want);
                }
            }
            prop_assert!(read(&chunks, None).expect("own bytes").1.aggregates.is_empty());
            let corrupt = at.index(chunks[0].0.len());
            chunks[0].0[corrupt] = with;
            for (_, aggregate) in COLUMNS {
                let _ = read(&chunks, Some(aggregate));
            }
        }
    }

    #[test]
    fn floats_may_follow_decreasing_histograms() {
        let mut reused = downsampled_columns(&[(5.0, 0), (5.0, 3)], 0);
        reused.set_histograms_decrease(true);
        reused.clear();
        reused.values.push(1.0);
        reused.omitted.push(0);
        let mut out = Vec::new();
        reused.encode((0, 1), Effort::Dense, &mut Scratch::default(), &mut out);
        assert_eq!(read(&[(out, 1)], Some(GapAggregate::Sum)).expect("own bytes").0, [1.0]);
    }

    #[test]
    fn implied_aggregates_are_not_stored() {
        let chunk = |flags| {
            let mut out = Vec::new();
            let downsampled = downsampled_columns(&[(5.0, 0), (5.0, 3), (7.0, 2)], flags);
            downsampled.encode((0, 3), Effort::Dense, &mut Scratch::default(), &mut out);
            vec![(out, 3)]
        };
        let aggregates =
            |flags, aggregate| read(&chunk(flags), Some(aggregate)).expect("own bytes").1.aggregates;
        assert_eq!(aggregates(0, GapAggregate::Min), [0.0, 5.0, 5.0]);
        assert_eq!(aggregates(0, GapAggregate::Max), [0.0, 5.0, 7.0]);
        assert_eq!(aggregates(0, GapAggregate::Resets), [0.0; 3]);
        let sums = aggregates(0, GapAggregate::Sum);
        assert_eq!((sums[1], GapAggregate::is_unknown(sums[2])), (15.0, true));
        assert!(GapAggregate::is_unknown(aggregates(DECREASES, GapAggregate::ResetCorrection)[1]));
        // Files written by earlier versions must stay readable: these bytes must never change.
        assert_eq!(chunk(0)[0].0, [71, 8, 66, 3, 0, 50, 10, 2, 2, 0, 0, 3, 2]);
    }
}
