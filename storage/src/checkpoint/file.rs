//! The checkpoint file: blocks that threads write and read independently, and a manifest that locates them.
//!
//! | field | bytes | content |
//! |---|---|---|
//! | blocks | n | in any order |
//! | manifest | n | varints, in the order of the fields of [`Manifest`]; each list begins with its length |
//! | manifest length | 4 | |
//! | manifest checksum | 4 | CRC-32C |
//! | version | 4 | |
//! | magic | 8 | `SATRNCKP`, or `SATRNCKE` if it is encrypted |
//!
//! Each block and the manifest are encrypted on their own, with `checkpoint` and their offset as context.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use saturn_encryption::{DataKey, Encryption};
use saturn_model::ShardId;
use saturn_model::varint::put_varint;

use crate::wal::log_position::LogPosition;
use crate::wire::Reader;

const MAGIC: &[u8; 8] = b"SATRNCKP";
const MAGIC_ENCRYPTED: &[u8; 8] = b"SATRNCKE";
/// Blocks hold in-memory formats. A change to one of them needs a new version, and no migration.
const VERSION: u32 = 3;
const FOOTER_BYTES: usize = 20;
/// Syncing much more at once would delay the syncs of the WAL.
const SYNC_EVERY_BYTES: u64 = 16 << 20;

/// The location and checksum of a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct Block {
    offset: u64,
    bytes: u64,
    checksum: u32,
}

#[derive(Debug)]
pub(super) struct Manifest {
    /// The first WAL file that was not flushed.
    pub(super) replay_from: u64,
    /// The checkpoint has all records before this position.
    pub(super) complete_before: LogPosition,
    /// It has no record from this position on.
    pub(super) end: LogPosition,
    /// The salt of the WAL file of `end`, which identifies the data directory.
    pub(super) salt: u64,
    pub(super) series: u64,
    pub(super) head_bytes: u64,
    pub(super) tables: Vec<Block>,
    pub(super) shards: Vec<(ShardId, Vec<Block>)>,
}

impl Manifest {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_varint(&mut out, self.replay_from);
        for position in [self.complete_before, self.end] {
            put_varint(&mut out, position.log_file);
            put_varint(&mut out, position.offset);
        }
        for number in [self.salt, self.series, self.head_bytes] {
            put_varint(&mut out, number);
        }

        put_blocks(&mut out, &self.tables);
        put_varint(&mut out, self.shards.len() as u64);
        for (shard, blocks) in &self.shards {
            put_varint(&mut out, shard.0.into());
            put_blocks(&mut out, blocks);
        }
        out
    }

    fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        let position = |reader: &mut Reader<'_>| {
            Some(LogPosition { log_file: reader.varint()?, offset: reader.varint()? })
        };
        let shard = |reader: &mut Reader<'_>| Some((ShardId(reader.number()?), take_blocks(reader)?));

        Some(Self {
            replay_from: reader.varint()?,
            complete_before: position(reader)?,
            end: position(reader)?,
            salt: reader.varint()?,
            series: reader.varint()?,
            head_bytes: reader.varint()?,
            tables: take_blocks(reader)?,
            shards: (0..reader.count()?).map(|_| shard(reader)).collect::<Option<_>>()?,
        })
    }
}

fn put_blocks(out: &mut Vec<u8>, blocks: &[Block]) {
    put_varint(out, blocks.len() as u64);
    for block in blocks {
        for number in [block.offset, block.bytes, block.checksum.into()] {
            put_varint(out, number);
        }
    }
}

fn take_blocks(reader: &mut Reader<'_>) -> Option<Vec<Block>> {
    (0..reader.count()?)
        .map(|_| {
            Some(Block { offset: reader.varint()?, bytes: reader.varint()?, checksum: reader.number()? })
        })
        .collect()
}

fn context_at(offset: u64) -> Vec<u8> {
    [&b"checkpoint"[..], &offset.to_le_bytes()].concat()
}

pub(super) struct CheckpointWriter {
    file: File,
    key: Option<DataKey>,
    end: AtomicU64,
}

impl CheckpointWriter {
    pub(super) fn create(path: &Path, encryption: &Encryption) -> io::Result<Self> {
        Ok(Self { file: File::create(path)?, key: encryption.key().cloned(), end: AtomicU64::new(0) })
    }

    pub(super) fn put(&self, content: &[u8]) -> io::Result<Block> {
        let overhead = self.key.as_ref().map_or(0, |_| DataKey::OVERHEAD_BYTES);
        let bytes = (content.len() + overhead) as u64;
        let offset = self.end.fetch_add(bytes, Ordering::Relaxed);
        let encrypted = self.key.as_ref().map(|key| key.encrypt(&context_at(offset), content)).transpose()?;
        let stored = encrypted.as_deref().unwrap_or(content);

        self.file.write_all_at(stored, offset)?;
        if offset / SYNC_EVERY_BYTES < (offset + bytes) / SYNC_EVERY_BYTES {
            self.file.sync_data()?;
        }
        Ok(Block { offset, bytes, checksum: crc32c::crc32c(stored) })
    }

    /// Completes and syncs the file. Returns its size.
    pub(super) fn finish(self, manifest: &Manifest) -> io::Result<u64> {
        let manifest = self.put(&manifest.encode())?;
        let length = u32::try_from(manifest.bytes).map_err(io::Error::other)?;

        let numbers = [length, manifest.checksum, VERSION].map(u32::to_le_bytes);
        let magic = if self.key.is_some() { MAGIC_ENCRYPTED } else { MAGIC };
        let footer_at = self.end.into_inner();
        self.file.write_all_at(&[numbers.as_flattened(), magic].concat(), footer_at)?;
        self.file.sync_data()?;
        Ok(footer_at + FOOTER_BYTES as u64)
    }
}

pub(super) struct CheckpointReader {
    file: File,
    footer: [u8; FOOTER_BYTES],
    footer_at: u64,
    key: Option<DataKey>,
}

impl CheckpointReader {
    pub(super) fn open(path: &Path, encryption: &Encryption) -> io::Result<Self> {
        let file = File::open(path)?;
        let footer_at = file.metadata()?.len().checked_sub(FOOTER_BYTES as u64).ok_or_else(damaged)?;
        let mut footer = [0; FOOTER_BYTES];
        file.read_exact_at(&mut footer, footer_at)?;

        let key = match encryption.key() {
            Some(key) if footer.ends_with(MAGIC_ENCRYPTED) => Some(key.clone()),
            _ if footer.ends_with(MAGIC) && encryption.accepts_plain() => None,
            _ => return Err(damaged()),
        };
        Ok(Self { file, footer, footer_at, key })
    }

    /// Returns `None` for a checkpoint of another version.
    pub(super) fn manifest(&self) -> io::Result<Option<Manifest>> {
        let (numbers, _) = self.footer.as_chunks();
        let [length, checksum, version] = [0, 1, 2].map(|at| u32::from_le_bytes(numbers[at]));
        if version != VERSION {
            return Ok(None);
        }

        let offset = self.footer_at.checked_sub(length.into()).ok_or_else(damaged)?;
        let mut buffer = Vec::new();
        let content = self.read(Block { offset, bytes: length.into(), checksum }, &mut buffer)?;
        Manifest::decode(&mut Reader::new(content)).map(Some).ok_or_else(damaged)
    }

    /// Returns the content of a block, as a part of `buffer`.
    pub(super) fn read<'a>(&self, block: Block, buffer: &'a mut Vec<u8>) -> io::Result<&'a [u8]> {
        let bytes = usize::try_from(block.bytes).ok().filter(|_| block.bytes <= self.footer_at);
        buffer.resize(bytes.ok_or_else(damaged)?, 0);
        self.file.read_exact_at(buffer, block.offset)?;
        if crc32c::crc32c(buffer) != block.checksum {
            return Err(damaged());
        }

        match &self.key {
            Some(key) => key.decrypt_in_place(&context_at(block.offset), buffer).ok_or_else(damaged),
            None => Ok(buffer),
        }
    }
}

/// Whether a file is a complete checkpoint without encryption.
pub(crate) fn is_plain(path: &Path) -> io::Result<bool> {
    match CheckpointReader::open(path, &Encryption::default()) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(false),
        opened => opened.map(|_| true),
    }
}

pub(super) fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the file is damaged")
}
