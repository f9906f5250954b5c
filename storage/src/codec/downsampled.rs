//! Chunk encoding for downsampled data: the retained samples of a series, with counts and aggregates of the
//! omitted ones.
//!
//! | field | bytes | content |
//! |---|---|---|
//! | kind | 1 | bits 0-2: class 7; bit 3: has sums and changes; bit 4: has minimums and maximums; bit 5: has reset corrections; bits 6-7: version 1 or 2 |
//! | columns | per column | its length in bytes (varint), and a chunk of values (`values.rs`); no bytes for an empty one |
//! | omitted | per value | varint: the number of omitted samples before it. Version 2 has the fields of `gaps.rs` instead |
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
use saturn_model::{GapAggregate, Histogram, HistogramColumns, OmittedSamples, SeriesColumns, Sketch};

use super::gaps::{decode_column, put_column, put_counts, put_sketches, read_counts, read_sketches};
use super::histograms::{decode_histograms, encode_histograms, is_histograms, next_chunk};
use super::values::decode_values;
use super::{Effort, FORMAT_VERSION, Scratch, VERSION_SHIFT};
use crate::wire::Reader;

const CLASS: u8 = 7;
const VARIES: u8 = 0x08;
const DECREASES: u8 = 0x10;
const HAS_RESETS: u8 = 0x20;
/// The version of chunks with compact counts and sketches. Nodes before metadata version 12 cannot read them.
const COMPACT_VERSION: u8 = 2;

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

    fn is_compact(&self) -> bool {
        self.bytes.first().is_some_and(|kind| kind >> VERSION_SHIFT == COMPACT_VERSION)
    }

    /// Whether the chunk has sketches.
    pub(crate) fn has_sketches(&self) -> bool {
        let sketches = || {
            let mut reader = Reader::new(&self.bytes);
            let kind = reader.u8()?;
            let aggregates = COLUMNS.iter().filter(|(flag, _)| kind & flag > 0).count();
            // The values, and the distances and counts of the gaps, are columns too.
            (0..aggregates + 3).try_for_each(|_| reader.bytes().map(drop))?;
            Some(reader.rest())
        };
        self.is_compact() && !self.has_histograms() && sketches().is_some_and(|bytes| !bytes.is_empty())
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
    /// The sketch of the omitted samples before each retained sample. Empty if there are none.
    pub(crate) sketches: Vec<Sketch>,
    /// Whether chunks are written in version 2, which sketches need.
    pub(crate) is_compact: bool,
    aggregates: [Vec<f64>; COLUMNS.len()],
    histograms_decrease: bool,
}

impl DownsampledColumns {
    pub(crate) fn clear(&mut self) {
        self.values.clear();
        self.histograms.clear();
        self.omitted.clear();
        self.sketches.clear();
        self.is_compact = false;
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

        self.is_compact = parts.iter().any(DownsampledPart::is_compact);
        if parts.iter().any(DownsampledPart::has_sketches) {
            for DownsampledPart { timestamps, bytes, range } in parts {
                columns.clear_samples();
                decode_downsampled(bytes, timestamps, Some(GapAggregate::Values), scratch, &mut columns)?;
                columns.omitted.sketches.resize(timestamps.len(), Sketch::default());
                self.sketches.extend_from_slice(columns.omitted.sketches.get(range.clone())?);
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
        let version = if self.is_compact { COMPACT_VERSION } else { FORMAT_VERSION };
        out.push(version << VERSION_SHIFT | CLASS | flags);

        if let Some(histograms @ [_, ..]) = self.histograms.get(from..to) {
            let mut bytes = Vec::new();
            encode_histograms(histograms, effort, scratch, &mut bytes);
            put_varint(out, bytes.len() as u64);
            out.extend_from_slice(&bytes);
        } else {
            put_column(self.values.get(from..to).unwrap_or_default(), effort, scratch, out);
        }
        for (_, column) in columns {
            let known = column[from..to].iter().zip(omitted).filter(|(_, count)| **count > 0);
            put_column(&Vec::from_iter(known.map(|(aggregate, _)| *aggregate)), effort, scratch, out);
        }

        if self.is_compact {
            put_counts(omitted, effort, scratch, out);
            put_sketches(omitted, self.sketches.get(from..to).unwrap_or_default(), out);
        } else {
            omitted.iter().for_each(|count| put_varint(out, u64::from(*count)));
        }
    }
}

/// Decodes a chunk with the given timestamps and appends it to `columns`, with the `wanted` aggregate. Sketches are decoded
/// for [`GapAggregate::Values`]. Returns `None` if the chunk is corrupt.
pub(crate) fn decode_downsampled(
    chunk: &[u8],
    timestamps: &[i64],
    wanted: Option<GapAggregate>,
    scratch: &mut Scratch,
    columns: &mut SeriesColumns,
) -> Option<()> {
    let mut reader = Reader::new(chunk);
    let kind = reader.u8()?;
    if kind & CLASS != CLASS || ![FORMAT_VERSION, COMPACT_VERSION].contains(&(kind >> VERSION_SHIFT)) {
        return None;
    }

    let samples = reader.bytes()?;
    if is_histograms(samples) {
        let HistogramColumns { timestamps: times, values, omitted, .. } = &mut columns.histograms;
        let from = values.len();
        times.extend_from_slice(timestamps);
        decode_histograms(samples, scratch, values)?;
        (times.len() == values.len()).then_some(())?;
        read_omitted(&mut reader, kind, from..values.len(), scratch, omitted)?;

        if let Some(wanted) = wanted {
            let is_of_resets = matches!(wanted, GapAggregate::ResetCorrection | GapAggregate::Resets);
            let aggregate = if is_of_resets && kind & DECREASES == 0 { 0.0 } else { GapAggregate::UNKNOWN };
            add_aggregates(omitted, from, |_, _| aggregate);
        }
        return reader.is_empty().then_some(());
    }

    let SeriesColumns { timestamps: times, values, omitted, .. } = columns;
    let from = values.len();
    times.extend_from_slice(timestamps);
    decode_values(samples, scratch, values)?;
    (times.len() == values.len()).then_some(())?;

    let mut stored = StoredAggregates { kind, values, columns: [None; COLUMNS.len()] };
    for (bytes, _) in stored.columns.iter_mut().zip(COLUMNS).filter(|(_, (flag, _))| kind & flag > 0) {
        *bytes = Some(reader.bytes()?);
    }
    read_omitted(&mut reader, kind, from..values.len(), scratch, omitted)?;
    if let Some(wanted) = wanted {
        add_aggregates(omitted, from, stored.decode(wanted, scratch)?);
    }

    let has_sketches = kind >> VERSION_SHIFT == COMPACT_VERSION && !reader.is_empty();
    if has_sketches && wanted == Some(GapAggregate::Values) {
        let counts = &omitted.counts[from..];
        let mut min = stored.decode(GapAggregate::Min, scratch)?;
        let mut max = stored.decode(GapAggregate::Max, scratch)?;
        let bounds = |at: usize| (min(from + at, counts[at]), max(from + at, counts[at]));
        let sketches = read_sketches(&mut reader, counts, bounds)?;
        omitted.sketches.resize(from, Sketch::default());
        omitted.sketches.extend(sketches);
    }
    omitted.pad_sketches();
    (has_sketches || reader.is_empty()).then_some(())
}

/// The encoded aggregates of a chunk of floats.
struct StoredAggregates<'a> {
    kind: u8,
    /// The decoded values, which end with those of the chunk.
    values: &'a [f64],
    /// In the order of [`COLUMNS`].
    columns: [Option<&'a [u8]>; COLUMNS.len()],
}

impl<'a> StoredAggregates<'a> {
    /// Returns a function that gives the aggregate of each gap in turn, from the position after it and its size.
    fn decode(
        &self,
        wanted: GapAggregate,
        scratch: &mut Scratch,
    ) -> Option<impl FnMut(usize, u32) -> f64 + use<'a>> {
        let Self { kind, values, columns } = *self;
        let at = COLUMNS.iter().position(|(_, aggregate)| *aggregate == wanted);
        let mut stored = match at.and_then(|at| columns[at]) {
            Some(bytes) => Some(decode_column(bytes, scratch)?.into_iter()),
            None => None,
        };

        Some(move |at: usize, count: u32| match &mut stored {
            Some(stored) => stored.next().unwrap_or(GapAggregate::UNKNOWN),
            None if at > 0 => implied(wanted, kind, (values[at - 1], values[at]), count),
            None => GapAggregate::UNKNOWN,
        })
    }
}

/// Reads the omitted counts of the samples at these positions.
fn read_omitted(
    reader: &mut Reader<'_>,
    kind: u8,
    positions: Range<usize>,
    scratch: &mut Scratch,
    omitted: &mut OmittedSamples,
) -> Option<()> {
    if omitted.counts.len() != positions.start {
        return None;
    }

    omitted.counts.resize(positions.end, 0);
    let counts = &mut omitted.counts[positions];
    if kind >> VERSION_SHIFT == COMPACT_VERSION {
        return read_counts(reader, scratch, counts);
    }
    for count in counts {
        *count = u32::try_from(reader.varint()?).ok()?;
    }
    Some(())
}

/// Adds the aggregates of the samples from `from` on.
fn add_aggregates(omitted: &mut OmittedSamples, from: usize, mut aggregate: impl FnMut(usize, u32) -> f64) {
    omitted.aggregates.resize(from, 0.0);
    let counts = omitted.counts.iter().enumerate().skip(from);
    omitted
        .aggregates
        .extend(counts.map(|(at, count)| if *count == 0 { 0.0 } else { aggregate(at, *count) }));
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
            at in any::<prop::sample::Index>(), with in any::<u8>(), is_compact: bool,
        ) {
            let mut downsampled = downsampled_columns(&samples, flags << 3);
            downsampled.is_compact = is_compact;
            let sketch = |count: &u32| Sketch::of(&[-7.0, 1e9][..*count as usize]);
            downsampled.sketches.extend(downsampled.omitted.iter().filter(|_| is_compact).map(sketch));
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
            let (_, omitted) = read(&chunks, Some(GapAggregate::Values)).expect("own bytes");
            let sketched = |sketches: &[Sketch]| sketches.iter().map(Sketch::count).sum::<u64>();
            prop_assert_eq!(sketched(&omitted.sketches), sketched(&downsampled.sketches));
            let corrupt = at.index(chunks[0].0.len());
            chunks[0].0[corrupt] = with;
            let _ = read(&chunks, Some(GapAggregate::Values));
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
