//! Imports a directory with TSDB blocks of Prometheus, Thanos, Mimir or Cortex. No source server has to run.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{BufReader, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use saturn_formats::prometheus::blocks::{IndexReader, parse_tombstones};
use saturn_formats::prometheus::remote_read::{Label, TimeSeries};
use saturn_model::Matcher;
use serde::Deserialize;

use super::writer::RemoteWriter;
use super::{ALL_TIME, BlocksImportArgs, RetentionCheck};
use crate::terminal::output::print_stderr;
use crate::terminal::progress::Progress;
use crate::terminal::table::pluralize;
use crate::time::rfc3339;

const META: &str = "meta.json";

/// The content of a block's `meta.json`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Block {
    #[serde(skip)]
    dir: PathBuf,
    min_time: i64,
    max_time: i64,
    #[serde(default)]
    thanos: Thanos,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Thanos {
    /// The external labels of all series. Mimir stores the tenant here, under a name that begins with `__`.
    labels: Option<BTreeMap<String, String>>,
    downsample: Downsample,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Downsample {
    resolution: i64,
}

pub(super) async fn import(
    args: &BlocksImportArgs,
    retention: &RetentionCheck,
    writer: &mut RemoteWriter<'_>,
) -> anyhow::Result<()> {
    let (matchers, (start, end)) = (args.what.matchers()?, args.what.range.bounds_ms(&ALL_TIME)?);
    let wanted =
        find(&args.folder)?.into_iter().filter(|block| block.min_time <= end && start < block.max_time);
    let (blocks, coarse): (Vec<_>, Vec<_>) =
        wanted.partition(|block| block.thanos.downsample.resolution == 0);
    if !coarse.is_empty() {
        print_stderr(&format!(
            "skipping {} downsampled by Thanos\n",
            pluralize(coarse.len() as u64, "block")
        ));
    }
    let mut progress = Progress::start();
    for (done, block) in blocks.iter().enumerate() {
        retention.check(block.min_time.max(start))?;
        progress.show(done, blocks.len(), &format!("from {}", rfc3339(block.min_time)));
        let imported = block.import(&matchers, (start, end), writer).await;
        imported.with_context(|| format!("cannot import the block {}", block.dir.display()))?;
    }
    progress.clear();
    if let Some(last) =
        blocks.iter().map(|block| block.max_time).max().filter(|_| args.folder.join("wal").exists())
    {
        print_stderr(&format!(
            "the blocks end at {}: import later samples from a snapshot, or with `saturnctl import \
             prometheus`\n",
            rfc3339(last)
        ));
    }
    Ok(())
}

/// The entries of a directory, sorted by name.
fn entries(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let listed = std::fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = listed.with_context(|| format!("cannot read {}", dir.display()))?;
    paths.sort();
    Ok(paths)
}

/// Finds the blocks in a directory, or the block that it is itself, oldest first.
fn find(dir: &Path) -> anyhow::Result<Vec<Block>> {
    // Skip blocks that are being written or deleted; they have a file extension or a deletion mark.
    let is_live = |block: &PathBuf| block.extension().is_none() && !block.join("deletion-mark.json").exists();
    let dirs = entries(dir)?.into_iter().filter(is_live).chain([dir.to_owned()]);
    let mut blocks = Vec::new();
    for dir in dirs.filter(|dir| dir.join(META).exists()) {
        let unreadable = || format!("cannot read {}", dir.join(META).display());
        let meta = std::fs::read(dir.join(META)).with_context(unreadable)?;
        let block = serde_json::from_slice(&meta).with_context(unreadable)?;
        blocks.push(Block { dir, ..block });
    }
    ensure!(
        !blocks.is_empty(),
        "no blocks found in {}: pass a Prometheus data directory, a snapshot, a tenant's directory from a \
         bucket, or one block",
        dir.display()
    );
    blocks.sort_by_key(|block| block.min_time);
    Ok(blocks)
}

impl Block {
    async fn import(
        &self,
        selectors: &[Vec<Matcher>],
        (start, end): (i64, i64),
        writer: &mut RemoteWriter<'_>,
    ) -> anyhow::Result<()> {
        let open = |path: PathBuf| {
            File::open(&path).map(BufReader::new).with_context(|| format!("cannot read {}", path.display()))
        };
        let mut index =
            IndexReader::open(open(self.dir.join("index"))?).context("cannot read the block index")?;
        let mut files: HashMap<usize, BufReader<File>> = HashMap::new();
        let deleted = match std::fs::read(self.dir.join("tombstones")) {
            Err(error) if error.kind() == ErrorKind::NotFound => HashMap::new(),
            read => parse_tombstones(&read?)?,
        };
        while let Some(found) = index.next_series()? {
            let mut series =
                TimeSeries { labels: self.with_external_labels(found.labels), ..TimeSeries::default() };
            let value = |name: &str| {
                series.labels.iter().find(|label| label.name == name).map_or("", |label| &label.value)
            };
            if !selectors
                .iter()
                .any(|matchers| matchers.iter().all(|matcher| matcher.matches(value(matcher.name()))))
            {
                continue;
            }
            for chunk in
                found.chunks.iter().filter(|chunk| *chunk.times.start() <= end && start <= *chunk.times.end())
            {
                let file = match files.entry(chunk.file) {
                    Entry::Occupied(open) => open.into_mut(),
                    Entry::Vacant(new) => {
                        new.insert(open(self.dir.join(format!("chunks/{:06}", chunk.file + 1)))?)
                    }
                };
                chunk.read(file, &mut series)?;
            }
            let deleted = deleted.get(&found.number).map_or(&[][..], Vec::as_slice);
            let is_wanted = |time: i64| {
                (start..=end).contains(&time) && !deleted.iter().any(|times| times.contains(&time))
            };
            series.samples.retain(|sample| is_wanted(sample.timestamp));
            series.histograms.retain(|histogram| is_wanted(histogram.timestamp));
            writer.push(series).await?;
        }
        Ok(())
    }

    /// Adds Thanos's external labels, as its queries do. Without them, the series of several servers would be
    /// merged.
    fn with_external_labels(&self, mut labels: Vec<Label>) -> Vec<Label> {
        for (name, value) in self.thanos.labels.iter().flatten().filter(|(name, _)| !name.starts_with("__")) {
            let label = Label { name: name.clone(), value: value.clone() };
            match labels.binary_search_by(|label| label.name.cmp(name)) {
                Ok(at) => labels[at] = label,
                Err(at) => labels.insert(at, label),
            }
        }
        labels
    }
}
