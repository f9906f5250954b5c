//! Reads the series of one block. Damage is reported once, and everything else is still read.

use std::collections::HashMap;
use std::io::{self, ErrorKind};

use saturn_formats::prometheus::blocks::{
    Aggregates, BlockFile, ChunkMeta, IndexReader, decode_chunk, parse_tombstones,
};
use saturn_formats::prometheus::remote_read::TimeSeries;
use saturn_model::{Labels, SeriesColumns};
use saturn_storage::SourceResolution;

use super::catalog::Block;
use super::store::Store;
use crate::transfer::import::sink::Sink;
use crate::transfer::selection::{Times, days_of, describe_days, intersection};

pub(super) struct BlockReader<'a> {
    store: &'a Store,
    pub(super) block: &'a Block,
    /// The number of blocks that are read together.
    blocks: usize,
    index: IndexReader<'a>,
    tombstones: HashMap<u64, Vec<Times>>,
    /// The last chunk file, and its number.
    file: Option<(u32, BlockFile<'a>)>,
    /// The reference and the chunks of the current series.
    number: u64,
    chunks: Vec<ChunkMeta>,
    has_reported: bool,
    /// Whether its files cannot be read any more.
    is_lost: bool,
}

fn open_file<'a>(store: &'a Store, block: &Block, name: &str, blocks: usize) -> io::Result<BlockFile<'a>> {
    let size = block
        .files
        .get(name)
        .ok_or_else(|| io::Error::new(ErrorKind::InvalidData, format!("the file {name} is missing")))?;
    store.file(&format!("{}{name}", block.dir), *size, blocks)
}

/// Records a problem of a block, unless the whole store is unavailable.
fn report(block: &Block, what: &str, error: io::Error, sink: &mut Sink<'_>) -> anyhow::Result<()> {
    if error.kind() == ErrorKind::TimedOut {
        return Err(error.into());
    }

    let days = describe_days(&days_of(&intersection(&block.times, &sink.times())).collect());
    sink.state
        .add_problem(&format!("{days}: cannot import all of the block {}: {error}, {what}", block.name));
    Ok(())
}

impl<'a> BlockReader<'a> {
    /// Returns `None` if none of the block can be read.
    pub(super) fn open(
        store: &'a Store,
        block: &'a Block,
        blocks: usize,
        sink: &mut Sink<'_>,
    ) -> anyhow::Result<Option<Self>> {
        let open = || {
            let index = IndexReader::open(open_file(store, block, "index", blocks)?)?;
            let tombstones = match block.files.get("tombstones") {
                Some(size) => parse_tombstones(&store.read(&format!("{}tombstones", block.dir), *size)?)?,
                None => HashMap::new(),
            };
            Ok(Self {
                store,
                block,
                blocks,
                index,
                tombstones,
                file: None,
                number: 0,
                chunks: Vec::new(),
                has_reported: false,
                is_lost: false,
            })
        };
        open()
            .map(Some)
            .or_else(|error| report(block, "so all of its series are missing", error, sink).map(|()| None))
    }

    pub(super) fn progress(&self) -> f64 {
        self.index.progress()
    }

    fn fail(&mut self, what: &str, error: io::Error, sink: &mut Sink<'_>) -> anyhow::Result<()> {
        self.is_lost = error.kind() != ErrorKind::InvalidData;
        let is_first = !std::mem::replace(&mut self.has_reported, true);
        if is_first || self.is_lost { report(self.block, what, error, sink) } else { Ok(()) }
    }

    /// Moves to the next series with chunks in the task's time range, and returns its labels.
    pub(super) fn advance(&mut self, sink: &mut Sink<'_>) -> anyhow::Result<Option<Labels>> {
        let times = self.with_neighbors(&sink.times());
        while !self.is_lost {
            match self.index.next_series(&times) {
                Ok(None) => break,
                Ok(Some(series)) => {
                    self.number = series.number;
                    self.chunks = series.chunks;
                    return Ok(Some(series.labels));
                }
                Err(error) => self.fail("in its index", error, sink)?,
            }
        }
        Ok(None)
    }

    /// The samples of a downsampled window depend on the windows beside it.
    fn with_neighbors(&self, times: &Times) -> Times {
        let margin = 2 * self.block.resolution.ms();
        times.start() - margin..=times.end() + margin
    }

    /// The samples of the current series in a time range.
    pub(super) fn samples(
        &mut self,
        labels: &Labels,
        times: &Times,
        sink: &mut Sink<'_>,
    ) -> anyhow::Result<SeriesColumns> {
        let is_raw = self.block.resolution == SourceResolution::Raw;
        let wanted = self.with_neighbors(times);
        let mut raw = TimeSeries::default();
        let mut aggregates = Aggregates::new(self.block.resolution.ms());
        for at in 0..self.chunks.len() {
            if self.is_lost || intersection(&self.chunks[at].times, &wanted).is_empty() {
                continue;
            }

            let decoded = self.read_chunk(at).and_then(|chunk| {
                let decoded = if is_raw {
                    decode_chunk(chunk[0].into(), &chunk[1..], &mut raw)
                } else {
                    aggregates.add_chunk(&chunk)
                };
                decoded.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
            });
            if let Err(error) = decoded {
                self.fail(&format!("first in {labels}"), error, sink)?;
            }
        }

        let mut series = match is_raw {
            true => sink.columns(labels, &mut raw),
            false => {
                SeriesColumns { labels: labels.clone(), ..aggregates.expand(labels.metric_name(), times) }
            }
        };
        series.clip(*times.start(), *times.end(), false);
        if let Some(deleted) = self.tombstones.get(&self.number) {
            series.retain(|time| !deleted.iter().any(|times| times.contains(&time)));
        }
        Ok(series)
    }

    fn read_chunk(&mut self, at: usize) -> io::Result<Vec<u8>> {
        let chunk = &self.chunks[at];
        let file = match &mut self.file {
            Some((number, file)) if *number == chunk.file => file,
            other => {
                let name = format!("chunks/{:06}", u64::from(chunk.file) + 1);
                &mut other.insert((chunk.file, open_file(self.store, self.block, &name, self.blocks)?)).1
            }
        };
        chunk.read(file)
    }
}
