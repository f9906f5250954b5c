//! The downsampled data of series, as another region sends it: a sequence of records. It is part of the protocol between
//! regions.
//!
//! | field | bytes | content |
//! |---|---|---|
//! | labels | varint + n | length and encoded labels |
//! | chunks | varint | their number |
//! | per chunk | 1, varint + n, varint + n | tier; length and encoded timestamps, relative to the day; length and encoded values |

use saturn_model::varint::put_varint;
use saturn_model::{Labels, Tier};

use crate::codec::{self, Effort, Scratch};
use crate::error::StorageError;
use crate::exchange::downsampled_days::lie_in_day;
use crate::history::columns::put_bytes;
use crate::history::lookup::day_at;
use crate::segments::keys::Window;
use crate::segments::tiers::{DownsampledChunk, DownsampledDay};
use crate::wire::Reader;

/// The downsampled data of one series and day.
#[derive(Clone, Debug)]
pub struct DownsampledRecord {
    /// The labels of the series.
    pub labels: Labels,
    pub(crate) chunks: Vec<DownsampledChunk>,
}

impl DownsampledRecord {
    /// The number of stored samples in all tiers.
    pub fn count(&self) -> usize {
        self.chunks.iter().map(|chunk| chunk.timestamps.len()).sum()
    }

    /// Appends the record of the day that begins at `day_ms`.
    pub fn encode(&self, day_ms: i64, out: &mut Vec<u8>) {
        put_bytes(out, self.labels.as_encoded().as_bytes());
        put_varint(out, self.chunks.len() as u64);

        let mut scratch = Scratch::default();
        for chunk in &self.chunks {
            let mut times = Vec::new();
            codec::encode_timestamps(&chunk.timestamps, day_ms, Effort::Fast, &mut scratch, &mut times);
            out.push(chunk.tier.to_byte());
            put_bytes(out, &times);
            put_bytes(out, &chunk.bytes);
        }
    }

    /// Decodes the records of the day that begins at `day_ms`.
    ///
    /// # Errors
    /// `Invalid` if one is damaged or belongs to another day, or if they have more than `count_max` samples.
    pub fn decode_all(bytes: &[u8], day_ms: i64, count_max: usize) -> Result<Vec<Self>, StorageError> {
        let day = day_at(day_ms)?.window;
        let mut reader = Reader::new(bytes);
        let mut left = count_max;

        let mut records = Vec::new();
        while !reader.is_empty() {
            let invalid =
                || StorageError::Invalid { reason: "downsampled data is damaged or too large".into() };
            records.push(Self::decode(&mut reader, day, &mut left).ok_or_else(invalid)?);
        }
        Ok(records)
    }

    fn decode(reader: &mut Reader<'_>, day: Window, samples_left: &mut usize) -> Option<Self> {
        let labels = Labels::from_encoded(reader.string()?).ok()?;
        let mut scratch = Scratch::default();

        let mut chunks = Vec::new();
        for _ in 0..reader.count()? {
            let tier = Tier::from_byte(reader.u8()?)?;
            let mut timestamps = Vec::new();
            codec::decode_timestamps(reader.bytes()?, day.start(), &mut scratch, &mut timestamps)?;
            *samples_left = samples_left.checked_sub(timestamps.len())?;
            chunks.push(DownsampledChunk { tier, timestamps, bytes: reader.bytes()?.to_vec() });
        }

        let is_valid =
            !chunks.is_empty() && lie_in_day(&chunks, day) && DownsampledDay::from_chunks(&chunks).is_some();
        is_valid.then_some(Self { labels, chunks })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use saturn_model::SeriesColumns;

    use super::*;
    use crate::segments::tiers::TierPlan;

    const DAY_MS: i64 = 86_400_000;

    fn record() -> DownsampledRecord {
        let labels = Labels::from_pairs([("__name__", "load")]).expect("valid");
        let times = Vec::from_iter((DAY_MS..2 * DAY_MS).step_by(60_000));
        let values = times.iter().map(|time| f64::from(i32::try_from(time % 977).expect("small"))).collect();
        let raw = SeriesColumns::floats(labels.clone(), times, values);
        let plan = TierPlan { tiers: Tier::ALL.into(), has_sketches: true };
        DownsampledRecord { labels, chunks: DownsampledDay::chunks_of_raw(&raw, &plan) }
    }

    #[test]
    fn records_survive_within_their_limit() {
        let record = record();
        let mut bytes = Vec::new();
        record.encode(DAY_MS, &mut bytes);

        let decoded = DownsampledRecord::decode_all(&bytes, DAY_MS, record.count()).expect("valid");
        assert_eq!((&decoded[0].labels, &decoded[0].chunks), (&record.labels, &record.chunks));
        assert!(DownsampledRecord::decode_all(&bytes, DAY_MS, record.count() - 1).is_err());
    }

    proptest! {
        #[test]
        fn a_damaged_record_is_rejected_or_lies_in_its_day(at: prop::sample::Index, byte: u8) {
            let mut bytes = Vec::new();
            record().encode(DAY_MS, &mut bytes);
            *at.get_mut(&mut bytes) = byte;

            let records = DownsampledRecord::decode_all(&bytes, DAY_MS, 100_000).unwrap_or_default();
            let mut times = records.iter().flat_map(|record| &record.chunks).flat_map(|chunk| &chunk.timestamps);
            prop_assert!(times.all(|time| (DAY_MS..2 * DAY_MS).contains(time)));
        }
    }
}
