//! Encodes replicated samples. A batch has only a few samples of each series, so both ends of a *session* remember
//! the series that it has carried, and each sample is encoded relative to the previous one of its series.
//!
//! A batch has these columns, which are compressed together:
//!
//! | column | content |
//! |---|---|
//! | `labels` | the labels of each new series, which gets the next index |
//! | `series` | per series: its index minus the previous one (zigzag), and its numbers of floats and histograms |
//! | `timestamps` | per sample: the difference from the last timestamp plus the last interval (zigzag) |
//! | `kinds`, `numbers` | per float: one of the constants below, and its varint |
//! | `histograms` | the bytes of each histogram |

use std::collections::HashMap;
use std::sync::Arc;

use saturn_model::varint::{put_varint, put_zigzag, split_varint, unzigzag};
use saturn_model::{Fingerprint, Histogram, Labels, SeriesColumns};
use saturn_proto::region::Samples;

/// The same bits as the last value. No number follows.
const SAME: u8 = 0;
/// A decimal: the difference of its digits from those of the last one.
const DELTA: u8 = 1;
/// A decimal: that difference minus the last difference.
const DELTA_OF_DELTA: u8 = 2;
/// Any value: the XOR of its bits with those of the last value.
const BITS: u8 = 3;
/// A decimal with this many fractional digits more than the constant: its digits.
const DECIMAL: u8 = 4;
const POWERS_OF_TEN: [f64; 10] = [1.0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];
/// Up to here, floats represent all integers.
const DIGITS_MAX: f64 = 9_007_199_254_740_992.0;
/// Maximum number of samples in a batch. It bounds the memory of a decoded one.
const BATCH_SAMPLES_MAX: usize = 2_000_000;

/// The last sample of a series, as both ends know it.
#[derive(Clone, Copy, Default)]
struct Previous {
    timestamp: i64,
    interval: i64,
    bits: u64,
    digits: i64,
    delta: i64,
    scale: u8,
}

/// The digits of a value with `scale` fractional digits, if they restore it bit for bit.
fn digits_of(value: f64, scale: u8) -> Option<i64> {
    let scaled = (value * POWERS_OF_TEN[usize::from(scale)]).round();
    Some(scaled as i64)
        .filter(|digits| scaled.abs() < DIGITS_MAX && value_of(*digits, scale).to_bits() == value.to_bits())
}

fn value_of(digits: i64, scale: u8) -> f64 {
    digits as f64 / POWERS_OF_TEN[usize::from(scale)]
}

impl Previous {
    fn set_timestamp(&mut self, timestamp: i64) {
        // A new series, or one whose older samples follow, has no interval.
        self.interval = if self.timestamp == 0 { 0 } else { timestamp.saturating_sub(self.timestamp).max(0) };
        self.timestamp = timestamp;
    }

    /// The expected timestamp. A new series expects the first one of the previous series.
    fn expected(&self, neighbour: i64) -> i64 {
        if self.timestamp == 0 { neighbour } else { self.timestamp.wrapping_add(self.interval) }
    }

    fn put_value(&mut self, value: f64, Samples { kinds, numbers, .. }: &mut Samples) {
        let (mut kind, bits) = (SAME, std::mem::replace(&mut self.bits, value.to_bits()));
        if bits == self.bits {
            self.delta = 0;
        } else if let Some(digits) = digits_of(value, self.scale) {
            let delta = digits - self.digits;
            let change = delta - self.delta;
            kind = if change.abs() < delta.abs() { DELTA_OF_DELTA } else { DELTA };
            put_zigzag(numbers, if kind == DELTA { delta } else { change });
            (self.digits, self.delta) = (digits, delta);
        } else if let Some((scale, digits)) =
            (0..).zip(POWERS_OF_TEN).find_map(|(scale, _)| Some((scale, digits_of(value, scale)?)))
        {
            kind = DECIMAL + scale;
            put_zigzag(numbers, digits);
            (self.digits, self.delta, self.scale) = (digits, 0, scale);
        } else {
            kind = BITS;
            put_varint(numbers, bits ^ self.bits);
        }
        kinds.push(kind);
    }

    fn take_value(&mut self, kind: u8, numbers: &mut &[u8]) -> Option<f64> {
        match kind {
            SAME => self.delta = 0,
            BITS => self.bits ^= split_varint(numbers)?,
            _ => {
                let number = unzigzag(split_varint(numbers)?);
                if kind >= DECIMAL {
                    POWERS_OF_TEN.get(usize::from(kind - DECIMAL))?;
                    (self.digits, self.delta, self.scale) = (number, 0, kind - DECIMAL);
                } else {
                    self.delta = if kind == DELTA { number } else { self.delta.wrapping_add(number) };
                    self.digits = self.digits.wrapping_add(self.delta);
                }
                self.bits = value_of(self.digits, self.scale).to_bits();
            }
        }
        Some(f64::from_bits(self.bits))
    }
}

struct SentSeries {
    index: i64,
    previous: Previous,
    newest: i64,
}

/// The sending end of a session.
#[derive(Default)]
pub(crate) struct Encoder {
    series: HashMap<Fingerprint, SentSeries>,
    batch: Samples,
    samples: usize,
    label_bytes: usize,
    /// The index and the first timestamp of the batch's last series.
    last: (i64, i64),
}

impl Encoder {
    /// The number of series in the session.
    pub(crate) fn series_count(&self) -> usize {
        self.series.len()
    }

    /// The newest timestamp of a series that the session has carried.
    pub(crate) fn newest(&self, fingerprint: Fingerprint) -> i64 {
        self.series.get(&fingerprint).map_or(i64::MIN, |series| series.newest)
    }

    /// The approximate size of the current batch.
    pub(crate) fn bytes(&self) -> usize {
        let Samples { series, timestamps, kinds, numbers, histograms, .. } = &self.batch;
        self.label_bytes
            + [series, timestamps, kinds, numbers, histograms].into_iter().map(Vec::len).sum::<usize>()
    }

    /// Adds those samples of a series to the batch whose timestamps are wanted.
    pub(crate) fn add(
        &mut self,
        fingerprint: Fingerprint,
        series: &SeriesColumns,
        is_wanted: impl Fn(i64) -> bool,
    ) {
        let floats = || series.timestamps.iter().zip(&series.values).filter(|(time, _)| is_wanted(**time));
        let histograms = || {
            series
                .histograms
                .timestamps
                .iter()
                .zip(&series.histograms.values)
                .filter(|(time, _)| is_wanted(**time))
        };
        let counts = [floats().count(), histograms().count()];
        if counts == [0, 0] {
            return;
        }
        let (next_index, batch) = (self.series.len() as i64, &mut self.batch);
        let sent = self.series.entry(fingerprint).or_insert_with(|| {
            batch.labels.push(series.labels.as_encoded().to_owned());
            self.label_bytes += series.labels.as_encoded().len();
            SentSeries { index: next_index, previous: Previous::default(), newest: i64::MIN }
        });
        put_zigzag(&mut batch.series, sent.index - std::mem::replace(&mut self.last.0, sent.index));
        counts.iter().for_each(|count| put_varint(&mut batch.series, *count as u64));
        for (at, time) in
            floats().map(|(time, _)| *time).chain(histograms().map(|(time, _)| *time)).enumerate()
        {
            put_zigzag(&mut batch.timestamps, time.wrapping_sub(sent.previous.expected(self.last.1)));
            sent.previous.set_timestamp(time);
            sent.newest = sent.newest.max(time);
            if at == 0 {
                self.last.1 = time;
            }
        }
        floats().for_each(|(_, value)| sent.previous.put_value(*value, batch));
        histograms().for_each(|(_, histogram)| histogram.append_bytes(&mut batch.histograms));
        self.samples += counts[0] + counts[1];
    }

    /// Ends the batch. Returns it with its number of samples, unless it is empty.
    pub(crate) fn take(&mut self) -> Option<(Samples, usize)> {
        (self.last, self.label_bytes) = ((0, 0), 0);
        let taken = (std::mem::take(&mut self.batch), std::mem::take(&mut self.samples));
        (taken.1 > 0).then_some(taken)
    }
}

/// The receiving end of a session.
#[derive(Default)]
pub(crate) struct Decoder {
    series: Vec<(Labels, Previous)>,
    bytes: usize,
}

impl Decoder {
    /// The approximate memory of the session.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Decodes the next batch. Returns `None` if it is invalid, which ends the session.
    pub(crate) fn decode(&mut self, batch: &Samples) -> Option<Vec<SeriesColumns>> {
        if batch.timestamps.len() > BATCH_SAMPLES_MAX {
            return None;
        }
        for labels in &batch.labels {
            self.series.push((Labels::from_encoded(labels).ok()?, Previous::default()));
            self.bytes += size_of::<(Labels, Previous)>() + labels.len();
        }
        let [mut entries, mut timestamps, mut numbers, mut histograms] =
            [&batch.series, &batch.timestamps, &batch.numbers, &batch.histograms].map(Vec::as_slice);
        let (mut kinds, mut all, mut index, mut neighbour) = (batch.kinds.iter(), Vec::new(), 0_i64, 0);
        while !entries.is_empty() {
            index = index.checked_add(unzigzag(split_varint(&mut entries)?))?;
            let (labels, previous) = self.series.get_mut(usize::try_from(index).ok()?)?;
            let (floats, others) = (split_varint(&mut entries)?, split_varint(&mut entries)?);
            let mut series = SeriesColumns { labels: labels.clone(), ..SeriesColumns::default() };
            for at in 0..floats.checked_add(others).filter(|count| *count > 0)? {
                let time =
                    previous.expected(neighbour).wrapping_add(unzigzag(split_varint(&mut timestamps)?));
                previous.set_timestamp(time);
                if at == 0 {
                    neighbour = time;
                }
                if at < floats {
                    series.timestamps.push(time);
                    series.values.push(previous.take_value(*kinds.next()?, &mut numbers)?);
                } else {
                    series.histograms.timestamps.push(time);
                    series.histograms.values.push(Arc::new(Histogram::take_bytes(&mut histograms)?));
                }
            }
            all.push(series);
        }
        Some(all)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use saturn_api::encode_message;
    use saturn_model::STALE_NAN_BITS;

    use super::*;

    fn series(number: u8, samples: impl IntoIterator<Item = (i64, f64)>) -> SeriesColumns {
        let labels = Labels::from_pairs([("__name__", "m"), ("n", &number.to_string())]).expect("valid");
        let (timestamps, values) = samples.into_iter().unzip();
        SeriesColumns::floats(labels, timestamps, values)
    }

    fn values() -> impl Strategy<Value = f64> {
        prop_oneof![
            any::<u64>().prop_map(f64::from_bits),
            (-100_000..100_000_i32, 0..4).prop_map(|(digits, scale)| f64::from(digits) / 10_f64.powi(scale)),
            prop::sample::select(vec![0.0, -0.0, f64::INFINITY, 9e15, -9e15, f64::from_bits(STALE_NAN_BITS)]),
        ]
    }

    proptest! {
        #[test]
        fn all_samples_survive_bit_for_bit(batches in prop::collection::vec(
            prop::collection::vec((0..5_u8, prop::collection::btree_map(prop_oneof![0..50_i64, any::<i64>()], values(), 1..5)), 1..5), 1..6,
        )) {
            let (mut encoder, mut decoder) = (Encoder::default(), Decoder::default());
            let content = |series: &SeriesColumns| {
                (series.labels.clone(), series.timestamps.clone(), series.values.iter().map(|value| value.to_bits()).collect::<Vec<_>>())
            };
            for batch in batches {
                let mut sent = Vec::new();
                for (number, samples) in batch {
                    let series = series(number, samples);
                    encoder.add(Fingerprint(number.into()), &series, |_| true);
                    sent.push(content(&series));
                }
                let received = decoder.decode(&encoder.take().expect("samples").0).expect("valid");
                prop_assert_eq!(received.iter().map(content).collect::<Vec<_>>(), sent);
            }
        }

        #[test]
        fn invalid_batches_do_not_panic(columns in prop::array::uniform5(prop::collection::vec(prop_oneof![0..6_u8, any::<u8>()], 0..30))) {
            let [series, timestamps, kinds, numbers, histograms] = columns;
            let labels = vec![self::series(0, []).labels.as_encoded().to_owned()];
            let batch = Samples { labels, series, timestamps, kinds, numbers, histograms, ..Samples::default() };
            let decoded = Decoder::default().decode(&batch).unwrap_or_default();
            prop_assert!(decoded.iter().map(SeriesColumns::len).sum::<usize>() <= batch.timestamps.len());
        }
    }

    #[test]
    fn one_sample_of_a_known_counter_takes_about_a_byte() {
        let (mut encoder, mut bytes) = (Encoder::default(), 0);
        for round in 1..=4_u8 {
            for number in 0..=u8::MAX {
                let digits =
                    123_456_789 + u32::from(round) * 1000 + u32::from(number) * u32::from(round).pow(2) % 97;
                let sample = (1_700_000_000_000 + i64::from(round) * 15_000, f64::from(digits) / 100.0);
                encoder.add(Fingerprint(number.into()), &series(number, [sample]), |_| true);
            }
            bytes = encode_message(&encoder.take().expect("samples").0).len();
        }
        assert!(bytes < 2 * 256, "{bytes}");
    }
}
