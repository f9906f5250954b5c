//! Chunk encoding for float values.
//!
//! | field | bytes | content |
//! |---|---|---|
//! | kind | 1 | bits 0-2: class; bit 3: a value is below the one before (a reset); bit 4: has stale markers; bit 5: has other values that are not finite; bits 6-7: version 1 |
//! | count | varint | number of values, 1 to 65,536 |
//! | body | rest | by class |
//!
//! | class | body |
//! |---|---|
//! | 0 constant | 8 bytes: the bits of all values, little-endian |
//! | 1 constant decimal | exponent `e` (1 byte); `m` (zigzag varint): all values are `m / 10^e` |
//! | 2 decimal | scale; patches; column of `m` |
//! | 3 near decimal | scale; patches; bytes of the next column (varint); column of `m`; column of residuals in units in the last place |
//! | 4 places | scale (0); patches; column of the values' ranks in the order of all values: the bits as a signed number, all but the sign inverted if it is negative |
//! | 5 xor | 8 bytes: the bits of the last value, little-endian; stream of `xor.rs` |
//!
//! Scale, 1 byte: bits 0-3: exponent `e`; bit 4: values are `m * 10^-e` instead of `m / 10^e`; bit 5: there are
//! patches. Columns are those of `ints.rs`, with the last number stored.
//!
//! Patches, if any: their count (varint), then for each a varint of twice the number of values since the
//! previous patch (exclusive; from the start for the first). One is added if 8 bytes with the value's bits
//! follow; otherwise the value is a stale marker. A patch overrides the value in the column.

use std::ops::Range;

use saturn_model::varint::{put_varint, put_zigzag};
use saturn_model::{STALE_NAN_BITS, is_stale_nan};

use super::bitio::bit_length;
use super::decimal::{self, Scale, rank, value_at};
use super::ints::plan::choose_plan;
use super::ints::{self, Integers, LastNumber};
use super::simd::FloatConversion;
use super::{CHUNK_SAMPLES_MAX, Effort, FORMAT_VERSION, Scratch, VERSION_SHIFT, xor};
use crate::wire::Reader;

const CONSTANT: u8 = 0;
const CONSTANT_DECIMAL: u8 = 1;
const DECIMAL: u8 = 2;
const NEAR_DECIMAL: u8 = 3;
const RANKS: u8 = 4;
const XOR: u8 = 5;
const CLASS_MASK: u8 = 7;

const EXPONENT_MASK: u8 = 0x0f;
const MULTIPLY: u8 = 0x10;
const PATCHED: u8 = 0x20;
const SCALE_UNKNOWN: u8 = 0xc0;

/// Bits of a patch that is not a stale marker, for estimates.
const PATCH_COST: u64 = 72;

/// The flags in a chunk's kind byte that describe its values.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct ValueFlags(u8);

impl ValueFlags {
    const RESET: u8 = 0x08;
    const STALE: u8 = 0x10;
    const NOT_FINITE: u8 = 0x20;

    fn of(values: &[f64]) -> Self {
        // The usual case, in vector instructions.
        let mask = |is_true: bool| u64::from(is_true).wrapping_neg();
        if values.iter().fold(u64::MAX, |all, value| all & mask(value.abs() < f64::INFINITY)) > 0 {
            let pairs = values.iter().zip(&values[1..]);
            let resets = pairs.fold(0, |any, (before, value)| any | mask(value < before));
            return Self(if resets > 0 { Self::RESET } else { 0 });
        }

        let mut flags = 0;
        let mut last = f64::NEG_INFINITY;
        for value in values {
            if !value.is_finite() {
                flags |= if is_stale_nan(*value) { Self::STALE } else { Self::NOT_FINITE };
            }
            if *value < last {
                flags |= Self::RESET;
            }
            last = if value.is_nan() { last } else { *value };
        }
        Self(flags)
    }
}

/// Appends the chunk of `values` to `out`.
///
/// # Panics
/// If there are no values, or more than [`CHUNK_SAMPLES_MAX`].
pub(crate) fn encode_values(values: &[f64], effort: Effort, scratch: &mut Scratch, out: &mut Vec<u8>) {
    assert!((1..=CHUNK_SAMPLES_MAX).contains(&values.len()), "{} values in a chunk", values.len());
    let flags = ValueFlags::of(values);
    let kind = out.len();
    out.push(FORMAT_VERSION << VERSION_SHIFT | flags.0);
    put_varint(out, values.len() as u64);
    let bits = values[0].to_bits();
    let class = if values.iter().all(|value| value.to_bits() == bits) {
        encode_constant(values[0], out)
    } else {
        encode_varying(values, effort, scratch, out)
    };
    out[kind] |= class;
}

fn encode_constant(value: f64, out: &mut Vec<u8>) -> u8 {
    for exponent in 0..=decimal::EXPONENT_MAX {
        // From 2^47 on, a varint is as long as the raw bits.
        if let Some(number) = decimal::decimal(value, exponent).filter(|m| bit_length(m.unsigned_abs()) < 48)
        {
            out.push(exponent);
            put_zigzag(out, number);
            return CONSTANT_DECIMAL;
        }
    }
    out.extend_from_slice(&value.to_bits().to_le_bytes());
    CONSTANT
}

/// Encodes the values as decimals if all finite values are decimal, and otherwise in the cheapest class.
fn encode_varying(values: &[f64], effort: Effort, scratch: &mut Scratch, out: &mut Vec<u8>) -> u8 {
    let Scratch { buffers, numbers, residuals, ranks, patches } = scratch;
    let patched = |patches: &[usize]| PATCH_COST * patches.len() as u64;

    let exponent = decimal::decimals(values, numbers, patches);
    let decimal = exponent.map(|exponent| (exponent, choose_plan(numbers, effort, buffers)));
    if let Some((exponent, plan)) = &decimal
        && !patches.iter().any(|index| values[*index].is_finite())
    {
        put_scale(Scale::Divide(*exponent), values, patches, out);
        ints::encode(numbers, plan, LastNumber::Stored, buffers, out);
        return DECIMAL;
    }
    let decimal_cost = decimal.as_ref().map_or(u64::MAX, |(_, plan)| plan.cost + patched(patches));

    let near = decimal::near_scale(values)
        .filter(|scale| decimal::near_decimals(values, *scale, numbers, residuals, patches))
        .map(|scale| (scale, choose_plan(numbers, effort, buffers), choose_plan(residuals, effort, buffers)));
    let near_cost = near.as_ref().map_or(u64::MAX, |(_, m, rest)| m.cost + rest.cost + patched(patches) + 16);

    fill_ranks(values, ranks, patches);
    let ranks_plan = choose_plan(ranks, effort, buffers);
    let ranks_cost = ranks_plan.cost + patched(patches);
    let xor_cost = xor::cost(values) as u64 * 8 + 64;

    let least = decimal_cost.min(near_cost).min(ranks_cost).min(xor_cost);
    if let Some((exponent, plan)) = decimal.filter(|_| decimal_cost == least) {
        decimal::decimals_at(values, exponent, numbers, patches);
        put_scale(Scale::Divide(exponent), values, patches, out);
        ints::encode(numbers, &plan, LastNumber::Stored, buffers, out);
        return DECIMAL;
    }
    if let Some((scale, plan, residual_plan)) = near.filter(|_| near_cost == least) {
        decimal::near_decimals(values, scale, numbers, residuals, patches);
        put_scale(scale, values, patches, out);
        let mut column = Vec::with_capacity(values.len() * 8);
        ints::encode(numbers, &plan, LastNumber::Stored, buffers, &mut column);
        put_varint(out, column.len() as u64);
        out.extend_from_slice(&column);
        ints::encode(residuals, &residual_plan, LastNumber::Stored, buffers, out);
        return NEAR_DECIMAL;
    }
    if ranks_cost == least {
        put_scale(Scale::Divide(0), values, patches, out);
        ints::encode(ranks, &ranks_plan, LastNumber::Stored, buffers, out);
        return RANKS;
    }
    let last = values[values.len() - 1];
    out.extend_from_slice(&last.to_bits().to_le_bytes());
    xor::encode(values, out);
    XOR
}

/// Fills `ranks`. Values that are not finite are patched if they are at most a 16th of all values.
fn fill_ranks(values: &[f64], ranks: &mut Vec<i64>, patches: &mut Vec<usize>) {
    ranks.clear();
    patches.clear();
    let not_finite = values.iter().filter(|value| !value.is_finite()).count();
    if not_finite == 0 || not_finite * 16 > values.len() {
        ranks.extend(values.iter().map(|value| rank(*value)));
        return;
    }
    let mut last = values.iter().find(|value| value.is_finite()).map_or(0, |value| rank(*value));
    for (index, value) in values.iter().enumerate() {
        if value.is_finite() {
            last = rank(*value);
        } else {
            patches.push(index);
        }
        ranks.push(last);
    }
}

/// Appends the scale and the patches.
fn put_scale(scale: Scale, values: &[f64], patches: &[usize], out: &mut Vec<u8>) {
    let byte = match scale {
        Scale::Divide(exponent) => exponent,
        Scale::Multiply(exponent) => exponent | MULTIPLY,
    };
    if patches.is_empty() {
        out.push(byte);
        return;
    }
    out.push(byte | PATCHED);
    put_varint(out, patches.len() as u64);
    let mut next = 0;
    for index in patches {
        let gap = (index - next) as u64;
        let bits = values[*index].to_bits();
        put_varint(out, gap << 1 | u64::from(bits != STALE_NAN_BITS));
        if bits != STALE_NAN_BITS {
            out.extend_from_slice(&bits.to_le_bytes());
        }
        next = index + 1;
    }
}

/// The encoded patches of a chunk.
#[derive(Clone, Debug)]
struct Patches<'a> {
    left: usize,
    next: usize,
    reader: Reader<'a>,
}

impl<'a> Patches<'a> {
    /// Reads the scale and the patches, and advances the reader past them.
    fn read(reader: &mut Reader<'a>, count: usize) -> Option<(Scale, Self)> {
        let byte = reader.u8()?;
        if byte & SCALE_UNKNOWN > 0 {
            return None;
        }
        let exponent = byte & EXPONENT_MASK;
        let scale = if byte & MULTIPLY > 0 { Scale::Multiply(exponent) } else { Scale::Divide(exponent) };
        let left = if byte & PATCHED > 0 { reader.count()? } else { 0 };
        let patches = Self { left, next: 0, reader: reader.clone() };
        let mut skim = patches.clone();
        while skim.left > 0 {
            let (index, _) = skim.take()?;
            if index >= count {
                return None;
            }
        }
        *reader = skim.reader;
        Some((scale, patches))
    }

    /// Reads the next patch. At least one must be left.
    fn take(&mut self) -> Option<(usize, f64)> {
        let word = self.reader.varint()?;
        let index = self.next.checked_add(usize::try_from(word >> 1).ok()?)?;
        let bits = if word & 1 == 1 { self.reader.u64()? } else { STALE_NAN_BITS };
        self.left -= 1;
        self.next = index + 1;
        Some((index, f64::from_bits(bits)))
    }

    /// Applies the patches within `range` to `values`, which holds that range.
    fn apply(mut self, range: &Range<usize>, values: &mut [f64]) -> Option<()> {
        while self.left > 0 {
            let (index, value) = self.take()?;
            if range.contains(&index) {
                *values.get_mut(index - range.start)? = value;
            }
        }
        Some(())
    }
}

/// Reads the class and the value count.
fn read_kind(reader: &mut Reader<'_>) -> Option<(u8, usize)> {
    let kind = reader.u8()?;
    let count = usize::try_from(reader.varint()?).ok()?;
    let known = kind >> VERSION_SHIFT == FORMAT_VERSION && (1..=CHUNK_SAMPLES_MAX).contains(&count);
    known.then_some((kind & CLASS_MASK, count))
}

/// Appends all values of a chunk. Returns `None` if the chunk is corrupt.
pub(super) fn decode_values(chunk: &[u8], scratch: &mut Scratch, values: &mut Vec<f64>) -> Option<()> {
    let (_, count) = read_kind(&mut Reader::new(chunk))?;
    decode_value_range(chunk, 0..count, scratch, values)
}

/// Appends the values at `range`. In a chunk of more than 1,024 values, it decodes little more than that
/// range. Returns `None` if the chunk is corrupt or too short.
pub(crate) fn decode_value_range(
    chunk: &[u8],
    range: Range<usize>,
    scratch: &mut Scratch,
    values: &mut Vec<f64>,
) -> Option<()> {
    let mut reader = Reader::new(chunk);
    let (class, count) = read_kind(&mut reader)?;
    if range.start > range.end || range.end > count {
        return None;
    }
    let at_end = range.end == count;
    let start = values.len();
    match class {
        CONSTANT => values.resize(start + range.len(), f64::from_bits(reader.u64()?)),
        CONSTANT_DECIMAL => {
            let exponent = reader.u8().filter(|exponent| *exponent <= decimal::EXPONENT_MAX)?;
            values.resize(start + range.len(), Scale::Divide(exponent).value(reader.zigzag()?));
        }
        DECIMAL | NEAR_DECIMAL | RANKS => {
            let (scale, patches) = Patches::read(&mut reader, count)?;
            if class == NEAR_DECIMAL {
                let bytes = usize::try_from(reader.varint()?).ok()?;
                let mut column = Reader::new(reader.take(bytes)?);
                ints::decode(
                    &mut column,
                    count,
                    range.clone(),
                    LastNumber::Stored,
                    scale.conversion(),
                    values,
                )?;
                scratch.residuals.clear();
                let residuals = &mut scratch.residuals;
                ints::decode(&mut reader, count, range.clone(), LastNumber::Stored, Integers, residuals)?;
                for (value, residual) in values[start..].iter_mut().zip(residuals) {
                    *value = value_at(rank(*value).wrapping_add(*residual));
                }
                if at_end && !column.is_empty() {
                    return None;
                }
            } else {
                let conversion = if class == DECIMAL { scale.conversion() } else { FloatConversion::Rank };
                ints::decode(&mut reader, count, range.clone(), LastNumber::Stored, conversion, values)?;
            }
            patches.apply(&range, &mut values[start..])?;
        }
        XOR => {
            let last = reader.u64()?;
            xor::decode(&mut reader, count, range, values)?;
            if at_end && values.last().is_some_and(|value| value.to_bits() != last) {
                return None;
            }
        }
        _ => return None,
    }
    (!at_end || reader.is_empty()).then_some(())
}

/// The name of a chunk's class. `None` if there is no such class.
pub(crate) fn class_name(chunk: &[u8]) -> Option<&'static str> {
    let (class, _) = read_kind(&mut Reader::new(chunk))?;
    let names = ["constant", "constant decimal", "decimal", "near decimal", "places", "xor"];
    names.get(usize::from(class)).copied()
}
