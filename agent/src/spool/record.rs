//! Encodes one collection as a record in a segment. `docs/internals/data-format.md` describes the format.

use std::borrow::Cow;
use std::io;

use saturn_model::varint::{put_varint, take_varint};
use xxhash_rust::xxh3::xxh3_64;

use crate::cipher::Cipher;

/// The magic bytes at the start of each record, which let a reader resynchronise after corruption. The second
/// byte is the version.
const MAGIC: [u8; 2] = [0xa7, 1];
const ENCRYPTED_MAGIC: [u8; 2] = [0xa7, 2];
/// The offset of the state byte, the only byte that changes after a record is written. It is excluded from
/// the checksum.
pub(super) const STATE_OFFSET: usize = 2;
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

/// An intact record with its position in the segment.
pub(super) struct StoredRecord<'a> {
    body: Cow<'a, [u8]>,
    pub(super) range: std::ops::Range<usize>,
    pub(super) is_delivered: bool,
}

fn checksum(body: &[u8]) -> [u8; 4] {
    (xxh3_64(body) as u32).to_le_bytes()
}

fn magic(cipher: &Cipher) -> &'static [u8] {
    if cipher.encrypts() { &ENCRYPTED_MAGIC } else { &MAGIC }
}

impl Record<'_> {
    pub(super) fn to_bytes(&self, cipher: &Cipher) -> io::Result<Vec<u8>> {
        let mut body = self.dictionary_id.to_le_bytes().to_vec();
        let number = self.number.map_or(0, |number| u64::from(number) + 1);
        for field in [self.source, number, self.samples.into(), self.dictionary.len() as u64] {
            put_varint(&mut body, field);
        }
        body.extend_from_slice(self.dictionary);
        body.extend_from_slice(self.row);

        let body = cipher.encrypt(magic(cipher), &body)?;
        Ok([magic(cipher), &[0], &(body.len() as u32).to_le_bytes(), &checksum(&body), &body].concat())
    }
}

impl<'a> StoredRecord<'a> {
    /// Returns the record at `start`, if it is intact.
    pub(super) fn at(bytes: &'a [u8], start: usize, cipher: &Cipher) -> Option<Self> {
        let ([state, len @ ..], rest) =
            bytes[start..].strip_prefix(magic(cipher))?.split_first_chunk::<5>()?;
        let (sum, rest) = rest.split_first_chunk()?;
        let stored = rest.get(..u32::from_le_bytes(*len) as usize).filter(|body| checksum(body) == *sum)?;
        Some(Self {
            body: cipher.decrypt(magic(cipher), stored)?,
            range: start..start + HEADER_BYTES + stored.len(),
            is_delivered: *state == DELIVERED,
        })
    }

    /// Iterates over all intact records.
    pub(super) fn all(bytes: &'a [u8], cipher: &Cipher) -> impl Iterator<Item = Self> {
        let first_from = |from: usize| (from..bytes.len()).find_map(|start| Self::at(bytes, start, cipher));
        std::iter::successors(first_from(0), move |before| first_from(before.range.end))
    }

    pub(super) fn decode(&self) -> Option<Record<'_>> {
        let body = &*self.body;
        let dictionary_id = u128::from_le_bytes(*body.first_chunk()?);
        let mut at = size_of::<u128>();
        let [source, number, samples, len] = std::array::from_fn(|_| take_varint(body, &mut at));
        let (dictionary, row) = body[at..].split_at_checked(len? as usize)?;
        let number = number?.checked_sub(1).map(|number| number as u8);
        Some(Record { source: source?, number, samples: samples? as u32, dictionary_id, dictionary, row })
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
        let plain = &Cipher::default();
        let whole = [0, 1, 2].map(|source| record(source).to_bytes(plain).unwrap()).concat();
        for at in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes[at] ^= 0x10;
            let found: Vec<_> = StoredRecord::all(&bytes, plain).collect();
            assert!(found.len() >= 2, "byte {at}");
            for one in &found {
                let decoded = one.decode().unwrap();
                assert!(!one.is_delivered && decoded == record(decoded.source));
            }
        }
    }
}
