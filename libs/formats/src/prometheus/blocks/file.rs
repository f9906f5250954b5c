//! Reads the fields of a block's files, from a disk or an object store.

use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;

pub(super) const INDEX_MAGIC: [u8; 4] = [0xba, 0xaa, 0xd7, 0x00];
pub(super) const TOMBSTONES_HEADER: [u8; 5] = [0x01, 0x30, 0xba, 0x30, 1];
/// Size of the table of contents: six offsets, without their checksum.
pub(super) const TOC_BYTES: u8 = 48;
/// Series start at multiples of this, and their reference is the offset divided by it.
pub(super) const SERIES_ALIGNMENT: u64 = 16;
/// Maximum size of a series entry or chunk. It bounds what a damaged length can allocate.
const ENTRY_BYTES_MAX: u64 = 16 << 20;

type Fetch<'a> = Box<dyn FnMut(Range<u64>) -> io::Result<Vec<u8>> + 'a>;

/// A buffered file whose seeks cost nothing.
pub struct BlockFile<'a> {
    fetch: Fetch<'a>,
    size: u64,
    position: u64,
    buffer: Vec<u8>,
    buffer_start: u64,
    buffer_bytes: u64,
}

impl<'a> BlockFile<'a> {
    /// Describes a file of `size` bytes. `fetch` reads up to `buffer_bytes` of them at a time.
    pub fn new(size: u64, buffer_bytes: u64, fetch: Fetch<'a>) -> Self {
        Self { fetch, size, position: 0, buffer: Vec::new(), buffer_start: 0, buffer_bytes }
    }
}

impl Read for BlockFile<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.position >= self.size {
            return Ok(0);
        }
        if !(self.buffer_start..self.buffer_start + self.buffer.len() as u64).contains(&self.position) {
            self.buffer = (self.fetch)(self.position..self.size.min(self.position + self.buffer_bytes))?;
            self.buffer_start = self.position;
        }

        let offset = usize::try_from(self.position - self.buffer_start).expect("it lies in the buffer");
        let len = (&self.buffer[offset..]).read(out)?;
        self.position += len as u64;
        Ok(len)
    }
}

impl Seek for BlockFile<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(distance) => self.size.checked_add_signed(distance),
            SeekFrom::Current(distance) => self.position.checked_add_signed(distance),
        };
        self.position = position.ok_or_else(truncated)?;
        Ok(self.position)
    }
}

pub(super) fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{what} is damaged"))
}

fn truncated() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a file is truncated or damaged")
}

pub(super) fn read_exact(file: &mut impl Read, bytes: &mut [u8]) -> io::Result<()> {
    file.read_exact(bytes)
        .map_err(|error| if error.kind() == io::ErrorKind::UnexpectedEof { truncated() } else { error })
}

pub(super) fn array<const N: usize>(file: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    read_exact(file, &mut bytes).map(|()| bytes)
}

/// Reads the length of an entry. Returns its value and its size in bytes.
pub(super) fn read_length(file: &mut impl Read) -> io::Result<(u64, u64)> {
    let mut value = 0;
    for at in 0..4 {
        let [byte] = array(file)?;
        value |= u64::from(byte & 0x7f) << (7 * at);
        if byte < 0x80 && value <= ENTRY_BYTES_MAX {
            return Ok((value, at + 1));
        }
    }
    Err(damaged("a length"))
}

/// Reads `len` bytes and verifies the checksum that follows them.
pub(super) fn read_checksummed(file: &mut impl Read, len: u64, what: &str) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(len).map_err(|_| damaged(what))?];
    read_exact(file, &mut bytes)?;
    if u32::from_be_bytes(array(file)?) == crc32c::crc32c(&bytes) { Ok(bytes) } else { Err(damaged(what)) }
}
