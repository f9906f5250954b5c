//! The head chunk: the open chunk of one series, which compresses each sample as it is appended.
//!
//! Two streams of byte operations share one buffer: values grow up from its start, and timestamps grow down
//! from its end. A repetition increments the last byte in place. The format exists only in memory and in
//! checkpoints, so it may change with their version. A full chunk becomes a [`HeadBlock`].
//!
//! The initial state, before the first value, has all bits zero, `m` 0 and exponent 0.
//!
//! | value operation | bytes | meaning |
//! |---|---|---|
//! | `0ddddddd` | 1 | `m` changes by the slope and `d` (zigzag); value = `m / 10^e` |
//! | `10cccccc` | 1 | the same bits `c + 1` times more |
//! | `110ddddd`, `1110dddd` | 2, 3 | the same with 13, 20 bits; the operation has the highest |
//! | `f5`, `f0`, `f6`, `f1` | 4, 5, 6, 9 | the same with 24, 32, 40, 64 bits, big-endian |
//! | `f2` | 1 | a stale marker |
//! | `f3` + `e` | 2 | a new exponent, for `m` and slope too; no sample |
//! | `f4` | 1 | from now on a byte follows each change of `m`: what to add in units in the last place; no sample |
//! | `f8` to `ff` | 2 to 9 | the low 1 to 8 bytes, little-endian, that differ from the bits of the value before |
//!
//! After each change of `m`, the slope grows by a quarter of `d` (by all of it at the second sample, not at the
//! first): near the rate of a counter, near zero for a gauge.
//!
//! | timestamp operation | bytes | meaning |
//! |---|---|---|
//! | (first) | 8 | the first timestamp, little-endian |
//! | `0jjjjjjj` | 1 | one interval further on the grid, and off it by `j` (zigzag) |
//! | `10cccccc` | 1 | `c + 1` intervals further, with a sample on each |
//! | `110jjjjj`, `1110jjjj` | 2, 3 | as the first, with 13, 20 bits |
//! | `f0` + varint | 2 to 6 | the milliseconds to the last timestamp, which are the interval from now on |
//! | `f1` + count | 2 | so many grid points are skipped; no sample |

mod block;
mod decode;
mod saved;

use std::ops::Range;

use saturn_model::is_stale_nan;
use saturn_model::varint::zigzag;

use super::bitio::bit_length;
use super::decimal::{self, Scale, rank};
pub(crate) use block::HeadBlock;
pub(crate) use decode::EncodedChunk;

/// Maximum number of samples in a head chunk.
pub(crate) const HEAD_CHUNK_SAMPLES_MAX: u16 = 240;
/// Maximum size of a head chunk's buffer. Only values with random bits need this much.
pub(crate) const HEAD_CHUNK_BYTES_MAX: usize = 1024;

/// The initial size of the buffer.
const BUFFER_MIN: usize = 32;

const RUN: u8 = 0x80;
const RUN_END: u8 = 0xbf;
const TWO_BYTES: u8 = 0xc0;
const THREE_BYTES: u8 = 0xe0;
const FIVE_BYTES: u8 = 0xf0;
const NINE_BYTES: u8 = 0xf1;
const STALE: u8 = 0xf2;
const EXPONENT: u8 = 0xf3;
const RESIDUALS: u8 = 0xf4;
const FOUR_BYTES: u8 = 0xf5;
const SIX_BYTES: u8 = 0xf6;
const CHANGED_BYTES: u8 = 0xf7;
const INTERVAL: u8 = 0xf0;
const SKIP: u8 = 0xf1;

/// The operations for numbers of one to six bytes: the constant part of their first byte, and the bits of the number.
const NUMBERS: [(u8, u32); 6] =
    [(0, 7), (TWO_BYTES, 13), (THREE_BYTES, 20), (FOUR_BYTES, 24), (FIVE_BYTES, 32), (SIX_BYTES, 40)];

/// The last value operation is a repetition.
const VALUE_RUN: u8 = 0x01;
/// The last timestamp operation is a repetition.
const TIME_RUN: u8 = 0x02;
/// Residuals follow each change of `m`.
const WITH_RESIDUALS: u8 = 0x04;
/// Increment of the miss counter in the high four bits, which counts samples that no exponent fitted.
const MISS: u8 = 0x10;
const MISSES_MAX: u8 = 0x40;
/// After `MISSES_MAX` misses, a decimal encoding is tried only for one in this many samples.
const RETRY: u16 = 16;
/// The largest exponent tried.
const EXPONENT_MAX: u8 = 12;
/// The largest exponent for a first value of any size. With more digits, a large value is probably not decimal.
const FIRST_EXPONENT_MAX: u8 = 3;

/// A compressed run of ascending timestamps with values. It takes 64 bytes plus its buffer.
#[derive(Clone, Debug, Default)]
pub(crate) struct HeadChunk {
    buffer: Box<[u8]>,
    /// The grid point of the last timestamp.
    grid: i64,
    /// The last value.
    bits: u64,
    /// The last `m`.
    number: i64,
    slope: i64,
    interval: u32,
    /// The last timestamp minus its grid point.
    jitter: i32,
    value_bytes: u16,
    time_bytes: u16,
    count: u16,
    exponent: u8,
    flags: u8,
}

/// A few bytes to be appended.
#[derive(Debug, Default)]
struct Operation {
    bytes: [u8; 16],
    len: usize,
}

impl Operation {
    fn put(&mut self, bytes: &[u8]) {
        // One byte is the usual case, and is not worth a call to `memcpy`.
        if let [byte] = bytes {
            self.bytes[self.len] = *byte;
            self.len += 1;
            return;
        }
        let end = self.len + bytes.len();
        self.bytes[self.len..end].copy_from_slice(bytes);
        self.len = end;
    }

    /// Appends a zigzag-encoded number, with the prefixes that both streams share.
    fn put_number(&mut self, number: u64) {
        if let Some((word, len)) = short_number(number) {
            self.put(&word.to_be_bytes()[..len]);
        } else {
            self.put(&[NINE_BYTES]);
            self.put(&number.to_be_bytes());
        }
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// The operation for a number in the highest bytes of a word, and its length, if that is at most six bytes.
#[inline]
fn short_number(number: u64) -> Option<(u64, usize)> {
    let longer = NUMBERS.iter().filter(|(_, bits)| number >> bits > 0).count();
    let (prefix, _) = NUMBERS.get(longer)?;
    Some((number << (56 - 8 * longer) | u64::from(*prefix) << 56, longer + 1))
}

/// The value encoder's state after a sample. It is computed before the buffer has space for the sample.
#[derive(Clone, Copy, Debug)]
struct ValueState {
    number: i64,
    slope: i64,
    exponent: u8,
    flags: u8,
}

impl HeadChunk {
    /// Number of samples.
    pub(crate) fn len(&self) -> usize {
        usize::from(self.count)
    }

    /// Allocated size of the buffer in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Used bytes of the buffer.
    pub(crate) fn bytes_used(&self) -> usize {
        usize::from(self.value_bytes) + usize::from(self.time_bytes)
    }

    /// Reads and combines the bytes at which the next append continues the two streams.
    pub(crate) fn last_bytes(&self) -> u8 {
        let ends = [usize::from(self.value_bytes), self.buffer.len() - usize::from(self.time_bytes)];
        ends.into_iter().filter_map(|at| self.buffer.get(at)).fold(0, |all, byte| all ^ byte)
    }

    /// The last sample.
    pub(crate) fn last(&self) -> Option<(i64, f64)> {
        (self.count > 0).then(|| (self.last_timestamp(), f64::from_bits(self.bits)))
    }

    /// Times of the first and the last sample.
    pub(crate) fn bounds(&self) -> Option<(i64, i64)> {
        (self.count > 0).then(|| (self.encoded().first_ms(), self.last_timestamp()))
    }

    /// The used part of the stream of timestamps.
    fn encoded_times(&self) -> &[u8] {
        &self.buffer[self.buffer.len() - usize::from(self.time_bytes)..]
    }

    fn last_timestamp(&self) -> i64 {
        self.grid.wrapping_add(i64::from(self.jitter))
    }

    /// Whether it has this many samples and as many bytes of values. Runs of equal values gain nothing from a block.
    pub(crate) fn fills_block(&self, samples: u16) -> bool {
        self.count.min(self.value_bytes) >= samples
    }

    /// Removes all samples, and keeps the buffer.
    pub(crate) fn clear(&mut self) {
        *self = Self { buffer: std::mem::take(&mut self.buffer), ..Self::default() };
    }

    /// Appends a sample. Returns `false` and changes nothing if the sample is not newer than the last one, or
    /// the chunk is full.
    pub(crate) fn append(&mut self, timestamp: i64, value: f64) -> bool {
        if self.count >= HEAD_CHUNK_SAMPLES_MAX {
            return false;
        }
        if self.try_append_on_grid(timestamp, value) {
            return true;
        }
        let mut time = Operation::default();
        let Some(next_time) = self.plan_time(timestamp, &mut time) else {
            return false;
        };
        let mut number = Operation::default();
        let next_number = self.plan_value(value, &mut number);
        if !self.reserve(time.len + number.len) {
            return false;
        }
        self.push_value(number.bytes());
        self.push_time(time.bytes());
        (self.grid, self.interval, self.jitter) = next_time;
        self.bits = value.to_bits();
        ValueState { number: self.number, slope: self.slope, exponent: self.exponent, .. } = next_number;
        self.flags = next_number.flags & !(VALUE_RUN | TIME_RUN);
        self.flags |= if number.len == 0 || number.bytes() == [RUN] { VALUE_RUN } else { 0 };
        self.flags |= if time.len == 0 || time.bytes() == [RUN] { TIME_RUN } else { 0 };
        self.count += 1;
        true
    }

    /// Appends ascending timestamps without values, for a block. Returns how many fit.
    fn append_times(&mut self, timestamps: &[i64]) -> usize {
        let mut rest = &timestamps[..timestamps.len().min(usize::from(HEAD_CHUNK_SAMPLES_MAX - self.count))];
        let before = self.len();
        while let Some(first) = rest.split_off_first()
            && self.append(*first, 0.0)
        {
            if self.flags & TIME_RUN == 0 {
                continue;
            }
            let last = self.buffer.len() - usize::from(self.time_bytes);
            let mut run = self.buffer[last];
            while run < RUN_END
                && let [next, later @ ..] = rest
                && next.wrapping_sub(self.grid) == i64::from(self.interval)
            {
                (run, self.grid, rest) = (run + 1, *next, later);
            }
            self.count += u16::from(run - self.buffer[last]);
            self.buffer[last] = run;
        }
        self.len() - before
    }

    /// Appends the usual sample: it continues a run of timestamps, and its value repeats or changes a little.
    /// Returns `false` and changes nothing for any other.
    #[inline]
    fn try_append_on_grid(&mut self, timestamp: i64, value: f64) -> bool {
        if self.flags & TIME_RUN == 0 || self.grid.checked_add(i64::from(self.interval)) != Some(timestamp) {
            return false;
        }
        let (values, times) =
            (usize::from(self.value_bytes), self.buffer.len() - usize::from(self.time_bytes));
        if self.buffer[times] == RUN_END {
            return false;
        }
        if value.to_bits() != self.bits {
            if self.try_short_change(value, values..times).is_none() {
                return false;
            }
        } else if self.flags & VALUE_RUN != 0 && self.buffer[values - 1] != RUN_END {
            self.buffer[values - 1] += 1;
        } else {
            return false;
        }
        self.buffer[times] += 1;
        self.grid = timestamp;
        self.count += 1;
        true
    }

    /// Appends a value if it is a change of at most six bytes without a residual, and the `free` part of the
    /// buffer has room. The length is hard to predict, so this does not branch on it.
    #[inline]
    fn try_short_change(&mut self, value: f64, free: Range<usize>) -> Option<()> {
        let Self { number, slope, exponent, flags, .. } = *self;
        let decimal =
            decimal::decimal(value, exponent).filter(|_| flags & WITH_RESIDUALS == 0 && flags < MISS);
        let change = decimal?.wrapping_sub(number).wrapping_sub(slope);
        let (word, len) = short_number(zigzag(change)).filter(|(_, len)| *len <= free.len())?;

        // The first timestamp follows, so a whole word is there.
        let room = self.buffer[free.start..].first_chunk_mut()?;
        *room = (word | u64::from_be_bytes(*room) & u64::MAX >> (8 * len)).to_be_bytes();
        let mut state = ValueState { number, slope, exponent, flags };
        state.step(change, self.len());
        (self.number, self.slope, self.bits) = (state.number, state.slope, value.to_bits());
        self.flags &= !VALUE_RUN;
        self.value_bytes += u16::try_from(len).expect("at most 6");
        Some(())
    }

    /// Encodes the operation for `timestamp`, which stays empty if the last operation only needs an
    /// increment. Returns the next grid point, interval and jitter, or `None` if the timestamp is not newer
    /// or is too far ahead for this chunk.
    fn plan_time(&self, timestamp: i64, operation: &mut Operation) -> Option<(i64, u32, i32)> {
        if self.count == 0 {
            operation.put(&timestamp.to_le_bytes());
            return Some((timestamp, 0, 0));
        }
        let delta = u32::try_from(timestamp.checked_sub(self.last_timestamp())?).ok().filter(|d| *d > 0)?;
        let interval = i64::from(self.interval);
        let from_grid = i64::from(delta) + i64::from(self.jitter);
        let jitter = from_grid - interval;
        if jitter == 0 {
            let last = self.buffer[self.buffer.len() - usize::from(self.time_bytes)];
            if self.flags & TIME_RUN == 0 || last == RUN_END {
                operation.put(&[RUN]);
            }
            return Some((timestamp, self.interval, 0));
        }
        let fits = |jitter: i64| jitter.abs() <= interval / 2 && bit_length(zigzag(jitter)) <= 20;
        if fits(jitter) {
            operation.put_number(zigzag(jitter));
            return Some((timestamp - jitter, self.interval, i32::try_from(jitter).ok()?));
        }
        if interval > 0 {
            let steps = (from_grid + interval / 2) / interval;
            let jitter = from_grid - steps * interval;
            if let Ok(skipped) = u8::try_from(steps - 1)
                && skipped > 0
                && fits(jitter)
            {
                operation.put(&[SKIP, skipped]);
                operation.put_number(zigzag(jitter));
                return Some((timestamp - jitter, self.interval, i32::try_from(jitter).ok()?));
            }
        }
        operation.put(&[INTERVAL]);
        let mut rest = delta;
        while rest >= 0x80 {
            operation.put(&[rest.to_le_bytes()[0] | 0x80]);
            rest >>= 7;
        }
        operation.put(&[rest.to_le_bytes()[0]]);
        Some((timestamp, delta, 0))
    }

    /// Encodes the operation for `value`, which stays empty if the last operation only needs an increment.
    /// Returns the next state.
    fn plan_value(&self, value: f64, operation: &mut Operation) -> ValueState {
        let Self { number, slope, exponent, flags, .. } = *self;
        let mut next = ValueState { number, slope, exponent, flags };
        if value.to_bits() == self.bits {
            let last = usize::from(self.value_bytes).checked_sub(1).map_or(RUN_END, |at| self.buffer[at]);
            if flags & VALUE_RUN == 0 || last == RUN_END {
                operation.put(&[RUN]);
            }
            return next;
        }
        if is_stale_nan(value) {
            operation.put(&[STALE]);
            return next;
        }
        let skips_search = flags >= MISSES_MAX && !self.count.is_multiple_of(RETRY);
        let found = if skips_search { None } else { self.find_number(value) };
        let Some((number, residual, exponent)) = found else {
            let xor = value.to_bits() ^ self.bits;
            let bytes = bit_length(xor).div_ceil(8) as usize;
            operation.put(&[CHANGED_BYTES + u8::try_from(bytes).expect("at most 8")]);
            operation.put(&xor.to_le_bytes()[..bytes]);
            next.flags = if flags < MISSES_MAX { flags + MISS } else { flags };
            return next;
        };
        if exponent != next.exponent {
            operation.put(&[EXPONENT, exponent]);
            next.rescale(exponent);
        }
        if residual != 0 && flags & WITH_RESIDUALS == 0 {
            operation.put(&[RESIDUALS]);
            next.flags |= WITH_RESIDUALS;
        }
        let change = number.wrapping_sub(next.number).wrapping_sub(next.slope);
        operation.put_number(zigzag(change));
        if next.flags & WITH_RESIDUALS > 0 {
            operation.put(&residual.to_le_bytes());
        }
        next.step(change, self.len());
        next.flags &= MISS - 1;
        next
    }

    /// Returns `m`, the residual and the exponent of a decimal or near-decimal value, if their encoding is
    /// short.
    fn find_number(&self, value: f64) -> Option<(i64, i8, u8)> {
        if let Some(number) = decimal::decimal(value, self.exponent) {
            return Some((number, 0, self.exponent));
        }
        // The first number is far from zero, however close the later ones will be to it.
        let is_near = |number: i64, exponent: u8| {
            let rescaled = self.number.wrapping_mul(power(exponent - self.exponent));
            self.count == 0 && exponent <= FIRST_EXPONENT_MAX
                || bit_length(zigzag(number.wrapping_sub(rescaled))) <= 32
        };
        let exact = |exponent| {
            let number = decimal::decimal(value, exponent).filter(|number| is_near(*number, exponent))?;
            Some((number, 0, exponent))
        };
        let inexact = |exponent| {
            let (number, residual) = residual_of(value, exponent, |number| is_near(*number, exponent))?;
            Some((number, residual, exponent))
        };

        let mut exponents = self.exponent..=EXPONENT_MAX;
        if self.flags & WITH_RESIDUALS > 0 {
            exponents.find_map(|exponent| exact(exponent).or_else(|| inexact(exponent)))
        } else {
            exponents.clone().find_map(exact).or_else(|| exponents.find_map(inexact))
        }
    }

    /// Grows the buffer so that `more` bytes fit. Returns `false` if it would exceed the maximum size.
    fn reserve(&mut self, more: usize) -> bool {
        let needed = self.bytes_used() + more;
        let len = self.buffer.len();
        if needed <= len {
            return true;
        }
        if needed > HEAD_CHUNK_BYTES_MAX {
            return false;
        }
        let grown = (len + (len / 4).max(BUFFER_MIN)).next_multiple_of(16);
        let mut buffer = vec![0; grown.max(needed).min(HEAD_CHUNK_BYTES_MAX)].into_boxed_slice();
        let (values, times) = (usize::from(self.value_bytes), usize::from(self.time_bytes));
        buffer[..values].copy_from_slice(&self.buffer[..values]);
        let at = buffer.len() - times;
        buffer[at..].copy_from_slice(&self.buffer[len - times..]);
        self.buffer = buffer;
        true
    }

    /// Appends a value operation, or increments the last one if `operation` is empty.
    fn push_value(&mut self, operation: &[u8]) {
        let at = usize::from(self.value_bytes);
        if operation.is_empty() {
            self.buffer[at - 1] += 1;
        }
        if let [byte] = operation {
            self.buffer[at] = *byte;
        } else {
            self.buffer[at..at + operation.len()].copy_from_slice(operation);
        }
        self.value_bytes += u16::try_from(operation.len()).expect("an operation has at most 16 bytes");
    }

    /// Appends a timestamp operation, or increments the last one if `operation` is empty.
    fn push_time(&mut self, operation: &[u8]) {
        let end = self.buffer.len() - usize::from(self.time_bytes);
        if operation.is_empty() {
            self.buffer[end] += 1;
        }
        for (index, byte) in operation.iter().enumerate() {
            self.buffer[end - 1 - index] = *byte;
        }
        self.time_bytes += u16::try_from(operation.len()).expect("an operation has at most 16 bytes");
    }
}

impl ValueState {
    /// Moves to another exponent.
    fn rescale(&mut self, exponent: u8) {
        let factor = power(exponent.saturating_sub(self.exponent));
        self.number = self.number.wrapping_mul(factor);
        self.slope = self.slope.wrapping_mul(factor);
        self.exponent = exponent;
    }

    /// Changes `m` at sample `index`.
    #[inline]
    fn step(&mut self, change: i64, index: usize) {
        self.number = self.number.wrapping_add(self.slope).wrapping_add(change);
        let more = match index {
            0 => 0,
            1 => change,
            _ => change >> 2,
        };
        self.slope = self.slope.wrapping_add(more);
    }
}

/// 10 to the `exponent`.
fn power(exponent: u8) -> i64 {
    10_i64.wrapping_pow(u32::from(exponent))
}

/// Returns `m` and the residual, if the residual fits into one byte.
fn residual_of(value: f64, exponent: u8, near: impl Fn(&i64) -> bool) -> Option<(i64, i8)> {
    let scale = Scale::Divide(exponent);
    let number = scale.near(value).filter(near)?;
    let residual = rank(value).wrapping_sub(rank(scale.value(number)));
    Some((number, i8::try_from(residual).ok()?))
}

#[cfg(test)]
mod tests {
    use super::super::tests::{ascending, column};
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn every_bit_round_trips((timestamps, values) in ascending(300).prop_flat_map(|t| (Just(t.clone()), column(t.len())))) {
            let mut runs = vec![HeadChunk::default()];
            for (timestamp, value) in timestamps.iter().zip(&values) {
                let run = runs.last_mut().unwrap();
                if let Some((last, _)) = run.last() {
                    prop_assert!(!run.append(last, *value));
                    prop_assert!(!run.append(last.saturating_sub(1), *value));
                }
                if !run.append(*timestamp, *value) {
                    let mut run = HeadChunk::default();
                    prop_assert!(run.append(*timestamp, *value));
                    runs.push(run);
                }
                let run = runs.last().unwrap();
                prop_assert_eq!(run.last().map(|(t, v)| (t, v.to_bits())), Some((*timestamp, value.to_bits())));
                prop_assert!(run.bytes_used() <= run.bytes() && run.bytes() <= HEAD_CHUNK_BYTES_MAX);
            }
            prop_assert_eq!(HeadChunk::default().bounds(), None);
            let (mut t, mut v) = (Vec::new(), Vec::new());
            for run in &runs {
                let from = t.len();
                run.encoded().decode_range(i64::MIN, i64::MAX, &mut t, &mut v);
                prop_assert_eq!(t.len(), v.len());
                let (first, last) = (from + run.len() / 3, t.len() - 1 - run.len() / 4);
                let block = HeadBlock::of(run);
                for encoded in [run.encoded(), block.encoded()] {
                    for (first, last) in [(first, last), (from, t.len() - 1)] {
                        let mut some_t = Vec::new();
                        let mut some_v = Vec::new();
                        encoded.decode_range(t[first], t[last], &mut some_t, &mut some_v);
                        prop_assert_eq!(&some_t, &t[first..=last]);
                        prop_assert!(some_v.iter().map(|v| v.to_bits()).eq(v[first..=last].iter().map(|v| v.to_bits())));
                    }
                }
                prop_assert_eq!(run.bounds(), Some((block.first_ms, block.last_ms)));
                prop_assert_eq!(run.bounds(), t.get(from).copied().zip(t.last().copied()));
            }
            prop_assert_eq!(t, timestamps);
            let bits = |values: &[f64]| values.iter().map(|v| v.to_bits()).collect::<Vec<_>>();
            prop_assert_eq!(bits(&v), bits(&values));
        }
    }

    #[test]
    fn large_counters_with_decimals_take_few_bytes() {
        for (first, digits) in [(987_654_321_i64, 1), (98_765_432_109, 2), (1_700_000_000_123, 3)] {
            let mut run = HeadChunk::default();
            for i in 0..50 {
                let value = Scale::Divide(digits).value(first + i * 1500 + i % 7);
                assert!(run.append(i * 15_000, value));
            }
            assert!(run.bytes_used() < 80, "{} bytes with {digits} digits", run.bytes_used());
        }
    }

    #[test]
    fn changes_of_every_length_round_trip() {
        let values = Vec::from_iter((0..100).map(|i| Scale::Divide(0).value((i % 2) << (i / 2))));
        for values in values.chunks(50) {
            let mut run = HeadChunk::default();
            (0..).zip(values).for_each(|(i, value)| assert!(run.append(i * 1000, *value)));

            let mut times = Vec::new();
            let mut decoded = Vec::new();
            run.encoded().decode_range(i64::MIN, i64::MAX, &mut times, &mut decoded);
            assert_eq!(times, Vec::from_iter((0..50).map(|i| i * 1000)));
            assert_eq!(decoded, values);
        }
    }

    #[test]
    fn head_chunk_is_one_cache_line_plus_its_buffer() {
        assert_eq!(std::mem::size_of::<HeadChunk>(), 64);
        let mut run = HeadChunk::default();
        for i in 0..240 {
            assert!(run.append(1_700_000_000_000 + i * 15_000, 42.0));
        }
        assert!(!run.append(i64::MAX, 42.0), "full");
        assert!(run.bytes() <= 32, "{} bytes", run.bytes());
    }
}
