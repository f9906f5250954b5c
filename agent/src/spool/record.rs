//! Encodes one collection as a record in a segment. `docs/internals/data-format.md` describes the format.

use saturn_model::varint::{put_varint, take_varint};
use xxhash_rust::xxh3::xxh3_64;

/// The magic bytes at the start of each record, which let a reader resynchronise after corruption. The second
/// byte is the version.
const MAGIC: [u8; 2] = [0xa7, 1];
/// The offset of the state byte, the only byte that changes after a record is written. It is excluded from
/// the checksum.
pub(super) const STATE_OFFSET: u64 = 2;
/// The state of a delivered record. Any other value means that the record is pending.
pub(super) const DELIVERED: u8 = 0xd1;
const HEADER_BYTES: usize = 11;

#[derive(Debug, PartialEq)]
pub(super) struct Record<'a> {
    pub(super) source: u64,
    /// The sequence number among the source's regular collections; `None` for other collections.
    pub(super) number: Option<u8>,
    pub(super) samples: u32,
    pub(super) dictionary_id: u128,
    /// The compressed dictionary; empty if it is stored in its own file.
    pub(super) dictionary: &'a [u8],
    pub(super) row: &'a [u8],
}

/// A decoded record with its position in the segment.
pub(super) struct DecodedRecord<'a> {
    pub(super) record: Record<'a>,
    pub(super) range: std::ops::Range<usize>,
    pub(super) is_delivered: bool,
}

fn checksum(body: &[u8]) -> [u8; 4] {
    (xxh3_64(body) as u32).to_le_bytes()
}

impl<'a> Record<'a> {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut body = self.dictionary_id.to_le_bytes().to_vec();
        let number = self.number.map_or(0, |number| u64::from(number) + 1);
        for field in [self.source, number, self.samples.into(), self.dictionary.len() as u64] {
            put_varint(&mut body, field);
        }
        body.extend_from_slice(self.dictionary);
        body.extend_from_slice(self.row);
        [&MAGIC[..], &[0], &(body.len() as u32).to_le_bytes(), &checksum(&body), &body].concat()
    }

    /// Decodes the record at `start`, if it is intact.
    pub(super) fn decode_at(bytes: &'a [u8], start: usize) -> Option<DecodedRecord<'a>> {
        let ([state, len @ ..], rest) = bytes[start..].strip_prefix(&MAGIC)?.split_first_chunk::<5>()?;
        let (sum, rest) = rest.split_first_chunk()?;
        let body = rest.get(..u32::from_le_bytes(*len) as usize).filter(|body| checksum(body) == *sum)?;
        let (dictionary_id, mut at) = (u128::from_le_bytes(*body.first_chunk()?), size_of::<u128>());
        let [source, number, samples, len] = std::array::from_fn(|_| take_varint(body, &mut at));
        let (dictionary, row) = body[at..].split_at_checked(len? as usize)?;
        let number = number?.checked_sub(1).map(|number| number as u8);
        let record =
            Self { source: source?, number, samples: samples? as u32, dictionary_id, dictionary, row };
        Some(DecodedRecord {
            record,
            range: start..start + HEADER_BYTES + body.len(),
            is_delivered: *state == DELIVERED,
        })
    }

    /// Iterates over all intact records.
    pub(super) fn all(bytes: &'a [u8]) -> impl Iterator<Item = DecodedRecord<'a>> {
        let first_from = |from: usize| (from..bytes.len()).find_map(|start| Self::decode_at(bytes, start));
        std::iter::successors(first_from(0), move |before| first_from(before.range.end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corrupting_any_byte_loses_at_most_one_record() {
        let record = |source| Record {
            source,
            number: Some(255),
            samples: 3,
            dictionary_id: 7,
            dictionary: b"d",
            row: &MAGIC,
        };
        let whole = [0, 1, 2].map(|source| record(source).to_bytes()).concat();
        for at in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes[at] ^= 0x10;
            let found: Vec<_> = Record::all(&bytes).collect();
            assert!(found.len() >= 2, "byte {at}");
            assert!(found.iter().all(|one| !one.is_delivered && one.record == record(one.record.source)));
        }
    }
}
