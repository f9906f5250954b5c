//! Integer column encoding, to which all other columns of the codec are reduced.
//!
//! Numbers `x[0..n]` become `y[i] = (x[i] - x[0]) / gcd`, with the greatest common divisor of all
//! differences. The residuals of order 0 are `y[i] - centre`, those of order 1 are `y[i] - y[i-1] - centre`,
//! and those of order 2 are the second differences minus `centre`. Residuals are zigzag-encoded. All
//! arithmetic wraps at 2^64, so every `i64` works.
//!
//! | field | bytes | content |
//! |---|---|---|
//! | kind | 1 | bits 0-1: order; bits 2-3: coder; bit 4: gcd follows; bit 5: centre follows; bit 6: last follows; bit 7: 0 |
//! | first | zigzag varint | `x[0]` |
//! | gcd | varint | above 1; otherwise the gcd is 1 |
//! | centre | zigzag varint | otherwise 0 |
//! | slope | zigzag varint | order 2 only: `y[1]` |
//! | last | zigzag varint | `y[n-1]` minus its value if all residuals were zero |
//! | table | see `huffman.rs` | coder 3 only |
//! | restart points | see below | coders 1 and 3 with more than 1,024 residuals only |
//! | residuals | rest | see below |
//!
//! | coder | residuals |
//! |---|---|
//! | 0 zero | nothing: all are zero |
//! | 1 packed | sections of blocks of `bitpack.rs` |
//! | 2 sparse | `sparse.rs`; no sections, as it decodes faster than the others restart |
//! | 3 huffman | sections of `huffman.rs` |
//!
//! With more than 1,024 residuals, a section has 512 of them, else all. Restart points, per section:
//!
//! | field | bytes | content |
//! |---|---|---|
//! | length | varint | bytes of the section |
//! | state | zigzag varint | not for the first, orders 1 and 2: the `y` before the section minus that before the previous section (0 before the first) |
//! | slope | zigzag varint | not for the first, order 2: the same for the difference of the two `y` before it |
//!
//! The column stores neither its count nor its end in bytes; the format around it stores the count.

pub(super) mod bitpack;
mod huffman;
pub(super) mod plan;
pub(super) mod reconstruct;
mod sparse;

use saturn_model::varint::{put_varint, put_zigzag, unzigzag};

use super::decimal::{to_float, value_at};
use super::simd::{self, FloatConversion};
use crate::wire::Reader;
use bitpack::BLOCK;
use huffman::HuffmanCode;
use plan::{Buffers, Coder, EncodingPlan, fill_residuals, scale_down};
use reconstruct::{Order, Reconstructor};

/// The number of residuals in one section.
const SECTION: usize = 512;
/// A column with at most this many residuals is a single section.
const UNDIVIDED_MAX: usize = 1024;

const GCD: u8 = 0x10;
const CENTRE: u8 = 0x20;
const LAST: u8 = 0x40;
const UNKNOWN: u8 = 0x80;

const CODERS: [Coder; 4] = [Coder::Zero, Coder::Packed, Coder::Sparse, Coder::Huffman];

/// Whether the column stores its last number in the header, so that it can be read without the residuals.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum LastNumber {
    Stored,
    Omitted,
}

/// Appends the column.
pub(super) fn encode(
    numbers: &[i64],
    plan: &EncodingPlan,
    last: LastNumber,
    buffers: &mut Buffers,
    out: &mut Vec<u8>,
) {
    let EncodingPlan { order, coder, gcd, centre, .. } = *plan;
    let numbers_scaled = scale_down(numbers, gcd, &mut buffers.scaled);
    fill_residuals(numbers_scaled, order, centre, &mut buffers.residuals);
    let coder = if buffers.residuals.is_empty() { Coder::Zero } else { coder };
    let y = |index: usize| numbers_scaled[index].wrapping_sub(numbers_scaled[0]);
    let with_last = last == LastNumber::Stored && coder != Coder::Zero;
    let flag = |set: bool, bit: u8| if set { bit } else { 0 };
    let kind = order as u8 | (coder as u8) << 2;
    out.push(kind | flag(gcd > 1, GCD) | flag(centre != 0, CENTRE) | flag(with_last, LAST));
    put_zigzag(out, numbers[0]);
    if gcd > 1 {
        put_varint(out, gcd);
    }
    if centre != 0 {
        put_zigzag(out, centre);
    }
    let slope = if order == Order::DeltasOfDeltas { y(1) } else { 0 };
    if order == Order::DeltasOfDeltas {
        put_zigzag(out, slope);
    }
    if with_last {
        let straight = straight_line(order, slope, centre, numbers.len());
        put_zigzag(out, y(numbers.len() - 1).wrapping_sub(straight));
    }
    match coder {
        Coder::Zero => {}
        Coder::Sparse => sparse::encode(&buffers.residuals, out),
        Coder::Packed if buffers.residuals.len() <= BLOCK => {
            bitpack::encode_block(&buffers.residuals, plan.width, out);
        }
        Coder::Packed => encode_sections(plan, &buffers.residuals, slope, out, &bitpack::encode),
        Coder::Huffman => {
            let code = plan.code.as_ref().expect("a plan with Huffman has its code");
            code.write(out);
            encode_sections(plan, &buffers.residuals, slope, out, &|section, out| code.encode(section, out));
        }
    }
}

/// Appends the restart points, then all sections.
fn encode_sections(
    plan: &EncodingPlan,
    residuals: &[u64],
    slope: i64,
    out: &mut Vec<u8>,
    encode: &dyn Fn(&[u64], &mut Vec<u8>),
) {
    if residuals.len() <= UNDIVIDED_MAX {
        encode(residuals, out);
        return;
    }
    let mut state = DecoderState::start(plan.order, slope);
    let mut before = DecoderState { y: 0, slope: 0 };
    let mut body = Vec::with_capacity(residuals.len());
    for (index, section) in residuals.chunks(SECTION).enumerate() {
        let start = body.len();
        encode(section, &mut body);
        put_varint(out, (body.len() - start) as u64);
        if index > 0 && plan.order != Order::Values {
            put_zigzag(out, state.y.wrapping_sub(before.y));
        }
        if index > 0 && plan.order == Order::DeltasOfDeltas {
            put_zigzag(out, state.slope.wrapping_sub(before.slope));
        }
        if index > 0 {
            before = state;
        }
        for residual in section {
            state.step(plan.order, unzigzag(*residual).wrapping_add(plan.centre));
        }
    }
    out.extend_from_slice(&body);
}

/// `y[n-1]` if all residuals were zero.
fn straight_line(order: Order, slope: i64, centre: i64, count: usize) -> i64 {
    let steps = i64::try_from(count).expect("counts are limited") - 1;
    match order {
        Order::Values => centre,
        Order::Deltas => centre.wrapping_mul(steps),
        Order::DeltasOfDeltas => {
            slope.wrapping_mul(steps).wrapping_add(centre.wrapping_mul(steps * (steps - 1) / 2))
        }
    }
}

/// Decoder state: the last `y` and the last difference.
#[derive(Clone, Copy, Debug)]
struct DecoderState {
    y: i64,
    slope: i64,
}

impl DecoderState {
    /// The state after the leading numbers that have no residual.
    fn start(order: Order, slope: i64) -> Self {
        if order == Order::DeltasOfDeltas { Self { y: slope, slope } } else { Self { y: 0, slope: 0 } }
    }

    /// The next `y`, from the residual with the centre added.
    fn step(&mut self, order: Order, residual: i64) -> i64 {
        match order {
            Order::Values => self.y = residual,
            Order::Deltas => self.y = self.y.wrapping_add(residual),
            Order::DeltasOfDeltas => {
                self.slope = self.slope.wrapping_add(residual);
                self.y = self.y.wrapping_add(self.slope);
            }
        }
        self.y
    }
}

/// The header that precedes a column's residuals.
#[derive(Clone, Debug)]
pub(super) struct Header {
    order: Order,
    coder: Coder,
    first: i64,
    gcd: u64,
    centre: i64,
    slope: i64,
    /// `y` of the last number, if stored or known without the residuals.
    last: Option<i64>,
}

impl Header {
    /// Reads the header of a column of `count` (at least 1) numbers.
    pub(super) fn read(reader: &mut Reader<'_>, count: usize) -> Option<Self> {
        let kind = reader.u8()?;
        let order = *Order::ALL.get(usize::from(kind & 3))?;
        let coder = CODERS[usize::from(kind >> 2 & 3)];
        if kind & UNKNOWN > 0 || count < order.head() {
            return None;
        }
        let first = reader.zigzag()?;
        let gcd = if kind & GCD > 0 { reader.varint()? } else { 1 };
        let centre = if kind & CENTRE > 0 { reader.zigzag()? } else { 0 };
        let slope = if order == Order::DeltasOfDeltas { reader.zigzag()? } else { 0 };
        let straight = straight_line(order, slope, centre, count);
        let last = match (kind & LAST > 0, coder, count) {
            (true, ..) => Some(straight.wrapping_add(reader.zigzag()?)),
            (false, _, 1) => Some(0),
            (false, Coder::Zero, _) => Some(straight),
            (false, ..) => None,
        };
        Some(Self { order, coder, first, gcd, centre, slope, last })
    }

    /// The last number, if it is known without the residuals.
    pub(super) fn last(&self) -> Option<i64> {
        self.last.map(|y| self.number(y))
    }

    fn number(&self, y: i64) -> i64 {
        self.first.wrapping_add(y.wrapping_mul(self.gcd.cast_signed()))
    }

    /// Returns a reconstructor that continues from `state`.
    fn reconstructor(&self, state: DecoderState) -> Reconstructor {
        let Self { order, first, gcd, centre, .. } = *self;
        Reconstructor { order, first, gcd, centre, y: state.y, slope: state.slope }
    }
}

/// The output type of decoding a column: integers or floats.
pub(super) trait DecodeTarget: Copy {
    type Item: Copy + Default;

    /// Converts one number to an output item.
    fn item(self, number: i64) -> Self::Item;

    /// Converts residuals to output items, one per item of `out`.
    fn restore(self, reconstructor: &mut Reconstructor, residuals: &[u64], out: &mut [Self::Item]);

    /// Whether two items are equal bit for bit.
    fn is_same(a: Self::Item, b: Self::Item) -> bool;
}

/// Decodes to plain integers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Integers;

impl DecodeTarget for Integers {
    type Item = i64;

    fn item(self, number: i64) -> i64 {
        number
    }

    fn restore(self, reconstructor: &mut Reconstructor, residuals: &[u64], out: &mut [i64]) {
        let done = simd::numbers(reconstructor, residuals, out);
        let rest = &mut out[done..];
        reconstructor.reconstruct(&residuals[done..], |at, number| rest[at] = number);
    }

    fn is_same(a: i64, b: i64) -> bool {
        a == b
    }
}

/// Decodes to floats by converting each integer.
impl DecodeTarget for FloatConversion {
    type Item = f64;

    fn item(self, number: i64) -> f64 {
        match self {
            Self::Whole => to_float(number),
            Self::Divide(power) => to_float(number) / power,
            Self::Multiply(fraction) => to_float(number) * fraction,
            Self::Rank => value_at(number),
        }
    }

    fn restore(self, reconstructor: &mut Reconstructor, residuals: &[u64], out: &mut [f64]) {
        let done = simd::values(reconstructor, self, residuals, out);
        let (residuals, rest) = (&residuals[done..], &mut out[done..]);
        match self {
            Self::Whole => reconstructor.reconstruct(residuals, |at, number| rest[at] = to_float(number)),
            Self::Divide(power) => {
                reconstructor.reconstruct(residuals, |at, number| rest[at] = to_float(number) / power)
            }
            _ => reconstructor.reconstruct(residuals, |at, number| rest[at] = self.item(number)),
        }
    }

    fn is_same(a: f64, b: f64) -> bool {
        a.to_bits() == b.to_bits()
    }
}

/// Appends the numbers at `range` of a column of `count` numbers to `out`. Returns `None` if the column is
/// corrupt (including a missing last number), or if the range is out of bounds. The reader is positioned
/// after the column only if the range reaches its end.
pub(super) fn decode<T: DecodeTarget>(
    reader: &mut Reader<'_>,
    count: usize,
    range: std::ops::Range<usize>,
    last: LastNumber,
    target: T,
    out: &mut Vec<T::Item>,
) -> Option<()> {
    let header = Header::read(reader, count)?;
    let incomplete = last == LastNumber::Stored && header.last.is_none();
    if range.start > range.end || range.end > count || incomplete {
        return None;
    }
    let head = header.order.head();
    let residuals = count - head;
    let wanted = range.start.saturating_sub(head)..range.end.saturating_sub(head);
    let base = out.len();
    let mut column = ColumnDecoder {
        reconstructor: header.reconstructor(DecoderState::start(header.order, header.slope)),
        target,
        out,
        residuals,
    };
    let is_divided = matches!(header.coder, Coder::Packed | Coder::Huffman) && residuals > UNDIVIDED_MAX;
    if !is_divided || wanted.start < SECTION {
        column.out.push(target.item(header.first));
        if head == 2 {
            column.out.push(target.item(header.number(header.slope)));
        }
    }
    let begun_at = match header.coder {
        Coder::Packed | Coder::Huffman if residuals == 0 => return None,
        Coder::Zero => column.zeros(),
        Coder::Sparse => column.sparse(reader)?,
        Coder::Packed => column.sections(&header, None, reader, wanted)?,
        Coder::Huffman => {
            let decoder = HuffmanCode::read(reader)?.decoder();
            column.sections(&header, Some(&decoder), reader, wanted)?
        }
    };
    let decoded = &out[base..];
    if begun_at + decoded.len() == count
        && let Some(last) = header.last()
        && !decoded.last().is_some_and(|decoded| T::is_same(*decoded, target.item(last)))
    {
        return None;
    }
    out.truncate(base + range.end - begun_at);
    out.drain(base..base + range.start - begun_at);
    Some(())
}

/// Decodes a column whose numbers after the first are all equal, with a few exceptions. Returns the common
/// number, and passes the index and value of each exception to `others`. Returns `None` without moving the
/// reader if the column is of another kind, and `Some(None)` if it is corrupt. Only for columns that do not
/// store their last number.
pub(super) fn decode_exceptions(
    reader: &mut Reader<'_>,
    count: usize,
    mut others: impl FnMut(usize, i64),
) -> Option<Option<i64>> {
    let mut after_header = reader.clone();
    let header = Header::read(&mut after_header, count)?;
    if header.order != Order::Values || header.coder != Coder::Sparse {
        return None;
    }
    *reader = after_header;
    let number = |residual: u64| header.number(unzigzag(residual).wrapping_add(header.centre));
    let read = sparse::each_nonzero(reader, count - 1, |at, residual| others(at + 1, number(residual)));
    Some(read.map(|()| number(0)))
}

/// A column being decoded.
struct ColumnDecoder<'a, T: DecodeTarget> {
    reconstructor: Reconstructor,
    target: T,
    out: &'a mut Vec<T::Item>,
    residuals: usize,
}

impl<T: DecodeTarget> ColumnDecoder<'_, T> {
    fn restore(&mut self, residuals: &[u64]) {
        let start = self.out.len();
        self.out.resize(start + residuals.len(), T::Item::default());
        self.target.restore(&mut self.reconstructor, residuals, &mut self.out[start..]);
    }

    /// Decodes a column whose residuals are all zero. Like the other coders, returns the index of the first
    /// appended number.
    fn zeros(&mut self) -> usize {
        let zeros = [0; BLOCK];
        for start in (0..self.residuals).step_by(BLOCK) {
            self.restore(&zeros[..BLOCK.min(self.residuals - start)]);
        }
        0
    }

    fn sparse(&mut self, reader: &mut Reader<'_>) -> Option<usize> {
        let mut numbers = vec![0; self.residuals];
        sparse::each_nonzero(reader, self.residuals, |position, number| numbers[position] = number)?;
        self.restore(&numbers);
        Some(0)
    }

    /// Decodes the sections that hold the residuals in `wanted`. Without a Huffman decoder, they are
    /// bit-packed.
    fn sections(
        &mut self,
        header: &Header,
        decoder: Option<&huffman::Decoder>,
        reader: &mut Reader<'_>,
        wanted: std::ops::Range<usize>,
    ) -> Option<usize> {
        if self.residuals <= UNDIVIDED_MAX {
            self.section(decoder, reader, self.residuals)?;
            return Some(0);
        }
        let from = wanted.start / SECTION;
        let (mut skipped, mut bytes) = (0_usize, 0_usize);
        let mut restart = DecoderState { y: 0, slope: 0 };
        for index in 0..self.residuals.div_ceil(SECTION) {
            let length = usize::try_from(reader.varint()?).ok()?;
            if index > 0 && header.order != Order::Values {
                restart.y = restart.y.wrapping_add(reader.zigzag()?);
            }
            if index > 0 && header.order == Order::DeltasOfDeltas {
                restart.slope = restart.slope.wrapping_add(reader.zigzag()?);
            }
            if index < from {
                skipped = skipped.checked_add(length)?;
            }
            if index == from && index > 0 {
                self.reconstructor = header.reconstructor(restart);
            }
            bytes = bytes.checked_add(length)?;
        }
        let mut body = Reader::new(reader.take(bytes)?);
        body.take(skipped)?;
        for section in from..wanted.end.div_ceil(SECTION) {
            self.section(decoder, &mut body, SECTION.min(self.residuals - section * SECTION))?;
        }
        if wanted.end == self.residuals && !body.is_empty() {
            return None;
        }
        Some(if from == 0 { 0 } else { header.order.head() + from * SECTION })
    }

    fn section(
        &mut self,
        decoder: Option<&huffman::Decoder>,
        reader: &mut Reader<'_>,
        length: usize,
    ) -> Option<()> {
        if let Some(decoder) = decoder {
            let mut buffer = [0; UNDIVIDED_MAX];
            let numbers = &mut buffer[..length];
            decoder.decode(reader, numbers)?;
            self.restore(numbers);
            return Some(());
        }
        let mut buffer = [0; BLOCK];
        for start in (0..length).step_by(BLOCK) {
            let numbers = &mut buffer[..BLOCK.min(length - start)];
            bitpack::decode_block(reader, numbers)?;
            self.restore(numbers);
        }
        Some(())
    }
}
