//! Reads Prometheus's chunks of floats and of native histograms. `remote_read.rs` and `histogram_chunks.rs` write them.

use saturn_model::varint::{take_varint, unzigzag};
use saturn_model::{CUSTOM_BUCKETS_SCHEMA, WireError, is_stale_nan};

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
        2 => integer_histograms(&mut bits, &mut series.histograms),
        3 => float_histograms(&mut bits, &mut series.histograms),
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
    fn take(&mut self, count: u32) -> Option<u64> {
        let end = self.at + count as usize;
        let bytes = self.bytes.get(self.at / 8..end.div_ceil(8))?;
        let wide = bytes.iter().fold(0_u128, |wide, byte| wide << 8 | u128::from(*byte));
        self.at = end;
        u64::try_from(wide >> (end.next_multiple_of(8) - end) & ((1 << count) - 1)).ok()
    }

    /// Reads a varint. The reader must be at a byte boundary.
    fn varint(&mut self) -> Option<u64> {
        let mut at = self.at / 8;
        let value = take_varint(self.bytes, &mut at);
        self.at = at * 8;
        value
    }

    fn size(&mut self, sizes: &[u32]) -> Option<u32> {
        let mut ones = 0;
        while ones + 1 < sizes.len() && self.take(1)? == 1 {
            ones += 1;
        }
        Some(sizes[ones])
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
            Some(last) => {
                if bits.take(1)? == 1 {
                    let leading = u32::try_from(bits.take(5)?).ok()?;
                    self.significant =
                        u32::try_from(bits.take(6)?).ok().filter(|count| *count > 0).unwrap_or(64);
                    self.trailing = 64_u32.checked_sub(leading + self.significant)?;
                }
                last ^ bits.take(self.significant)? << self.trailing
            }
        };
        Some(f64::from_bits(*self.last.insert(value)))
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

/// Reads the layout that all histograms of a chunk share, and their numbers of positive and negative buckets.
fn layout(bits: &mut BitReader<'_>) -> Option<(PbHistogram, [usize; 2])> {
    let is_gauge = bits.take(8)? >> 6 == u64::from(GAUGE);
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

fn integer_histograms(bits: &mut BitReader<'_>, histograms: &mut Vec<PbHistogram>) -> Option<()> {
    let len = bits.take(16)?;
    let (shared, buckets) = layout(bits)?;
    let [mut positive, mut negative] = buckets.map(|count| vec![DeltaOfDeltaDecoder::default(); count]);
    let ([mut time, mut count, mut zeros], mut sum) =
        ([DeltaOfDeltaDecoder::default(); 3], XorDecoder::default());
    for _ in 0..len {
        let timestamp = time.next(bits)?;
        let (count_int, zero_count_int) = (Some(count.next_count(bits)?), Some(zeros.next_count(bits)?));
        let sum = sum.next(bits)?;
        if is_stale_nan(sum) {
            histograms.push(PbHistogram { timestamp, sum, ..PbHistogram::default() });
            continue;
        }
        let mut side = |side: &mut [DeltaOfDeltaDecoder]| {
            side.iter_mut().map(|bucket| bucket.next(bits)).collect::<Option<_>>()
        };
        let (positive_deltas, negative_deltas) = (side(&mut positive)?, side(&mut negative)?);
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

fn float_histograms(bits: &mut BitReader<'_>, histograms: &mut Vec<PbHistogram>) -> Option<()> {
    let len = bits.take(16)?;
    let (shared, buckets) = layout(bits)?;
    let [mut positive, mut negative] = buckets.map(|count| vec![XorDecoder::default(); count]);
    let (mut time, [mut count, mut zeros, mut sum]) =
        (DeltaOfDeltaDecoder::default(), [XorDecoder::default(); 3]);
    for _ in 0..len {
        let timestamp = time.next(bits)?;
        let (count_float, zero_count_float) = (Some(count.next(bits)?), Some(zeros.next(bits)?));
        let sum = sum.next(bits)?;
        if is_stale_nan(sum) {
            histograms.push(PbHistogram { timestamp, sum, ..PbHistogram::default() });
            continue;
        }
        let mut side =
            |side: &mut [XorDecoder]| side.iter_mut().map(|bucket| bucket.next(bits)).collect::<Option<_>>();
        let (positive_counts, negative_counts) = (side(&mut positive)?, side(&mut negative)?);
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
    use saturn_model::{Buckets, CounterResetHint, Histogram, STALE_NAN_BITS};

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
        fn random_bytes_do_not_panic(encoding in 0..5, bytes in any::<Vec<u8>>()) {
            let _ = decode_chunk(encoding, &bytes, &mut TimeSeries::default());
        }
    }
}
