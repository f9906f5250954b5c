//! The body of a bulk import: a sequence of records, each with samples of one series. Clients of all releases send it, so
//! it must never change.
//!
//! | field | bytes | content |
//! |---|---|---|
//! | length | varint | of the record, without this field and the checksum |
//! | resolution | 1 | 0: raw samples; 1: they stand for five-minute aggregates; 2: for hourly ones |
//! | labels | varint + n | length and encoded labels |
//! | replica | varint + n | length and name of the HA replica that scraped the samples, if any |
//! | count | varint | the number of samples |
//! | weight | varint | the same, with native histograms counted by their size |
//! | samples | rest | see `columns.rs` |
//! | checksum | 4 | CRC-32C of the record |

use saturn_model::SeriesColumns;
use saturn_model::varint::put_varint;

use crate::error::StorageError;
use crate::history::columns::{ColumnCodec, put_bytes};
use crate::wire::Reader;

/// Maximum [weight](SeriesColumns::weight) of one series in a batch.
pub const HISTORY_SERIES_WEIGHT_MAX: usize = 1 << 21;

/// What the samples of a record are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SourceResolution {
    /// Raw samples.
    Raw,
    /// They reproduce five-minute aggregates, and are only stored in downsampled form.
    FiveMinutes,
    /// The same for hourly aggregates.
    OneHour,
}

impl SourceResolution {
    /// All of them, finest first.
    pub const ALL: [Self; 3] = [Self::Raw, Self::FiveMinutes, Self::OneHour];

    /// The length of the aggregated periods in milliseconds, or 0.
    pub fn ms(self) -> i64 {
        match self {
            Self::Raw => 0,
            Self::FiveMinutes => 300_000,
            Self::OneHour => 3_600_000,
        }
    }
}

/// One record of a batch.
#[derive(Clone, Copy, Debug)]
pub struct HistoryRecord<'a> {
    /// What its samples are.
    pub resolution: SourceResolution,
    /// The encoded labels, which have not been validated.
    pub labels: &'a str,
    /// The HA replica that scraped the samples, or an empty string.
    pub replica: &'a str,
    /// The number of samples.
    pub count: usize,
    /// Their [weight](SeriesColumns::weight).
    pub weight: usize,
    /// The size of the encoded record.
    pub bytes: usize,
    samples: &'a [u8],
}

impl<'a> HistoryRecord<'a> {
    /// Encodes a series, whose timestamps must be strictly ascending.
    pub fn encode(
        codec: &mut ColumnCodec,
        series: &SeriesColumns,
        resolution: SourceResolution,
        replica: &str,
    ) -> Vec<u8> {
        let mut record = vec![resolution as u8];
        put_bytes(&mut record, series.labels.as_encoded().as_bytes());
        put_bytes(&mut record, replica.as_bytes());
        put_varint(&mut record, series.len() as u64);
        put_varint(&mut record, series.weight() as u64);
        record.extend_from_slice(&codec.encode(series));

        let mut out = Vec::with_capacity(record.len() + 10);
        put_bytes(&mut out, &record);
        out.extend_from_slice(&crc32c::crc32c(&record).to_le_bytes());
        out
    }

    /// Reads the first record of `batch`, without decoding its samples.
    ///
    /// # Errors
    /// `Invalid` if it is damaged.
    pub fn read(batch: &'a [u8]) -> Result<Self, StorageError> {
        Self::parse(batch)
            .ok_or_else(|| StorageError::Invalid { reason: "a record is truncated or damaged".into() })
    }

    fn parse(batch: &'a [u8]) -> Option<Self> {
        let mut outer = Reader::new(batch);
        let record = outer.bytes()?;
        if outer.u32()? != crc32c::crc32c(record) {
            return None;
        }

        let mut reader = Reader::new(record);
        Some(Self {
            resolution: *SourceResolution::ALL.get(usize::from(reader.u8()?))?,
            labels: reader.string()?,
            replica: reader.string()?,
            count: u32::try_from(reader.varint()?).ok()? as usize,
            weight: u32::try_from(reader.varint()?).ok()? as usize,
            bytes: batch.len() - outer.rest().len(),
            samples: reader.rest(),
        })
    }

    /// Decodes the samples. The result has no labels, and its histograms have not been validated.
    ///
    /// # Errors
    /// `Invalid` if they are damaged, out of order, or not as many as the record states.
    pub fn samples(&self, codec: &mut ColumnCodec) -> Result<SeriesColumns, StorageError> {
        // The size of a histogram in memory differs between releases.
        let series = codec.decode(self.samples, 2 * self.weight).filter(|series| series.len() == self.count);
        series.ok_or_else(|| StorageError::Invalid {
            reason: "the samples of a record are damaged or out of order".into(),
        })
    }
}
