//! Finds the blocks of a directory or bucket, and says what it leaves out.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;

use anyhow::{Context as _, ensure};
use saturn_model::Labels;
use saturn_storage::SourceResolution;
use serde::Deserialize;

use super::store::{Entries, Store};
use crate::terminal::output::print_stderr;
use crate::terminal::table::pluralize;
use crate::time::rfc3339;
use crate::transfer::import::args::BlocksImportArgs;
use crate::transfer::import::checkpoint::hash;
use crate::transfer::import::parallel;
use crate::transfer::selection::{Times, intersection};

const META: &str = "meta.json";
const LISTING_THREADS: u16 = 16;
/// The number of entries that a notice names.
const NAMED_MAX: usize = 20;

/// The content of a block's `meta.json`.
#[derive(Deserialize)]
#[serde(rename = "Block", rename_all = "camelCase")]
struct Meta {
    min_time: i64,
    max_time: i64,
    #[serde(default)]
    compaction: Compaction,
    #[serde(default)]
    thanos: Thanos,
}

#[derive(Default, Deserialize)]
struct Compaction {
    sources: Option<Vec<String>>,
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

pub(super) struct Block {
    /// Its path in the store.
    pub(super) dir: String,
    /// Its path for messages.
    pub(super) name: String,
    pub(super) times: Times,
    pub(super) resolution: SourceResolution,
    /// The external labels that its series get, and those that name its replica.
    pub(super) group: Labels,
    pub(super) replica: Labels,
    /// The sizes of its files, and their sum.
    pub(super) files: BTreeMap<String, u64>,
    pub(super) bytes: u64,
    /// Hashes of the original blocks that it was made of, with all external labels.
    sources: Vec<u64>,
}

/// The blocks to import.
#[derive(Default)]
pub(super) struct Catalog {
    pub(super) blocks: Vec<Block>,
    pub(super) problems: Vec<String>,
    /// The names of the other entries, by the reason.
    skipped: BTreeMap<&'static str, Vec<String>>,
}

enum Found {
    Block(Block),
    Skipped(&'static str),
}

impl Catalog {
    pub(super) fn read(store: &Store, args: &BlocksImportArgs, times: &Times) -> anyhow::Result<Self> {
        let location = args.folder.display();
        let mut entries = store.list("").with_context(|| format!("cannot read {location}"))?;
        let has_wal = entries.contains_key("wal");
        if entries.contains_key(META) {
            entries.retain(|name, _| ![META, "index", "chunks", "tombstones"].contains(&name.as_str()));
            entries.insert(String::new(), None);
        }

        let entries = Vec::from_iter(entries);
        let found = parallel::map(&entries, LISTING_THREADS, |_, (name, size)| {
            match inspect(store, name, size.is_some()) {
                Err(error) if error.kind() == io::ErrorKind::TimedOut => Err(error.into()),
                found => Ok(found),
            }
        })?;

        let mut catalog = Self::default();
        for ((name, _), found) in entries.into_iter().zip(found) {
            let path = args.folder.join(&name).display().to_string();
            match found {
                Ok(Found::Block(block)) => catalog.blocks.push(Block { name: path, ..block }),
                Ok(Found::Skipped(reason)) => catalog.skipped.entry(reason).or_default().push(name),
                Err(error) => catalog.problems.push(format!("cannot import the block {path}: {error}")),
            }
        }
        let is_empty = catalog.blocks.is_empty() && catalog.problems.is_empty();

        catalog.separate_replicas(args);
        catalog
            .skip("blocks outside of the time range", |block| intersection(&block.times, times).is_empty());
        catalog.skip_superseded();
        catalog.print_notices(has_wal);
        ensure!(
            !is_empty,
            "no blocks found in {location}: pass a Prometheus data directory, a snapshot, a tenant's directory from a bucket, or one block"
        );
        Ok(catalog)
    }

    fn skip(&mut self, reason: &'static str, is_skipped: impl Fn(&Block) -> bool) {
        for block in self.blocks.extract_if(.., |block| is_skipped(block)) {
            self.skipped.entry(reason).or_default().push(block.dir.trim_end_matches('/').to_owned());
        }
    }

    fn skip_superseded(&mut self) {
        for resolution in [SourceResolution::FiveMinutes, SourceResolution::OneHour] {
            let finer = self.blocks.iter().filter(|block| block.resolution < resolution);
            let finer: HashSet<u64> = finer.flat_map(|block| block.sources.iter().copied()).collect();
            self.skip("downsampled blocks whose samples are in finer ones", |block| {
                block.resolution == resolution
                    && !block.sources.is_empty()
                    && block.sources.iter().all(|source| finer.contains(source))
            });
        }
    }

    /// Moves the labels that distinguish replicas from `group` to `replica`, and removes internal ones.
    fn separate_replicas(&mut self, args: &BlocksImportArgs) {
        let mut values: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (name, value) in self.blocks.iter().flat_map(|block| block.group.iter()) {
            values.entry(name).or_default().insert(value);
        }

        let mut names = Vec::new();
        for (name, values) in values {
            let is_detected = name.ends_with("replica") && values.len() > 1 && !args.keep_replicas;
            if is_detected
                || name == "__replica__"
                || args.job.replica_label.iter().any(|label| label == name)
            {
                print_stderr(&format!(
                    "merging replicas: removing the external label {name}, which has {}\n",
                    pluralize(values.len(), "value")
                ));
                names.push(name.to_owned());
            } else if !name.starts_with("__") {
                print_stderr(&format!(
                    "adding the external label {name}: {}\n",
                    list(&Vec::from_iter(values))
                ));
                if name.ends_with("replica") && !args.keep_replicas {
                    print_stderr(&format!(
                        "warning: pass --replica-label={name} if you also import other replicas, or they count twice\n"
                    ));
                }
            }
        }

        let is_replica = |name: &str| names.iter().any(|replica| replica == name);
        for block in &mut self.blocks {
            block.replica = block.group.filter(is_replica);
            block.group = block.group.filter(|name| !is_replica(name) && !name.starts_with("__"));
        }
    }

    fn print_notices(&self, has_wal: bool) {
        for (reason, names) in &self.skipped {
            print_stderr(&format!(
                "skipping {reason}: {}\n",
                list(&Vec::from_iter(names.iter().map(String::as_str)))
            ));
        }
        if let Some(last) = self.blocks.iter().map(|block| block.times.end() + 1).max().filter(|_| has_wal) {
            print_stderr(&format!(
                "the blocks end at {}: import later samples from a snapshot, or with `saturnctl import prometheus`\n",
                rfc3339(last)
            ));
        }
    }
}

fn list(names: &[&str]) -> String {
    match names.split_at_checked(NAMED_MAX) {
        Some((named, others @ [_, ..])) => format!("{} and {} more", named.join(", "), others.len()),
        _ => names.join(", "),
    }
}

/// Reads an entry of the store's root, or with an empty name the root itself.
fn inspect(store: &Store, name: &str, is_file: bool) -> io::Result<Found> {
    let dir = if name.is_empty() { String::new() } else { format!("{name}/") };
    let is_ulid = name.len() == 26 && name.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let entries = match (!is_file).then(|| store.list(&dir)) {
        Some(Ok(entries)) => entries,
        Some(Err(error)) if is_ulid || error.kind() == io::ErrorKind::TimedOut => return Err(error),
        _ => Entries::new(),
    };

    let Some(Some(meta_size)) = entries.get(META) else {
        return Ok(Found::Skipped(if is_ulid {
            "incomplete blocks, which have no meta.json"
        } else {
            "entries that are not blocks"
        }));
    };
    if name.contains('.') {
        return Ok(Found::Skipped("blocks that are being written or deleted"));
    }
    if !name.is_empty() && entries.contains_key("deletion-mark.json") {
        return Ok(Found::Skipped("blocks that are marked for deletion"));
    }

    let invalid = |reason: String| io::Error::other(format!("invalid {META}: {reason}"));
    let meta: Meta = serde_json::from_slice(&store.read(&format!("{dir}{META}"), *meta_size)?)
        .map_err(|error| invalid(error.to_string()))?;
    if meta.min_time >= meta.max_time || meta.min_time < i64::MIN / 2 {
        return Err(invalid(format!("the time range is {} to {}", meta.min_time, meta.max_time)));
    }
    let resolution_ms = meta.thanos.downsample.resolution;
    let resolution = SourceResolution::ALL.into_iter().find(|resolution| resolution.ms() == resolution_ms);
    let external = meta.thanos.labels.iter().flatten().map(|(name, value)| (name.as_str(), value.as_str()));
    let group = Labels::from_pairs(external).map_err(|error| invalid(error.to_string()))?;

    let chunks =
        if entries.contains_key("chunks") { store.list(&format!("{dir}chunks/"))? } else { Entries::new() };
    let all =
        entries.into_iter().chain(chunks.into_iter().map(|(name, size)| (format!("chunks/{name}"), size)));
    let files: BTreeMap<String, u64> = all.filter_map(|(name, size)| Some((name, size?))).collect();
    Ok(Found::Block(Block {
        dir,
        name: String::new(),
        times: meta.min_time..=meta.max_time - 1,
        resolution: resolution.ok_or_else(|| invalid(format!("unknown resolution {resolution_ms}")))?,
        sources: meta
            .compaction
            .sources
            .iter()
            .flatten()
            .map(|source| hash(&format!("{source} {group}")))
            .collect(),
        group,
        replica: Labels::empty(),
        bytes: files.values().sum(),
        files,
    }))
}
