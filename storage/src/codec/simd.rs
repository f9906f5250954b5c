//! AVX2 versions of the inner decoding loops, and of the slowest loop of the encoder.
//!
//! Each function processes a prefix of its input, returns the length of that prefix, and leaves the rest to
//! the equivalent scalar loop. On other processors the prefix is empty. The results are equal bit for bit
//! (see the tests below). The released binary targets x86-64-v2, so AVX2 is detected at run time; the
//! standard library caches the result. No code is specific to other architectures, so tests on x86-64 cover all
//! that they run.
//!
//! All `unsafe` code is in this module: calls to AVX2 functions after feature detection, and loads and stores
//! after length checks. It makes decoding about twice as fast as the scalar loops.
#![cfg_attr(
    target_arch = "x86_64",
    expect(
        unsafe_code,
        reason = "vector loads, stores and calls; bounds and features are checked beside them"
    )
)]
#![cfg_attr(not(target_arch = "x86_64"), expect(unused_variables, reason = "only x86-64 has vector loops"))]

use super::ints::reconstruct::Reconstructor;

/// How often each bit length occurs.
pub(super) type LengthCounts = [u32; 65];

/// The conversion from decoded integers to float values.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum FloatConversion {
    /// `m`
    Whole,
    /// `m / power`
    Divide(f64),
    /// `m * fraction`
    Multiply(f64),
    /// The value with rank `m` in the order of all doubles.
    Rank,
}

/// Unpacks `width` bits into each of `numbers`, as far as whole words can be loaded from `window`. Returns how
/// many numbers were unpacked.
pub(super) fn unpack(window: &[u8], width: usize, numbers: &mut [u64]) -> usize {
    #[cfg(target_arch = "x86_64")]
    if let Some(avx2) = x86::Avx2::detect() {
        return avx2.unpack(window, width, numbers);
    }
    0
}

/// Adds the bit lengths of at most a block of numbers to `counts`. Returns how many numbers were counted.
pub(super) fn count_lengths(block: &[u64], counts: &mut LengthCounts) -> usize {
    #[cfg(target_arch = "x86_64")]
    if let Some(avx2) = x86::Avx2::detect() {
        return avx2.count_lengths(block, counts);
    }
    0
}

/// Reconstructs integers from residuals. Returns how many were done, a multiple of four, and advances
/// `reconstructor` past them.
pub(super) fn numbers(reconstructor: &mut Reconstructor, residuals: &[u64], out: &mut [i64]) -> usize {
    #[cfg(target_arch = "x86_64")]
    if let Some(avx2) = x86::Avx2::detect() {
        return avx2.numbers(reconstructor, residuals, out);
    }
    0
}

/// Reconstructs float values from residuals, like [`numbers`].
pub(super) fn values(
    reconstructor: &mut Reconstructor,
    conversion: FloatConversion,
    residuals: &[u64],
    out: &mut [f64],
) -> usize {
    #[cfg(target_arch = "x86_64")]
    if let Some(avx2) = x86::Avx2::detect() {
        return avx2.values(reconstructor, conversion, residuals, out);
    }
    0
}

#[cfg(test)]
thread_local! {
    static IS_DISABLED: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Runs `decode` with the portable loops only, as on a processor without AVX2.
#[cfg(test)]
pub(super) fn portably<T>(decode: impl FnOnce() -> T) -> T {
    IS_DISABLED.set(true);
    let result = decode();
    IS_DISABLED.set(false);
    result
}

#[cfg(target_arch = "x86_64")]
mod x86 {
    use std::arch::is_x86_feature_detected;
    use std::arch::x86_64::*;

    use super::super::ints::reconstruct::Order;
    use super::{FloatConversion, LengthCounts, Reconstructor};

    /// The largest width that [`Avx2::unpack`] handles.
    const WIDTH_MAX: usize = 29;

    /// Exists only if the processor has AVX2.
    pub(super) struct Avx2(());

    impl Avx2 {
        pub(super) fn detect() -> Option<Self> {
            #[cfg(test)]
            if super::IS_DISABLED.get() {
                return None;
            }
            is_x86_feature_detected!("avx2").then_some(Self(()))
        }

        pub(super) fn unpack(self, window: &[u8], width: usize, numbers: &mut [u64]) -> usize {
            // SAFETY: the processor has AVX2.
            unsafe {
                match width {
                    1..=15 => unpack_narrow(window, width, numbers),
                    16..=WIDTH_MAX => unpack_wide(window, width, numbers),
                    _ => 0,
                }
            }
        }

        pub(super) fn count_lengths(self, block: &[u64], counts: &mut LengthCounts) -> usize {
            // SAFETY: the processor has AVX2.
            unsafe { count_lengths(block, counts) }
        }

        pub(super) fn numbers(
            self,
            reconstructor: &mut Reconstructor,
            residuals: &[u64],
            out: &mut [i64],
        ) -> usize {
            assert_eq!(residuals.len(), out.len());
            // SAFETY: the processor has AVX2, and both slices have this length; `i64` may have any bits.
            unsafe { restore(reconstructor, residuals, out.as_mut_ptr().cast(), |number| number) }
        }

        pub(super) fn values(
            self,
            reconstructor: &mut Reconstructor,
            conversion: FloatConversion,
            residuals: &[u64],
            out: &mut [f64],
        ) -> usize {
            assert_eq!(residuals.len(), out.len());
            // SAFETY: the processor has AVX2, and both slices have this length; `f64` may have any bits.
            unsafe { values_avx2(reconstructor, conversion, residuals, out.as_mut_ptr().cast()) }
        }
    }

    /// Takes the length of each number below 2^52 from the exponent of `number + 0.5` as a float, and compares the lengths
    /// of 32 numbers at a time with each possible one.
    #[target_feature(enable = "avx2")]
    fn count_lengths(block: &[u64], counts: &mut LengthCounts) -> usize {
        const LIMIT: f64 = 4_503_599_627_370_496.0;

        assert!(block.len() <= 128);
        let quads = block.as_chunks::<4>().0;
        let longest = u64::BITS - block.iter().fold(0, |all, number| all | number).leading_zeros();
        if longest > 52 {
            return 0;
        }

        // Unused bytes stay 0, so the lengths are stored plus one.
        let mut lengths = [_mm256_setzero_si256(); 4];
        for (bytes, quads) in lengths.iter_mut().zip(quads.chunks(8)) {
            for quad in quads {
                let [a, b, c, d] = quad.map(u64::cast_signed);
                let sum =
                    _mm256_or_pd(_mm256_castsi256_pd(_mm256_set_epi64x(d, c, b, a)), _mm256_set1_pd(LIMIT));
                let exponents =
                    _mm256_srli_epi64::<52>(bits(_mm256_sub_pd(sum, _mm256_set1_pd(LIMIT - 0.5))));
                let own = _mm256_sub_epi64(exponents, _mm256_set1_epi64x(1021));
                *bytes = _mm256_or_si256(_mm256_slli_epi64::<8>(*bytes), own);
            }
        }

        let mut left = 4 * quads.len();
        for length in (0..=longest).rev() {
            let wanted = _mm256_set1_epi8((length + 1).to_le_bytes()[0].cast_signed());
            let equal =
                lengths.map(|bytes| _mm256_movemask_epi8(_mm256_cmpeq_epi8(bytes, wanted)).count_ones());
            let count: u32 = equal.iter().sum();
            counts[length as usize] += count;
            left -= count as usize;
            if left == 0 {
                break;
            }
        }
        4 * quads.len()
    }

    /// # Safety
    /// `out` can be written for as many words as there are residuals.
    #[target_feature(enable = "avx2")]
    unsafe fn values_avx2(
        reconstructor: &mut Reconstructor,
        conversion: FloatConversion,
        residuals: &[u64],
        out: *mut __m256i,
    ) -> usize {
        // SAFETY: the caller guarantees the same condition.
        unsafe {
            match conversion {
                FloatConversion::Whole => restore(reconstructor, residuals, out, |m| bits(to_float(m))),
                FloatConversion::Divide(power) => {
                    let power = _mm256_set1_pd(power);
                    restore(reconstructor, residuals, out, |m| bits(_mm256_div_pd(to_float(m), power)))
                }
                FloatConversion::Multiply(fraction) => {
                    let fraction = _mm256_set1_pd(fraction);
                    restore(reconstructor, residuals, out, |m| bits(_mm256_mul_pd(to_float(m), fraction)))
                }
                FloatConversion::Rank => restore(reconstructor, residuals, out, |m| {
                    let negative = _mm256_cmpgt_epi64(_mm256_setzero_si256(), m);
                    _mm256_xor_si256(m, _mm256_srli_epi64::<1>(negative))
                }),
            }
        }
    }

    /// Loads the eight bytes at `at`, which must lie entirely within `window`.
    ///
    /// # Safety
    /// `at + 8` is at most the length of `window`.
    #[inline]
    unsafe fn word(window: &[u8], at: usize) -> i64 {
        // SAFETY: the caller guarantees the bounds; the load needs no alignment.
        unsafe { window.as_ptr().add(at).cast::<i64>().read_unaligned() }
    }

    /// Four numbers of at most 15 bits begin at bit 0 or 4 of a byte and end within eight bytes of it.
    #[target_feature(enable = "avx2")]
    fn unpack_narrow(window: &[u8], width: usize, numbers: &mut [u64]) -> usize {
        let mask = _mm256_set1_epi64x((1 << width) - 1);
        let lane = width.cast_signed() as i64;
        let first = _mm256_set_epi64x(3 * lane, 2 * lane, lane, 0);
        let second = _mm256_add_epi64(first, _mm256_set1_epi64x((4 * lane) & 7));
        let middle = width / 2;
        let (mut at, mut done) = (0, 0);
        for group in numbers.as_chunks_mut::<8>().0 {
            if at + middle + 8 > window.len() {
                break;
            }
            // SAFETY: the larger offset was just checked; the group has room for two vectors.
            unsafe {
                let low = _mm256_set1_epi64x(word(window, at));
                let high = _mm256_set1_epi64x(word(window, at + middle));
                let out: *mut __m256i = group.as_mut_ptr().cast();
                _mm256_storeu_si256(out, _mm256_and_si256(_mm256_srlv_epi64(low, first), mask));
                _mm256_storeu_si256(out.add(1), _mm256_and_si256(_mm256_srlv_epi64(high, second), mask));
            }
            at += width;
            done += 8;
        }
        done
    }

    /// Two numbers of at most 29 bits begin at an even bit of a byte and end within eight bytes of it.
    #[target_feature(enable = "avx2")]
    fn unpack_wide(window: &[u8], width: usize, numbers: &mut [u64]) -> usize {
        let mask = _mm256_set1_epi64x((1 << width) - 1);
        let lane = width.cast_signed() as i64;
        let offset = |pair: usize| (2 * width * pair) >> 3;
        let shift = |pair: i64| (2 * lane * pair) & 7;
        let shifts = |a: i64, b: i64| _mm256_set_epi64x(shift(b) + lane, shift(b), shift(a) + lane, shift(a));
        let (first, second) = (shifts(0, 1), shifts(2, 3));
        let (mut at, mut done) = (0, 0);
        for group in numbers.as_chunks_mut::<8>().0 {
            if at + offset(3) + 8 > window.len() {
                break;
            }
            // SAFETY: the largest offset was just checked; the group has room for two vectors.
            unsafe {
                let pairs = |a: usize, b: usize| {
                    let (a, b) = (word(window, at + offset(a)), word(window, at + offset(b)));
                    _mm256_set_epi64x(b, b, a, a)
                };
                let out: *mut __m256i = group.as_mut_ptr().cast();
                _mm256_storeu_si256(out, _mm256_and_si256(_mm256_srlv_epi64(pairs(0, 1), first), mask));
                _mm256_storeu_si256(
                    out.add(1),
                    _mm256_and_si256(_mm256_srlv_epi64(pairs(2, 3), second), mask),
                );
            }
            at += width;
            done += 8;
        }
        done
    }

    /// # Safety
    /// `out` can be written for as many words as there are residuals.
    #[target_feature(enable = "avx2")]
    #[inline]
    unsafe fn restore(
        reconstructor: &mut Reconstructor,
        residuals: &[u64],
        out: *mut __m256i,
        conversion: impl Fn(__m256i) -> __m256i,
    ) -> usize {
        // Each case has its own loop, because otherwise every iteration would do the work of all cases.
        const VALUES: u8 = Order::Values as u8;
        const DELTAS: u8 = Order::Deltas as u8;
        const DELTAS_OF_DELTAS: u8 = Order::DeltasOfDeltas as u8;
        // SAFETY: the caller guarantees the same condition.
        unsafe {
            match (reconstructor.order, reconstructor.gcd) {
                (Order::Values, 1) => restore_as::<VALUES, false>(reconstructor, residuals, out, conversion),
                (Order::Values, _) => restore_as::<VALUES, true>(reconstructor, residuals, out, conversion),
                (Order::Deltas, 1) => restore_as::<DELTAS, false>(reconstructor, residuals, out, conversion),
                (Order::Deltas, _) => restore_as::<DELTAS, true>(reconstructor, residuals, out, conversion),
                (Order::DeltasOfDeltas, 1) => {
                    restore_as::<DELTAS_OF_DELTAS, false>(reconstructor, residuals, out, conversion)
                }
                (Order::DeltasOfDeltas, _) => {
                    restore_as::<DELTAS_OF_DELTAS, true>(reconstructor, residuals, out, conversion)
                }
            }
        }
    }

    /// # Safety
    /// `out` can be written for as many words as there are residuals.
    #[target_feature(enable = "avx2")]
    #[inline]
    unsafe fn restore_as<const ORDER: u8, const SCALED: bool>(
        reconstructor: &mut Reconstructor,
        residuals: &[u64],
        out: *mut __m256i,
        conversion: impl Fn(__m256i) -> __m256i,
    ) -> usize {
        let centre = _mm256_set1_epi64x(reconstructor.centre);
        let first = _mm256_set1_epi64x(reconstructor.first);
        let gcd = _mm256_set1_epi64x(reconstructor.gcd.cast_signed());
        let one = _mm256_set1_epi64x(1);
        let mut slope = _mm256_set1_epi64x(reconstructor.slope);
        let mut y = _mm256_set1_epi64x(reconstructor.y);
        let (groups, remainder) = residuals.as_chunks::<4>();
        let done = residuals.len() - remainder.len();
        for (at, group) in groups.iter().enumerate() {
            // SAFETY: the group has four words.
            let zigzag = unsafe { _mm256_loadu_si256(group.as_ptr().cast()) };
            let sign = _mm256_sub_epi64(_mm256_setzero_si256(), _mm256_and_si256(zigzag, one));
            let residual = _mm256_xor_si256(_mm256_srli_epi64::<1>(zigzag), sign);
            let residual = _mm256_add_epi64(residual, centre);
            let scaled = if ORDER == Order::Values as u8 {
                y = residual;
                y
            } else if ORDER == Order::Deltas as u8 {
                sums(residual, &mut y)
            } else {
                let slopes = sums(residual, &mut slope);
                sums(slopes, &mut y)
            };
            let scaled = if SCALED { product(scaled, gcd) } else { scaled };
            let number = conversion(_mm256_add_epi64(scaled, first));
            // SAFETY: the caller guarantees a word in `out` for each residual.
            unsafe { _mm256_storeu_si256(out.wrapping_add(at), number) };
        }
        if done > 0 {
            reconstructor.y = _mm256_extract_epi64::<3>(y);
            reconstructor.slope = _mm256_extract_epi64::<3>(slope);
        }
        done
    }

    /// Computes prefix sums on top of `before`. All lanes of `before` hold the previous total, and receive
    /// the new one.
    #[target_feature(enable = "avx2")]
    #[inline]
    fn sums(x: __m256i, before: &mut __m256i) -> __m256i {
        let zero = _mm256_setzero_si256();
        // Compute (a, a+b, c, c+d), then add a+b to the third and fourth lanes.
        let pairs = _mm256_add_epi64(x, _mm256_slli_si256::<8>(x));
        let low = _mm256_blend_epi32::<0b1111_0000>(zero, _mm256_permute4x64_epi64::<0b01_01_01_01>(pairs));
        let own = _mm256_add_epi64(pairs, low);
        let all = _mm256_add_epi64(own, *before);
        // Only this addition depends on the previous group.
        *before = _mm256_add_epi64(*before, _mm256_permute4x64_epi64::<0b11_11_11_11>(own));
        all
    }

    /// The low 64 bits of each product.
    #[target_feature(enable = "avx2")]
    #[inline]
    fn product(a: __m256i, b: __m256i) -> __m256i {
        let cross = _mm256_mul_epu32(_mm256_srli_epi64::<32>(a), b);
        let other = _mm256_mul_epu32(a, _mm256_srli_epi64::<32>(b));
        let high = _mm256_slli_epi64::<32>(_mm256_add_epi64(cross, other));
        _mm256_add_epi64(_mm256_mul_epu32(a, b), high)
    }

    /// The nearest `f64` of each number. AVX2 has no such instruction: the high 48 and the low 16 bits become
    /// the digits of two floats of known exponents, whose sum is rounded once.
    #[target_feature(enable = "avx2")]
    #[inline]
    fn to_float(x: __m256i) -> __m256d {
        // 3 * 2^67, 2^52, and the sum of both.
        let high_exponent = _mm256_set1_pd(442_721_857_769_029_238_784.0);
        let low_exponent = _mm256_castpd_si256(_mm256_set1_pd(4_503_599_627_370_496.0));
        let both = _mm256_set1_pd(442_726_361_368_656_609_280.0);
        let high = _mm256_srai_epi32::<16>(x);
        let high = _mm256_blend_epi16::<0x33>(high, _mm256_setzero_si256());
        let high = _mm256_add_epi64(high, _mm256_castpd_si256(high_exponent));
        let low = _mm256_blend_epi16::<0x88>(x, low_exponent);
        _mm256_add_pd(_mm256_sub_pd(_mm256_castsi256_pd(high), both), _mm256_castsi256_pd(low))
    }

    #[target_feature(enable = "avx2")]
    #[inline]
    fn bits(x: __m256d) -> __m256i {
        _mm256_castpd_si256(x)
    }
}

#[cfg(test)]
mod tests {
    use super::super::ints::DecodeTarget;
    use super::super::ints::reconstruct::Order;
    use super::*;
    use proptest::prelude::*;

    fn reconstructor() -> impl Strategy<Value = Reconstructor> {
        let small = || prop_oneof![any::<i64>(), -50..50_i64, Just(0)];
        let gcd = prop_oneof![Just(1), 1..5000_u64, any::<u64>()];
        (0..3_usize, small(), gcd, small(), small(), small()).prop_map(
            |(order, first, gcd, centre, y, slope)| Reconstructor {
                order: Order::ALL[order],
                first,
                gcd,
                centre,
                y,
                slope,
            },
        )
    }

    fn residuals() -> impl Strategy<Value = Vec<u64>> {
        let residual = prop_oneof![3 => 0..100_u64, 1 => any::<u64>(), 1 => (any::<u64>(), 0..64_u32).prop_map(|(n, s)| n >> s)];
        proptest::collection::vec(residual, 0..130)
    }

    #[test]
    fn portable_decoding_leaves_everything_to_the_scalar_loops() {
        assert_eq!(portably(|| unpack(&[0; 64], 4, &mut [0; 16])), 0);
    }

    proptest! {
        #[test]
        fn simd_matches_the_scalar_loop(line in reconstructor(), residuals in residuals(), exponent in 0..16_i32) {
            let (mut fast, mut slow) = (line, line);
            let mut got = vec![0; residuals.len()];
            let done = numbers(&mut fast, &residuals, &mut got);
            let mut want = vec![0; done];
            slow.reconstruct(&residuals[..done], |at, number| want[at] = number);
            prop_assert_eq!(&got[..done], &want[..]);
            prop_assert_eq!(fast, slow);

            let power = 10_f64.powi(exponent);
            for conversion in [FloatConversion::Whole, FloatConversion::Divide(power), FloatConversion::Multiply(1.0 / power), FloatConversion::Rank] {
                let (mut fast, mut got) = (line, vec![0.0; residuals.len()]);
                let done = values(&mut fast, conversion, &residuals, &mut got);
                let bits = |value: f64| value.to_bits();
                let got: Vec<u64> = got[..done].iter().copied().map(bits).collect();
                let want: Vec<u64> = want[..done].iter().map(|number| bits(conversion.item(*number))).collect();
                prop_assert_eq!(got, want);
                prop_assert_eq!(fast, slow);
            }
        }
    }
}
