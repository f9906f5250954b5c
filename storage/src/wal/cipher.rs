//! Encrypted WAL records. Each write to the file is one record, whose block has the framed records of that write.
//!
//! | field | bytes | content |
//! |---|---|---|
//! | kind | 1 | 4 |
//! | block | rest | its context is `wal`, the number and salt of the file, and the offset of this record |
//!
//! Marks stay plain, so that a replay finds them after damage.

use std::io;

use saturn_encryption::DataKey;

use super::record::{self, FRAME_BYTES, KIND_ENCRYPTED, Record, checked_payload};

/// The key of one WAL file.
#[derive(Clone, Copy)]
pub(super) struct WalCipher<'a> {
    pub(super) key: &'a DataKey,
    pub(super) number: u64,
    pub(super) salt: u64,
}

impl WalCipher<'_> {
    fn context(&self, offset: u64) -> Vec<u8> {
        [b"wal", [self.number, self.salt, offset].map(u64::to_le_bytes).as_flattened()].concat()
    }

    /// Appends the encrypted form of framed records, for this offset of the file, to `out`.
    pub(super) fn encode(&self, offset: u64, records: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        let start = out.len();
        out.extend_from_slice(&[0; FRAME_BYTES]);
        out.push(KIND_ENCRYPTED);
        self.key.encrypt_into(&self.context(offset), records, out)?;
        record::fill_frame(&mut out[start..]).ok_or_else(|| io::Error::other("the WAL records are too large"))
    }

    /// Like [`record::decode`] for the record at `offset`, but accepts only marks and encrypted records.
    pub(super) fn decode(&self, offset: usize, bytes: &[u8]) -> Option<(Record, usize)> {
        let payload = checked_payload(bytes)?;
        let Some(block) = payload.strip_prefix(&[KIND_ENCRYPTED]) else {
            return record::decode(bytes).filter(|(record, _)| matches!(record, Record::Mark { .. }));
        };
        let content = self.key.decrypt(&self.context(offset as u64), block)?;

        let mut appends = Vec::new();
        let mut rest = &content[..];
        while !rest.is_empty() {
            let (record, length) = record::decode(rest)?;
            match record {
                Record::Append(append) => appends.push((append, length)),
                Record::Packed(packed) => appends.extend(packed),
                Record::Mark { .. } => return None,
            }
            rest = &rest[length..];
        }
        Some((Record::Packed(appends), FRAME_BYTES + payload.len()))
    }
}
