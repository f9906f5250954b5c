//! A run: many ascending samples of one series, as a backfill has them. Their values are encoded once, for both the head
//! and the WAL.
//!
//! | field | bytes | content |
//! |---|---|---|
//! | blocks | varint | how many |
//! | per block | varint + n, varint + n | a timestamp vector with origin 0; a chunk of values |
//! | last sample | zigzag varint, 8 | time; bits of the value |

use saturn_model::varint::{put_varint, put_zigzag};

use super::values::decode_values;
use super::{Effort, HeadBlock, Scratch, decode_timestamps, encode_timestamps};
use crate::wire::Reader;

/// Fewer samples are cheaper to append one by one.
const SAMPLES_MIN: usize = 120;

/// All samples but the last, which may have to open the next head chunk.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) blocks: Vec<HeadBlock>,
    pub(crate) last: (i64, f64),
}

impl Run {
    /// Returns `None` unless there are many samples, whose timestamps strictly ascend.
    #[inline]
    pub(crate) fn of(timestamps: &[i64], values: &[f64]) -> Option<Self> {
        if timestamps.len() < SAMPLES_MIN || !timestamps.is_sorted_by(|a, b| a < b) {
            return None;
        }
        let last = timestamps.len() - 1;
        let blocks = HeadBlock::all_of(&timestamps[..last], &values[..last]);
        Some(Self { blocks, last: (timestamps[last], values[last]) })
    }

    /// Appends the form in the WAL. `timestamps` are those from which the run was made.
    pub(crate) fn write(&self, mut timestamps: &[i64], out: &mut Vec<u8>) {
        let (mut scratch, mut vector) = (Scratch::default(), Vec::new());
        put_varint(out, self.blocks.len() as u64);
        for block in &self.blocks {
            let own = timestamps.split_off(..block.len()).expect("the run has these timestamps");
            vector.clear();
            encode_timestamps(own, 0, Effort::Fast, &mut scratch, &mut vector);
            for field in [&vector, block.values()] {
                put_varint(out, field.len() as u64);
                out.extend_from_slice(field);
            }
        }

        let (timestamp, value) = self.last;
        put_zigzag(out, timestamp);
        out.extend_from_slice(&value.to_bits().to_le_bytes());
    }

    /// Appends the samples of a run in the WAL to columns of equal length. Returns `None` if it is corrupt.
    pub(crate) fn read(
        reader: &mut Reader<'_>,
        timestamps: &mut Vec<i64>,
        values: &mut Vec<f64>,
    ) -> Option<()> {
        let mut scratch = Scratch::default();
        for _ in 0..reader.count()? {
            decode_timestamps(reader.bytes()?, 0, &mut scratch, timestamps)?;
            decode_values(reader.bytes()?, &mut scratch, values)?;
            if timestamps.len() != values.len() {
                return None;
            }
        }
        timestamps.push(reader.zigzag()?);
        values.push(f64::from_bits(reader.u64()?));
        Some(())
    }
}
