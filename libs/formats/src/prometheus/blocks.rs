//! A reader for Prometheus TSDB blocks, which Thanos, Mimir and Cortex also write: their series, tombstones
//! and chunks. `writer.rs` writes blocks.
//!
//! Source: `tsdb/docs/format/` of Prometheus. The caller opens the files. Postings are not read, because an
//! import usually needs most of a block.

mod aggregates;
mod chunks;
mod file;
mod symbols;
mod writer;

use std::collections::HashMap;
use std::io::{self, Seek as _, SeekFrom};
use std::ops::{Range, RangeInclusive};

pub use aggregates::Aggregates;
pub use chunks::decode_chunk;
pub use file::BlockFile;
pub use writer::BlockWriter;

use self::file::{
    INDEX_MAGIC, SERIES_ALIGNMENT, TOC_BYTES, TOMBSTONES_HEADER, array, damaged, read_checksummed,
    read_length,
};
use self::symbols::Symbols;
use saturn_model::Labels;
use saturn_model::varint::{take_varint, unzigzag};

/// A sequential reader for the series in a block's `index` file.
pub struct IndexReader<'a> {
    file: BlockFile<'a>,
    symbols: Symbols,
    /// The offsets of the series in the file, and of the next one.
    section: Range<u64>,
    at: u64,
}

/// A series of a block.
#[derive(Debug)]
pub struct BlockSeries {
    /// The series reference, by which tombstones name the series.
    pub number: u64,
    /// The series of a block ascend by these.
    pub labels: Labels,
    /// Ascending in time.
    pub chunks: Vec<ChunkMeta>,
}

/// The location and time range of a chunk.
#[derive(Debug)]
pub struct ChunkMeta {
    /// The timestamps of the first and the last sample, in milliseconds.
    pub times: RangeInclusive<i64>,
    /// The index of the file in the `chunks` directory, from 0.
    pub file: u32,
    offset: u64,
}

impl<'a> IndexReader<'a> {
    /// Opens the index and reads its symbol table.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, is damaged, or has another format.
    pub fn open(mut file: BlockFile<'a>) -> io::Result<Self> {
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
        let symbols = Symbols::read(&mut file)?;
        Ok(Self { file, symbols, section: at..end, at })
    }

    /// The share of the series that have been read.
    pub fn progress(&self) -> f64 {
        ((self.at - self.section.start) as f64 / (self.section.end - self.section.start).max(1) as f64)
            .min(1.0)
    }

    /// Reads the next series that has chunks in a time range, with only those.
    ///
    /// # Errors
    ///
    /// If the file cannot be read. After `InvalidData`, further calls search for the next intact series.
    pub fn next_series(&mut self, times: &RangeInclusive<i64>) -> io::Result<Option<BlockSeries>> {
        while let Some((number, entry)) = self.next_entry()? {
            let mut at = 0;
            let mut next = || take_varint(&entry, &mut at).ok_or_else(|| damaged("a series"));
            let symbols: Vec<u64> =
                (0..next()?.saturating_mul(2)).map(|_| next()).collect::<io::Result<_>>()?;
            let mut chunks = chunk_metas(next)?;
            chunks.retain(|chunk| chunk.times.start() <= times.end() && times.start() <= chunk.times.end());
            if chunks.is_empty() {
                continue;
            }

            let texts: Vec<_> =
                symbols.into_iter().map(|symbol| self.symbols.get(symbol)).collect::<io::Result<_>>()?;
            let labels =
                Labels::from_pairs(texts.as_chunks().0.iter().map(|[name, value]| (&**name, &**value)));
            return Ok(Some(BlockSeries {
                number,
                labels: labels.map_err(|_| damaged("a series"))?,
                chunks,
            }));
        }
        Ok(None)
    }

    /// Reads the reference and the bytes of the next series.
    fn next_entry(&mut self) -> io::Result<Option<(u64, Vec<u8>)>> {
        let number = self.at.div_ceil(SERIES_ALIGNMENT);
        let start = number.saturating_mul(SERIES_ALIGNMENT);
        if start >= self.section.end {
            return Ok(None);
        }

        self.at = start + 1;
        self.file.seek(SeekFrom::Start(start))?;
        let (len, len_bytes) = read_length(&mut self.file)?;
        let entry = read_checksummed(&mut self.file, len, "a series")?;
        self.at = start + len_bytes + len + 4;
        Ok(Some((number, entry)))
    }
}

/// Decodes the list of a series' chunks from its numbers.
fn chunk_metas(mut next: impl FnMut() -> io::Result<u64>) -> io::Result<Vec<ChunkMeta>> {
    let mut chunks = Vec::new();
    let mut last = 0_i64;
    let mut reference = 0_u64;
    for chunk in 0..next()? {
        let first = if chunk == 0 { unzigzag(next()?) } else { last.wrapping_add_unsigned(next()?) };
        last = first.wrapping_add_unsigned(next()?);
        reference = if chunk == 0 { next()? } else { reference.wrapping_add_signed(unzigzag(next()?)) };
        chunks.push(ChunkMeta {
            times: first..=last,
            file: (reference >> 32) as u32,
            offset: reference & 0xffff_ffff,
        });
    }
    Ok(chunks)
}

impl ChunkMeta {
    /// Reads the chunk. Its first byte is its encoding.
    ///
    /// # Errors
    /// If the file cannot be read, or the chunk is damaged.
    pub fn read(&self, file: &mut BlockFile<'_>) -> io::Result<Vec<u8>> {
        file.seek(SeekFrom::Start(self.offset))?;
        let (len, _) = read_length(file)?;
        read_checksummed(file, len + 1, "a chunk")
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
