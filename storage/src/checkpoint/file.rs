//! The checkpoint file: blocks that threads write and read independently, and a manifest that locates them.
//!
//! | field | bytes | content |
//! |---|---|---|
//! | blocks | n | in any order |
//! | manifest | n | varints, in the order of the fields of [`Manifest`]; each list begins with its length |
//! | manifest length | 4 | |
//! | manifest checksum | 4 | CRC-32C |
//! | version | 4 | |
//! | magic | 8 | `SATRNCKP` |

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use saturn_model::ShardId;
use saturn_model::varint::put_varint;

use crate::wal::log_position::LogPosition;
use crate::wire::Reader;

const MAGIC: &[u8; 8] = b"SATRNCKP";
/// Blocks hold in-memory formats. A change to one of them needs a new version, and no migration.
const VERSION: u32 = 1;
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
    pub(super) symbols: Vec<Block>,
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

        put_blocks(&mut out, &self.symbols);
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
            symbols: take_blocks(reader)?,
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

pub(super) struct CheckpointWriter {
    file: File,
    end: AtomicU64,
}

impl CheckpointWriter {
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        Ok(Self { file: File::create(path)?, end: AtomicU64::new(0) })
    }

    pub(super) fn put(&self, content: &[u8]) -> io::Result<Block> {
        let bytes = content.len() as u64;
        let offset = self.end.fetch_add(bytes, Ordering::Relaxed);
        self.file.write_all_at(content, offset)?;
        if offset / SYNC_EVERY_BYTES < (offset + bytes) / SYNC_EVERY_BYTES {
            self.file.sync_data()?;
        }
        Ok(Block { offset, bytes, checksum: crc32c::crc32c(content) })
    }

    /// Completes and syncs the file. Returns its size.
    pub(super) fn finish(self, manifest: &Manifest) -> io::Result<u64> {
        let manifest = self.put(&manifest.encode())?;
        let length = u32::try_from(manifest.bytes).map_err(io::Error::other)?;

        let numbers = [length, manifest.checksum, VERSION].map(u32::to_le_bytes);
        self.put(&[numbers.as_flattened(), MAGIC].concat())?;
        self.file.sync_data()?;
        Ok(self.end.into_inner())
    }
}

pub(super) struct CheckpointReader {
    file: File,
    bytes: u64,
}

impl CheckpointReader {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        Ok(Self { bytes: file.metadata()?.len(), file })
    }

    /// Returns `None` for a checkpoint of another version.
    pub(super) fn manifest(&self) -> io::Result<Option<Manifest>> {
        let footer_at = self.bytes.checked_sub(FOOTER_BYTES as u64).ok_or_else(damaged)?;
        let mut footer = [0; FOOTER_BYTES];
        self.file.read_exact_at(&mut footer, footer_at)?;

        let (numbers, _) = footer.strip_suffix(MAGIC).ok_or_else(damaged)?.as_chunks();
        let [length, checksum, version] = [0, 1, 2].map(|at| u32::from_le_bytes(numbers[at]));
        if version != VERSION {
            return Ok(None);
        }

        let offset = footer_at.checked_sub(length.into()).ok_or_else(damaged)?;
        let mut content = Vec::new();
        self.read(Block { offset, bytes: length.into(), checksum }, &mut content)?;
        Manifest::decode(&mut Reader::new(&content)).map(Some).ok_or_else(damaged)
    }

    /// Replaces `content` with that of a block.
    pub(super) fn read(&self, block: Block, content: &mut Vec<u8>) -> io::Result<()> {
        let bytes = usize::try_from(block.bytes).ok().filter(|_| block.bytes <= self.bytes);
        content.resize(bytes.ok_or_else(damaged)?, 0);
        self.file.read_exact_at(content, block.offset)?;
        if crc32c::crc32c(content) == block.checksum { Ok(()) } else { Err(damaged()) }
    }
}

pub(super) fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the file is damaged")
}
