//! Builds a new database from the readable parts of a damaged one.
//!
//! Table files with samples are linked, and the other rows are copied. What damage costs depends on its place:
//!
//! | damaged | lost |
//! |---|---|
//! | a table file with samples | nothing here; the engine then finds its segments unreadable |
//! | rows of days, or checksums | nothing |
//! | rows of series | these series |
//! | the log | the later changes, at most those of one maintenance interval |
//! | the manifest | usually nothing (`repair.rs`) |
//! | one copy of `meta` | nothing |
//! | both copies | everything, because a lost tombstone would bring deleted samples back |
//!
//! The new database is built in `rebuilt.tmp/`. Renaming that to `rebuilt/` commits it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use roaring::RoaringBitmap;
use rocksdb::{IteratorMode, WriteBatch};
use saturn_model::ShardId;

use super::suspects::DAMAGED_FILE;
use super::{
    AUXILIARY, CacheHint, INDEX, IndexWrite, Meta, MetaCopy, ResidentSeries, Rocks, WriteCounter,
    read_options, repair,
};
use crate::engine::options::EngineOptions;
use crate::error::StorageError;
use crate::salvage::loss::{Loss, link_or_copy};
use crate::segments::day_rows::{self, Day, DayRows};
use crate::segments::keys::{META_WRITES, Segment, SeriesRow, TierSegment};
use crate::wal;

const BUILDING: &str = "rebuilt.tmp";
const BUILT: &str = "rebuilt";
/// Size at which a batch of copied rows is written.
const BATCH_BYTES: usize = 4 << 20;

/// Builds the new database, and returns what it lacks. The old one keeps all its data.
pub(crate) fn build(options: &EngineOptions) -> Result<Vec<Loss>, StorageError> {
    let building = options.dir.join(BUILDING);
    remove_all(&building)?;
    fs::create_dir_all(building.join("rocks"))
        .map_err(|error| StorageError::io("create", &building, error))?;
    let new = Rocks::open(&building.join("rocks"), options)?;

    let losses = match read_damaged(options, &building) {
        Ok(DamagedDatabase { rows, meta, copy, tables, losses }) => {
            Rebuild { old: rows, new: &new, losses }.run(meta, copy, &tables, &building)?
        }
        Err(error) if error.is_damage() => {
            new.initialise(wal::first_log_file(&options.dir.join("wal"))?)?;
            let description = format!(
                "all samples except those in the WAL, because the list of segments is unreadable: {error}"
            );
            vec![Loss::of_any_time(None, description)]
        }
        Err(error) => return Err(error),
    };
    new.compact_rows()?;
    Ok(losses)
}

/// The readable parts of a database.
struct DamagedDatabase {
    rows: Rocks,
    meta: Meta,
    /// The source of `meta`.
    copy: MetaCopy,
    /// The table files with samples.
    tables: Vec<PathBuf>,
    losses: Vec<Loss>,
}

fn read_damaged(options: &EngineOptions, building: &Path) -> Result<DamagedDatabase, StorageError> {
    let dir = options.dir.join("rocks");
    repair::prepare(&dir)?;
    let reason = match Rocks::open_damaged(&dir, &options.encryption) {
        Ok(rows) => match read_with_manifest(rows, &dir)? {
            Some(damaged) => return Ok(damaged),
            None => "the manifest has lost its end".to_owned(),
        },
        Err(error) if error.is_damage() => error.to_string(),
        Err(error) => return Err(error),
    };

    let (rows, tables) = repair::open_without_manifest(&dir, &building.join("repaired"), options)?;
    let (meta, copy) = readable_meta(&rows)?;
    if meta.replay_from.is_none() {
        return Err(rows.inconsistent(reason));
    }
    let is_complete = WriteCounter::open_read_only(&dir).confirms(meta.writes);
    let loss =
        (!is_complete).then(|| Loss::of_any_time(None, format!("possibly the latest flushes: {reason}")));
    Ok(DamagedDatabase { rows, meta, copy, tables, losses: Vec::from_iter(loss) })
}

fn readable_meta(rows: &Rocks) -> Result<(Meta, MetaCopy), StorageError> {
    match rows.load_meta_rows(MetaCopy::First) {
        Err(error) if error.is_damage() => match rows.load_meta_rows(MetaCopy::Second) {
            Ok(meta) if meta.replay_from.is_some() => Ok((meta, MetaCopy::Second)),
            _ => Err(error),
        },
        first => Ok((first?, MetaCopy::First)),
    }
}

/// Returns `None` if changes are missing that may be in table files which the manifest does not list.
fn read_with_manifest(rows: Rocks, dir: &Path) -> Result<Option<DamagedDatabase>, StorageError> {
    let (meta, copy) = readable_meta(&rows)?;
    let lost_changes = rows.writes.check(meta.writes).err();
    let listed = rows.db.live_files().map_or(0, |listed| listed.len());
    let may_lack_tables = lost_changes.is_some() || super::manifest_length::check(dir).is_err();
    if may_lack_tables && listed < repair::files_with(dir, "sst")?.len() {
        return Ok(None);
    }

    let tables = rows.data_files()?.iter().map(|file| dir.join(&file.name)).collect();
    let losses = Vec::from_iter(lost_changes.map(|reason| Loss::of_any_time(None, reason)));
    Ok(Some(DamagedDatabase { rows, meta, copy, tables, losses }))
}

/// Puts the new database in place, and moves the old one to `keep_in`, or beside the new one if that is another volume.
pub(crate) fn commit(dir: &Path, keep_in: &Path) -> Result<(), StorageError> {
    let device = |path: &Path| path.metadata().map(|found| found.dev()).ok();
    let keep_in = if device(keep_in) == device(dir) { keep_in } else { dir };
    let kept = (0..).map(|number| keep_in.join(format!("rocks.{number}"))).find(|path| !path.exists());
    let kept = kept.expect("a directory has a finite number of entries");

    // The old database is first moved below the new one, so that an interrupted commit can be finished.
    rename(&dir.join(BUILDING), &dir.join(BUILT))?;
    swap(dir)?;
    rename(&dir.join(BUILT).join("old"), &kept)?;
    remove_all(&dir.join(BUILT))
}

/// Finishes a commit that a crash has interrupted.
pub(crate) fn resume(dir: &Path) -> Result<(), StorageError> {
    if dir.join(BUILT).exists() {
        swap(dir)?;
        remove_all(&dir.join(BUILT))?;
    }
    Ok(())
}

fn swap(dir: &Path) -> Result<(), StorageError> {
    let built = dir.join(BUILT);
    if !built.join("rocks").exists() {
        return Ok(());
    }
    let outdated = ["durable", DAMAGED_FILE, crate::checkpoint::FILE_NAME].map(|name| dir.join(name));
    for outdated in outdated.iter().filter(|file| file.exists()) {
        fs::remove_file(outdated).map_err(|error| StorageError::io("remove", outdated, error))?;
    }
    if dir.join("rocks").exists() {
        rename(&dir.join("rocks"), &built.join("old"))?;
    }
    rename(&built.join("rocks"), &dir.join("rocks"))
}

fn rename(from: &Path, to: &Path) -> Result<(), StorageError> {
    let renamed = fs::rename(from, to).and_then(|()| to.parent().map_or(Ok(()), wal::sync_dir));
    renamed.map_err(|error| StorageError::io("rename", from, error))
}

fn remove_all(dir: &Path) -> Result<(), StorageError> {
    if !dir.exists() {
        return Ok(());
    }
    fs::remove_dir_all(dir).map_err(|error| StorageError::io("remove", dir, error))
}

struct Rebuild<'a> {
    old: Rocks,
    new: &'a Rocks,
    losses: Vec<Loss>,
}

impl Rebuild<'_> {
    fn run(
        mut self,
        mut meta: Meta,
        copy: MetaCopy,
        tables: &[PathBuf],
        building: &Path,
    ) -> Result<Vec<Loss>, StorageError> {
        // A segment without checksums only costs time in comparisons.
        let _ = self.old.load_checksums(&mut meta);

        self.link_tables(tables, building)?;
        self.copy_meta(copy)?;
        if !self.copy(AUXILIARY, &[], None)? {
            tracing::warn!("some exemplars and metric metadata are unreadable");
        }

        let with_series = meta.resident.iter().map(|resident| resident.shard);
        let shards: BTreeSet<ShardId> =
            meta.segments.iter().map(|segment| segment.key.shard).chain(with_series).collect();
        for shard in shards {
            self.copy_shard(shard, &meta)?;
        }
        Ok(self.losses)
    }

    fn link_tables(&self, tables: &[PathBuf], building: &Path) -> Result<(), StorageError> {
        for path in tables.iter().filter(|path| path.exists()) {
            let link = building.join(path.file_name().unwrap_or_default());
            link_or_copy(path, &link)?;
            match self.new.ingest(vec![link]) {
                Err(error) if error.is_damage() => {
                    tracing::warn!(%error, file = %path.display(), "skipping a damaged table file")
                }
                ingested => ingested?,
            }
        }
        Ok(())
    }

    fn copy_meta(&self, copy: MetaCopy) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        self.old.each_meta_row(copy, |key, value| {
            if key != META_WRITES {
                self.new.put_meta(&mut batch, key, value);
            }
            Some(())
        })?;
        self.write(batch)
    }

    /// Copies the rows of a family from `from` to before `end`, up to the first damage. Returns whether there was none.
    fn copy(&self, family: &str, from: &[u8], end: Option<&[u8]>) -> Result<bool, StorageError> {
        let mut options = read_options();
        options.set_iterate_lower_bound(from);
        if let Some(end) = end {
            options.set_iterate_upper_bound(end);
        }

        let mut batch = WriteBatch::default();
        let mut is_intact = true;
        for row in self.old.db.iterator_cf_opt(self.old.family(family), options, IteratorMode::Start) {
            match row.map_err(|error| self.old.error("read", error)) {
                Ok((key, value)) => batch.put_cf(self.new.family(family), key, value),
                Err(error) if error.is_damage() => {
                    is_intact = false;
                    break;
                }
                Err(error) => return Err(error),
            }
            if batch.size_in_bytes() >= BATCH_BYTES {
                self.write(std::mem::take(&mut batch))?;
            }
        }
        self.write(batch).map(|()| is_intact)
    }

    /// Writes rows. They are durable after the next synced write.
    fn write(&self, batch: WriteBatch) -> Result<(), StorageError> {
        self.new.db.write(batch).map_err(|error| self.new.write_error("write rows to", error))
    }

    /// Copies the index rows of a shard, and removes the series without a row from its segments.
    fn copy_shard(&mut self, shard: ShardId, meta: &Meta) -> Result<(), StorageError> {
        let segments: Vec<&Segment> =
            meta.segments.iter().filter(|segment| segment.key.shard == shard).collect();
        let tiers: Vec<&TierSegment> =
            meta.tier_data.iter().filter(|tier| tier.segment.key.shard == shard).collect();
        let resident = meta.resident.iter().find(|resident| resident.shard == shard);
        let mut needed = resident.map(|resident| resident.series.clone()).unwrap_or_default();
        segments.iter().for_each(|segment| needed |= &segment.ordinals);

        let lost = self.copy_series(shard, &needed)?;
        if !lost.is_empty() {
            let description = format!("the labels of {} series are unreadable", lost.len());
            self.losses.push(Loss::of_any_time(Some(shard), description));
        }

        let mut batch = WriteBatch::default();
        let mut days: BTreeMap<Day, RoaringBitmap> = BTreeMap::new();
        for segment in segments {
            let left = without(segment, &lost);
            if left.ordinals.is_empty() {
                self.new.delete_segment(&mut batch, &left.key.to_row_key());
                continue;
            }
            self.new.put_segment(&mut batch, &left);
            *days.entry(Day::of(left.key.window)).or_default() |= left.ordinals;
        }
        for tier in tiers {
            let (key, value) =
                TierSegment { tier: tier.tier, segment: without(&tier.segment, &lost).into() }.to_row();
            self.new.put_meta(&mut batch, key, value);
        }
        if let Some(resident) = resident {
            let (key, value) =
                ResidentSeries { series: &resident.series - &lost, ..resident.clone() }.to_row();
            self.new.put_meta(&mut batch, key, value);
        }

        for (day, ordinals) in days {
            let (from, end) = day.range(shard);
            if !self.copy(INDEX, &from, Some(&end))? {
                self.index_day(shard, day, &ordinals)?;
            }
        }
        self.new.write_durably(batch)
    }

    /// Copies the rows of a shard's series. Returns those of `needed` that have no readable row.
    fn copy_series(&self, shard: ShardId, needed: &RoaringBitmap) -> Result<RoaringBitmap, StorageError> {
        let end = day_rows::prefix_end(&SeriesRow::key(shard, u32::MAX));
        self.copy(INDEX, &SeriesRow::key(shard, 0), Some(&end))?;
        let mut lost = needed.clone();
        self.new.series_rows(shard, needed, CacheHint::ReadOnce, |row| _ = lost.remove(row.ordinal))?;

        // An iterator cannot pass a damaged block, but a lookup needs only its own.
        let mut batch = WriteBatch::default();
        for ordinal in lost.clone() {
            let key = SeriesRow::key(shard, ordinal);
            match self
                .old
                .db
                .get_cf(self.old.family(INDEX), &key)
                .map_err(|error| self.old.error("read", error))
            {
                Ok(Some(value)) => {
                    batch.put_cf(self.new.family(INDEX), key, value);
                    lost.remove(ordinal);
                }
                Err(error) if !error.is_damage() => return Err(error),
                Ok(None) | Err(_) => {}
            }
        }
        self.write(batch).map(|()| lost)
    }

    /// Writes the rows of a day from the labels of its series.
    fn index_day(&self, shard: ShardId, day: Day, ordinals: &RoaringBitmap) -> Result<(), StorageError> {
        let mut rows: BTreeMap<Vec<u8>, RoaringBitmap> = BTreeMap::new();
        self.new.series_rows(shard, ordinals, CacheHint::ReadOnce, |series| {
            let keys = DayRows::new(day, shard, &series.tenant);
            let pairs = series.labels.iter().map(|(name, value)| keys.pair(name, value));
            for key in pairs.chain([keys.all()]) {
                rows.entry(key).or_default().insert(series.ordinal);
            }
        })?;
        self.new.write_index(rows.into_iter().map(|(key, ordinals)| IndexWrite::Add(key, ordinals)))
    }
}

/// A segment without some series. The next scrub corrects its number of samples.
fn without(segment: &Segment, lost: &RoaringBitmap) -> Segment {
    if segment.ordinals.is_disjoint(lost) {
        return segment.clone();
    }
    Segment { ordinals: &segment.ordinals - lost, checksums: None, ..segment.clone() }
}
