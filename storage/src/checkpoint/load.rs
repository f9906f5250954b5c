//! Loads the checkpoint at startup, if it belongs to the database and the WAL.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use saturn_model::ShardId;

use super::file::{Block, CheckpointReader, Manifest, damaged};
use super::path_in;
use crate::engine::options::EngineOptions;
use crate::engine::parallel;
use crate::head::index::Dictionary;
use crate::head::shard::Shard;
use crate::rocks::Meta;
use crate::wal;
use crate::wal::log_position::LogPosition;

/// The in-memory state of a checkpoint.
pub(crate) struct LoadedHead {
    pub(crate) dictionary: Arc<Dictionary>,
    pub(crate) shards: HashMap<ShardId, Arc<Shard>>,
    /// The WAL must be replayed from here.
    pub(crate) position: LogPosition,
}

/// The reason why a checkpoint is not used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unusable {
    #[error("there is none")]
    Missing,
    #[error("it has the format of another release")]
    OtherVersion,
    #[error("it is older than the last flush")]
    Stale,
    #[error("it does not match the WAL")]
    Foreign,
    #[error("it is larger than the head may be")]
    TooLarge,
    #[error("it cannot be read: {0}")]
    Unreadable(#[from] io::Error),
}

/// Whether the WAL records that a checkpoint replaces must be intact.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum WalCheck {
    /// If they are not, the replay finds and reports the damage.
    Required,
    /// The damage has been reported. The checkpoint may have the samples that it affects.
    Skipped,
}

pub(crate) fn load(options: &EngineOptions, meta: &Meta, check: WalCheck) -> Result<LoadedHead, Unusable> {
    let reader = match CheckpointReader::open(&path_in(&options.dir), &options.encryption) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Err(Unusable::Missing),
        opened => opened?,
    };
    let manifest = reader.manifest()?.ok_or(Unusable::OtherVersion)?;
    validate(options, meta, &manifest, check)?;

    let head = read_head(&reader, &manifest, options.threads)?;
    for resident in &meta.resident {
        if head.shards.get(&resident.shard).is_some_and(|shard| !shard.remove_evicted(resident)) {
            return Err(Unusable::Stale);
        }
    }
    Ok(head)
}

fn validate(
    options: &EngineOptions,
    meta: &Meta,
    manifest: &Manifest,
    check: WalCheck,
) -> Result<(), Unusable> {
    if meta.replay_from != Some(manifest.replay_from) {
        return Err(Unusable::Stale);
    }
    // Only a replay can flush in between.
    if manifest.head_bytes >= options.overload_head_bytes(manifest.series) {
        return Err(Unusable::TooLarge);
    }

    let dir = options.dir.join("wal");
    let is_same_wal = wal::salt_of(&dir, manifest.end.log_file).is_ok_and(|salt| salt == manifest.salt);
    let is_intact = || wal::is_intact(&dir, manifest.replay_from, manifest.end, options.threads);
    if is_same_wal && (check == WalCheck::Skipped || is_intact()) { Ok(()) } else { Err(Unusable::Foreign) }
}

/// Blocks that one thread loads in order.
enum Part<'a> {
    Symbols(Block),
    Shard(&'a Shard, &'a [Block]),
}

fn read_head(reader: &CheckpointReader, manifest: &Manifest, threads: usize) -> io::Result<LoadedHead> {
    let dictionary = Arc::<Dictionary>::default();
    let shards = Vec::from_iter(manifest.shards.iter().map(|(id, _)| Arc::new(Shard::new(*id, &dictionary))));

    let of_shards =
        shards.iter().zip(&manifest.shards).map(|(shard, (_, blocks))| Part::Shard(shard, blocks));
    let parts = Vec::from_iter(manifest.symbols.iter().copied().map(Part::Symbols).chain(of_shards));
    parallel::try_map(&parts, threads, |part| {
        let mut buffer = Vec::new();
        match part {
            Part::Symbols(block) => dictionary.load(reader.read(*block, &mut buffer)?).ok_or_else(damaged),
            Part::Shard(shard, blocks) => blocks
                .iter()
                .try_for_each(|block| shard.load(reader.read(*block, &mut buffer)?).ok_or_else(damaged)),
        }
    })?;

    parallel::try_map(&shards, threads, |shard| shard.index.read().count_references().ok_or_else(damaged))?;
    dictionary.finish_loading().ok_or_else(damaged)?;

    let shards = shards.into_iter().map(|shard| (shard.id, shard)).collect();
    Ok(LoadedHead { dictionary, shards, position: manifest.complete_before })
}
