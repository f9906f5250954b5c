//! The object format: a sequence of blocks with one row each, followed by a directory.
//!
//! | part | content |
//! |---|---|
//! | rows | one block each ([`Cipher`]), in the order in which they were written |
//! | directory | one block; per row: length of its key (varint), key, length of its block (varint) |
//! | footer | length of the directory's block (u32, little-endian), `SATURN1` and a line feed |
//!
//! Keys are unique, and opaque to this module.

use std::ops::Range;

use saturn_model::varint::{put_varint, split_varint};

use crate::cipher::Cipher;
use crate::error::ArchiveError;

const MAGIC: [u8; 8] = *b"SATURN1\n";
/// The size of the footer after the directory.
const FOOTER_BYTES: u64 = 12;
/// The writer emits its output in parts of at least this size.
const PART_BYTES: usize = 1 << 20;

/// The sizes of an object, which allow fetching its directory with one request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ObjectSummary {
    /// The total size of the object.
    pub bytes: u64,
    /// The size of the directory's block.
    pub directory_bytes: u64,
}

/// Encodes rows as an object.
#[derive(Debug)]
pub struct ObjectWriter {
    name: String,
    cipher: Cipher,
    directory: Vec<u8>,
    offset: u64,
    buffer: Vec<u8>,
}

impl ObjectWriter {
    /// Creates a writer for the object `name`.
    pub fn new(name: &str, cipher: &Cipher) -> Self {
        let (directory, buffer) = (Vec::new(), Vec::new());
        Self { name: name.to_owned(), cipher: cipher.clone(), directory, offset: 0, buffer }
    }

    /// Adds a row. Returns the next part of the object once enough bytes are buffered.
    ///
    /// # Errors
    /// If the row cannot be encrypted.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, ArchiveError> {
        let bytes = self.add(value)?;
        put_varint(&mut self.directory, key.len() as u64);
        self.directory.extend_from_slice(key);
        put_varint(&mut self.directory, bytes);
        Ok((self.buffer.len() >= PART_BYTES).then(|| std::mem::take(&mut self.buffer)))
    }

    fn add(&mut self, block: &[u8]) -> Result<u64, ArchiveError> {
        let packed = self.cipher.pack((&self.name, self.offset), block)?;
        let bytes = packed.len() as u64;
        self.offset += bytes;
        self.buffer.extend_from_slice(&packed);
        Ok(bytes)
    }

    /// Completes the object, and returns its last bytes.
    ///
    /// # Errors
    /// If the directory cannot be encrypted or is too large.
    pub fn finish(mut self) -> Result<(Vec<u8>, ObjectSummary), ArchiveError> {
        let directory = std::mem::take(&mut self.directory);
        let directory_bytes = self.add(&directory)?;
        let length = u32::try_from(directory_bytes);
        let length = length.map_err(|_| ArchiveError::Invalid(format!("{} has too many rows", self.name)))?;
        self.buffer.extend_from_slice(&length.to_le_bytes());
        self.buffer.extend_from_slice(&MAGIC);
        Ok((self.buffer, ObjectSummary { bytes: self.offset + FOOTER_BYTES, directory_bytes }))
    }
}

/// The location of a row in an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowLocation {
    /// The row's key.
    pub key: Vec<u8>,
    /// The byte range of the row's block.
    pub range: Range<u64>,
}

/// The directory of an object, which locates its rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectDirectory {
    /// The rows, sorted by key.
    pub rows: Vec<RowLocation>,
}

impl ObjectDirectory {
    /// The byte range of the directory's block.
    pub(crate) fn byte_range(name: &str, summary: &ObjectSummary) -> Result<Range<u64>, ArchiveError> {
        let end = summary.bytes.checked_sub(FOOTER_BYTES);
        let start = end.and_then(|end| end.checked_sub(summary.directory_bytes));
        start
            .zip(end)
            .map(|(start, end)| start..end)
            .ok_or_else(|| ArchiveError::corrupt(name, "object is truncated"))
    }

    /// Decodes the directory from its block, which begins at `offset`.
    pub(crate) fn read(
        cipher: &Cipher,
        (name, offset): (&str, u64),
        block: &[u8],
    ) -> Result<Self, ArchiveError> {
        let bytes = cipher.unpack((name, offset), block)?;
        let (mut rest, mut rows, mut at) = (&bytes[..], Vec::new(), 0_u64);
        while !rest.is_empty() {
            let row = take_row(&mut rest, at)
                .ok_or_else(|| ArchiveError::corrupt(name, "invalid object directory"))?;
            at = row.range.end;
            rows.push(row);
        }
        if at != offset {
            return Err(ArchiveError::corrupt(name, "object directory does not match its rows"));
        }
        rows.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(Self { rows })
    }

    /// Reads the object's summary from its footer.
    pub(crate) fn summary(name: &str, bytes: u64, end: &[u8]) -> Result<ObjectSummary, ArchiveError> {
        let length = end.strip_suffix(&MAGIC).and_then(|rest| rest.last_chunk().copied());
        let length = length
            .ok_or_else(|| ArchiveError::corrupt(name, "missing footer or unsupported format version"))?;
        Ok(ObjectSummary { bytes, directory_bytes: u64::from(u32::from_le_bytes(length)) })
    }

    /// The number of trailing bytes that [`ObjectDirectory::summary`] needs.
    pub(crate) const FOOTER_BYTES: u64 = FOOTER_BYTES;
}

fn take_row(rest: &mut &[u8], at: u64) -> Option<RowLocation> {
    let length = usize::try_from(split_varint(rest)?).ok()?;
    let (key, after) = rest.split_at_checked(length)?;
    *rest = after;
    let end = at.checked_add(split_varint(rest)?)?;
    Some(RowLocation { key: key.to_vec(), range: at..end })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn rows_are_found(rows in proptest::collection::btree_map(any::<[u8; 3]>(), any::<Vec<u8>>(), 0..20)) {
            let (name, cipher) = ("o", Cipher::new(&[b"a secret of sixteen bytes"]));
            let (mut writer, mut object) = (ObjectWriter::new(name, &cipher), Vec::new());
            for (key, value) in rows.iter().rev() {
                object.extend(writer.put(key, value).expect("put").unwrap_or_default());
            }
            let (end, summary) = writer.finish().expect("finished");
            object.extend(end);
            prop_assert_eq!(summary.bytes, object.len() as u64);
            let end = &object[object.len() - FOOTER_BYTES as usize..];
            prop_assert_eq!(ObjectDirectory::summary(name, summary.bytes, end).expect("read"), summary);
            let block = |range: &Range<u64>| &object[range.start as usize..range.end as usize];
            let range = ObjectDirectory::byte_range(name, &summary).expect("there");
            let directory = ObjectDirectory::read(&cipher, (name, range.start), block(&range)).expect("read");
            let read = |row: &RowLocation| cipher.unpack((name, row.range.start), block(&row.range)).expect("read");
            let found: Vec<_> = directory.rows.iter().map(|row| (row.key.clone(), read(row))).collect();
            let wanted: Vec<_> = rows.into_iter().map(|(key, value)| (key.to_vec(), value)).collect();
            prop_assert_eq!(found, wanted);
        }
    }
}
