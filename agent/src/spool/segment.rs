//! A spool segment: one file of records, with an index of their delivery states.

use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::path::PathBuf;

use super::record::{DELIVERED, Record, STATE_OFFSET, StoredRecord};
use crate::cipher::Cipher;
use crate::clock;
use crate::platform::files;

/// The minimum size that is counted for a record. This bounds the memory of the record index.
const RECORD_BYTES_MIN: usize = 256;
/// The name of a segment's file while it is being rewritten.
pub(super) const REWRITTEN: &str = "thinned";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum RecordState {
    /// Waiting for the replay queue.
    Pending,
    /// Leased to a queue.
    InFlight,
    Done,
}

pub(super) struct IndexEntry {
    start: u32,
    len: u32,
    pub(super) samples: u32,
    pub(super) state: RecordState,
}

#[derive(Default)]
pub(super) struct Segment {
    /// `None` if the segment is in memory because the disk is unusable.
    pub(super) path: Option<PathBuf>,
    /// The open file, while records are appended to it.
    file: Option<File>,
    /// The content of a segment without a file.
    memory: Vec<u8>,
    len: usize,
    pub(super) entries: Vec<IndexEntry>,
    /// The ids of the dictionary files that the records refer to.
    pub(super) dictionaries: HashSet<u128>,
    /// The number of times that the segment was thinned. It keeps the collections whose sequence number is a
    /// multiple of 2 to this power.
    pub(super) thinned: u32,
    pub(super) began_ms: i64,
    pub(super) written_ms: i64,
}

impl Segment {
    pub(super) fn create(path: Option<PathBuf>) -> io::Result<Self> {
        let create = |path| File::options().read(true).write(true).create(true).truncate(true).open(path);
        let file = path.as_ref().map(create).transpose()?;
        Ok(Self { path, file, began_ms: clock::now_ms(), ..Self::default() })
    }

    /// Opens a segment from an earlier run, and returns it with the number of corrupt bytes.
    pub(super) fn open(path: PathBuf, cipher: &Cipher) -> io::Result<(Self, usize)> {
        let (bytes, written_ms) = (std::fs::read(&path)?, clock::unix_ms(path.metadata()?.modified()?));
        let mut segment =
            Self { path: Some(path), len: bytes.len(), began_ms: written_ms, written_ms, ..Self::default() };
        let mut damaged = bytes.len();
        for stored in StoredRecord::all(&bytes, cipher) {
            let Some(record) = stored.decode() else { continue };
            damaged -= stored.range.len();
            if !stored.is_delivered {
                segment.add_entry(&record, stored.range.clone(), RecordState::Pending);
            }
        }
        Ok((segment, damaged))
    }

    /// Encrypts the undelivered records of a segment file that is still plain, and drops the others.
    pub(super) fn encrypt_file(path: PathBuf, cipher: &Cipher) -> io::Result<()> {
        if StoredRecord::all(&std::fs::read(&path)?, cipher).next().is_some() {
            return Ok(());
        }

        let plain = Cipher::default();
        let (mut segment, _) = Self::open(path, &plain)?;
        segment.rewrite(&plain, cipher, |_| true)
    }

    fn add_entry(&mut self, record: &Record<'_>, range: std::ops::Range<usize>, state: RecordState) {
        self.entries.push(IndexEntry {
            start: range.start as u32,
            len: range.len() as u32,
            samples: record.samples,
            state,
        });
        self.dictionaries.extend(record.dictionary.is_empty().then_some(record.dictionary_id));
    }

    /// Closes the segment for appends.
    pub(super) fn close(&mut self) {
        self.file = None;
        self.memory.shrink_to_fit();
        self.entries.shrink_to_fit();
    }

    pub(super) fn bytes(&self) -> usize {
        self.len.max(self.entries.len() * RECORD_BYTES_MIN)
    }

    pub(super) fn has(&self, state: RecordState) -> bool {
        self.entries.iter().rev().any(|index| index.state == state)
    }

    pub(super) fn undelivered_samples(&self) -> u64 {
        self.entries
            .iter()
            .filter(|index| index.state != RecordState::Done)
            .map(|index| u64::from(index.samples))
            .sum()
    }

    fn with_file(&self, work: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
        match (&self.file, &self.path) {
            (Some(file), _) => work(file),
            (None, Some(path)) => {
                work(&File::options().read(true).write(true).open(path).or_else(|_| File::open(path))?)
            }
            (None, None) => unreachable!("a segment in memory has no file"),
        }
    }

    fn write_at(&mut self, bytes: &[u8], start: usize) -> io::Result<()> {
        if self.path.is_some() {
            return self.with_file(|file| files::write_all_at(file, bytes, start as u64));
        }
        let end = self.memory.len().min(start + bytes.len());
        self.memory.splice(start..end, bytes.iter().copied());
        Ok(())
    }

    /// Appends a record and returns its index.
    pub(super) fn append(
        &mut self,
        record: &Record<'_>,
        state: RecordState,
        cipher: &Cipher,
    ) -> io::Result<usize> {
        let bytes = record.to_bytes(cipher)?;
        self.write_at(&bytes, self.len)?;
        self.add_entry(record, self.len..self.len + bytes.len(), state);
        (self.len, self.written_ms) = (self.len + bytes.len(), clock::now_ms());
        Ok(self.entries.len() - 1)
    }

    pub(super) fn read(&self, index: usize) -> io::Result<Vec<u8>> {
        let IndexEntry { start, len, .. } = self.entries[index];
        if self.path.is_none() {
            return Ok(self.memory[start as usize..][..len as usize].to_vec());
        }
        let mut bytes = vec![0; len as usize];
        self.with_file(|file| files::read_exact_at(file, &mut bytes, start.into())).map(|()| bytes)
    }

    pub(super) fn mark_done(&mut self, index: usize) {
        self.entries[index].state = RecordState::Done;
        // If this write fails, the collection is sent again after a restart.
        let _ = self.write_at(&[DELIVERED], self.entries[index].start as usize + STATE_OFFSET);
    }

    /// Keeps every second regular collection of each source. No record may be leased to a queue.
    pub(super) fn thin(&mut self, cipher: &Cipher) -> io::Result<()> {
        self.thinned += 1;
        let thinned = self.thinned;
        self.rewrite(cipher, cipher, |record| {
            record.number.is_none_or(|number| number.trailing_zeros() >= thinned)
        })
    }

    /// Atomically replaces the file with one that has some of its pending records.
    fn rewrite(
        &mut self,
        old_cipher: &Cipher,
        new_cipher: &Cipher,
        is_kept: impl Fn(&Record<'_>) -> bool,
    ) -> io::Result<()> {
        let mut new = Self::create(self.path.as_ref().map(|path| path.with_file_name(REWRITTEN)))?;
        for index in
            (0..self.entries.len()).filter(|index| self.entries[*index].state == RecordState::Pending)
        {
            if let Some(stored) = StoredRecord::at(&self.read(index)?, 0, old_cipher)
                && let Some(record) = stored.decode().filter(&is_kept)
            {
                new.append(&record, RecordState::Pending, new_cipher)?;
            }
        }

        if let Some((from, to)) = new.path.as_ref().zip(self.path.as_ref()) {
            new.with_file(|file| {
                file.set_modified(to.metadata()?.modified()?).and_then(|()| file.sync_data())
            })?;
            std::fs::rename(from, to)?;
        }
        (self.memory, self.len, self.entries, self.dictionaries) =
            (new.memory, new.len, new.entries, new.dictionaries);
        self.close();
        Ok(())
    }
}
