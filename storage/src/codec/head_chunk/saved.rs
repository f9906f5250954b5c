//! A head chunk in a checkpoint: its fields as varints, and the used parts of its buffer.

use saturn_model::varint::{put_varint, put_zigzag};

use super::HeadChunk;
use crate::wire::Reader;

impl HeadChunk {
    pub(crate) fn save(&self, out: &mut Vec<u8>) {
        for number in [self.grid, self.number, self.slope, self.jitter.into()] {
            put_zigzag(out, number);
        }
        // The low bytes of most values are zero.
        put_varint(out, self.bits.swap_bytes());
        put_varint(out, self.interval.into());
        for number in [self.value_bytes, self.time_bytes, self.count] {
            put_varint(out, number.into());
        }
        out.extend_from_slice(&[self.exponent, self.flags]);

        put_varint(out, self.buffer.len() as u64);
        out.extend_from_slice(&self.buffer[..self.value_bytes.into()]);
        out.extend_from_slice(self.encoded_times());
    }

    /// Reads the output of [`HeadChunk::save`].
    pub(crate) fn load(reader: &mut Reader<'_>) -> Option<Self> {
        let mut chunk = Self {
            grid: reader.zigzag()?,
            number: reader.zigzag()?,
            slope: reader.zigzag()?,
            jitter: reader.zigzag()?.try_into().ok()?,
            bits: reader.varint()?.swap_bytes(),
            interval: reader.number()?,
            value_bytes: reader.number()?,
            time_bytes: reader.number()?,
            count: reader.number()?,
            exponent: reader.u8()?,
            flags: reader.u8()?,
            buffer: vec![0; reader.number::<u16>()?.into()].into_boxed_slice(),
        };

        let values = reader.take(chunk.value_bytes.into())?;
        let times = reader.take(chunk.time_bytes.into())?;
        let times_at = chunk.buffer.len().checked_sub(times.len()).filter(|at| *at >= values.len())?;
        chunk.buffer[..values.len()].copy_from_slice(values);
        chunk.buffer[times_at..].copy_from_slice(times);
        Some(chunk)
    }
}
