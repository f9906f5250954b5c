//! A small file that records how far a log is durable, so that a log which has lost its end is noticed.
//!
//! It holds 8 magic bytes, some 64-bit numbers, and the CRC-32C of both. It is overwritten in place and rarely synced,
//! so a power cut may tear it. It is only a safeguard, so its readers ignore a wrong checksum.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// The magic bytes of a kind of file with `N` numbers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProgressFormat<const N: usize>(pub(crate) &'static [u8; 8]);

impl<const N: usize> ProgressFormat<N> {
    /// Opens a file for writing, or creates it.
    pub(crate) fn open(self, path: &Path) -> io::Result<ProgressFile<N>> {
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
        Ok(ProgressFile { format: self, file })
    }

    fn encode(self, numbers: [u64; N]) -> Vec<u8> {
        let mut bytes = [&self.0[..], numbers.map(u64::to_le_bytes).as_flattened()].concat();
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    /// Returns `None` if the bytes are damaged.
    pub(crate) fn decode(self, bytes: &[u8]) -> Option<[u64; N]> {
        let (words, _) = bytes.strip_prefix(self.0)?.as_chunks::<8>();
        let numbers = words.first_chunk::<N>()?.map(u64::from_le_bytes);
        (self.encode(numbers) == bytes).then_some(numbers)
    }
}

/// A file that is open for writing.
#[derive(Debug)]
pub(crate) struct ProgressFile<const N: usize> {
    format: ProgressFormat<N>,
    file: File,
}

impl<const N: usize> ProgressFile<N> {
    pub(crate) fn save(&self, numbers: [u64; N]) -> io::Result<()> {
        self.file.write_all_at(&self.format.encode(numbers), 0)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_round_trip_and_corruption_is_ignored() {
        let format = ProgressFormat(b"SATRNPOS");
        let bytes = format.encode([7, 1 << 40]);
        assert_eq!(bytes[..24], *b"SATRNPOS\x07\0\0\0\0\0\0\0\0\0\0\0\0\x01\0\0");
        assert_eq!((bytes.len(), format.decode(&bytes)), (28, Some([7, 1 << 40])));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(format.decode(&damaged), None);
            assert_eq!(format.decode(&bytes[..at]), None);
        }
    }
}
