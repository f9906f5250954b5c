//! A reader for Prometheus TSDB blocks, which Thanos, Mimir and Cortex also write: their series, tombstones
//! and chunks.
//!
//! Source: `tsdb/docs/format/` of Prometheus. The caller opens the files. Postings are not read, because an
//! import usually needs most of a block.

mod chunks;

use std::collections::HashMap;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::RangeInclusive;

pub use chunks::decode_chunk;

use super::remote_read::{Label, TimeSeries};
use saturn_model::varint::{take_varint, unzigzag};

const INDEX_MAGIC: [u8; 4] = [0xba, 0xaa, 0xd7, 0x00];
const TOMBSTONES_HEADER: [u8; 5] = [0x01, 0x30, 0xba, 0x30, 1];
/// Size of the table of contents: six offsets, without their checksum.
const TOC_BYTES: u8 = 48;
/// Series start at multiples of this, and their reference is the offset divided by it.
const SERIES_ALIGNMENT: u64 = 16;

/// A sequential reader for the series in a block's `index` file.
#[derive(Debug)]
pub struct IndexReader<R> {
    file: R,
    symbols: Vec<String>,
    /// The current offset in the file. `end` is the offset at which the series end.
    at: u64,
    end: u64,
}

/// A series of a block.
#[derive(Debug)]
pub struct BlockSeries {
    /// The series reference, by which tombstones name the series.
    pub number: u64,
    /// Sorted by name.
    pub labels: Vec<Label>,
    /// Ascending in time.
    pub chunks: Vec<ChunkMeta>,
}

/// The location and time range of a chunk.
#[derive(Debug)]
pub struct ChunkMeta {
    /// The timestamps of the first and the last sample, in milliseconds.
    pub times: RangeInclusive<i64>,
    /// The index of the file in the `chunks` directory, from 0.
    pub file: usize,
    offset: u64,
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{what} is damaged"))
}

fn array<const N: usize>(file: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    file.read_exact(&mut bytes).map(|()| bytes)
}

/// Reads a varint. Returns its value and its size in bytes.
fn read_length(file: &mut impl Read) -> io::Result<(u64, u64)> {
    let mut value = 0;
    for at in 0..5 {
        let [byte] = array(file)?;
        value |= u64::from(byte & 0x7f) << (7 * at);
        if byte < 0x80 {
            return Ok((value, at + 1));
        }
    }
    Err(damaged("a length"))
}

/// Reads `len` bytes and verifies the checksum that follows them.
fn read_checksummed(file: &mut impl Read, len: u64, what: &str) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(len).read_to_end(&mut bytes)?;
    let is_valid = array(file).is_ok_and(|sum| u32::from_be_bytes(sum) == crc32c::crc32c(&bytes));
    if is_valid { Ok(bytes) } else { Err(damaged(what)) }
}

impl<R: Read + Seek> IndexReader<R> {
    /// Opens the index and reads its symbol table.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, is damaged, or has another format.
    pub fn open(mut file: R) -> io::Result<Self> {
        match array::<5>(&mut file)? {
            [magic @ .., 2 | 3] if magic == INDEX_MAGIC => {}
            _ => {
                return Err(io::Error::other(
                    "unsupported index format: expected a block from Prometheus 2.1 or newer",
                ));
            }
        }
        file.seek(SeekFrom::End(-i64::from(TOC_BYTES) - 4))?;
        let contents = read_checksummed(&mut file, TOC_BYTES.into(), "the table of contents")?;
        let offsets: Vec<u64> = contents.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect();
        let at = offsets[1];
        // A section that is not there has the offset 0.
        let end = offsets[2..].iter().copied().filter(|offset| *offset >= at).min().unwrap_or(at);
        file.seek(SeekFrom::Start(offsets[0]))?;
        let len = u32::from_be_bytes(array(&mut file)?);
        let symbols = symbols(&read_checksummed(&mut file, len.into(), "the symbol table")?);
        let symbols = symbols.ok_or_else(|| damaged("the symbol table"))?;
        file.seek(SeekFrom::Start(at))?;
        Ok(Self { file, symbols, at, end })
    }

    /// Reads the next series.
    ///
    /// # Errors
    ///
    /// As [`IndexReader::open`].
    pub fn next_series(&mut self) -> io::Result<Option<BlockSeries>> {
        let number = self.at.div_ceil(SERIES_ALIGNMENT);
        let start = number.saturating_mul(SERIES_ALIGNMENT);
        if start >= self.end {
            return Ok(None);
        }
        self.file.seek_relative((start - self.at).cast_signed())?;
        let (len, len_bytes) = read_length(&mut self.file)?;
        let bytes = read_checksummed(&mut self.file, len, "a series")?;
        self.at = start + len_bytes + len + 4;
        self.series(number, &bytes).map(Some).ok_or_else(|| damaged("a series"))
    }

    fn series(&self, number: u64, bytes: &[u8]) -> Option<BlockSeries> {
        let mut at = 0;
        let mut next = || take_varint(bytes, &mut at);
        let symbol = |number: u64| self.symbols.get(usize::try_from(number).ok()?).cloned();
        let labels = (0..next()?).map(|_| Some(Label { name: symbol(next()?)?, value: symbol(next()?)? }));
        let labels = labels.collect::<Option<_>>()?;
        let (mut chunks, mut last, mut chunk_ref) = (Vec::new(), 0_i64, 0_u64);
        for chunk in 0..next()? {
            let first = if chunk == 0 { unzigzag(next()?) } else { last.wrapping_add_unsigned(next()?) };
            last = first.wrapping_add_unsigned(next()?);
            chunk_ref = if chunk == 0 { next()? } else { chunk_ref.wrapping_add_signed(unzigzag(next()?)) };
            let (file, offset) = (usize::try_from(chunk_ref >> 32).ok()?, chunk_ref & 0xffff_ffff);
            chunks.push(ChunkMeta { times: first..=last, file, offset });
        }
        Some(BlockSeries { number, labels, chunks })
    }
}

fn symbols(bytes: &[u8]) -> Option<Vec<String>> {
    let (count, mut at) = (u32::from_be_bytes(*bytes.first_chunk()?), 4);
    let symbol = |_| {
        let len = usize::try_from(take_varint(bytes, &mut at)?).ok()?;
        let text = bytes.get(at..)?.get(..len)?;
        at += len;
        Some(String::from_utf8_lossy(text).into_owned())
    };
    (0..count).map(symbol).collect()
}

impl ChunkMeta {
    /// Adds its samples to a series.
    ///
    /// # Errors
    /// If the file cannot be read, or the chunk is damaged or has an unknown encoding.
    pub fn read(&self, file: &mut (impl Read + Seek), series: &mut TimeSeries) -> io::Result<()> {
        // Chunks mostly follow each other, so a relative seek keeps the read buffer.
        let distance = self.offset.cast_signed() - file.stream_position()?.cast_signed();
        file.seek_relative(distance)?;
        let (len, _) = read_length(file)?;
        let bytes = read_checksummed(file, len + 1, "a chunk")?;
        decode_chunk(bytes[0].into(), &bytes[1..], series).map_err(io::Error::other)
    }
}

/// Parses a block's `tombstones` file into the deleted time ranges by series reference.
///
/// # Errors
///
/// If the file is damaged.
pub fn parse_tombstones(bytes: &[u8]) -> io::Result<HashMap<u64, Vec<RangeInclusive<i64>>>> {
    let what = "the tombstones file";
    let mut rest = bytes.strip_prefix(&TOMBSTONES_HEADER).ok_or_else(|| damaged(what))?;
    let len = rest.len().saturating_sub(4);
    let bytes = read_checksummed(&mut rest, len as u64, what)?;
    let (mut deleted, mut at) = (HashMap::<u64, Vec<_>>::new(), 0);
    while at < len {
        let mut next = || take_varint(&bytes, &mut at).ok_or_else(|| damaged(what));
        deleted.entry(next()?).or_default().push(unzigzag(next()?)..=unzigzag(next()?));
    }
    Ok(deleted)
}
