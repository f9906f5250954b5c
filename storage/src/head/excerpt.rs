//! A copy of the in-memory samples of a few series. Appends need the shard's lock, so chunks are only copied under it, and
//! decoded one series at a time.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};

use saturn_model::SeriesColumns;

use crate::codec::EncodedChunk;
use crate::head::shard::Head;

#[derive(Debug, Default)]
pub(crate) struct Excerpt {
    /// Each with the caller's number of its series, ascending.
    pieces: VecDeque<(usize, Piece)>,
    /// The buffers of the chunks.
    bytes: Vec<u8>,
}

#[derive(Debug)]
enum Piece {
    Chunk {
        bytes: Range<usize>,
        count: u16,
        packed_bytes: u16,
    },
    /// Late floats, or histograms.
    Decoded(Box<SeriesColumns>),
    /// The only sample of the series that is needed.
    Newest(i64, f64),
}

/// Whether the samples of a series must be completed from segments.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Segments {
    Needed,
    NotNeeded,
}

impl Excerpt {
    pub(crate) fn clear(&mut self) {
        self.pieces.clear();
        self.bytes.clear();
    }

    /// Copies the samples of an ordinal within `range`.
    pub(crate) fn add(&mut self, number: usize, head: &Head, ordinal: u32, range: &RangeInclusive<i64>) {
        let (start, end) = (*range.start(), *range.end());
        for buffer in head.buffers(ordinal) {
            for EncodedChunk { buffer, count, packed_bytes } in buffer.chunks_within(start, end) {
                let bytes = self.bytes.len()..self.bytes.len() + buffer.len();
                self.bytes.extend_from_slice(buffer);
                self.pieces.push_back((number, Piece::Chunk { bytes, count, packed_bytes }));
            }

            let late = buffer.late_within(start, end);
            if !late.is_empty() {
                let (timestamps, values) = late.iter().copied().unzip();
                let late = SeriesColumns { timestamps, values, ..SeriesColumns::default() };
                self.pieces.push_back((number, Piece::Decoded(Box::new(late))));
            }
        }

        if head.histograms.has_any() && head.histograms.touches(ordinal, start, end) {
            let mut histograms = Box::<SeriesColumns>::default();
            head.histograms.add_range(ordinal, start, end, &mut histograms);
            self.pieces.push_back((number, Piece::Decoded(histograms)));
        }
    }

    /// Adds a series with only this sample.
    pub(crate) fn add_newest(&mut self, number: usize, (timestamp, value): (i64, f64)) {
        self.pieces.push_back((number, Piece::Newest(timestamp, value)));
    }

    /// Moves the samples of all series with a number below `end` into `columns`.
    pub(crate) fn take(
        &mut self,
        end: usize,
        range: &RangeInclusive<i64>,
        columns: &mut SeriesColumns,
    ) -> Segments {
        while let Some((_, piece)) = self.pieces.pop_front_if(|(number, _)| *number < end) {
            match piece {
                Piece::Chunk { bytes, count, packed_bytes } => {
                    let chunk = EncodedChunk { buffer: &self.bytes[bytes], count, packed_bytes };
                    let (start, end) = (*range.start(), *range.end());
                    let is_next = columns.timestamps.last().is_none_or(|last| *last < chunk.first_ms());
                    if is_next && columns.histograms.timestamps.is_empty() {
                        chunk.decode_range(start, end, &mut columns.timestamps, &mut columns.values);
                    } else {
                        let mut timestamps = Vec::new();
                        let mut values = Vec::new();
                        chunk.decode_range(start, end, &mut timestamps, &mut values);
                        columns.merge(&timestamps, &values);
                    }
                }
                Piece::Decoded(more) => merge_samples(columns, &more),
                Piece::Newest(timestamp, value) => {
                    columns.timestamps.push(timestamp);
                    columns.values.push(value);
                    return Segments::NotNeeded;
                }
            }
        }
        Segments::Needed
    }
}

/// Adds the floats and histograms of `more`.
pub(crate) fn merge_samples(columns: &mut SeriesColumns, more: &SeriesColumns) {
    if !more.timestamps.is_empty() {
        columns.merge(&more.timestamps, &more.values);
    }
    columns.merge_histograms(&more.histograms.timestamps, &more.histograms.values);
}
