//! A head block: the samples of a full head chunk. Its values have the encoding of segments (`values.rs`), which is
//! decoded with vector instructions. Its timestamps follow as the chunk had them, because they are mostly one run.

use std::cell::RefCell;

use saturn_model::varint::{put_varint, put_zigzag};

use super::{EncodedChunk, HeadChunk};
use crate::codec::{Effort, Scratch, encode_values};
use crate::wire::Reader;

#[derive(Clone, Debug)]
pub(crate) struct HeadBlock {
    buffer: Box<[u8]>,
    pub(crate) first_ms: i64,
    pub(crate) last_ms: i64,
    value_bytes: u16,
    count: u16,
}

thread_local! {
    static VALUES: RefCell<Vec<f64>> = RefCell::default();
    static ENCODER: RefCell<(Vec<u8>, Scratch)> = RefCell::default();
}

impl HeadBlock {
    /// The block of a chunk that has samples.
    pub(crate) fn of(chunk: &HeadChunk) -> Self {
        VALUES.with_borrow_mut(|values| {
            values.resize(chunk.len(), 0.0);
            chunk.encoded().decode_values(values);
            Self::new(chunk, values)
        })
    }

    /// The blocks of samples whose timestamps strictly ascend.
    pub(crate) fn all_of(timestamps: &[i64], mut values: &[f64]) -> Vec<Self> {
        let (mut blocks, mut times) = (Vec::new(), HeadChunk::default());
        while !values.is_empty() {
            times.clear();
            let count = times.append_times(&timestamps[timestamps.len() - values.len()..]);
            blocks.push(Self::new(&times, &values[..count]));
            values = &values[count..];
        }
        blocks
    }

    fn new(times: &HeadChunk, values: &[f64]) -> Self {
        let (first_ms, last_ms) = times.bounds().expect("the chunk has samples");
        ENCODER.with_borrow_mut(|(encoded, scratch)| {
            encoded.clear();
            encode_values(values, Effort::Fast, scratch, encoded);

            let value_bytes = u16::try_from(encoded.len()).expect("a chunk has few values");
            let buffer = [encoded, times.encoded_times()].concat().into();
            Self { buffer, first_ms, last_ms, value_bytes, count: times.count }
        })
    }

    /// Number of samples.
    pub(crate) fn len(&self) -> usize {
        usize::from(self.count)
    }

    /// Bytes on the heap.
    pub(crate) fn bytes(&self) -> usize {
        self.buffer.len()
    }

    pub(crate) fn encoded(&self) -> EncodedChunk<'_> {
        EncodedChunk { buffer: &self.buffer, count: self.count, packed_bytes: self.value_bytes }
    }

    /// The chunk of its values.
    pub(crate) fn values(&self) -> &[u8] {
        &self.buffer[..self.value_bytes.into()]
    }

    /// Appends the form in checkpoints.
    pub(crate) fn save(&self, out: &mut Vec<u8>) {
        put_zigzag(out, self.first_ms);
        put_zigzag(out, self.last_ms.wrapping_sub(self.first_ms));
        put_varint(out, self.value_bytes.into());
        put_varint(out, self.count.into());
        put_varint(out, self.buffer.len() as u64);
        out.extend_from_slice(&self.buffer);
    }

    /// Reads the output of [`HeadBlock::save`].
    pub(crate) fn load(reader: &mut Reader<'_>) -> Option<Self> {
        let first_ms = reader.zigzag()?;
        let last_ms = reader.zigzag()?.wrapping_add(first_ms);
        let value_bytes = reader.number()?;
        let count = reader.number()?;
        let bytes = reader.count()?;
        Some(Self { buffer: reader.take(bytes)?.into(), first_ms, last_ms, value_bytes, count })
    }
}
