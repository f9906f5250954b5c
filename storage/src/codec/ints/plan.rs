//! Chooses the encoding of an integer column: gcd, order of differences, centre and coder.
//!
//! Costs are integer numbers of bits, computed from counts of bit lengths, and choices are made in a fixed
//! order, so equal numbers give the same plan on every machine. There is no trial encoding. The format is in
//! `ints.rs`.

use saturn_model::varint::zigzag;

use super::bitpack::{self, BLOCK};
use super::huffman::{self, HuffmanCode};
use super::reconstruct::Order;
use super::sparse;
use crate::codec::Effort;
use crate::codec::bitio::bit_length;
use crate::codec::simd::LengthCounts;

/// How residuals are encoded.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::codec) enum Coder {
    Zero,
    Packed,
    Sparse,
    Huffman,
}

/// The centre is the approximate median of this many residuals.
const SAMPLE: usize = 27;
/// The number of residuals per order that are sampled to decide which orders are evaluated in full.
const FIRST_SAMPLE: usize = 9;
/// Bits by which an order may be worse in that sample and still be evaluated.
const SAMPLE_TOLERANCE: u32 = 5;

/// How a column will be encoded, and what that costs.
#[derive(Clone, Debug)]
pub(in crate::codec) struct EncodingPlan {
    pub(in crate::codec) order: Order,
    pub(in crate::codec) coder: Coder,
    pub(in crate::codec) gcd: u64,
    pub(in crate::codec) centre: i64,
    pub(in crate::codec) code: Option<HuffmanCode>,
    /// The width of the only block, if the residuals fit one and are packed.
    pub(in crate::codec) width: u32,
    /// Bits of the residuals, plus a little for the header. Exact for up to 128 residuals; otherwise too low
    /// by at most the restart points.
    pub(in crate::codec) cost: u64,
}

/// Buffers that are reused from column to column.
#[derive(Clone, Debug, Default)]
pub(in crate::codec) struct Buffers {
    pub(in crate::codec) scaled: Vec<i64>,
    pub(in crate::codec) residuals: Vec<u64>,
}

/// Chooses the cheapest way to encode `numbers`, of which there is at least one.
pub(in crate::codec) fn choose_plan(numbers: &[i64], effort: Effort, buffers: &mut Buffers) -> EncodingPlan {
    let gcd = gcd_of_deltas(numbers);
    let numbers_scaled = scale_down(numbers, gcd, &mut buffers.scaled);
    let mut best: Option<(EncodingPlan, LengthCounts)> = None;
    let sampled = Order::ALL.map(|order| sampled_centre::<FIRST_SAMPLE>(numbers_scaled, order).1);
    let limit = *sampled.iter().min().expect("three orders");
    for (order, cost) in Order::ALL.into_iter().zip(sampled) {
        // Evaluating all residuals is the most expensive step, so skip an order whose sample is much worse.
        if order.head() > numbers.len() || cost > limit + SAMPLE_TOLERANCE {
            continue;
        }
        let (centre, _) = sampled_centre::<SAMPLE>(numbers_scaled, order);
        fill_residuals(numbers_scaled, order, centre, &mut buffers.residuals);
        let counts = bitpack::count_lengths(&buffers.residuals);
        let (coder, width, cost) = cheapest_coder(&counts);
        let cost = cost + u64::from(bit_length(zigzag(centre)));
        if best.as_ref().is_none_or(|(best, _)| cost < best.cost) {
            best = Some((EncodingPlan { order, coder, gcd, centre, code: None, width, cost }, counts));
        }
        if coder == Coder::Zero {
            break;
        }
    }
    let (mut best, counts) = best.expect("order 0 needs only one number");
    if effort == Effort::Dense && best.coder != Coder::Zero {
        try_huffman(&mut best, &counts);
    }
    best.cost += u64::from(bit_length(zigzag(numbers[0]))) + u64::from(bit_length(gcd));
    best
}

/// The gcd of all differences; 1 if all of them are zero.
fn gcd_of_deltas(numbers: &[i64]) -> u64 {
    let mut gcd = 0_u64;
    for pair in numbers.windows(2) {
        let delta = pair[1].wrapping_sub(pair[0]).unsigned_abs();
        if delta == 0 || delta == gcd || (gcd > 0 && delta.is_multiple_of(gcd)) {
            continue;
        }
        let (mut a, mut b) = (gcd, delta);
        while b > 0 {
            (a, b) = (b, a % b);
        }
        gcd = a;
        if gcd == 1 {
            break;
        }
    }
    // A divisor of 2^63 would not fit a signed number.
    if gcd > i64::MAX.unsigned_abs() { 1 } else { gcd.max(1) }
}

/// Returns a column with the same differences as `y`, using `scaled` if there is a gcd. It sums the divided
/// differences, because a distance that wrapped need not be a multiple of the gcd.
pub(in crate::codec) fn scale_down<'a>(numbers: &'a [i64], gcd: u64, scaled: &'a mut Vec<i64>) -> &'a [i64] {
    if gcd == 1 {
        return numbers;
    }
    let divisor = gcd.cast_signed();
    let mut y = 0_i64;
    scaled.clear();
    scaled.push(0);
    scaled.extend(numbers.windows(2).map(|pair| {
        let delta = pair[1].wrapping_sub(pair[0]);
        y = y.wrapping_add(if delta == 0 { 0 } else { delta / divisor });
        y
    }));
    scaled
}

/// Fills `residuals` with the zigzag-encoded residuals of this order.
pub(in crate::codec) fn fill_residuals(numbers: &[i64], order: Order, centre: i64, residuals: &mut Vec<u64>) {
    residuals.clear();
    let delta = |pair: &[i64]| pair[1].wrapping_sub(pair[0]);
    match order {
        Order::Values => {
            let base = numbers[0].wrapping_add(centre);
            residuals.extend(numbers[1..].iter().map(|x| zigzag(x.wrapping_sub(base))));
        }
        Order::Deltas => {
            residuals.extend(numbers.windows(2).map(|pair| zigzag(delta(pair).wrapping_sub(centre))));
        }
        Order::DeltasOfDeltas => {
            residuals.extend(numbers.windows(3).map(|three| {
                let change = delta(&three[1..]).wrapping_sub(delta(&three[..2]));
                zigzag(change.wrapping_sub(centre))
            }));
        }
    }
}

/// Returns the approximate median of `SAMPLE` (a power of three) evenly spaced residuals, and their cost in
/// bits. The work is the same for all column lengths.
fn sampled_centre<const SAMPLE: usize>(numbers: &[i64], order: Order) -> (i64, u32) {
    let count = numbers.len().saturating_sub(order.head());
    if count == 0 {
        return (0, 0);
    }
    let mut sample = [0_i64; SAMPLE];
    for (index, slot) in sample.iter_mut().enumerate() {
        let at = order.head() + index * count / SAMPLE;
        let delta = numbers[at].wrapping_sub(numbers[at - 1]);
        *slot = match order {
            Order::Values => numbers[at].wrapping_sub(numbers[0]),
            Order::Deltas => delta,
            Order::DeltasOfDeltas => delta.wrapping_sub(numbers[at - 1].wrapping_sub(numbers[at - 2])),
        };
    }
    let centre = median_of_medians(sample);
    let bits = sample.iter().map(|residual| bit_length(zigzag(residual.wrapping_sub(centre))));
    (centre, bits.sum())
}

/// Approximates the median without branches, by repeatedly taking medians of three.
fn median_of_medians<const SAMPLE: usize>(mut sample: [i64; SAMPLE]) -> i64 {
    let mut left = SAMPLE;
    while left > 1 {
        for index in 0..left / 3 {
            let [a, b, c] = [sample[3 * index], sample[3 * index + 1], sample[3 * index + 2]];
            sample[index] = a.min(b).max(a.max(b).min(c));
        }
        left /= 3;
    }
    sample[0]
}

/// Returns the cheapest coder other than Huffman for residuals with these bit lengths, their best width, and
/// the cost in bits.
fn cheapest_coder(counts: &LengthCounts) -> (Coder, u32, u64) {
    let total: u32 = counts.iter().sum();
    if counts[0] == total {
        return (Coder::Zero, 0, 0);
    }
    let (width, packed) = bitpack::best_width(counts);
    let packed = packed + 8 * u64::from(total).div_ceil(BLOCK as u64);
    if counts[0] >= total / 2 {
        let sparse = sparse::cost_max(counts);
        if sparse < packed {
            return (Coder::Sparse, width, sparse);
        }
    }
    (Coder::Packed, width, packed)
}

/// Switches the plan to Huffman coding if that saves enough for residuals with these bit lengths.
fn try_huffman(plan: &mut EncodingPlan, counts: &LengthCounts) {
    if huffman::cost_min(counts) * 10 > plan.cost * 9 {
        return;
    }
    let code = HuffmanCode::of(counts);
    let huffman = code.cost(counts) + code.table_cost() + 16;
    // Huffman decodes several times slower than the other coders, so it must save a tenth.
    if huffman * 10 <= plan.cost * 9 {
        *plan = EncodingPlan { coder: Coder::Huffman, code: Some(code), cost: huffman, ..*plan };
    }
}
