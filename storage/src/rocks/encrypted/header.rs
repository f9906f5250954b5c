//! The header of an encrypted RocksDB file: a magic number, and a random id that binds each block to the file.
//!
//! The name cannot do that, because RocksDB renames and links files.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use saturn_encryption::DataKey;

use crate::bad_sectors::is_bad_sector;

const MAGIC: &[u8; 8] = b"SATRNENC";
const ID_BYTES: usize = 16;
pub(super) const HEADER_BYTES: u64 = (MAGIC.len() + ID_BYTES) as u64;

/// Encrypts and decrypts the blocks of one file. A block is also bound to the offset of its content.
#[derive(Clone)]
pub(super) struct FileCipher {
    key: DataKey,
    id: [u8; ID_BYTES],
}

/// The beginning of a file.
pub(super) enum Header {
    Encrypted([u8; ID_BYTES]),
    Plain,
    /// The power failed before the header was on the disk.
    Unwritten,
}

impl Header {
    pub(super) fn read(file: &File) -> io::Result<Self> {
        let mut bytes = [0; MAGIC.len() + ID_BYTES];
        let read = read_up_to(file, &mut bytes, 0)?;
        let is_cut_off =
            read < bytes.len() && bytes.iter().zip(MAGIC).take(read).all(|(byte, magic)| byte == magic);
        if is_cut_off || bytes.iter().all(|byte| *byte == 0) {
            return Ok(Self::Unwritten);
        }

        let id = bytes.strip_prefix(MAGIC).and_then(|id| id.try_into().ok());
        Ok(id.map_or(Self::Plain, Self::Encrypted))
    }
}

/// Fills `buffer`, unless the file ends before. Returns the number of bytes.
pub(super) fn read_up_to(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut done = 0;
    while done < buffer.len() {
        match file.read_at(&mut buffer[done..], offset + done as u64) {
            Ok(0) => break,
            Ok(read) => done += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(bad_sector_as_damage(error)),
        }
    }
    Ok(done)
}

pub(super) fn bad_sector_as_damage(error: io::Error) -> io::Error {
    if is_bad_sector(&error) { io::Error::new(io::ErrorKind::InvalidData, error) } else { error }
}

impl FileCipher {
    pub(super) fn new(key: &DataKey, id: [u8; ID_BYTES]) -> Self {
        Self { key: key.clone(), id }
    }

    /// Writes the header of an empty file.
    pub(super) fn start(file: &File, key: &DataKey) -> io::Result<Self> {
        let mut id = [0; ID_BYTES];
        getrandom::fill(&mut id)?;
        file.write_all_at(&[&MAGIC[..], &id].concat(), 0)?;
        Ok(Self::new(key, id))
    }

    fn context(&self, offset: u64) -> [u8; ID_BYTES + 8] {
        let mut context = [0; ID_BYTES + 8];
        context[..ID_BYTES].copy_from_slice(&self.id);
        context[ID_BYTES..].copy_from_slice(&offset.to_le_bytes());
        context
    }

    pub(super) fn encrypt_into(&self, offset: u64, content: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        self.key.encrypt_into(&self.context(offset), content, out)
    }

    pub(super) fn decrypt(&self, offset: u64, block: &[u8]) -> Option<Vec<u8>> {
        self.key.decrypt(&self.context(offset), block)
    }

    pub(super) fn decrypt_in_place<'a>(&self, offset: u64, block: &'a mut [u8]) -> Option<&'a [u8]> {
        self.key.decrypt_in_place(&self.context(offset), block)
    }
}
