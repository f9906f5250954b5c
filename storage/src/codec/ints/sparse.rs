//! Sparse coder for numbers that are mostly zero: Rice codes for the gaps, and bit packing for the nonzero
//! numbers.
//!
//! | field | bytes | content |
//! |---|---|---|
//! | nonzero | varint | `k`, the count of nonzero numbers |
//! | gaps | bits, filled up to a byte | per nonzero number, the zeros before it: quotient by 2^`b` in unary (ones, then a zero), then `b` bits of the remainder |
//! | values | blocks of `bitpack.rs` | the `k` numbers, each minus one |
//!
//! `b` is not stored: it is the whole part of log2 of the mean gap (Rice's parameter for geometric gaps).

use saturn_model::varint::put_varint;

use super::bitpack::{self, BLOCK};
use crate::codec::bitio::{BitReader, BitWriter, bit_length, low_mask};
use crate::codec::simd::LengthCounts;
use crate::wire::Reader;

/// The first this many positions are decoded once and buffered. Later positions are decoded twice.
const POSITIONS_MAX: usize = 512;

/// The Rice parameter for `nonzero` gaps that hold `zeros` zeros in total.
fn rice_bits(zeros: u64, nonzero: u64) -> u32 {
    bit_length(zeros / nonzero.max(1)).saturating_sub(1)
}

/// An upper bound for the encoded size in bits, from the counts of bit lengths.
pub(in crate::codec) fn cost_max(counts: &LengthCounts) -> u64 {
    let nonzero = u64::from(counts[1..].iter().sum::<u32>());
    let zeros = u64::from(counts[0]);
    let rice = rice_bits(zeros, nonzero);
    let gaps = (zeros >> rice) + nonzero * u64::from(1 + rice);
    // Subtracting one never makes a number longer. Ones become zeros, so length 1 counts as length 0.
    let mut shorter = *counts;
    shorter[0] = 0;
    let ones = std::mem::take(&mut shorter[1]);
    shorter[0] += ones;
    let (_, values) = bitpack::best_width(&shorter);
    let varint = if nonzero < 128 { 8 } else { 16 };
    varint + gaps.next_multiple_of(8) + nonzero.div_ceil(BLOCK as u64) * 8 + values
}

/// Appends `numbers`.
pub(in crate::codec) fn encode(numbers: &[u64], out: &mut Vec<u8>) {
    let nonzero: Vec<u64> = numbers.iter().filter(|n| **n != 0).map(|n| n - 1).collect();
    put_varint(out, nonzero.len() as u64);
    let rice = rice_bits((numbers.len() - nonzero.len()) as u64, nonzero.len() as u64);
    let mut writer = BitWriter::new(out);
    let mut gap = 0_u64;
    for number in numbers {
        if *number == 0 {
            gap += 1;
            continue;
        }
        writer.put_unary(gap >> rice);
        writer.put(gap & low_mask(rice), rice);
        gap = 0;
    }
    writer.finish();
    bitpack::encode(&nonzero, out);
}

/// Decodes `count` numbers, and passes the position and value of each nonzero number to `each`.
pub(in crate::codec) fn each_nonzero(
    reader: &mut Reader<'_>,
    count: usize,
    mut each: impl FnMut(usize, u64),
) -> Option<()> {
    let nonzero = usize::try_from(reader.varint()?).ok()?;
    let zeros = count.checked_sub(nonzero)?;
    let rice = rice_bits(zeros as u64, nonzero as u64);
    let mut gaps = BitReader::new(reader.rest());
    let mut positions = [0_u32; POSITIONS_MAX];
    let mut skim = gaps.clone();
    let mut at = 0_usize;
    skim.get_rices(rice, zeros, &mut positions[..nonzero.min(POSITIONS_MAX)])?;
    for position in &mut positions[..nonzero.min(POSITIONS_MAX)] {
        at += *position as usize;
        *position = u32::try_from(at).ok()?;
        at += 1;
    }
    // The values begin after all gaps.
    if nonzero > POSITIONS_MAX {
        gaps = skim.clone();
        for _ in POSITIONS_MAX..nonzero {
            skim.get_rice(rice, zeros)?;
        }
    }
    reader.take(skim.bytes_used())?;
    let mut block = [0; BLOCK];
    for start in (0..nonzero).step_by(BLOCK) {
        let block = &mut block[..BLOCK.min(nonzero - start)];
        bitpack::decode_block(reader, block)?;
        for (index, value) in (start..).zip(&*block) {
            let position = match positions.get(index) {
                Some(position) => *position as usize,
                None => {
                    at += gaps.get_rice(rice, zeros)? + 1;
                    at - 1
                }
            };
            if position >= count {
                return None;
            }
            each(position, value.checked_add(1)?);
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn decode(reader: &mut Reader<'_>, count: usize) -> Option<Vec<u64>> {
        let mut numbers = vec![0; count];
        each_nonzero(reader, count, |position, number| numbers[position] = number)?;
        Some(numbers)
    }

    proptest! {
        #[test]
        fn sparse_numbers_round_trip(
            numbers in proptest::collection::vec(prop_oneof![9 => Just(0_u64), 1 => 1..9_u64, 1 => any::<u64>()], 1..2000),
        ) {
            let mut out = Vec::new();
            encode(&numbers, &mut out);
            let mut reader = Reader::new(&out);
            prop_assert_eq!(decode(&mut reader, numbers.len()).unwrap(), numbers.clone());
            prop_assert!(reader.is_empty());
            for cut in 0..out.len() {
                prop_assert!(decode(&mut Reader::new(&out[..cut]), numbers.len()).is_none());
            }
        }
    }
}
