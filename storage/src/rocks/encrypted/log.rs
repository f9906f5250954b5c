//! An encrypted log or manifest: the header, and a frame for each write, so that no synced byte is ever written again.
//!
//! | frame field | bytes | content |
//! |---|---|---|
//! | offset | 8 | of the content |
//! | length | 4 | of the content |
//! | block | length + 40 | |
//!
//! An incomplete last frame is the torn tail of a power cut, and is left out. Other frames that are not authentic are read
//! as [`DAMAGE`], so that RocksDB treats them as in a plain file.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use saturn_encryption::DataKey;

use super::header::{FileCipher, HEADER_BYTES};
use crate::wire::Reader;

const FIELD_BYTES: usize = 12;
/// An empty RocksDB record with a wrong checksum.
const DAMAGE: [u8; 7] = [0xff, 0xff, 0xff, 0xff, 0, 0, 1];

struct Frame<'a> {
    offset: usize,
    block: &'a [u8],
}

impl<'a> Frame<'a> {
    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let offset = usize::try_from(reader.u64()?).ok()?;
        let length = usize::try_from(reader.u32()?).ok().filter(|length| *length > 0)?;
        Some(Self { offset, block: reader.take(length + DataKey::OVERHEAD_BYTES)? })
    }
}

fn pad_with_damage(content: &mut Vec<u8>, length: usize) {
    let missing = length.saturating_sub(content.len());
    content.extend(DAMAGE.iter().cycle().take(missing));
}

/// Decodes the bytes after the header.
pub(super) fn decode(stored: &[u8], cipher: &FileCipher) -> Vec<u8> {
    let mut content = Vec::with_capacity(stored.len());
    // The end of the last authentic frame.
    let mut end = 0;
    let mut at = 0;
    while at < stored.len() {
        let possible_offsets = content.len()..=content.len() + (at - end);
        let frame = Frame::parse(&stored[at..]).filter(|frame| possible_offsets.contains(&frame.offset));
        let Some((plain, frame)) =
            frame.and_then(|frame| Some((cipher.decrypt(frame.offset as u64, frame.block)?, frame)))
        else {
            at += 1;
            continue;
        };

        pad_with_damage(&mut content, frame.offset);
        content.extend_from_slice(&plain);
        at += FIELD_BYTES + frame.block.len();
        end = at;
    }

    if let Some(last) = Frame::parse(&stored[end..]) {
        let length = content.len() + last.block.len() - DataKey::OVERHEAD_BYTES;
        pad_with_damage(&mut content, length);
    }
    content
}

pub(super) struct LogWriter {
    cipher: FileCipher,
    /// The size of the content.
    offset: u64,
    /// The size of the file.
    position: u64,
}

impl LogWriter {
    pub(super) fn new(cipher: FileCipher) -> Self {
        Self { cipher, offset: 0, position: HEADER_BYTES }
    }

    pub(super) fn append(&mut self, file: &File, data: &[u8]) -> io::Result<()> {
        let length = u32::try_from(data.len()).map_err(io::Error::other)?;
        let mut frame = Vec::with_capacity(FIELD_BYTES + data.len() + DataKey::OVERHEAD_BYTES);
        frame.extend_from_slice(&self.offset.to_le_bytes());
        frame.extend_from_slice(&length.to_le_bytes());
        self.cipher.encrypt_into(self.offset, data, &mut frame)?;

        file.write_all_at(&frame, self.position)?;
        self.offset += u64::from(length);
        self.position += frame.len() as u64;
        Ok(())
    }
}
