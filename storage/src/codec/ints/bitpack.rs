//! Bit packing: blocks of up to 128 numbers at one width, with patches for the few numbers that are wider.
//!
//! | field | bytes | content |
//! |---|---|---|
//! | width | 1 | low 7 bits: `w`, 0 to 64; high bit: there are patches |
//! | patches | 0 or 1 | how many |
//! | packed | ceil(numbers × `w` / 8) | the low `w` bits of each number, least significant bit first |
//! | each patch | 1 + varint | index in the block; the number without its low `w` bits |
//!
//! The encoder chooses the width with the fewest bytes, and the smallest width among ties, so equal numbers
//! give equal bytes. The numbers are stored consecutively (not transposed), so a short block costs no more
//! than its bits.

use saturn_model::varint::put_varint;

use crate::codec::bitio::{BitWriter, bit_length, bytes_of_bits, low_mask, word_at};
use crate::codec::simd::{self, LengthCounts};
use crate::wire::Reader;

/// The number of values in a full block.
pub(in crate::codec) const BLOCK: usize = 128;
/// In the width byte: patches follow.
const PATCHED: u8 = 0x80;

/// The size of a patch, by the number of bits by which its number exceeds the width.
const PATCH_BITS: [u32; 65] = {
    let mut bits = [0; 65];
    let mut excess = 0_u32;
    while excess <= 64 {
        bits[excess as usize] = 8 * (1 + excess.div_ceil(7));
        excess += 1;
    }
    bits
};

/// Counts the bit lengths of these numbers.
pub(in crate::codec) fn count_lengths(numbers: &[u64]) -> LengthCounts {
    let mut counts = [0; 65];
    for block in numbers.chunks(BLOCK) {
        let done = simd::count_lengths(block, &mut counts);
        block[done..].iter().for_each(|number| counts[bit_length(*number) as usize] += 1);
    }
    counts
}

/// The cheapest width of a block with these bit lengths, and its cost in bits without the width byte.
pub(in crate::codec) fn best_width(counts: &LengthCounts) -> (u32, u64) {
    // Only lengths that occur, and 0, can be the best width.
    let mut lengths = [(0_u32, 0_u32); 65];
    let mut used = 1;
    let mut total = counts[0];
    lengths[0].1 = counts[0];
    for (length, n) in (1..).zip(&counts[1..]).filter(|(_, n)| **n > 0) {
        lengths[used] = (length, *n);
        used += 1;
        total += n;
    }
    let lengths = &lengths[..used];

    // From the widest to the narrowest. A patch takes at least two bytes, which ends the search early.
    let mut best = (64, u64::MAX);
    let mut patched = 0;
    for (index, (width, count)) in lengths.iter().enumerate().rev() {
        if u64::from(patched) * 16 > best.1 {
            break;
        }

        let mut cost = u64::from(total) * u64::from(*width) + if patched > 0 { 8 } else { 0 };
        for (length, n) in &lengths[index + 1..] {
            cost += u64::from(*n) * u64::from(PATCH_BITS[(length - width) as usize]);
        }
        if cost <= best.1 {
            best = (*width, cost);
        }
        patched += count;
    }
    best
}

/// Appends all `numbers` as blocks.
pub(in crate::codec) fn encode(numbers: &[u64], out: &mut Vec<u8>) {
    for block in numbers.chunks(BLOCK) {
        encode_block(block, best_width(&count_lengths(block)).0, out);
    }
}

/// Appends at most [`BLOCK`] numbers with the [`best_width`] `width`.
pub(in crate::codec) fn encode_block(block: &[u64], width: u32, out: &mut Vec<u8>) {
    let mask = low_mask(width);
    let patches = block.iter().filter(|number| **number > mask).count();
    let width_byte = u8::try_from(width).expect("at most 64");
    if patches > 0 {
        out.push(width_byte | PATCHED);
        out.push(u8::try_from(patches).expect("a block has 128 numbers"));
    } else {
        out.push(width_byte);
    }
    pack(block, width, out);
    for (index, number) in block.iter().enumerate().filter(|(_, number)| **number > mask).take(patches) {
        out.push(u8::try_from(index).expect("a block has 128 numbers"));
        put_varint(out, number >> width);
    }
}

/// Appends the low `width` bits of each number.
fn pack(numbers: &[u64], width: u32, out: &mut Vec<u8>) {
    let mask = low_mask(width);
    let mut writer = BitWriter::new(out);
    let (groups, rest) = if width <= 16 { numbers.as_chunks::<4>() } else { (&[][..], numbers) };
    for group in groups {
        writer.put(group.iter().rev().fold(0, |all, number| all << width | number & mask), 4 * width);
    }
    rest.iter().for_each(|number| writer.put(number & mask, width));
    writer.finish();
}

/// Reads one block into `numbers`, which has its length.
pub(in crate::codec) fn decode_block(reader: &mut Reader<'_>, numbers: &mut [u64]) -> Option<()> {
    let width_byte = reader.u8()?;
    let width = u32::from(width_byte & !PATCHED);
    if width > 64 {
        return None;
    }
    let patches = if width_byte & PATCHED == 0 { 0 } else { reader.u8()? };
    // Loads of 8 bytes may reach into what follows the packed bytes; the mask removes that.
    let window = reader.rest();
    reader.take(bytes_of_bits(numbers.len() * width as usize))?;
    unpack(window, width, numbers);
    for _ in 0..patches {
        let number = numbers.get_mut(usize::from(reader.u8()?))?;
        let high = reader.varint()?;
        if high == 0 || bit_length(high) + width > 64 {
            return None;
        }
        *number |= high << width;
    }
    Some(())
}

/// Unpacks `width` bits into each of `numbers`. `window` contains at least the packed bytes.
fn unpack(window: &[u8], width: u32, numbers: &mut [u64]) {
    let step = width as usize;
    let done = match simd::unpack(window, step, numbers) {
        0 => GROUPS.get(step).map_or(0, |groups| groups(window, numbers)),
        done => done,
    };
    unpack_from(done, window, width, numbers);
}

/// [`unpack`] from the number `done` on, one by one.
fn unpack_from(done: usize, window: &[u8], width: u32, numbers: &mut [u64]) {
    let mask = low_mask(width);
    let step = width as usize;
    let mut bit = done * step;
    for number in &mut numbers[done..] {
        let low = word_at(window, bit >> 3) >> (bit & 7);
        // Two shifts are needed, because a shift by 64 is not defined.
        let high = if width > 57 { word_at(window, (bit >> 3) + 8) << 1 << (63 - (bit & 7)) } else { 0 };
        *number = (low | high) & mask;
        bit += step;
    }
}

/// [`unpack`] for a constant width of at most 57, in groups of eight numbers, as long as whole words can be
/// loaded. All shifts and offsets are then constants. Returns how many numbers were unpacked.
fn unpack_groups<const WIDTH: usize>(window: &[u8], numbers: &mut [u64]) -> usize {
    let mask = (1 << WIDTH) - 1;
    let mut done = 0;
    let mut rest = window;
    for group in numbers.as_chunks_mut::<8>().0 {
        let Some(bytes) = rest.get(..WIDTH + 8) else {
            break;
        };
        for (index, number) in group.iter_mut().enumerate() {
            let bit = index * WIDTH;
            let word = bytes[bit >> 3..].first_chunk::<8>().map_or(0, |word| u64::from_le_bytes(*word));
            *number = (word >> (bit & 7)) & mask;
        }
        rest = &rest[WIDTH..];
        done += 8;
    }
    done
}

/// [`unpack_groups`] of one width.
type Groups = fn(&[u8], &mut [u64]) -> usize;

/// [`unpack_groups`] by width.
const GROUPS: [Groups; 58] = [
    unpack_groups::<0>,
    unpack_groups::<1>,
    unpack_groups::<2>,
    unpack_groups::<3>,
    unpack_groups::<4>,
    unpack_groups::<5>,
    unpack_groups::<6>,
    unpack_groups::<7>,
    unpack_groups::<8>,
    unpack_groups::<9>,
    unpack_groups::<10>,
    unpack_groups::<11>,
    unpack_groups::<12>,
    unpack_groups::<13>,
    unpack_groups::<14>,
    unpack_groups::<15>,
    unpack_groups::<16>,
    unpack_groups::<17>,
    unpack_groups::<18>,
    unpack_groups::<19>,
    unpack_groups::<20>,
    unpack_groups::<21>,
    unpack_groups::<22>,
    unpack_groups::<23>,
    unpack_groups::<24>,
    unpack_groups::<25>,
    unpack_groups::<26>,
    unpack_groups::<27>,
    unpack_groups::<28>,
    unpack_groups::<29>,
    unpack_groups::<30>,
    unpack_groups::<31>,
    unpack_groups::<32>,
    unpack_groups::<33>,
    unpack_groups::<34>,
    unpack_groups::<35>,
    unpack_groups::<36>,
    unpack_groups::<37>,
    unpack_groups::<38>,
    unpack_groups::<39>,
    unpack_groups::<40>,
    unpack_groups::<41>,
    unpack_groups::<42>,
    unpack_groups::<43>,
    unpack_groups::<44>,
    unpack_groups::<45>,
    unpack_groups::<46>,
    unpack_groups::<47>,
    unpack_groups::<48>,
    unpack_groups::<49>,
    unpack_groups::<50>,
    unpack_groups::<51>,
    unpack_groups::<52>,
    unpack_groups::<53>,
    unpack_groups::<54>,
    unpack_groups::<55>,
    unpack_groups::<56>,
    unpack_groups::<57>,
];

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn numbers() -> impl Strategy<Value = Vec<u64>> {
        let wide = (any::<u64>(), 0..=64_u32).prop_map(|(n, width)| n & low_mask(width));
        (0..=64_u32).prop_flat_map(move |width| {
            let usual = any::<u64>().prop_map(move |n| n & low_mask(width));
            proptest::collection::vec(prop_oneof![20 => usual, 1 => wide.clone()], 1..=BLOCK)
        })
    }

    #[test]
    fn lengths_are_counted_at_every_width() {
        for width in 0..=64 {
            let near = [low_mask(width), low_mask(width).wrapping_add(1), low_mask(width) & !3, 0, 1];
            for count in [1, 31, 32, 67, 128, 300] {
                let numbers = Vec::from_iter(near.into_iter().cycle().take(count));
                let mut expected = [0; 65];
                numbers.iter().for_each(|number| expected[bit_length(*number) as usize] += 1);
                assert_eq!(count_lengths(&numbers), expected, "{count} numbers of {width} bits");
            }
        }
    }

    proptest! {
        #[test]
        fn all_unpack_implementations_agree(
            bytes in proptest::collection::vec(any::<u8>(), 0..600), width in 0..=64_u32, count in 0..=BLOCK,
        ) {
            let step = width as usize;
            let count = (bytes.len() * 8).checked_div(step).map_or(count, |most| most.min(count));
            let mut want = vec![0; count];
            unpack_from(0, &bytes, width, &mut want);
            let mut got = vec![7; count];
            let groups = GROUPS.get(step).map_or(0, |groups| groups(&bytes, &mut got));
            prop_assert_eq!(&got[..groups], &want[..groups]);
            let mut got = vec![7; count];
            let vectors = simd::unpack(&bytes, step, &mut got);
            prop_assert_eq!(&got[..vectors], &want[..vectors]);
        }

        #[test]
        fn blocks_round_trip(block in numbers()) {
            let mut out = Vec::new();
            encode(&block, &mut out);
            let (_, cost) = best_width(&count_lengths(&block));
            prop_assert_eq!(out.len(), 1 + bytes_of_bits(usize::try_from(cost).unwrap()));
            let mut reader = Reader::new(&out);
            let mut back = vec![7; block.len()];
            decode_block(&mut reader, &mut back).unwrap();
            prop_assert_eq!(back, block);
            prop_assert!(reader.is_empty());
        }
    }
}
