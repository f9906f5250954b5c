//! Offline inspection and verification of a data directory that no node has open. It never modifies the
//! directory.
//!
//! The inspector takes the node's directory lock in shared mode, so several tools can run at the same time
//! and no node can start meanwhile. The WAL is validated as at startup (`wal/replay.rs`); `check.rs` verifies
//! the content of RocksDB.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::FlockOperation;
use saturn_encryption::Encryption;
use saturn_model::{Labels, Matcher, ShardId, TenantId, Tier};

use crate::check::{self, CheckObserver, CheckReport, Corruption};
use crate::error::StorageError;
use crate::rocks::{CacheHint, ChunkInfo, Meta, Rocks, TableBytes};
use crate::segments::keys::{FORMAT_VERSION, INDEX_SERIES, SegmentKey, SeriesKey, SeriesRow, TierSegment};
use crate::wal::{self, AppendRecord, ReplayResult, ReplaySink};

/// Read-only handle to a data directory that no node has open.
#[derive(Debug)]
pub struct OfflineInspector {
    dir: PathBuf,
    encryption: Encryption,
    rocks: Rocks,
    meta: Meta,
    _lock: Option<File>,
}

/// Statistics of a data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OfflineStats {
    /// The format version that the last node to open the directory wrote.
    pub format_version: u32,
    /// Shards with live segments.
    pub shards: u64,
    /// Live segments. A segment holds one shard's samples of one window from one flush or compaction.
    pub segments: u64,
    /// Distinct windows that have live segments.
    pub windows: u64,
    /// Tombstones that hide samples of live segments.
    pub tombstones: u64,
    /// Series with a label record. A series that returned after a period of inactivity counts again.
    pub series: u64,
    /// Samples in live segments. A timestamp counts several times if segments overlap.
    pub samples: u64,
    /// Timestamps of the first and the last sample, in milliseconds.
    pub range_ms: Option<(i64, i64)>,
    /// Size of the table files with samples, including downsampled data.
    pub data_bytes: u64,
    /// The part of `data_bytes` in each downsampling tier, in the order of [`Tier::ALL`].
    pub tier_bytes: [u64; Tier::COUNT],
    /// Bytes of tables with label records and day rows.
    pub index_bytes: u64,
    /// Bytes of tables with the list of live segments and other engine state.
    pub meta_bytes: u64,
    /// Bytes of RocksDB's other files: its own WAL, manifests and info logs.
    pub other_bytes: u64,
    /// Files of the write-ahead log.
    pub wal_segments: u64,
    /// Total size of the WAL files.
    pub wal_bytes: u64,
    /// WAL records that a startup would replay, as far as the WAL is readable.
    pub wal_records: u64,
    /// Samples in these records.
    pub wal_samples: u64,
    /// Series that these records create.
    pub wal_new_series: u64,
}

/// One live segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The shard.
    pub shard: ShardId,
    /// Number of the flush or compaction that wrote the segment.
    pub number: u64,
    /// First millisecond of the segment's window.
    pub window_start_ms: i64,
    /// Timestamp of the first sample, in milliseconds.
    pub first_ms: i64,
    /// Timestamp of the last sample, in milliseconds.
    pub last_ms: i64,
    /// The number of series.
    pub series: u64,
    /// The number of samples.
    pub samples: u64,
}

/// A series and its chunks.
#[derive(Clone, Debug, PartialEq)]
pub struct SeriesInfo {
    /// The tenant that owns the series.
    pub tenant: TenantId,
    /// The labels of the series.
    pub labels: Labels,
    /// The shard.
    pub shard: ShardId,
    /// The number of the series within its shard on this node.
    pub ordinal: u32,
    /// The chunks of the series per segment, or the error that made a segment's chunks unreadable.
    pub segments: Vec<(SegmentInfo, Result<Vec<ChunkInfo>, String>)>,
}

/// Summary of one append record in the WAL.
#[derive(Clone, Debug, PartialEq)]
pub struct WalRecordInfo {
    /// The shard.
    pub shard: ShardId,
    /// The tenant that owns the samples.
    pub tenant: TenantId,
    /// Size of the record in bytes.
    pub bytes: u64,
    /// Series that the record creates.
    pub new_series: u64,
    /// Series that have samples in the record.
    pub series: u64,
    /// Samples, including native histograms.
    pub samples: u64,
    /// Times of the oldest and newest sample, in milliseconds.
    pub range_ms: Option<(i64, i64)>,
}

impl WalRecordInfo {
    fn of(record: &AppendRecord, bytes: usize) -> Self {
        let times = || record.timestamps.iter().chain(&record.histogram_timestamps).copied();
        Self {
            shard: record.shard,
            tenant: record.tenant.clone(),
            bytes: bytes as u64,
            new_series: record.new_series.len() as u64,
            series: (record.series.len() + record.histogram_series.len()) as u64,
            samples: (record.timestamps.len() + record.histogram_timestamps.len()) as u64,
            range_ms: times().min().zip(times().max()),
        }
    }
}

/// Replay sink that passes a summary of each WAL record to a function.
struct CallbackSink<F>(F);

impl<F: FnMut(WalRecordInfo)> ReplaySink for CallbackSink<F> {
    fn record(&mut self, mut record: AppendRecord, bytes: usize) -> Result<(), String> {
        record.expand_runs()?;
        (self.0)(WalRecordInfo::of(&record, bytes));
        Ok(())
    }
}

impl OfflineInspector {
    /// Opens `dir`, which is a node's data directory or its `storage` subdirectory.
    ///
    /// # Errors
    /// `Invalid` if it is not a data directory, `InUse` if a node has it open, `Corrupt` if the live segments
    /// cannot be determined.
    pub fn open(dir: &Path, encryption: &Encryption) -> Result<Self, StorageError> {
        let dir = storage_dir(dir)?;
        let lock = lock(&dir)?;
        let rocks = Rocks::open_read_only(&dir.join("rocks"), encryption)?;
        let meta = rocks.load_meta()?;
        Ok(Self { dir, encryption: encryption.clone(), rocks, meta, _lock: lock })
    }

    /// Checks that no node has the storage directory `dir` open. It may be missing.
    ///
    /// # Errors
    /// `InUse` if one has.
    pub fn check_unused(dir: &Path) -> Result<(), StorageError> {
        lock(dir).map(drop)
    }

    /// Computes statistics. A corrupt WAL is counted as far as it is readable.
    ///
    /// # Errors
    /// `Corrupt` if label records cannot be read; `Unavailable` on IO errors.
    pub fn stats(&self) -> Result<OfflineStats, StorageError> {
        let mut stats = OfflineStats {
            format_version: self.meta.version.unwrap_or(FORMAT_VERSION),
            ..OfflineStats::default()
        };
        let segments = &self.meta.segments;
        stats.segments = segments.len() as u64;
        let count = |all: usize| all as u64;
        stats.windows = count(segments.iter().map(|s| s.key.window).collect::<BTreeSet<_>>().len());
        stats.shards = count(segments.iter().map(|s| s.key.shard).collect::<BTreeSet<_>>().len());
        stats.tombstones = count(self.meta.tombstones.len());
        stats.samples = segments.iter().map(|segment| segment.samples).sum();
        let first = segments.iter().map(|segment| segment.first_ms).min();
        stats.range_ms = first.zip(segments.iter().map(|segment| segment.last_ms).max());
        self.rocks.each_index_row(|key, _| {
            stats.series += u64::from(key.first() == Some(&INDEX_SERIES));
            Some(())
        })?;
        let TableBytes { data, index, meta } = self.rocks.table_bytes()?;
        (stats.data_bytes, stats.index_bytes, stats.meta_bytes) = (data, index, meta);
        for file in self.rocks.data_files()? {
            let belongs = |downsampled: &&TierSegment| {
                let key = downsampled.segment.key;
                (key.window, key.segment) == file.segment
            };
            if let Some(downsampled) = self.meta.tier_data.iter().find(belongs) {
                stats.tier_bytes[downsampled.tier.index()] += file.bytes;
            }
        }
        let all = bytes_in(&self.dir.join("rocks"))?;
        stats.other_bytes = all.saturating_sub(data + index + meta);
        let wal_dir = self.dir.join("wal");
        stats.wal_bytes = bytes_in(&wal_dir)?;
        let listed = wal::list_log_files(&wal_dir).map_err(|e| StorageError::io("list", &wal_dir, e))?;
        stats.wal_segments = listed.len() as u64;
        // Errors are ignored here, because `verify` reports WAL corruption.
        let _ = self.wal_records(|record| {
            stats.wal_records += 1;
            stats.wal_samples += record.samples;
            stats.wal_new_series += record.new_series;
        });
        Ok(stats)
    }

    /// The live segments, by shard and time.
    pub fn segments(&self) -> Vec<SegmentInfo> {
        let mut segments: Vec<SegmentInfo> = self.meta.segments.iter().map(SegmentInfo::of).collect();
        segments.sort_unstable_by_key(|segment| (segment.shard, segment.window_start_ms, segment.number));
        segments
    }

    /// Returns the first `limit` series that have a label record and satisfy all matchers, with their chunks,
    /// ordered by shard and ordinal. Searches one tenant or all. Series that exist only in the WAL are not
    /// included.
    ///
    /// # Errors
    /// `Corrupt` if label records cannot be read. Unreadable chunks are reported in the result.
    pub fn series(
        &self,
        tenant: Option<&TenantId>,
        matchers: &[Matcher],
        limit: usize,
    ) -> Result<Vec<SeriesInfo>, StorageError> {
        let mut found: Vec<(SeriesKey, SeriesInfo)> = Vec::new();
        self.rocks.each_index_row(|key, value| {
            if key.first() != Some(&INDEX_SERIES) || found.len() >= limit {
                return Some(());
            }
            let row = SeriesRow::from_row(key, value)?;
            let matches =
                |matcher: &Matcher| matcher.matches(row.labels.get(matcher.name()).unwrap_or_default());
            if tenant.is_none_or(|tenant| *tenant == row.tenant) && matchers.iter().all(matches) {
                let key = row.key_in_segments();
                let SeriesRow { shard, ordinal, tenant, labels, .. } = row;
                found.push((key, SeriesInfo { tenant, labels, shard, ordinal, segments: Vec::new() }));
            }
            Some(())
        })?;
        for (key, series) in &mut found {
            let belongs = |segment: &&crate::segments::keys::Segment| {
                segment.key.shard == series.shard && !segment.is_downsampled
            };
            let own = self.meta.segments.iter().filter(belongs);
            for segment in own.filter(|segment| segment.ordinals.contains(series.ordinal)) {
                let mut chunks = Vec::new();
                let mut reader = self.rocks.segment_reader(segment, CacheHint::ReadOnce);
                let read = reader.describe(key, |chunk| chunks.push(chunk));
                let chunks = read.map(|()| chunks).map_err(|error| check::format_error(&error));
                series.segments.push((SegmentInfo::of(segment), chunks));
            }
        }
        Ok(found.into_iter().map(|(_, series)| series).collect())
    }

    /// Passes the WAL records that a startup would replay to `each`, in order.
    ///
    /// # Errors
    /// `Corrupt` at the position where a startup would fail; the records before it were passed.
    pub fn wal_records(&self, each: impl FnMut(WalRecordInfo)) -> Result<(), StorageError> {
        wal::inspect(&self.dir.join("wal"), &self.encryption, self.meta.replay_from, &mut CallbackSink(each))
            .map(|_| ())
    }

    /// Reads everything in `dir` and reports any corruption. See [`OfflineInspector::open`] for `dir`.
    ///
    /// # Errors
    /// `Invalid` if it is not a data directory, `InUse` if a node has it open, `Unavailable` on IO errors.
    /// Corruption is not an error.
    pub fn verify(dir: &Path, encryption: &Encryption) -> Result<CheckReport, StorageError> {
        let dir = storage_dir(dir)?;
        let _lock = lock(&dir)?;
        let mut report = CheckReport::default();
        let rocks_dir = dir.join("rocks");
        let checked = Rocks::open_read_only(&rocks_dir, encryption)
            .and_then(|rocks| check::check(&rocks, &Unthrottled, &mut report));
        let meta = checked.or_else(|error| report_corruption(&dir, error, &mut report).map(|()| None))?;
        // Without `meta`, the start of the WAL is unknown, but the existing files can still be read.
        let replay_from = match meta {
            Some(meta) => meta.replay_from,
            None => wal::list_log_files(&dir.join("wal")).unwrap_or_default().first().copied(),
        };
        verify_wal(&dir, encryption, replay_from, &mut report)?;
        Ok(report)
    }
}

impl SegmentInfo {
    fn of(segment: &crate::segments::keys::Segment) -> Self {
        Self {
            shard: segment.key.shard,
            number: segment.key.segment,
            window_start_ms: segment.key.window.start(),
            first_ms: segment.first_ms,
            last_ms: segment.last_ms,
            series: segment.ordinals.len(),
            samples: segment.samples,
        }
    }
}

/// Observer for offline checks: it never throttles, and all segments stay live.
struct Unthrottled;

impl CheckObserver for Unthrottled {
    fn on_read(&self, _bytes: u64) -> std::ops::ControlFlow<()> {
        std::ops::ControlFlow::Continue(())
    }

    fn is_live(&self, _segment: SegmentKey) -> bool {
        true
    }
}

fn verify_wal(
    dir: &Path,
    encryption: &Encryption,
    replay_from: Option<u64>,
    report: &mut CheckReport,
) -> Result<(), StorageError> {
    let (wal_dir, mut rows, mut bytes) = (dir.join("wal"), 0, 0);
    let read = wal::inspect(
        &wal_dir,
        encryption,
        replay_from,
        &mut CallbackSink(|record: WalRecordInfo| {
            rows += 1;
            bytes += record.bytes;
        }),
    );
    report.rows += rows;
    report.bytes += bytes;
    let checked = read.and_then(|replayed: ReplayResult| {
        let from = replay_from.unwrap_or(wal::FIRST_LOG_FILE);
        wal::check_position(wal::saved_position(&dir.join("position")), &wal_dir, from, &replayed)
    });
    checked.or_else(|error| report_corruption(dir, error, report))
}

/// Adds a corruption error to the report, and returns any other error.
pub(crate) fn report_corruption(
    dir: &Path,
    error: StorageError,
    report: &mut CheckReport,
) -> Result<(), StorageError> {
    let StorageError::Corrupt { path, offset, reason } = error else {
        return Err(error);
    };
    let path = path.strip_prefix(dir).unwrap_or(&path);
    let description = if offset > 0 { format!("byte {offset}: {reason}") } else { reason };
    report.add(Corruption { file: path.display().to_string(), description, ..Corruption::default() });
    Ok(())
}

/// Finds the directory with the engine's files.
fn storage_dir(dir: &Path) -> Result<PathBuf, StorageError> {
    let candidates = [dir.to_owned(), dir.join("storage")];
    let found = candidates.into_iter().find(|dir| dir.join("rocks").is_dir() && dir.join("wal").is_dir());
    found.ok_or_else(|| StorageError::Invalid {
        reason: format!(
            "{} is not a data directory: subdirectories rocks and wal are missing",
            dir.display()
        ),
    })
}

/// Takes a shared lock that keeps nodes from starting until the file is closed. Returns `None` if there is no
/// lock file.
fn lock(dir: &Path) -> Result<Option<File>, StorageError> {
    let path = dir.join("rocks").join("LOCK");
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(StorageError::io("open", &path, error)),
    };
    match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockShared) {
        Ok(()) => Ok(Some(file)),
        Err(error @ (rustix::io::Errno::AGAIN | rustix::io::Errno::ACCESS)) => {
            Err(StorageError::InUse { dir: dir.into(), source: io::Error::from(error).into() })
        }
        Err(error) => Err(StorageError::io("lock", &path, error.into())),
    }
}

/// Total size of the files in a directory.
fn bytes_in(dir: &Path) -> Result<u64, StorageError> {
    let sum = || -> io::Result<u64> {
        let mut bytes = 0;
        for entry in fs::read_dir(dir)? {
            bytes += entry?.metadata()?.len();
        }
        Ok(bytes)
    };
    sum().map_err(|e| StorageError::io("list", dir, e))
}

#[cfg(test)]
mod tests;
