//! Encodes native histograms as chunks for streamed remote-read responses: Prometheus's
//! `FloatHistogramChunk`.
//!
//! Source: `tsdb/chunkenc/float_histogram.go`, `histogram_meta.go` and `varbit.go`. Integer histograms are
//! sent in this form too, because readers convert them to floats anyway. All histograms of a chunk have the
//! same layout. A new layout starts a new chunk, as does a stale marker, which has none.

use std::sync::Arc;

use saturn_model::{CounterResetHint, Histogram, Span};

use super::remote_read::{BitStream, Chunk, put_xor};

/// `Chunk.Encoding.FLOAT_HISTOGRAM`.
const ENCODING_FLOAT_HISTOGRAM: i32 = 3;
/// Maximum number of histograms in one chunk.
const CHUNK_SAMPLES_MAX: usize = 120;

/// The histograms as chunks.
pub fn histogram_chunks(timestamps: &[i64], histograms: &[Arc<Histogram>]) -> Vec<Chunk> {
    let mut chunks = Vec::new();
    let mut at = 0;
    while at < histograms.len() {
        let continues =
            |pair: &&[Arc<Histogram>]| have_same_layout(&pair[0], &pair[1]) && !is_reset(&pair[0], &pair[1]);
        let len = 1 + histograms[at..].windows(2).take(CHUNK_SAMPLES_MAX - 1).take_while(continues).count();
        let (timestamps, histograms) = (&timestamps[at..at + len], &histograms[at..at + len]);
        chunks.push(Chunk {
            min_time_ms: timestamps[0],
            max_time_ms: timestamps[len - 1],
            encoding: ENCODING_FLOAT_HISTOGRAM,
            data: encode(timestamps, histograms),
        });
        at += len;
    }
    chunks
}

/// Readers assume that a counter is not reset within a chunk.
fn is_reset(before: &Histogram, after: &Histogram) -> bool {
    let decreases =
        |before: &[f64], after: &[f64]| before.iter().zip(after).any(|(before, after)| after < before);
    after.hint != CounterResetHint::Gauge
        && (decreases(&[before.count, before.zero_count], &[after.count, after.zero_count])
            || decreases(before.positive.counts(), after.positive.counts())
            || decreases(before.negative.counts(), after.negative.counts()))
}

fn have_same_layout(a: &Histogram, b: &Histogram) -> bool {
    let bits = |values: &[f64]| values.iter().map(|value| value.to_bits()).collect::<Vec<_>>();
    // A chunk's statement about counter resets applies to all its histograms.
    let explicit = |h: &Histogram| h.hint == CounterResetHint::Reset;
    a.is_stale() == b.is_stale()
        && a.hint == b.hint
        && !explicit(b)
        && a.schema == b.schema
        && a.zero_threshold.to_bits() == b.zero_threshold.to_bits()
        && a.positive.spans() == b.positive.spans()
        && a.negative.spans() == b.negative.spans()
        && bits(&a.custom_values) == bits(&b.custom_values)
}

/// Numbers of a histogram, in the order of a chunk.
fn numbers(histogram: &Histogram) -> impl Iterator<Item = f64> {
    let buckets = histogram.positive.counts().iter().chain(histogram.negative.counts()).copied();
    [histogram.count, histogram.zero_count, histogram.sum].into_iter().chain(buckets)
}

fn encode(timestamps: &[i64], histograms: &[Arc<Histogram>]) -> Vec<u8> {
    let count = u16::try_from(histograms.len()).expect("a chunk has at most 120 histograms");
    let first = &histograms[0];
    let header = match first.hint {
        CounterResetHint::Unknown => 0b00,
        CounterResetHint::NotReset => 0b01,
        CounterResetHint::Reset => 0b10,
        CounterResetHint::Gauge => 0b11,
    };
    let mut stream = BitStream { bytes: count.to_be_bytes().to_vec(), free: 0 };
    stream.put(header << 6, 8);
    put_layout(&mut stream, first);
    put_varbit_int(&mut stream, timestamps[0]);
    let mut last: Vec<u64> = numbers(first).map(f64::to_bits).collect();
    last.iter().for_each(|bits| stream.put(*bits, 64));
    let mut windows = vec![None; last.len()];
    let mut delta = 0_i64;
    for (at, histogram) in histograms.iter().enumerate().skip(1) {
        let new_delta = timestamps[at].wrapping_sub(timestamps[at - 1]);
        put_varbit_int(&mut stream, new_delta.wrapping_sub(delta));
        delta = new_delta;
        for ((number, last), window) in numbers(histogram).zip(&mut last).zip(&mut windows) {
            put_xor(&mut stream, *last ^ number.to_bits(), window);
            *last = number.to_bits();
        }
    }
    stream.bytes
}

fn put_layout(stream: &mut BitStream, histogram: &Histogram) {
    put_zero_threshold(stream, histogram.zero_threshold);
    put_varbit_int(stream, i64::from(histogram.schema));
    for side in [&histogram.positive, &histogram.negative] {
        put_varbit_uint(stream, side.spans().len() as u64);
        for Span { offset, length } in side.spans() {
            put_varbit_uint(stream, u64::from(*length));
            put_varbit_int(stream, i64::from(*offset));
        }
    }
    if histogram.uses_custom_buckets() {
        put_varbit_uint(stream, histogram.custom_values.len() as u64);
        for bound in histogram.custom_values.iter() {
            // The encoding for bounds that are not whole thousandths can represent all bounds.
            stream.put(0, 1);
            stream.put(bound.to_bits(), 64);
        }
    }
}

/// 0 is the byte 0; powers of two from 2^-243 to 2^10 are the bytes 1 to 254; else 255 and the bits.
fn put_zero_threshold(stream: &mut BitStream, threshold: f64) {
    if threshold.to_bits() == 0 {
        return stream.put(0, 8);
    }
    let power =
        (-243_i32..=10).position(|exponent| f64::from(exponent).exp2().to_bits() == threshold.to_bits());
    match power {
        Some(at) => stream.put(at as u64 + 1, 8),
        None => {
            stream.put(255, 8);
            stream.put(threshold.to_bits(), 64);
        }
    }
}

/// Bit widths of varbit numbers. The width at index `i` has a prefix of `i + 1` ones and a zero.
const SIZES: [u32; 7] = [3, 6, 9, 12, 18, 25, 56];

fn put_varbit_int(stream: &mut BitStream, value: i64) {
    let fits = |bits: u32| -((1_i64 << (bits - 1)) - 1) <= value && value <= 1_i64 << (bits - 1);
    put_varbit(stream, value.cast_unsigned(), fits);
}

fn put_varbit_uint(stream: &mut BitStream, value: u64) {
    put_varbit(stream, value, |bits| value >> bits == 0);
}

fn put_varbit(stream: &mut BitStream, value: u64, fits: impl Fn(u32) -> bool) {
    if value == 0 {
        return stream.put(0, 1);
    }
    for (bits, ones) in SIZES.into_iter().zip(1_u32..) {
        if fits(bits) {
            stream.put((1 << (ones + 1)) - 2, ones + 1);
            return stream.put(value, bits);
        }
    }
    stream.put(0xff, 8);
    stream.put(value, 64);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_reset_starts_a_chunk() {
        let starts = |hint| {
            let histograms = [1.0, 5.0, 2.0, 3.0]
                .map(|count| Arc::new(Histogram { count, zero_count: count, hint, ..Histogram::default() }));
            Vec::from_iter(histogram_chunks(&[1, 2, 3, 4], &histograms).iter().map(|chunk| chunk.min_time_ms))
        };

        assert_eq!(starts(CounterResetHint::default()), [1, 3]);
        assert_eq!(starts(CounterResetHint::Gauge), [1]);
    }

    #[test]
    fn numbers_have_the_bits_of_prometheus() {
        let bits = |put: &dyn Fn(&mut BitStream)| {
            let mut stream = BitStream::default();
            put(&mut stream);
            (stream.bytes.clone(), stream.free)
        };
        // `0b10<<3 | 4` in 5 bits; `0b110<<6 | 5` in 9; 0b11111111 and 64 bits.
        assert_eq!(bits(&|s| put_varbit_int(s, 4)), (vec![0b1010_0000], 3));
        assert_eq!(bits(&|s| put_varbit_int(s, 5)), (vec![0b1100_0010, 0b1000_0000], 7));
        assert_eq!(bits(&|s| put_varbit_int(s, -3)), (vec![0b1010_1000], 3));
        assert_eq!(bits(&|s| put_varbit_uint(s, 7)), (vec![0b1011_1000], 3));
        assert_eq!(bits(&|s| put_varbit_uint(s, 0)), (vec![0], 7));
        assert_eq!(bits(&|s| put_varbit_uint(s, u64::MAX)).0, vec![0xff; 9]);
        assert_eq!(bits(&|s| put_zero_threshold(s, (-128_f64).exp2())).0, [116]);
    }
}
