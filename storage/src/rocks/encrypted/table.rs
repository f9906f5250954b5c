//! An encrypted table file: the header, and a block for each [`BLOCK_BYTES`] of content. The last one may be shorter.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt as _;

use rustix::fs::Advice;
use saturn_encryption::DataKey;

use super::header::{FileCipher, HEADER_BYTES, read_up_to};

const BLOCK_BYTES: usize = 4096;
const STORED_BYTES: usize = BLOCK_BYTES + DataKey::OVERHEAD_BYTES;
/// A block that is not authentic is read as these bytes. RocksDB's checksums then fail only for its own blocks in that
/// place, so a salvage keeps the others.
const DAMAGE: u8 = 0xa5;

/// The position in the file of the block that has the content at `offset`.
fn position_of(offset: u64) -> u64 {
    HEADER_BYTES + offset / BLOCK_BYTES as u64 * STORED_BYTES as u64
}

pub(super) struct TableReader {
    file: File,
    cipher: FileCipher,
}

impl TableReader {
    pub(super) fn new(file: File, cipher: FileCipher) -> Self {
        // Advice may fail without harm.
        let _ = rustix::fs::fadvise(&file, 0, None, Advice::Random);
        Self { file, cipher }
    }

    pub(super) fn size(&self) -> io::Result<u64> {
        let stored = self.file.metadata()?.len().saturating_sub(HEADER_BYTES);
        let last = (stored % STORED_BYTES as u64).saturating_sub(DataKey::OVERHEAD_BYTES as u64);
        Ok(stored / STORED_BYTES as u64 * BLOCK_BYTES as u64 + last)
    }

    pub(super) fn prefetch(&self, offset: u64, bytes: u64) {
        let start = position_of(offset);
        let end = position_of(offset + bytes) + STORED_BYTES as u64;
        let _ = rustix::fs::fadvise(&self.file, start, NonZeroU64::new(end - start), Advice::WillNeed);
    }

    /// Fills `buffer`, unless the content ends before. Returns the number of bytes.
    pub(super) fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut skipped = usize::try_from(offset % BLOCK_BYTES as u64).expect("it is within a block");
        let mut stored = vec![0; (skipped + buffer.len()).div_ceil(BLOCK_BYTES) * STORED_BYTES];
        let read = read_up_to(&self.file, &mut stored, position_of(offset))?;

        let mut done = 0;
        for block in stored[..read].chunks_mut(STORED_BYTES) {
            let available = block.len().saturating_sub(DataKey::OVERHEAD_BYTES + skipped);
            let wanted = available.min(buffer.len() - done);
            let target = &mut buffer[done..done + wanted];
            match self.cipher.decrypt_in_place(offset + done as u64 - skipped as u64, block) {
                Some(content) if wanted > 0 => target.copy_from_slice(&content[skipped..skipped + wanted]),
                _ => target.fill(DAMAGE),
            }
            done += wanted;
            skipped = 0;
        }
        Ok(done)
    }
}

pub(super) struct TableWriter {
    cipher: FileCipher,
    /// The offset of `rest` in the content.
    offset: u64,
    /// The content after the last full block.
    rest: Vec<u8>,
    is_rest_written: bool,
}

impl TableWriter {
    pub(super) fn new(cipher: FileCipher) -> Self {
        Self { cipher, offset: 0, rest: Vec::new(), is_rest_written: true }
    }

    pub(super) fn append(&mut self, file: &File, data: &[u8]) -> io::Result<()> {
        self.rest.extend_from_slice(data);
        self.is_rest_written = false;

        let full = self.rest.len() / BLOCK_BYTES * BLOCK_BYTES;
        self.write(file, &self.rest[..full])?;
        self.rest.drain(..full);
        self.offset += full as u64;
        Ok(())
    }

    /// Writes the last block. If more content follows, that block is replaced. RocksDB uses only finished tables.
    pub(super) fn finish(&mut self, file: &File) -> io::Result<()> {
        if !self.is_rest_written {
            self.write(file, &self.rest)?;
            self.is_rest_written = true;
        }
        Ok(())
    }

    fn write(&self, file: &File, content: &[u8]) -> io::Result<()> {
        let mut stored = Vec::with_capacity(content.len().div_ceil(BLOCK_BYTES) * STORED_BYTES);
        for (offset, block) in (self.offset..).step_by(BLOCK_BYTES).zip(content.chunks(BLOCK_BYTES)) {
            self.cipher.encrypt_into(offset, block, &mut stored)?;
        }
        file.write_all_at(&stored, position_of(self.offset))
    }
}
