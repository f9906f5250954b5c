//! One round in a segment. `docs/data-format.md` has the bytes.

use saturn_model::varint::{put_varint, take_varint};
use xxhash_rust::xxh3::xxh3_64;

/// Begins each record, so that a reader finds the next one after damage. The second byte is the version.
const MARK: [u8; 2] = [0xa7, 1];
/// The one byte that changes after a record was written. The checksum leaves it out.
pub(super) const STATE_AT: u64 = 2;
/// Any other state means that the record waits.
pub(super) const DELIVERED: u8 = 0xd1;
const HEADER_BYTES: usize = 11;

#[derive(Debug, PartialEq)]
pub(super) struct Record<'a> {
    pub(super) source: u64,
    /// Counts the regular rounds of its source; `None` for all others.
    pub(super) number: Option<u8>,
    pub(super) samples: u32,
    pub(super) dictionary_id: u128,
    /// Compressed; empty if it has a file.
    pub(super) dictionary: &'a [u8],
    pub(super) row: &'a [u8],
}

/// A record, and where it is in its segment.
pub(super) struct Found<'a> {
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
        [&MARK[..], &[0], &(body.len() as u32).to_le_bytes(), &checksum(&body), &body].concat()
    }

    /// The record that begins there, if it is whole.
    pub(super) fn at(bytes: &'a [u8], start: usize) -> Option<Found<'a>> {
        let ([state, len @ ..], rest) = bytes[start..].strip_prefix(&MARK)?.split_first_chunk::<5>()?;
        let (sum, rest) = rest.split_first_chunk()?;
        let body = rest.get(..u32::from_le_bytes(*len) as usize).filter(|body| checksum(body) == *sum)?;
        let (dictionary_id, mut at) = (u128::from_le_bytes(*body.first_chunk()?), size_of::<u128>());
        let [source, number, samples, len] = std::array::from_fn(|_| take_varint(body, &mut at));
        let (dictionary, row) = body[at..].split_at_checked(len? as usize)?;
        let number = number?.checked_sub(1).map(|number| number as u8);
        let record =
            Self { source: source?, number, samples: samples? as u32, dictionary_id, dictionary, row };
        Some(Found {
            record,
            range: start..start + HEADER_BYTES + body.len(),
            is_delivered: *state == DELIVERED,
        })
    }

    /// All records that are whole.
    pub(super) fn all(bytes: &'a [u8]) -> impl Iterator<Item = Found<'a>> {
        let first_from = |from: usize| (from..bytes.len()).find_map(|start| Self::at(bytes, start));
        std::iter::successors(first_from(0), move |before| first_from(before.range.end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_to_any_byte_costs_one_record_at_most() {
        let record = |source| Record {
            source,
            number: Some(255),
            samples: 3,
            dictionary_id: 7,
            dictionary: b"d",
            row: &MARK,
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
