//! Loads the checkpoint at startup, if it belongs to the database and the WAL.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::ShardId;

use super::file::{Block, CheckpointReader, Manifest, damaged};
use super::path_in;
use crate::engine::parallel;
use crate::engine::store::Store;
use crate::head::shard::Shard;
use crate::head::table::SeriesTables;
use crate::rocks::{CacheHint, Meta};
use crate::wal;
use crate::wal::log_position::LogPosition;

/// The number of series of each shard that are compared with the database.
const COMPARED_ROWS: u64 = 4;

/// The in-memory state of a checkpoint.
pub(crate) struct LoadedHead {
    pub(crate) tables: Arc<SeriesTables>,
    pub(crate) shards: HashMap<ShardId, Arc<Shard>>,
    /// The WAL must be replayed from here. `None` if there are only series, from before the last flush.
    pub(crate) position: Option<LogPosition>,
}

/// The reason why a checkpoint is not used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unusable {
    #[error("there is none")]
    Missing,
    #[error("it has the format of another release")]
    OtherVersion,
    #[error("it does not match the last flush")]
    Stale,
    #[error("it does not match the WAL")]
    Foreign,
    #[error("it is larger than the head may be")]
    TooLarge,
    #[error("it cannot be read: {0}")]
    Unreadable(#[from] io::Error),
}

/// Whether the WAL files that grew while the checkpoint was written must be intact. The earlier ones are verified after the start.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum WalCheck {
    /// If they are not, the replay finds and reports the damage.
    Required,
    /// The damage has been reported. The checkpoint may have the samples that it affects.
    Skipped,
}

pub(crate) fn load(store: &Store, meta: &Meta, check: WalCheck) -> Result<LoadedHead, Unusable> {
    let reader = match CheckpointReader::open(&path_in(&store.options.dir), &store.options.encryption) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Err(Unusable::Missing),
        opened => opened?,
    };
    let manifest = reader.manifest()?.ok_or(Unusable::OtherVersion)?;
    if meta.replay_from.is_some_and(|from| from > manifest.replay_from) {
        return load_series(store, meta, &reader, manifest);
    }
    validate(store, meta, &manifest, check)?;

    let head = read_head(store, &reader, &manifest)?;
    for resident in &meta.resident {
        if head.shards.get(&resident.shard).is_some_and(|shard| !shard.remove_evicted(resident)) {
            return Err(Unusable::Stale);
        }
    }
    Ok(head)
}

fn validate(store: &Store, meta: &Meta, manifest: &Manifest, check: WalCheck) -> Result<(), Unusable> {
    if meta.replay_from != Some(manifest.replay_from) {
        return Err(Unusable::Stale);
    }
    // Only a replay can flush in between.
    if manifest.head_bytes >= store.options.overload_head_bytes(manifest.series) {
        return Err(Unusable::TooLarge);
    }

    let dir = store.options.dir.join("wal");
    let is_same_wal = wal::salt_of(&dir, manifest.end.log_file).is_ok_and(|salt| salt == manifest.salt);
    let is_intact = || {
        (manifest.complete_before.log_file..manifest.end.log_file)
            .all(|number| wal::is_intact(&dir, number, None))
            && wal::is_intact(&dir, manifest.end.log_file, Some(manifest.end.offset))
    };
    if is_same_wal && (check == WalCheck::Skipped || is_intact()) { Ok(()) } else { Err(Unusable::Foreign) }
}

/// Loads the series of a checkpoint whose samples have been flushed, which is much faster than reading their rows.
fn load_series(
    store: &Store,
    meta: &Meta,
    reader: &CheckpointReader,
    mut manifest: Manifest,
) -> Result<LoadedHead, Unusable> {
    let resident: HashMap<_, _> = meta.resident.iter().map(|resident| (resident.shard, resident)).collect();
    manifest.shards.retain(|(shard, _)| resident.contains_key(shard));
    for (_, blocks) in &mut manifest.shards {
        blocks.drain(..blocks.len().saturating_sub(1));
    }

    let head = read_head(store, reader, &manifest)?;
    let is_valid =
        |shard: &Arc<Shard>| shard.keep_resident(resident[&shard.id]) && has_stored_rows(store, shard);
    if head.shards.values().all(is_valid) {
        Ok(LoadedHead { position: None, ..head })
    } else {
        Err(Unusable::Stale)
    }
}

/// Whether the database agrees on some series of a loaded shard. The WAL file that identified the directory is gone.
fn has_stored_rows(store: &Store, shard: &Shard) -> bool {
    let index = shard.index.read();
    let positions = (0..COMPARED_ROWS).map(|part| index.len().saturating_sub(1) * part / (COMPARED_ROWS - 1));
    let some: RoaringBitmap =
        positions.filter_map(|at| index.ordinals().select(at.try_into().ok()?)).collect();

    let mut equal = 0;
    let read = store.rocks.series_rows(shard.id, &some, CacheHint::ReadOnce, |row| {
        equal += u64::from(index.get(row.ordinal).is_some_and(|own| own.fingerprint() == row.fingerprint));
    });
    read.is_ok() && equal == some.len()
}

/// Blocks that one thread loads in order.
enum Part<'a> {
    Table(Block),
    Shard(&'a Shard, &'a [Block]),
}

fn read_head(store: &Store, reader: &CheckpointReader, manifest: &Manifest) -> io::Result<LoadedHead> {
    let tables = Arc::<SeriesTables>::default();
    let new_shard = |(id, _): &(ShardId, _)| Arc::new(Shard::new(*id, &tables, store.stored_days.changes()));
    let shards = Vec::from_iter(manifest.shards.iter().map(new_shard));

    let of_shards =
        shards.iter().zip(&manifest.shards).map(|(shard, (_, blocks))| Part::Shard(shard, blocks));
    let parts = Vec::from_iter(of_shards.chain(manifest.tables.iter().copied().map(Part::Table)));
    parallel::try_map(&parts, store.options.threads, |part| {
        let mut buffer = Vec::new();
        match part {
            Part::Table(block) => tables.load(reader.read(*block, &mut buffer)?).ok_or_else(damaged),
            Part::Shard(shard, blocks) => blocks
                .iter()
                .try_for_each(|block| shard.load(reader.read(*block, &mut buffer)?).ok_or_else(damaged)),
        }
    })?;
    tables.finish_loading().ok_or_else(damaged)?;

    let shards = shards.into_iter().map(|shard| (shard.id, shard)).collect();
    Ok(LoadedHead { tables, shards, position: Some(manifest.complete_before) })
}
