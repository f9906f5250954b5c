//! Encodes a collection as a row: its timestamp and values, without its dictionary. The encoding is lossless.

use std::sync::Arc;

use saturn_model::varint::{put_varint, unzigzag, zigzag};
use saturn_model::{CountKind, Exemplar, Histogram, TimestampMs, WireError};

use super::dictionary::Dictionary;
use super::reader::{Reader, put_bytes};
use super::{Collection, SampleDetail};

/// Most values are integer multiples of 1, 0.001 or 0.000001. The lowest two bits select the scale, or say
/// that eight raw bytes follow.
const SCALES: [f64; 3] = [1.0, 1e3, 1e6];
const EIGHT_BYTES: u8 = 3;

fn put_value(out: &mut Vec<u8>, value: f64) {
    for (tag, scale) in (0..).zip(SCALES) {
        let whole = (value * scale).round() as i64;
        if whole.unsigned_abs() < 1 << 53 && (whole as f64 / scale).to_bits() == value.to_bits() {
            return put_varint(out, zigzag(whole) << 2 | tag);
        }
    }
    out.push(EIGHT_BYTES);
    out.extend(value.to_le_bytes());
}

fn take_value(reader: &mut Reader<'_>) -> Result<f64, WireError> {
    let number = reader.number()?;
    match SCALES.get((number & 3) as usize) {
        Some(scale) => Ok(unzigzag(number >> 2) as f64 / scale),
        None => reader.array().map(f64::from_le_bytes),
    }
}

impl Collection {
    /// Encodes the timestamp and the samples. A value takes one bit if it equals the one in `before`, or is 0
    /// where `before` has none.
    pub fn to_row(&self, before: &[f64]) -> Vec<u8> {
        let mut out = Vec::with_capacity(16 + 4 * self.values.len());
        put_varint(&mut out, zigzag(self.time_ms));
        out.push(self.includes_metadata.into());
        let changed = out.len();
        out.resize(changed + self.values.len().div_ceil(8), 0);
        for (at, value) in self.values.iter().enumerate() {
            if value.to_bits() != before.get(at).map_or(0, |before| before.to_bits()) {
                out[changed + at / 8] |= 1 << (at % 8);
                put_value(&mut out, *value);
            }
        }
        for (at, SampleDetail { time_ms, start_ms, histogram, exemplars }) in &self.details {
            put_varint(&mut out, *at as u64);
            put_varint(&mut out, zigzag(time_ms.map_or(0, |own| own.wrapping_sub(self.time_ms))));
            put_varint(&mut out, zigzag(*start_ms));
            let mut bytes = Vec::new();
            histogram.iter().for_each(|histogram| histogram.append_bytes(&mut bytes));
            put_bytes(&mut out, &bytes);
            put_varint(&mut out, exemplars.len() as u64);
            for Exemplar { timestamp, value, labels } in exemplars {
                put_varint(&mut out, zigzag(timestamp.0));
                out.extend(value.to_le_bytes());
                put_bytes(&mut out, labels.as_encoded().as_bytes());
            }
        }
        out
    }

    /// Decodes the output of [`Self::to_row`].
    ///
    /// # Errors
    ///
    /// If the bytes are damaged.
    pub fn from_row(dictionary: Arc<Dictionary>, row: &[u8], before: &[f64]) -> Result<Self, WireError> {
        let (mut reader, count) = (Reader::new(row), dictionary.entries.len());
        let (time_ms, [flags], changed) =
            (reader.signed()?, reader.array()?, reader.take(count.div_ceil(8))?);
        let mut collection =
            Self { includes_metadata: flags & 1 != 0, ..Self::new(0, dictionary, time_ms, before.to_vec()) };
        collection.values.resize(count, 0.0);
        for at in (0..count).filter(|at| changed[at / 8] & 1 << (at % 8) != 0) {
            collection.values[at] = take_value(&mut reader)?;
        }
        while !reader.is_empty() {
            let first = collection.details.last().map_or(0, |(at, _)| at + 1);
            let at = usize::try_from(reader.number()?).ok().filter(|at| (first..count).contains(at));
            let at = at.ok_or_else(|| reader.malformed("invalid series index"))?;
            let (later_ms, start_ms, mut histogram) = (reader.signed()?, reader.signed()?, reader.bytes()?);
            let time_ms = (later_ms != 0).then_some(time_ms.wrapping_add(later_ms));
            let mut detail = SampleDetail { time_ms, start_ms, ..SampleDetail::default() };
            if !histogram.is_empty() {
                let histogram = Histogram::take_bytes(&mut histogram)
                    .and_then(|read| read.validate(CountKind::Float).ok());
                detail.histogram =
                    Some(Arc::new(histogram.ok_or_else(|| reader.malformed("invalid histogram"))?));
            }
            for _ in 0..reader.count()? {
                let (timestamp, value) = (TimestampMs(reader.signed()?), f64::from_le_bytes(reader.array()?));
                detail.exemplars.push(Exemplar { timestamp, value, labels: reader.labels()? });
            }
            collection.details.push((at, detail));
        }
        Ok(collection)
    }
}
