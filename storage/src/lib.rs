//! The storage engine: one node's write-ahead log, head, chunks, label index, and RocksDB. It does not know
//! that there is a cluster.
//!
//! The modules, from the write path to the read path:
//! - [`Engine`] (`engine.rs`): the only entry point. [`Engine::append`] returns once samples are durable and
//!   visible. `engine/` has the state that its threads share (`store.rs`), startup, background tasks and
//!   options.
//! - `wal/`: the write-ahead log with group commit, its format, replay, and the definition of corruption.
//! - `checkpoint/`: a copy of the head on disk, which shortens the replay.
//! - `head/`: samples in memory. `shard.rs` is one virtual shard, `series_buffer.rs` holds the samples of one
//!   series, `table.rs` finds a tenant's series in all shards by their labels, `index.rs` maps a shard's ordinals
//!   to that table, and `activity.rs` determines which series are idle and can be evicted.
//! - `segments/`: samples on disk. `flush.rs` writes them, `compaction.rs` combines segments,
//!   `downsampling.rs` reduces them for long retention, and `tombstones.rs` and `expiry.rs` remove them.
//!   `keys.rs`, `page.rs` and `writer.rs` define their format, and `disk_index.rs` finds series that are no
//!   longer in memory.
//! - `codec/`: compression of sample columns. `rocks.rs`: the wrapper that hides RocksDB's types.
//! - `read.rs`: reads and merges the samples of series; `labels.rs`: lists series and labels; `cardinality.rs`:
//!   counts them; `auxiliary.rs`: exemplars and metadata; [`inline`]: runs small reads without a blocking thread.
//! - `exchange/`: checksums, digests, snapshots and imports for replicas and the archive, and dropping shards.
//! - `history/`: the formats and lookups of bulk imports.
//! - `check.rs`: verifies all data on disk, in a running engine (`check/scrub.rs`) or in a directory that no
//!   process has open (`check/offline.rs`).
//! - `salvage.rs`: removes damaged data, and reports what was lost.
//! - [`GroupLog`] (`group_log.rs`): a separate database for Raft logs, which holds none of the above.
//!
//! This crate accepts samples of any age and any tenant: the write path above it checks quotas, limits and
//! ages. It does not know the owners of shards. It uses the wall clock only to decide which windows are
//! closed or expired. Each module documents its byte formats; `docs/internals/data-format.md` collects them.
#![deny(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss
)]

mod auxiliary;
mod bad_sectors;
mod cardinality;
mod check;
mod checkpoint;
mod codec;
mod conflicts;
#[cfg(test)]
#[path = "../tests/it/copy.rs"]
mod copy;
#[cfg(test)]
mod corruption_tests;
mod engine;
mod error;
mod exchange;
mod group_log;
mod head;
mod history;
pub mod inline;
mod labels;
#[cfg(test)]
mod model_tests;
mod progress_file;
mod read;
mod rocks;
mod salvage;
mod segments;
mod wal;
mod wire;

#[cfg(test)]
extern crate self as saturn_storage;

pub use auxiliary::ExportedAuxiliary;
pub use bad_sectors::is_bad_sector;
pub use check::offline::{OfflineInspector, OfflineStats, SegmentInfo, SeriesInfo, WalRecordInfo};
pub use check::{CheckReport, Corruption};
pub use engine::admitted::AdmittedSeries;
pub use engine::archive::{
    ArchiveBackend, ArchiveRows, ArchivedDay, ArchivedRow, ObjectRows, ObjectScope, ReplicaAgreement,
    RowStream, SelectedRows, StoredObject,
};
pub use engine::clock::StorageClock;
pub use engine::durability::Durability;
pub use engine::failpoints::{FAILPOINTS, FailpointHook};
pub use engine::options::{EngineOptions, EngineStats, PerTenant, ReadLimits};
pub use engine::plain_files::PlainFile;
pub use engine::start::EngineOpener;
pub use engine::start::progress::OpenProgress;
pub use engine::usage::ShardUsage;
pub use engine::{AppendOutcome, Engine};
pub use error::{Cause, StorageError};
pub use exchange::archived::late::FetchPages;
pub use exchange::archived::reader::check_archived;
pub use exchange::archived::{ArchivedStats, has_selected_series};
pub use exchange::checksums::WindowChecksums;
pub use exchange::day_cache::DayDigest;
pub use exchange::export_format::{EXPORT_BYTES_MAX, EXPORT_CHUNK_BYTES_MAX};
pub use exchange::hash::sample_hashes;
pub use exchange::import::history::ShardHistory;
pub use exchange::import::{ImportStats, Importer};
pub use exchange::snapshot::{
    ExportChunk, ExportCursor, ExportScope, ExportedSeries, ShardExport, ShardSnapshot,
};
pub use exchange::tenant_copy::{CopyScope, RetentionHorizon, SeriesDigest, StoredPeriod};
pub use group_log::{GroupLog, GroupLogChange, KeyValue, SyncMode};
pub use head::series_quota::{SeriesLimit, SeriesLimits};
pub use head::table::SeriesLoad;
pub use head::usage_groups::{GroupUsage, UsageLabel};
pub use history::batch::{HISTORY_SERIES_WEIGHT_MAX, HistoryRecord, SourceResolution};
pub use history::columns::ColumnCodec;
pub use history::downsampled::DownsampledRecord;
pub use history::lookup::{HistoryKey, HistoryLookup, StoredHistory, StoredSeries};
pub use history::segments::HistoryEncoder;
pub use read::{NeededSamples, SeriesReader, SeriesStream};
pub use rocks::ChunkInfo;
pub use salvage::loss::{Loss, Salvage, SegmentLoss};
pub use segments::days::DayState;
pub use segments::disk_index::found::FoundSeries;
pub use segments::retention::{Retention, RetentionPolicy, SeriesRetention, SeriesSketches};
pub use segments::tombstones::AgreedDeletions;
pub use wal::log_position::LogPosition;
