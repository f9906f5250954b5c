//! Reads Prometheus's chunks of floats and of native histograms. `remote_read.rs` and `histogram_chunks.rs` write them.

use saturn_model::varint::unzigzag;
use saturn_model::{CUSTOM_BUCKETS_SCHEMA, STALE_NAN_BITS, WireError, is_stale_nan};

use crate::prometheus::histogram::{BucketSpan, PbHistogram};
use crate::prometheus::remote_read::{PbSample, TimeSeries};

/// Bit widths of the varbit numbers in histograms, indexed by the number of leading ones.
const VARBIT_SIZES: &[u32] = &[0, 3, 6, 9, 12, 18, 25, 56, 64];
/// Bit widths of the timestamp deltas in float chunks, indexed in the same way.
const TIME_SIZES: &[u32] = &[0, 14, 17, 20, 64];
/// The value for gauge histograms, both in the first two bits of a chunk's flags and as a reset hint.
const GAUGE: u8 = 3;

/// Adds the samples of a chunk to a series.
///
/// # Errors
/// If the chunk is damaged, or its encoding unknown.
pub fn decode_chunk(encoding: i32, bytes: &[u8], series: &mut TimeSeries) -> Result<(), WireError> {
    let mut bits = BitReader { bytes, at: 0 };
    let decoded = match encoding {
        1 => floats(&mut bits, &mut series.samples),
        2 => integer_histograms(&mut bits, HistogramHeader::plain, &mut series.histograms),
        3 => float_histograms(&mut bits, HistogramHeader::plain, &mut series.histograms),
        4 => xor2_floats(&mut bits, &mut series.samples),
        5 => integer_histograms(&mut bits, HistogramHeader::with_start_times, &mut series.histograms),
        6 => float_histograms(&mut bits, HistogramHeader::with_start_times, &mut series.histograms),
        _ => {
            return Err(WireError::Invalid(format!(
                "unsupported chunk encoding {encoding}: start the server that wrote the block and import \
                 from that server"
            )));
        }
    };
    decoded.ok_or(WireError::Malformed { what: "a chunk is damaged", at: bits.at / 8 })
}

/// Reads bits, most significant first.
struct BitReader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl BitReader<'_> {
    #[inline(always)]
    fn take(&mut self, count: u32) -> Option<u64> {
        if let (1..=56, Some(word)) = (count, self.bytes.get(self.at / 8..)?.first_chunk()) {
            let bits = u64::from_be_bytes(*word) << (self.at % 8) >> (64 - count);
            self.at += count as usize;
            return Some(bits);
        }
        self.take_bytewise(count)
    }

    fn take_bytewise(&mut self, count: u32) -> Option<u64> {
        let end = self.at + count as usize;
        let bytes = self.bytes.get(self.at / 8..end.div_ceil(8))?;
        let wide = bytes.iter().fold(0_u128, |wide, byte| wide << 8 | u128::from(*byte));
        self.at = end;
        u64::try_from(wide >> (end.next_multiple_of(8) - end) & ((1 << count) - 1)).ok()
    }

    fn varint(&mut self) -> Option<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.take(8)?;
            value |= (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// Counts one bits up to the next zero bit, but at most `max`.
    #[inline]
    fn ones(&mut self, max: usize) -> Option<usize> {
        if let Some(word) = self.bytes.get(self.at / 8..)?.first_chunk() {
            let ones = ((u64::from_be_bytes(*word) << (self.at % 8)).leading_ones() as usize).min(max);
            self.at += ones + usize::from(ones < max);
            return Some(ones);
        }

        let mut ones = 0;
        while ones < max && self.take(1)? == 1 {
            ones += 1;
        }
        Some(ones)
    }

    fn size(&mut self, sizes: &[u32]) -> Option<u32> {
        Some(sizes[self.ones(sizes.len() - 1)?])
    }

    fn twos_complement(&mut self, size: u32) -> Option<i64> {
        Some((self.take(size)? << (64 - size)).cast_signed() >> (64 - size))
    }

    fn unsigned(&mut self) -> Option<u64> {
        let size = self.size(VARBIT_SIZES)?;
        self.take(size)
    }

    fn signed(&mut self, sizes: &[u32]) -> Option<i64> {
        let size = self.size(sizes)?;
        let value = self.take(size)?.cast_signed();
        let is_negative = (1..64).contains(&size) && value > 1 << (size - 1);
        Some(if is_negative { value - (1 << size) } else { value })
    }
}

/// Decodes XOR-encoded floats: the first value is stored in full, and each later one as its changed bits.
#[derive(Clone, Copy, Default)]
struct XorDecoder {
    last: Option<u64>,
    significant: u32,
    trailing: u32,
}

impl XorDecoder {
    fn next(&mut self, bits: &mut BitReader<'_>) -> Option<f64> {
        let value = match self.last {
            None => bits.take(64)?,
            Some(last) if bits.take(1)? == 0 => last,
            Some(_) => {
                let has_new_window = bits.take(1)? == 1;
                return self.changed(bits, has_new_window);
            }
        };
        Some(f64::from_bits(*self.last.insert(value)))
    }

    /// Decodes a value that differs from the last one.
    fn changed(&mut self, bits: &mut BitReader<'_>, has_new_window: bool) -> Option<f64> {
        if has_new_window {
            let leading = u32::try_from(bits.take(5)?).ok()?;
            self.significant = u32::try_from(bits.take(6)?).ok().filter(|count| *count > 0).unwrap_or(64);
            self.trailing = 64_u32.checked_sub(leading + self.significant)?;
        }
        let value = self.last? ^ bits.take(self.significant)? << self.trailing;
        Some(f64::from_bits(*self.last.insert(value)))
    }

    /// Decodes a value of an XOR2 chunk. Stale markers have their own code, and later values do not refer to
    /// them.
    fn next_xor2(&mut self, bits: &mut BitReader<'_>) -> Option<f64> {
        match bits.ones(3)? {
            0 => self.last.map(f64::from_bits),
            3 => Some(f64::from_bits(STALE_NAN_BITS)),
            ones => self.changed(bits, ones == 2),
        }
    }
}

/// Says which samples of a chunk are followed by a start timestamp. Imports do not keep those.
#[derive(Clone, Copy, Default)]
struct StartTimes {
    has_first: bool,
    /// The index from which all samples have one, or 0 if none does.
    changed_at: u64,
}

impl StartTimes {
    fn read(bits: &mut BitReader<'_>) -> Option<Self> {
        Some(Self { has_first: bits.take(1)? == 1, changed_at: bits.take(7)? })
    }

    /// Skips the start timestamp of the sample with the index `at`, if it has one.
    fn skip(self, bits: &mut BitReader<'_>, at: u64) -> Option<()> {
        if at == 0 && self.has_first {
            bits.varint()?;
        } else if (1..=at).contains(&self.changed_at) {
            bits.unsigned()?;
        }
        Some(())
    }
}

/// Decodes delta-of-delta integers: the first value is stored in full, and each later one as the change of
/// its delta.
#[derive(Clone, Copy, Default)]
struct DeltaOfDeltaDecoder {
    last: Option<i64>,
    delta: i64,
}

impl DeltaOfDeltaDecoder {
    fn add(&mut self, stored: i64) -> i64 {
        let Some(last) = self.last else { return *self.last.insert(stored) };
        self.delta = self.delta.wrapping_add(stored);
        *self.last.insert(last.wrapping_add(self.delta))
    }

    fn next(&mut self, bits: &mut BitReader<'_>) -> Option<i64> {
        Some(self.add(bits.signed(VARBIT_SIZES)?))
    }

    /// Decodes the next count. The first count is unsigned.
    fn next_count(&mut self, bits: &mut BitReader<'_>) -> Option<u64> {
        let count =
            if self.last.is_none() { self.add(bits.unsigned()?.cast_signed()) } else { self.next(bits)? };
        Some(count.cast_unsigned())
    }
}

fn floats(bits: &mut BitReader<'_>, samples: &mut Vec<PbSample>) -> Option<()> {
    let (mut time, mut value) = (DeltaOfDeltaDecoder::default(), XorDecoder::default());
    for at in 0..bits.take(16)? {
        let timestamp = time.add(match at {
            0 => unzigzag(bits.varint()?),
            1 => bits.varint()?.cast_signed(),
            _ => bits.signed(TIME_SIZES)?,
        });
        samples.push(PbSample { value: value.next(bits)?, timestamp });
    }
    Some(())
}

/// Decodes an XOR2 chunk. From the third sample on, one prefix describes both the timestamp and the value.
fn xor2_floats(bits: &mut BitReader<'_>, samples: &mut Vec<PbSample>) -> Option<()> {
    let (len, start_times) = (bits.take(16)?, StartTimes::read(bits)?);
    let (mut time, mut xor) =
        (DeltaOfDeltaDecoder::default(), XorDecoder { significant: 64, ..XorDecoder::default() });
    for at in 0..len {
        let (stored_time, value) = match at {
            0 => (unzigzag(bits.varint()?), xor.next(bits)?),
            1 => (bits.varint()?.cast_signed(), xor.next_xor2(bits)?),
            _ => match bits.ones(5)? {
                0 => (0, f64::from_bits(xor.last?)),
                1 => (0, bits.take(1).and_then(|flag| xor.changed(bits, flag == 1))?),
                2 => (bits.twos_complement(13)?, xor.next_xor2(bits)?),
                3 => (bits.twos_complement(20)?, xor.next_xor2(bits)?),
                4 => (bits.twos_complement(64)?, xor.next_xor2(bits)?),
                _ => (0, f64::from_bits(STALE_NAN_BITS)),
            },
        };
        if at == 0 && is_stale_nan(value) {
            xor.last = Some(0);
        }
        start_times.skip(bits, at)?;
        samples.push(PbSample { value, timestamp: time.add(stored_time) });
    }
    Some(())
}

/// The first three bytes of a histogram chunk.
struct HistogramHeader {
    len: u64,
    is_gauge: bool,
    start_times: StartTimes,
}

type HeaderReader = fn(&mut BitReader<'_>) -> Option<HistogramHeader>;

impl HistogramHeader {
    fn plain(bits: &mut BitReader<'_>) -> Option<Self> {
        let (len, flags) = (bits.take(16)?, bits.take(8)?);
        Some(Self { len, is_gauge: flags >> 6 == u64::from(GAUGE), start_times: StartTimes::default() })
    }

    fn with_start_times(bits: &mut BitReader<'_>) -> Option<Self> {
        let (flags, len) = (bits.take(2)?, bits.take(14)?);
        Some(Self { len, is_gauge: flags == u64::from(GAUGE), start_times: StartTimes::read(bits)? })
    }
}

/// Reads the layout that all histograms of a chunk share, and their numbers of positive and negative buckets.
fn layout(bits: &mut BitReader<'_>, is_gauge: bool) -> Option<(PbHistogram, [usize; 2])> {
    let zero_threshold = match bits.take(8)? {
        0 => 0.0,
        255 => f64::from_bits(bits.take(64)?),
        // 2^(power - 244)
        power => f64::from_bits((power + 1023 - 244) << 52),
    };
    let schema = i32::try_from(bits.signed(VARBIT_SIZES)?).ok()?;
    let mut side = || -> Option<Vec<BucketSpan>> {
        let spans = (0..bits.unsigned()?).map(|_| {
            let length = u32::try_from(bits.unsigned()?).ok()?;
            Some(BucketSpan { length, offset: i32::try_from(bits.signed(VARBIT_SIZES)?).ok()? })
        });
        spans.collect()
    };
    let (positive_spans, negative_spans) = (side()?, side()?);
    let bounds = if schema == CUSTOM_BUCKETS_SCHEMA { bits.unsigned()? } else { 0 };
    let bound = |_| match u32::try_from(bits.unsigned()?).ok()? {
        0 => bits.take(64).map(f64::from_bits),
        thousandths => Some(f64::from(thousandths - 1) / 1000.0),
    };
    let custom_values = (0..bounds).map(bound).collect::<Option<_>>()?;
    let buckets: [usize; 2] =
        [&positive_spans, &negative_spans].map(|spans| spans.iter().map(|span| span.length as usize).sum());
    // Whether a counter was reset follows from its counts.
    let reset_hint = if is_gauge { GAUGE.into() } else { 0 };
    let shared = PbHistogram {
        schema,
        zero_threshold,
        positive_spans,
        negative_spans,
        custom_values,
        reset_hint,
        ..PbHistogram::default()
    };
    // Each bucket takes a bit at least.
    (buckets[0] + buckets[1] <= 8 * bits.bytes.len()).then_some((shared, buckets))
}

fn integer_histograms(
    bits: &mut BitReader<'_>,
    header: HeaderReader,
    histograms: &mut Vec<PbHistogram>,
) -> Option<()> {
    let HistogramHeader { len, is_gauge, start_times } = header(bits)?;
    let (shared, buckets) = layout(bits, is_gauge)?;
    let [mut positive, mut negative] = buckets.map(|count| vec![DeltaOfDeltaDecoder::default(); count]);
    let ([mut time, mut count, mut zeros], mut sum) =
        ([DeltaOfDeltaDecoder::default(); 3], XorDecoder::default());
    for at in 0..len {
        let timestamp = time.next(bits)?;
        let (count_int, zero_count_int) = (Some(count.next_count(bits)?), Some(zeros.next_count(bits)?));
        let sum = sum.next(bits)?;
        if is_stale_nan(sum) {
            start_times.skip(bits, at)?;
            histograms.push(PbHistogram { timestamp, sum, ..PbHistogram::default() });
            continue;
        }
        let mut side = |side: &mut [DeltaOfDeltaDecoder]| {
            side.iter_mut().map(|bucket| bucket.next(bits)).collect::<Option<_>>()
        };
        let (positive_deltas, negative_deltas) = (side(&mut positive)?, side(&mut negative)?);
        start_times.skip(bits, at)?;
        histograms.push(PbHistogram {
            timestamp,
            count_int,
            zero_count_int,
            sum,
            positive_deltas,
            negative_deltas,
            ..shared.clone()
        });
    }
    Some(())
}

fn float_histograms(
    bits: &mut BitReader<'_>,
    header: HeaderReader,
    histograms: &mut Vec<PbHistogram>,
) -> Option<()> {
    let HistogramHeader { len, is_gauge, start_times } = header(bits)?;
    let (shared, buckets) = layout(bits, is_gauge)?;
    let [mut positive, mut negative] = buckets.map(|count| vec![XorDecoder::default(); count]);
    let (mut time, [mut count, mut zeros, mut sum]) =
        (DeltaOfDeltaDecoder::default(), [XorDecoder::default(); 3]);
    for at in 0..len {
        let timestamp = time.next(bits)?;
        let (count_float, zero_count_float) = (Some(count.next(bits)?), Some(zeros.next(bits)?));
        let sum = sum.next(bits)?;
        if is_stale_nan(sum) {
            start_times.skip(bits, at)?;
            histograms.push(PbHistogram { timestamp, sum, ..PbHistogram::default() });
            continue;
        }
        let mut side =
            |side: &mut [XorDecoder]| side.iter_mut().map(|bucket| bucket.next(bits)).collect::<Option<_>>();
        let (positive_counts, negative_counts) = (side(&mut positive)?, side(&mut negative)?);
        start_times.skip(bits, at)?;
        histograms.push(PbHistogram {
            timestamp,
            count_float,
            zero_count_float,
            sum,
            positive_counts,
            negative_counts,
            ..shared.clone()
        });
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;
    use saturn_model::{Buckets, CounterResetHint, Histogram};

    use super::*;
    use crate::prometheus::histogram_chunks::histogram_chunks;
    use crate::prometheus::remote_read::{Chunk, xor_chunks};

    fn decode(chunks: &[Chunk]) -> TimeSeries {
        let mut series = TimeSeries::default();
        for chunk in chunks {
            decode_chunk(chunk.encoding, &chunk.data, &mut series).expect("decoded");
        }
        series
    }

    /// Returns test histograms whose layouts change, with a stale marker and some gauges.
    fn histogram(at: i32) -> Histogram {
        let count = f64::from(at) + 0.5;
        let positive = Buckets::from_indexed([(0, count), (1 + at / 200, count)]);
        let plain = Histogram { count: count * 2.0, sum: count / 3.0, positive, ..Histogram::default() };
        let negative = Buckets::from_indexed([(-7, 0.5), (40, 1.0)]);
        match at {
            50 => Histogram { sum: f64::from_bits(STALE_NAN_BITS), ..Histogram::default() },
            60..70 => {
                Histogram { schema: CUSTOM_BUCKETS_SCHEMA, custom_values: Arc::from([0.001, 1e300]), ..plain }
            }
            70..75 => Histogram { hint: CounterResetHint::Gauge, zero_threshold: 0.3, ..plain },
            _ => {
                Histogram { schema: 3, zero_threshold: (-128_f64).exp2(), zero_count: 1.0, negative, ..plain }
            }
        }
    }

    #[test]
    fn chunks_hold_every_histogram() {
        let histograms: Vec<_> = (0..300).map(|at| Arc::new(histogram(at))).collect();
        // 3 s and 3 min take more bits with a sign than without.
        for interval in [3000, 15_000, 180_000] {
            let times: Vec<i64> = (0..300).map(|at| 1_700_000_000_000 + at * interval + at % 7).collect();
            let decoded = decode(&histogram_chunks(&times, &histograms)).histograms;
            assert_eq!(decoded.iter().map(|got| got.timestamp).collect::<Vec<_>>(), times);
            for (got, want) in decoded.iter().zip(&histograms) {
                assert!(
                    got.to_model().expect("valid").total_cmp(want).is_eq(),
                    "{got:?} instead of {want:?}"
                );
            }
        }
    }

    fn decode_hex(encoding: i32, hex: &str) -> TimeSeries {
        let data = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex"));
        decode(&[Chunk { encoding, data: data.collect(), ..Chunk::default() }])
    }

    /// The encoder of Prometheus 3.14 wrote the chunks in this test and the next, with start timestamps.
    #[test]
    fn xor2_chunks_are_decoded() {
        let chunk = "000a85d00f7ff0000000000002e8078827c22bff5099fff00074001e3e8ff8e2384a802001f1c47800000000\
                     021a8063fc96c47bfffffffffde0c98707eff63333333333337f21f36800";
        let stale = f64::from_bits(STALE_NAN_BITS);
        let times = [1000, 6000, 11_000, 16_000, 21_000, 21_904, 22_808, 100_000, 9_000_000, 9_000_001];
        let values = [stale, 1.0, 1.0, 3.0, 2.0, 2.0, stale, 3.0, stale, 0.1].map(f64::to_bits);
        let samples = decode_hex(4, chunk).samples;
        assert!(
            samples
                .iter()
                .map(|sample| (sample.timestamp, sample.value.to_bits()))
                .eq(times.into_iter().zip(values)),
            "{samples:?}"
        );
    }

    #[test]
    fn histogram_chunks_with_start_timestamps_are_decoded() {
        let integers = "000582008c65178fa263ff00000000000008c7a01fc7d12612fffc4a358764f7060c5effc8000000000007c7\
                        d01e3e80";
        let floats = "000582008c65178fa100200000000000000000000000000000ffc0000000000000ffc0000000000001000000\
                      0000000003a01fc7d1ac3ec25fffc25fffd80da85cb58775877583f706309d009b17bff2000000000001f1f4\
                      078fa0";
        for (encoding, chunk) in [(5, integers), (6, floats)] {
            let histograms = decode_hex(encoding, chunk).histograms;
            assert!(histograms.iter().map(|got| got.timestamp).eq([1000, 2000, 3000, 4000, 5000]));
            for (got, sum) in histograms.iter().zip([1.0, 2.0, 5.0]) {
                let positive = Buckets::from_indexed([(1, sum), (2, sum + 1.0)]);
                let want =
                    Histogram { schema: 1, count: 2.0 * sum + 1.0, sum, positive, ..Histogram::default() };
                assert!(got.to_model().expect("valid").total_cmp(&want).is_eq(), "{got:?}");
            }
            assert!(histograms[3..].iter().all(|got| is_stale_nan(got.sum)));
        }
    }

    proptest! {
        #[test]
        fn chunks_hold_every_float(
            mut time in -1_000_000_000_000_i64..2_000_000_000_000,
            steps in proptest::collection::vec((1_i64..2_000_000, any::<u64>()), 1..300),
        ) {
            let samples: Vec<(i64, u64)> = steps.into_iter().map(|(step, bits)| { time += step; (time, bits) }).collect();
            let (times, values): (Vec<_>, Vec<_>) = samples.iter().map(|(t, bits)| (*t, f64::from_bits(*bits))).unzip();
            let decoded = decode(&xor_chunks(&times, &values)).samples;
            let decoded: Vec<_> = decoded.iter().map(|sample| (sample.timestamp, sample.value.to_bits())).collect();
            prop_assert_eq!(decoded, samples);
        }

        #[test]
        fn random_bytes_do_not_panic(encoding in 0..8, bytes in any::<Vec<u8>>()) {
            let _ = decode_chunk(encoding, &bytes, &mut TimeSeries::default());
        }
    }
}
