//! Writes a TSDB block that Prometheus, Thanos and Mimir read. Chunks go to their files at once, and the index stays in
//! memory until the end.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, File};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};

use saturn_model::Labels;
use saturn_model::varint::{put_varint, put_zigzag};
use serde_json::json;

use super::file::{INDEX_MAGIC, SERIES_ALIGNMENT, TOMBSTONES_HEADER};
use crate::prometheus::remote_read::Chunk;

const CHUNKS_HEADER: [u8; 8] = [0x85, 0xbd, 0x40, 0xdd, 1, 0, 0, 0];
const CHUNK_FILE_BYTES_MAX: u64 = 512 << 20;

/// A block that is being written. Readers ignore it until it is finished.
pub struct BlockWriter {
    id: String,
    dir: PathBuf,
    chunk_file: BufWriter<File>,
    /// The number of the chunk file, from 0, and its size.
    file_number: u64,
    file_bytes: u64,
    series: BTreeMap<Labels, Vec<WrittenChunk>>,
    samples: usize,
}

struct WrittenChunk {
    first_ms: i64,
    last_ms: i64,
    reference: u64,
}

impl BlockWriter {
    /// Begins a block in the directory `parent`.
    ///
    /// # Errors
    /// If its files cannot be created.
    pub fn create(parent: &Path) -> io::Result<Self> {
        let id = new_ulid();
        let dir = parent.join(format!("{id}.tmp-for-creation"));
        fs::create_dir_all(dir.join("chunks"))?;
        let chunk_file = create_chunk_file(&dir, 0)?;
        Ok(Self {
            id,
            dir,
            chunk_file,
            file_number: 0,
            file_bytes: CHUNKS_HEADER.len() as u64,
            series: BTreeMap::new(),
            samples: 0,
        })
    }

    /// Adds chunks with this many samples. The chunks of a series must ascend in time.
    ///
    /// # Errors
    /// If writing fails.
    pub fn add(&mut self, labels: &Labels, chunks: &[Chunk], samples: usize) -> io::Result<()> {
        if self.file_bytes >= CHUNK_FILE_BYTES_MAX {
            self.sync_chunks()?;
            self.file_number += 1;
            self.file_bytes = CHUNKS_HEADER.len() as u64;
            self.chunk_file = create_chunk_file(&self.dir, self.file_number)?;
        }

        let written = self.series.entry(labels.clone()).or_default();
        for chunk in chunks {
            let reference = self.file_number << 32 | self.file_bytes;
            written.push(WrittenChunk { first_ms: chunk.min_time_ms, last_ms: chunk.max_time_ms, reference });

            let mut entry = Vec::new();
            put_varint(&mut entry, chunk.data.len() as u64);
            put_checksummed(&mut entry, &[&chunk.encoding.to_le_bytes()[..1], &chunk.data].concat());
            self.chunk_file.write_all(&entry)?;
            self.file_bytes += entry.len() as u64;
        }
        self.samples += samples;
        Ok(())
    }

    fn sync_chunks(&mut self) -> io::Result<()> {
        self.chunk_file.flush()?;
        self.chunk_file.get_ref().sync_all()
    }

    /// Completes the block, and returns its directory.
    ///
    /// # Errors
    /// If writing fails.
    pub fn finish(mut self) -> io::Result<PathBuf> {
        self.sync_chunks()?;
        let chunks = || self.series.values().flatten();
        let meta = json!({
            "ulid": self.id,
            "version": 1,
            "minTime": chunks().map(|chunk| chunk.first_ms).min().unwrap_or(0),
            "maxTime": chunks().map(|chunk| chunk.last_ms + 1).max().unwrap_or(0),
            "stats": {"numSamples": self.samples, "numSeries": self.series.len(), "numChunks": chunks().count()},
            "compaction": {"level": 1, "sources": [self.id]},
        });
        let mut tombstones = TOMBSTONES_HEADER.to_vec();
        put_checksummed(&mut tombstones, &[]);

        for (name, content) in [
            ("index", self.index()?),
            ("tombstones", tombstones),
            ("meta.json", meta.to_string().into_bytes()),
        ] {
            let mut file = File::create(self.dir.join(name))?;
            file.write_all(&content)?;
            file.sync_all()?;
        }

        let finished = self.dir.with_extension("");
        fs::rename(&self.dir, &finished)?;
        Ok(finished)
    }

    fn index(&self) -> io::Result<Vec<u8>> {
        let mut index = [&INDEX_MAGIC[..], &[2]].concat();
        let symbols_at = index.len();
        let symbols: BTreeSet<&str> =
            self.series.keys().flat_map(Labels::iter).flat_map(<[&str; 2]>::from).chain([""]).collect();
        put_section(&mut index, symbols.iter(), |out, symbol| put_string(out, symbol))?;
        let symbols: HashMap<&str, u64> = symbols.into_iter().zip(0..).collect();

        let series_at = index.len();
        let alignment = usize::try_from(SERIES_ALIGNMENT).expect("it is small");
        let mut postings: BTreeMap<(&str, &str), Vec<u32>> = BTreeMap::new();
        for (labels, chunks) in &self.series {
            index.resize(index.len().next_multiple_of(alignment), 0);
            let number = to_u32(index.len() / alignment)?;
            for pair in labels.iter().chain([("", "")]) {
                postings.entry(pair).or_default().push(number);
            }

            let entry = series_entry(labels, chunks, &symbols);
            put_varint(&mut index, entry.len() as u64);
            put_checksummed(&mut index, &entry);
        }

        let postings_at = index.len();
        let mut offsets = Vec::with_capacity(postings.len());
        for (pair, series) in postings {
            index.resize(index.len().next_multiple_of(4), 0);
            offsets.push((pair, index.len()));
            put_section(&mut index, series.iter(), |out, number| out.extend(number.to_be_bytes()))?;
        }

        // No reader uses label indexes any more.
        let label_table_at = index.len();
        put_section(&mut index, std::iter::empty(), |_, ()| {})?;
        let postings_table_at = index.len();
        put_section(&mut index, offsets.into_iter(), |out, ((name, value), offset)| {
            out.push(2);
            put_string(out, name);
            put_string(out, value);
            put_varint(out, offset as u64);
        })?;

        let contents = [symbols_at, series_at, postings_at, label_table_at, postings_at, postings_table_at];
        put_checksummed(&mut index, contents.map(|offset| (offset as u64).to_be_bytes()).as_flattened());
        Ok(index)
    }
}

fn create_chunk_file(dir: &Path, number: u64) -> io::Result<BufWriter<File>> {
    let mut file = BufWriter::new(File::create(dir.join(format!("chunks/{:06}", number + 1)))?);
    file.write_all(&CHUNKS_HEADER)?;
    Ok(file)
}

fn series_entry(labels: &Labels, chunks: &[WrittenChunk], symbols: &HashMap<&str, u64>) -> Vec<u8> {
    let mut entry = Vec::new();
    put_varint(&mut entry, labels.len() as u64);
    for text in labels.iter().flat_map(<[&str; 2]>::from) {
        put_varint(&mut entry, symbols[text]);
    }

    put_varint(&mut entry, chunks.len() as u64);
    if let Some(first) = chunks.first() {
        put_zigzag(&mut entry, first.first_ms);
        put_varint(&mut entry, first.last_ms.abs_diff(first.first_ms));
        put_varint(&mut entry, first.reference);
    }
    for (before, chunk) in chunks.iter().zip(chunks.iter().skip(1)) {
        put_varint(&mut entry, chunk.first_ms.abs_diff(before.last_ms));
        put_varint(&mut entry, chunk.last_ms.abs_diff(chunk.first_ms));
        put_zigzag(&mut entry, (chunk.reference - before.reference).cast_signed());
    }
    entry
}

/// Appends a list with its size, its number of items and its checksum.
fn put_section<T>(
    out: &mut Vec<u8>,
    items: impl ExactSizeIterator<Item = T>,
    put: impl Fn(&mut Vec<u8>, T),
) -> io::Result<()> {
    let mut section = to_u32(items.len())?.to_be_bytes().to_vec();
    items.for_each(|item| put(&mut section, item));
    out.extend(to_u32(section.len())?.to_be_bytes());
    put_checksummed(out, &section);
    Ok(())
}

fn put_checksummed(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(bytes);
    out.extend(crc32c::crc32c(bytes).to_be_bytes());
}

fn put_string(out: &mut Vec<u8>, text: &str) {
    put_varint(out, text.len() as u64);
    out.extend_from_slice(text.as_bytes());
}

fn to_u32(number: usize) -> io::Result<u32> {
    u32::try_from(number).map_err(|_| io::Error::other("the block has too many series"))
}

/// The current time in 48 bits, and 80 bits that make it unique, in Crockford's base 32.
fn new_ulid() -> String {
    const DIGITS: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
    let now_ms = u128::from(jiff::Timestamp::now().as_millisecond().unsigned_abs());
    let bits = now_ms << 80 | u128::from(RandomState::new().hash_one(()));
    (0..26).rev().map(|digit| char::from(DIGITS[(bits >> (5 * digit) & 31) as usize])).collect()
}
