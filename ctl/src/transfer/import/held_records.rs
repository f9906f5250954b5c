//! Holds back the records of a task in a temporary file, and returns those of each series and day together.

use std::cmp::Reverse;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};

use saturn_model::Labels;
use tempfile::SpooledTempFile;

/// The records move from memory to a file at this size.
const MEMORY_BYTES: usize = 8 << 20;

pub(super) struct HeldRecords {
    file: SpooledTempFile,
    hasher: RandomState,
    positions: Vec<Position>,
}

/// Sorts by day, newest first, and then by series.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    day: Reverse<i64>,
    /// The hash of the labels.
    series: u64,
    offset: u64,
    bytes: usize,
}

impl HeldRecords {
    pub(super) fn new() -> Self {
        Self { file: SpooledTempFile::new(MEMORY_BYTES), hasher: RandomState::new(), positions: Vec::new() }
    }

    pub(super) fn add(&mut self, day: i64, labels: &Labels, record: &[u8]) -> io::Result<()> {
        let offset = self.positions.last().map_or(0, |last| last.offset + last.bytes as u64);
        let series = self.hasher.hash_one(labels);
        self.positions.push(Position { day: Reverse(day), series, offset, bytes: record.len() });
        self.file.write_all(record)
    }

    /// Calls `each` with a day and all records of one series.
    pub(super) fn drain(
        mut self,
        mut each: impl FnMut(i64, &[Vec<u8>]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.positions.sort_unstable();
        for same in self.positions.chunk_by(|a, b| (a.day, a.series) == (b.day, b.series)) {
            let read = |position: &Position| {
                let mut record = vec![0; position.bytes];
                self.file.seek(SeekFrom::Start(position.offset))?;
                self.file.read_exact(&mut record).map(|()| record)
            };
            each(same[0].day.0, &same.iter().map(read).collect::<io::Result<Vec<_>>>()?)?;
        }
        Ok(())
    }
}
