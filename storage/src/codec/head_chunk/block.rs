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

#[derive(Default)]
struct Buffers {
    values: Vec<f64>,
    encoded: Vec<u8>,
    scratch: Scratch,
}

thread_local! {
    static BUFFERS: RefCell<Buffers> = RefCell::default();
}

impl HeadBlock {
    /// The block of a chunk that has samples.
    pub(crate) fn of(chunk: &HeadChunk) -> Self {
        let (first_ms, last_ms) = chunk.bounds().expect("the chunk has samples");
        BUFFERS.with_borrow_mut(|Buffers { values, encoded, scratch }| {
            values.resize(chunk.len(), 0.0);
            chunk.encoded().decode_values(values);
            encoded.clear();
            encode_values(values, Effort::Fast, scratch, encoded);

            let value_bytes = u16::try_from(encoded.len()).expect("a chunk has few values");
            let buffer = [encoded, chunk.encoded_times()].concat().into();
            Self { buffer, first_ms, last_ms, value_bytes, count: chunk.count }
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
