//! Decodes a head chunk or block. Queries over recent samples spend most of their time here.

use saturn_model::STALE_NAN_BITS;
use saturn_model::varint::unzigzag;

use super::{
    CHANGED_BYTES, EXPONENT, FIVE_BYTES, FOUR_BYTES, HeadChunk, INTERVAL, NUMBERS, RESIDUALS, RUN, RUN_END,
    SIX_BYTES, SKIP, STALE, THREE_BYTES, TWO_BYTES, ValueState, WITH_RESIDUALS,
};
use crate::codec::decimal::{Scale, rank, value_at};
use crate::codec::{Scratch, decode_value_range};

/// All that is needed to decode a chunk or a block, whose buffer may be a copy.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EncodedChunk<'a> {
    pub(crate) buffer: &'a [u8],
    pub(crate) count: u16,
    /// The size of a block's values. 0 for a chunk.
    pub(crate) packed_bytes: u16,
}

impl HeadChunk {
    pub(crate) fn encoded(&self) -> EncodedChunk<'_> {
        EncodedChunk { buffer: &self.buffer, count: self.count, packed_bytes: 0 }
    }
}

impl EncodedChunk<'_> {
    /// The first timestamp, if there are samples.
    pub(crate) fn first_ms(&self) -> i64 {
        i64::from_be_bytes(self.buffer.last_chunk().copied().unwrap_or_default())
    }

    /// Appends the samples from `start` to `end`, both inclusive, to the columns.
    pub(crate) fn decode_range(
        &self,
        start: i64,
        end: i64,
        timestamps: &mut Vec<i64>,
        values: &mut Vec<f64>,
    ) {
        let base = timestamps.len();
        timestamps.resize(base + usize::from(self.count), 0);
        let times = &mut timestamps[base..];
        self.decode_times(times);

        let mut wanted = 0..times.len();
        if times.first().is_some_and(|first| *first < start) || times.last().is_some_and(|last| *last > end) {
            wanted.end = times.partition_point(|time| *time <= end);
            wanted.start = times[..wanted.end].partition_point(|time| *time < start);
            timestamps.truncate(base + wanted.end);
            timestamps.drain(base..base + wanted.start);
        }

        if wanted.is_empty() {
            return;
        }
        if self.packed_bytes > 0 {
            let packed = &self.buffer[..self.packed_bytes.into()];
            let decoded = decode_value_range(packed, wanted, &mut Scratch::default(), values);
            return decoded.expect("the block was encoded in memory");
        }
        let base = values.len();
        values.resize(base + wanted.end, 0.0);
        self.decode_values(&mut values[base..]);
        values.drain(base..base + wanted.start);
    }

    /// Decodes all timestamps.
    fn decode_times(&self, times: &mut [i64]) {
        let mut bytes = self.buffer.iter().rev().copied();
        let mut next = || bytes.next().unwrap_or(0);
        let Some(first) = times.first_mut() else { return };
        let mut grid = i64::from_le_bytes(std::array::from_fn(|_| next()));
        let (mut at, mut interval, mut jitter) = (1, 0_i64, 0_i64);
        *first = grid;
        while at < times.len() {
            let operation = next();
            match operation {
                RUN..=RUN_END => {
                    let end = at + usize::from(operation - RUN) + 1;
                    for time in &mut times[at..end] {
                        grid = grid.wrapping_add(interval);
                        *time = grid;
                    }
                    (at, jitter) = (end, 0);
                    continue;
                }
                INTERVAL => {
                    let mut delta = 0_i64;
                    for shift in (0..35).step_by(7) {
                        let byte = next();
                        delta |= i64::from(byte & 0x7f) << shift;
                        if byte < 0x80 {
                            break;
                        }
                    }
                    grid = grid.wrapping_add(jitter).wrapping_add(delta);
                    (interval, jitter) = (delta, 0);
                }
                SKIP => {
                    grid = grid.wrapping_add(interval.wrapping_mul(i64::from(next())));
                    continue;
                }
                _ => {
                    jitter = unzigzag(number_after(operation, &mut next));
                    grid = grid.wrapping_add(interval);
                }
            }
            times[at] = grid.wrapping_add(jitter);
            at += 1;
        }
    }

    /// Decodes the first values of a chunk, as many as fit.
    pub(super) fn decode_values(&self, values: &mut [f64]) {
        let mut bytes = self.buffer;
        let mut state = ValueState { number: 0, slope: 0, exponent: 0, flags: 0 };
        let (mut at, mut last) = (0, 0.0_f64);
        while at < values.len() {
            if at >= 2 && state.flags & WITH_RESIDUALS == 0 && SHORT_LENGTHS[usize::from(bytes[0])] > 0 {
                at += decode_short_changes(&mut bytes, &mut state, &mut values[at..]);
                last = values[at - 1];
                continue;
            }
            let mut next = || bytes.split_off_first().copied().unwrap_or(0);
            let operation = next();
            match operation {
                RUN..=RUN_END => {
                    let end = values.len().min(at + usize::from(operation - RUN) + 1);
                    values[at..end].fill(last);
                    at = end;
                    continue;
                }
                STALE => last = f64::from_bits(STALE_NAN_BITS),
                EXPONENT => {
                    state.rescale(next());
                    continue;
                }
                RESIDUALS => {
                    state.flags |= WITH_RESIDUALS;
                    continue;
                }
                CHANGED_BYTES.. => {
                    let xor = little_endian(usize::from(operation - CHANGED_BYTES), &mut next);
                    last = f64::from_bits(last.to_bits() ^ xor);
                }
                _ => {
                    state.step(unzigzag(number_after(operation, &mut next)), at);
                    last = Scale::Divide(state.exponent).value(state.number);
                    if state.flags & WITH_RESIDUALS > 0 {
                        let residual = i64::from(i8::from_le_bytes([next()]));
                        last = value_at(rank(last).wrapping_add(residual));
                    }
                }
            }
            values[at] = last;
            at += 1;
        }
    }
}

/// For each first byte of a value operation, its length if it is one of the [`NUMBERS`], and otherwise 0.
static SHORT_LENGTHS: [u8; 256] = {
    let mut lengths = [0; 256];
    let mut operation = 0_u8;
    while operation < CHANGED_BYTES {
        lengths[operation as usize] = match operation {
            0..RUN => 1,
            TWO_BYTES..THREE_BYTES => 2,
            THREE_BYTES..FIVE_BYTES => 3,
            FOUR_BYTES => 4,
            FIVE_BYTES => 5,
            SIX_BYTES => 6,
            _ => 0,
        };
        operation += 1;
    }
    lengths
};

/// Decodes consecutive short changes without residuals, and returns their number. Their lengths are hard to
/// predict, so this loop does not branch on them.
fn decode_short_changes(bytes: &mut &[u8], state: &mut ValueState, values: &mut [f64]) -> usize {
    let (scale, mut rest, mut own) = (Scale::Divide(state.exponent), *bytes, *state);
    let mut count = 0_usize;
    for value in values {
        let word: [u8; 8] = *rest.first_chunk().expect("the first timestamp follows the values");
        let len = usize::from(SHORT_LENGTHS[usize::from(word[0])]);
        let Some((_, bits)) = NUMBERS.get(len.wrapping_sub(1)) else { break };
        let number = u64::from_be_bytes(word) >> (64 - 8 * len) & !(u64::MAX << bits);
        own.step(unzigzag(number), 2);
        *value = scale.value(own.number);
        (rest, count) = (&rest[len..], count.wrapping_add(1));
    }
    (*bytes, *state) = (rest, own);
    count
}

fn little_endian(bytes: usize, next: &mut impl FnMut() -> u8) -> u64 {
    (0..bytes).fold(0, |number, at| number | u64::from(next()) << (8 * at))
}

/// Decodes the number whose first byte is `operation`.
#[inline]
fn number_after(operation: u8, next: &mut impl FnMut() -> u8) -> u64 {
    let (first, more) = match operation {
        0..RUN => return u64::from(operation),
        TWO_BYTES..THREE_BYTES => (operation & 0x1f, 1),
        THREE_BYTES..FIVE_BYTES => (operation & 0x0f, 2),
        FOUR_BYTES => (0, 3),
        FIVE_BYTES => (0, 4),
        SIX_BYTES => (0, 5),
        _ => (0, 8),
    };
    (0..more).fold(u64::from(first), |number, _| number << 8 | u64::from(next()))
}
