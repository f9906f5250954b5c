//! Engine startup: opens the database, loads the checkpoint and replays the WAL, with progress reporting.

pub(crate) mod progress;
mod replay;

use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use prometheus_client::registry::Registry;
use roaring::RoaringBitmap;
use saturn_model::ShardId;

use crate::checkpoint;
use crate::checkpoint::load::{Unusable, WalCheck};
use crate::engine::Engine;
use crate::engine::metrics::Metrics;
use crate::engine::options::EngineOptions;
use crate::engine::parallel;
use crate::engine::store::{Store, create_dir, temporary_dir};
use crate::error::StorageError;
use crate::rocks::{CacheHint, Meta, ResidentSeries, Rocks, rebuild, suspects};
use crate::salvage::loss::Salvage;
use crate::salvage::startup;
use crate::segments::flush;
use crate::segments::keys::{FORMAT_VERSION_ROLLBACK, Segment, TierSegment, Tombstone, Window};
use crate::wal::log_position::LogPosition;
use crate::wal::{self, FIRST_LOG_FILE, Wal, WalOptions};
use progress::{OpenProgress, Phase};
use replay::{replay, replay_readable};

/// Opens an engine, and exposes the progress while it does.
#[derive(Debug)]
pub struct EngineOpener {
    options: EngineOptions,
    metrics: Arc<Metrics>,
    progress: OpenProgress,
    durable_position: LogPosition,
}

/// Whether the WAL is known to be damaged.
#[derive(Clone, Copy, PartialEq)]
enum WalState {
    Intact,
    /// Its readable records are replayed and flushed.
    Damaged,
}

impl Engine {
    /// Opens the data directory, creating it if needed, and replays the WAL. Blocks. [`EngineOpener`] does
    /// the same and reports its progress.
    ///
    /// # Errors
    /// `InUse` if another process has it open, `Corrupt` if stored data is corrupt, `Unavailable` on IO errors.
    pub fn open(options: EngineOptions, registry: &mut Registry) -> Result<Self, StorageError> {
        EngineOpener::new(options, registry).open()
    }
}

impl EngineOpener {
    /// Registers the engine's metrics. Does nothing else.
    pub fn new(options: EngineOptions, registry: &mut Registry) -> Self {
        let metrics = Arc::new(Metrics::new(registry));
        Self { options, metrics, progress: OpenProgress::default(), durable_position: LogPosition::default() }
    }

    /// Makes it damage if the WAL ends before a position that the caller has stored outside of the directory. That reveals a
    /// directory which is missing or was replaced with an older copy.
    #[must_use]
    pub fn expecting(self, durable_position: LogPosition) -> Self {
        Self { durable_position, ..self }
    }

    /// A handle for observing the progress while [`EngineOpener::open`] runs.
    pub fn progress(&self) -> OpenProgress {
        self.progress.clone()
    }

    /// Opens the data directory, creating it if needed, and replays the WAL. Blocks.
    ///
    /// # Errors
    /// `InUse` if another process has it open, `Corrupt` if stored data is corrupt, `Unavailable` on IO errors,
    /// `Closed` after [`OpenProgress::cancel`].
    pub fn open(self) -> Result<Engine, StorageError> {
        self.attempt(WalState::Intact)
    }

    /// Like [`EngineOpener::open`], but salvages a damaged WAL or database. Blocks.
    ///
    /// # Errors
    /// As [`EngineOpener::open`].
    pub fn open_salvaging(self, salvage: &mut Salvage<'_>) -> Result<Engine, StorageError> {
        let wal_dir = self.options.dir.join("wal");
        let mut is_rebuilt = false;
        let mut wal = WalState::Intact;
        if suspects::earlier_damage(&self.options.dir).is_some() {
            rebuild::resume(&self.options.dir)?;
            startup::rebuild_database(&self.options, salvage)?;
            is_rebuilt = true;
        }

        loop {
            let error = match self.attempt(wal) {
                Err(error) if error.is_damage() => error,
                opened => return opened,
            };
            let is_in_wal =
                matches!(&error, StorageError::Corrupt { path, .. } if path.starts_with(&wal_dir));
            if is_in_wal && wal == WalState::Intact {
                startup::keep_wal(&wal_dir, error.to_string(), salvage)?;
                wal = WalState::Damaged;
            } else if !is_in_wal && !is_rebuilt {
                tracing::error!(%error, "rebuilding the damaged database (err-saturn-data-damaged)");
                startup::rebuild_database(&self.options, salvage)?;
                is_rebuilt = true;
            } else {
                return Err(error);
            }
        }
    }

    fn attempt(&self, wal_state: WalState) -> Result<Engine, StorageError> {
        let started = Instant::now();
        let (options, progress) = (self.options.clone(), &self.progress);
        rebuild::resume(&options.dir)?;
        let (wal_dir, rocks_dir) = (options.dir.join("wal"), options.dir.join("rocks"));
        for dir in [&options.dir, &wal_dir, &rocks_dir] {
            create_dir(dir)?;
        }
        // Take the database's lock before changing any files.
        let rocks = Rocks::open(&rocks_dir, &options)?;
        options.failpoints.pass("open: database opened")?;
        clear(&temporary_dir(&options.dir))?;
        progress.enter(Phase::Series, 0);
        let meta = rocks.load_meta()?;
        rocks.complete_meta_copy(&meta)?;
        if meta.is_outdated() {
            rocks.set_version(FORMAT_VERSION_ROLLBACK)?;
        }
        let mut store = Store::new(options, rocks, Arc::clone(&self.metrics), &meta);
        let from_checkpoint = load_checkpoint(&mut store, &meta, wal_state);
        let orphans = restore(&store, &meta)?;
        store.failpoint("open: orphans removed")?;

        let mut initialised = meta.replay_from.is_some();
        let mut replay_from = meta.replay_from.unwrap_or(FIRST_LOG_FILE);
        let position = store.options.dir.join("position");
        let durable = wal::saved_position(&position).max(self.durable_position);
        let replayed = if wal_state == WalState::Damaged {
            replay_readable(&store, &wal_dir, durable, replay_from)?
        } else {
            let replayed = replay(&store, &wal_dir, &mut initialised, &mut replay_from, progress)?;
            wal::check_position(durable, &wal_dir, replay_from, &replayed)?;
            replayed
        };
        let records = replayed.records;
        let Ok(_) = parallel::try_map(&store.all_shards(), store.options.threads, |shard| {
            shard.finish_restoring(store.idle_threshold());
            Ok::<_, Infallible>(())
        });
        store.count_series();
        if !from_checkpoint {
            checkpoint::remove(&store.options.dir);
        } else if store.checkpoint_position.get_mut().is_none() {
            checkpoint::outdate(&store);
        }
        store.failpoint("open: log replayed")?;
        let wal_options = WalOptions {
            dir: wal_dir,
            encryption: store.options.encryption.clone(),
            position,
            log_file_bytes: store.options.wal_segment_bytes,
            group_bytes_max: store.options.group_commit_bytes_max,
            queue_bytes_max: store.options.wal_queue_bytes_max,
            sync_interval: store.options.sync_interval,
            failpoints: store.options.failpoints.clone(),
        };
        store.start_wal(Wal::start(wal_options, replayed, Arc::clone(&store.metrics))?);
        store.failpoint("open: log started")?;
        if !initialised {
            store.rocks.initialise(FIRST_LOG_FILE)?;
        }
        if wal_state == WalState::Damaged {
            flush::flush_locked(&store, &mut store.next_segment.lock())?;
        }
        let series = store.series();
        tracing::info!(
            dir = %store.options.dir.display(), series, head_samples = store.samples_in_memory(), records, orphans,
            from_checkpoint, segments = meta.segments.len(), seconds = started.elapsed().as_secs_f64(), "storage opened"
        );
        Engine::start(store)
    }
}

fn clear(temporary: &Path) -> Result<(), StorageError> {
    let clearing = |e| StorageError::io("clear", temporary, e);
    if temporary.exists() {
        fs::remove_dir_all(temporary).map_err(clearing)?;
    }
    fs::create_dir(temporary).map_err(clearing)
}

/// Returns whether there was a usable checkpoint.
fn load_checkpoint(store: &mut Store, meta: &Meta, wal_state: WalState) -> bool {
    if store.options.checkpoint_wal_bytes.is_none() {
        return false;
    }

    let check = if wal_state == WalState::Intact { WalCheck::Required } else { WalCheck::Skipped };
    match checkpoint::load::load(store, meta, check) {
        Ok(head) => {
            store.install(head.tables, head.shards);
            *store.checkpoint_position.get_mut() = head.position;
            return true;
        }
        Err(Unusable::Missing) => {}
        Err(reason) => tracing::info!(%reason, "ignoring the head checkpoint; replaying the whole WAL"),
    }
    false
}

/// Restores the series that a shard had in memory at its last flush, unless they are older than the checkpoint.
fn restore_series(store: &Store, resident: &ResidentSeries) -> Result<(), StorageError> {
    let shard = store.shard(resident.shard);
    let mut wanted = resident.series.clone();
    wanted.remove_range(..shard.next_ordinal());

    let mut found = RoaringBitmap::new();
    store.rocks.series_rows(shard.id, &wanted, CacheHint::ReadOnce, |row| {
        found.insert(row.ordinal);
        shard.restore_series(row);
    })?;
    if let Some(ordinal) = (wanted - found).min() {
        return Err(store.rocks.inconsistent(format!("series {ordinal} of shard {} is missing", shard.id)));
    }
    shard.restore_ordinals(resident.ordinals);
    Ok(())
}

/// Restores series and segments from the database. Returns the number of orphaned table files that were
/// removed.
fn restore(store: &Store, meta: &Meta) -> Result<usize, StorageError> {
    parallel::try_map(&meta.resident, store.options.threads, |resident| restore_series(store, resident))?;
    store
        .rocks
        .each_auxiliary_row(|key, value| store.shard(key.shard).auxiliary.lock().restore(key, value))?;
    for (shard, through) in &meta.deleted {
        store.shard(*shard).set_deleted_through(*through);
    }
    for (shard, ordinals) in &meta.ordinals {
        store.shard(*shard).reserve_ordinals(*ordinals);
    }
    let mut tombstones: HashMap<ShardId, Vec<Arc<Tombstone>>> = HashMap::new();
    for tombstone in &meta.tombstones {
        tombstones.entry(tombstone.shard).or_default().push(Arc::new(tombstone.clone()));
    }
    for (shard, tombstones) in tombstones {
        store.shard(shard).restore_tombstones(tombstones);
    }
    let mut segments: HashMap<ShardId, Vec<Arc<Segment>>> = HashMap::new();
    for segment in &meta.segments {
        segments.entry(segment.key.shard).or_default().push(Arc::new(segment.clone()));
    }
    for (shard, segments) in segments {
        store.shard(shard).restore_segments(segments);
    }
    let mut tier_data: HashMap<ShardId, Vec<TierSegment>> = HashMap::new();
    for segment in &meta.tier_data {
        tier_data.entry(segment.segment.key.shard).or_default().push(segment.clone());
    }
    for (shard, tier_data) in tier_data {
        store.shard(shard).restore_tier_segments(tier_data);
    }
    let with_file = meta.segments.iter().filter(|segment| !segment.is_downsampled);
    let all: Vec<&Segment> =
        with_file.chain(meta.tier_data.iter().map(|tier_data| &*tier_data.segment)).collect();
    suspect_segments_without_files(store, &all)?;
    let live: BTreeSet<(Window, u64)> =
        all.iter().map(|segment| (segment.key.window, segment.key.segment)).collect();
    store.rocks.remove_orphaned_checksums(meta)?;
    store.rocks.remove_orphans(|window, number| live.contains(&(window, number)))
}

/// A rebuilt database lacks the table files that could not be opened.
fn suspect_segments_without_files(store: &Store, segments: &[&Segment]) -> Result<(), StorageError> {
    let mut files: HashMap<(Window, u64), Vec<_>> = HashMap::new();
    for file in store.rocks.data_files()? {
        files.entry(file.segment).or_default().push(file);
    }

    for key in segments.iter().filter(|segment| !segment.ordinals.is_empty()).map(|segment| segment.key) {
        if !files.get(&(key.window, key.segment)).into_iter().flatten().any(|file| file.holds(key)) {
            store.rocks.suspects.add_segment(key);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
