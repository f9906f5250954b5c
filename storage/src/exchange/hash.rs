//! The sample hash whose sums replicas compare. It is part of the protocols between replicas and regions.

use std::sync::Arc;

use saturn_model::{Fingerprint, Histogram, SeriesColumns};

/// Hashes the samples of a series: two rounds of the SplitMix64 finaliser. Part of the protocol between replicas.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeriesHash(u64);

impl SeriesHash {
    pub(crate) fn of(fingerprint: Fingerprint) -> Self {
        let [low, high] = halves(fingerprint);
        Self(mix(low ^ mix(high)))
    }

    /// The hash of a sample with its value as bits.
    #[inline]
    pub(crate) fn sample(self, timestamp: i64, bits: u64) -> u64 {
        mix(mix(self.0 ^ timestamp.cast_unsigned()).wrapping_add(bits))
    }

    /// The timestamp and the hash of each float.
    pub(crate) fn floats(self, (times, values): (&[i64], &[f64])) -> impl Iterator<Item = (i64, u64)> {
        times.iter().zip(values).map(move |(time, value)| (*time, self.sample(*time, value.to_bits())))
    }

    /// The timestamp and the hash of each histogram.
    pub(crate) fn histograms(
        self,
        (times, values): (&[i64], &[Arc<Histogram>]),
    ) -> impl Iterator<Item = (i64, u64)> {
        times.iter().zip(values).map(move |(time, value)| (*time, self.sample(*time, histogram_bits(value))))
    }
}

/// The timestamp and the hash of each sample of a series.
pub fn sample_hashes(fingerprint: Fingerprint, series: &SeriesColumns) -> impl Iterator<Item = (i64, u64)> {
    let (hash, histograms) = (SeriesHash::of(fingerprint), &series.histograms);
    let floats = hash.floats((&series.timestamps, &series.values));
    floats.chain(hash.histograms((&histograms.timestamps, &histograms.values)))
}

/// The digest bucket of a series: the highest byte of its fingerprint, because the lowest bytes determine the
/// shard.
pub(crate) fn bucket_of(fingerprint: Fingerprint) -> usize {
    usize::from(fingerprint.to_bytes()[15])
}

/// Hashes a histogram into the equivalent of a float's bits. Starting from the byte count, it mixes in the
/// histogram's bytes (`Histogram::append_bytes`) eight at a time, padding the last word with zeros.
pub(crate) fn histogram_bits(histogram: &Histogram) -> u64 {
    let mut bytes = Vec::new();
    histogram.append_bytes(&mut bytes);
    let len = bytes.len() as u64;
    bytes.resize(bytes.len().next_multiple_of(8), 0);
    let (words, _) = bytes.as_chunks::<8>();
    words.iter().fold(mix(len), |sum, word| mix(sum ^ u64::from_le_bytes(*word)))
}

fn halves(fingerprint: Fingerprint) -> [u64; 2] {
    let bytes = fingerprint.to_bytes();
    let half = |at: usize| u64::from_le_bytes(*bytes[at..].first_chunk().expect("16 bytes have two halves"));
    [half(0), half(8)]
}

#[inline]
pub(crate) fn mix(mut z: u64) -> u64 {
    z = z.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_pinned() {
        // Replicas of different versions compare digests: this must never change.
        let hash = |series, time, bits| SeriesHash::of(series).sample(time, bits);
        let hashes = [
            hash(Fingerprint(1), 2, 3),
            hash(Fingerprint(1 << 64), 2, 3),
            hash(Fingerprint(1), 3, 2),
            hash(Fingerprint(1), -2, 3),
        ];
        assert!((0..4).all(|a| (0..a).all(|b| hashes[a] != hashes[b])));
        assert_eq!(hashes[0], PINNED);
        assert_eq!(bucket_of(Fingerprint(0xab << 120)), 0xab);
    }

    #[test]
    fn histograms_hash_by_all_their_bits() {
        let histogram = Histogram { count: 3.0, zero_count: 3.0, sum: 1.5, ..Histogram::default() };
        let other = Histogram { sum: 1.25, ..histogram.clone() };
        assert_ne!(histogram_bits(&histogram), histogram_bits(&other));
        assert_eq!(histogram_bits(&histogram), PINNED_HISTOGRAM);
    }

    const PINNED_HISTOGRAM: u64 = 14_022_563_238_326_796_184;
    const PINNED: u64 = 3_267_521_951_600_202_103;
}
