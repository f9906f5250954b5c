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
use saturn_model::{Figure, Histogram, LeftOut, SeriesColumns};

use super::histograms::{decode_histograms, encode_histograms, is_histograms, next_chunk};
use super::values::{decode_values, encode_values};
use super::{Effort, FORMAT_VERSION, Scratch, VERSION_SHIFT};
use crate::wire::Reader;

const CLASS: u8 = 7;
const VARIES: u8 = 0x08;
const FALLS: u8 = 0x10;
const LOSES: u8 = 0x20;

/// The aggregate columns, in the order of their flags.
const COLUMNS: [(u8, Figure); 5] = [
    (VARIES, Figure::Sum),
    (VARIES, Figure::Changes),
    (FALLS, Figure::Min),
    (FALLS, Figure::Max),
    (LOSES, Figure::Lost),
];

/// A range of samples in a downsampled chunk, with the timestamps of the whole chunk.
#[derive(Clone, Debug)]
pub(crate) struct ThinnedPart {
    pub(crate) timestamps: Arc<[i64]>,
    pub(crate) bytes: Arc<[u8]>,
    pub(crate) range: Range<usize>,
}

impl ThinnedPart {
    /// Returns the part of the chunk from `start` (inclusive) to `end` (exclusive).
    pub(crate) fn between(&self, start: i64, end: i64) -> Self {
        let place = |limit: i64| self.timestamps.partition_point(|time| *time < limit);
        Self { range: place(start)..place(end), ..self.clone() }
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
pub(crate) struct Thinned {
    pub(crate) values: Vec<f64>,
    /// Native histograms, used instead of `values`.
    pub(crate) histograms: Vec<Arc<Histogram>>,
    /// The number of omitted samples before each retained sample.
    pub(crate) left_out: Vec<u32>,
    figures: [Vec<f64>; COLUMNS.len()],
    histograms_fall: bool,
}

impl Thinned {
    pub(crate) fn clear(&mut self) {
        self.values.clear();
        self.histograms.clear();
        self.left_out.clear();
        self.figures.iter_mut().for_each(Vec::clear);
        self.histograms_fall = false;
    }

    /// The column of an aggregate, parallel to the values. Panics for an aggregate that is never stored.
    pub(crate) fn column(&mut self, figure: Figure) -> &mut Vec<f64> {
        let at = COLUMNS.iter().position(|(_, of)| *of == figure).expect("the figure has a column");
        &mut self.figures[at]
    }

    /// Replaces the content with the concatenation of chunk parts, either all floats or all histograms.
    /// Returns `None` if a part is corrupt.
    pub(crate) fn join(
        &mut self,
        parts: &[ThinnedPart],
        of_histograms: bool,
        scratch: &mut Scratch,
    ) -> Option<()> {
        self.clear();
        let flags = parts.iter().fold(0, |flags, part| flags | part.bytes.first().copied().unwrap_or(0));
        self.histograms_fall = of_histograms && flags & FALLS > 0;
        let mut columns = SeriesColumns::default();
        for (at, (flag, figure)) in COLUMNS.into_iter().enumerate() {
            if at > 0 && (of_histograms || flags & flag == 0) {
                continue;
            }
            let mut figures = Vec::new();
            for ThinnedPart { timestamps, bytes, range } in parts {
                columns.clear_samples();
                decode_thinned(bytes, timestamps, Some(figure), scratch, &mut columns)?;
                let left_out = if of_histograms { &columns.histograms.left_out } else { &columns.left_out };
                figures.extend_from_slice(left_out.figures.get(range.clone())?);
                if at == 0 {
                    self.left_out.extend_from_slice(left_out.counts.get(range.clone())?);
                    self.values.extend_from_slice(columns.values.get(range.clone()).unwrap_or_default());
                    self.histograms
                        .extend(columns.histograms.values.get(range.clone()).into_iter().flatten().cloned());
                }
            }
            if flags & flag > 0 && !of_histograms {
                self.figures[at] = figures;
            }
        }
        Some(())
    }

    /// Records whether the histograms decrease too often for every decrease to be retained.
    pub(crate) fn set_falls(&mut self, falls: bool) {
        self.histograms_fall = falls;
    }

    /// Returns how many of the samples from `from` on form the next chunk, at most `len`. A chunk never
    /// starts after a gap.
    pub(crate) fn next_chunk(&self, from: usize, len: usize) -> usize {
        let len = match self.histograms.get(from..) {
            Some(histograms @ [_, ..]) => next_chunk(histograms).0.min(len),
            _ => len.min(self.values.len().saturating_sub(from)),
        };
        let is_cut = |len: &usize| self.left_out.get(from + len).is_none_or(|count| *count == 0);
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
        let left_out = &self.left_out[from..to];
        let columns = COLUMNS.iter().zip(&self.figures).filter(|(_, column)| !column.is_empty());
        let falls = if self.histograms_fall { FALLS } else { 0 };
        let flags = columns.clone().fold(falls, |flags, ((flag, _), _)| flags | flag);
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
            let known = column[from..to].iter().zip(left_out).filter(|(_, count)| **count > 0);
            put(&known.map(|(figure, _)| *figure).collect::<Vec<f64>>(), &[]);
        }
        left_out.iter().for_each(|count| put_varint(out, u64::from(*count)));
    }
}

/// Decodes a chunk with the given timestamps and appends it to `columns`, with the `wanted` aggregate.
/// Returns `None` if the chunk is corrupt.
pub(crate) fn decode_thinned(
    chunk: &[u8],
    timestamps: &[i64],
    wanted: Option<Figure>,
    scratch: &mut Scratch,
    columns: &mut SeriesColumns,
) -> Option<()> {
    let mut reader = Reader::new(chunk);
    let kind = reader.u8()?;
    if kind & !(VARIES | FALLS | LOSES) != FORMAT_VERSION << VERSION_SHIFT | CLASS {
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
        let unknown = || Figure::UNKNOWN;
        let figure = |_: usize, _: u32| match wanted {
            Some(Figure::Lost | Figure::Resets) if kind & FALLS == 0 => 0.0,
            _ => unknown(),
        };
        let len =
            (histograms.timestamps.len() == histograms.values.len()).then_some(histograms.values.len())?;
        return read_left_out(reader, (from, len), &mut histograms.left_out, wanted.map(|_| figure));
    }
    let values = &mut columns.values;
    let from = values.len();
    columns.timestamps.extend_from_slice(timestamps);
    decode_values(samples, scratch, values)?;
    let mut stored: Option<Vec<f64>> = None;
    for (_, figure) in COLUMNS.into_iter().filter(|(flag, _)| kind & flag > 0) {
        let bytes = column()?;
        if Some(figure) == wanted {
            let figures = stored.insert(Vec::new());
            if !bytes.is_empty() {
                decode_values(bytes, scratch, figures)?;
            }
        }
    }
    let mut stored = stored.map(Vec::into_iter);
    let figure = |at: usize, count: u32| match (&mut stored, wanted) {
        (Some(stored), _) => stored.next().unwrap_or(Figure::UNKNOWN),
        (None, Some(wanted)) if at > 0 => implied(wanted, kind, (values[at - 1], values[at]), count),
        _ => Figure::UNKNOWN,
    };
    let len = (columns.timestamps.len() == values.len()).then_some(values.len())?;
    read_left_out(reader, (from, len), &mut columns.left_out, wanted.map(|_| figure))
}

/// Reads the omitted counts of the samples from `from` to `len`, and adds their aggregates if one was
/// requested.
fn read_left_out(
    mut reader: Reader<'_>,
    (from, len): (usize, usize),
    left_out: &mut LeftOut,
    figure: Option<impl FnMut(usize, u32) -> f64>,
) -> Option<()> {
    if left_out.counts.len() != from {
        return None;
    }
    for _ in from..len {
        left_out.counts.push(u32::try_from(reader.varint()?).ok()?);
    }
    if let Some(mut figure) = figure {
        left_out.figures.resize(from, 0.0);
        let counts = left_out.counts.iter().enumerate().skip(from);
        left_out.figures.extend(counts.map(|(at, count)| if *count == 0 { 0.0 } else { figure(at, *count) }));
    }
    reader.is_empty().then_some(())
}

/// Derives the aggregate of a gap from the samples around it, or returns the unknown marker.
fn implied(figure: Figure, kind: u8, (before, after): (f64, f64), count: u32) -> f64 {
    let never_falls = kind & FALLS == 0;
    match figure {
        Figure::Min if never_falls => before,
        Figure::Max if never_falls => after,
        Figure::Lost | Figure::Resets if never_falls => 0.0,
        Figure::Sum if never_falls && before == after => f64::from(count) * before,
        Figure::Changes if never_falls && before == after => 0.0,
        _ => Figure::UNKNOWN,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn thinned(samples: &[(f64, u32)], flags: u8) -> Thinned {
        let mut thinned = Thinned::default();
        thinned.values.extend(samples.iter().map(|(value, _)| value));
        thinned.left_out.extend(samples.iter().map(|(_, count)| count));
        // No samples are omitted before the first one.
        thinned.left_out[0] = 0;
        for (at, (_, figure)) in (0_u32..).zip(COLUMNS).filter(|(_, (flag, _))| flags & flag > 0) {
            let figures =
                samples.iter().zip(0_u32..).map(|((value, _), place)| value + f64::from(place + at));
            thinned.column(figure).extend(figures);
        }
        thinned
    }

    fn read(chunks: &[(Vec<u8>, usize)], wanted: Option<Figure>) -> Option<(Vec<f64>, LeftOut)> {
        let mut columns = SeriesColumns::default();
        for (chunk, len) in chunks {
            decode_thinned(chunk, &vec![0; *len], wanted, &mut Scratch::default(), &mut columns)?;
        }
        Some((columns.values, columns.left_out))
    }

    proptest! {
        #[test]
        fn chunks_come_back_and_damage_is_refused_or_read(
            samples in proptest::collection::vec((-1e9..1e9, 0_u32..3), 1..40), flags in 0_u8..8, cut in 1_usize..50,
            at in any::<prop::sample::Index>(), with in any::<u8>(),
        ) {
            let thinned = thinned(&samples, flags << 3);
            let (mut chunks, mut from): (Vec<(Vec<u8>, usize)>, _) = (Vec::new(), 0);
            while from < samples.len() {
                let (len, mut out) = (thinned.next_chunk(from, cut), Vec::new());
                thinned.encode((from, len), Effort::Dense, &mut Scratch::default(), &mut out);
                chunks.push((out, len));
                from += len;
            }
            for (at, (flag, figure)) in COLUMNS.into_iter().enumerate() {
                let (values, left_out) = read(&chunks, Some(figure)).expect("own bytes");
                prop_assert_eq!(&values, &thinned.values);
                prop_assert_eq!(&left_out.counts, &thinned.left_out);
                for (place, figure) in left_out.figures.iter().enumerate().filter(|_| flags << 3 & flag > 0) {
                    let want = if thinned.left_out[place] == 0 { 0.0 } else { thinned.figures[at][place] };
                    prop_assert_eq!(*figure, want);
                }
            }
            prop_assert!(read(&chunks, None).expect("own bytes").1.figures.is_empty());
            let damaged = at.index(chunks[0].0.len());
            chunks[0].0[damaged] = with;
            for (_, figure) in COLUMNS {
                let _ = read(&chunks, Some(figure));
            }
        }
    }

    #[test]
    fn floats_may_follow_histograms_that_fall() {
        let mut reused = thinned(&[(5.0, 0), (5.0, 3)], 0);
        reused.set_falls(true);
        reused.clear();
        reused.values.push(1.0);
        reused.left_out.push(0);
        let mut out = Vec::new();
        reused.encode((0, 1), Effort::Dense, &mut Scratch::default(), &mut out);
        assert_eq!(read(&[(out, 1)], Some(Figure::Sum)).expect("own bytes").0, [1.0]);
    }

    #[test]
    fn what_follows_from_the_samples_around_is_not_stored() {
        let chunk = |flags| {
            let mut out = Vec::new();
            let thinned = thinned(&[(5.0, 0), (5.0, 3), (7.0, 2)], flags);
            thinned.encode((0, 3), Effort::Dense, &mut Scratch::default(), &mut out);
            vec![(out, 3)]
        };
        let figures = |flags, figure| read(&chunk(flags), Some(figure)).expect("own bytes").1.figures;
        assert_eq!(figures(0, Figure::Min), [0.0, 5.0, 5.0]);
        assert_eq!(figures(0, Figure::Max), [0.0, 5.0, 7.0]);
        assert_eq!(figures(0, Figure::Resets), [0.0; 3]);
        let sums = figures(0, Figure::Sum);
        assert_eq!((sums[1], Figure::is_unknown(sums[2])), (15.0, true));
        assert!(Figure::is_unknown(figures(FALLS, Figure::Lost)[1]));
        // Files written by earlier versions must stay readable: these bytes must never change.
        assert_eq!(chunk(0)[0].0, [71, 8, 66, 3, 0, 50, 10, 2, 2, 0, 0, 3, 2]);
    }
}
