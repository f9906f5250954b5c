//! The storage engine: one node's write-ahead log, head, chunks, label index, and RocksDB. It does not know that
//! there is a cluster.
//!
//! The way in, and the way out:
//!
//! * [`Engine`] (`engine.rs`): the only door. [`Engine::append`] acknowledges what is durable and visible. `engine/`: what
//!   its threads share (`store.rs`), how it starts, what runs in the background, and its options.
//! * `wal/`: the write-ahead log with group commit, its format, replay, and what counts as damage.
//! * `head/`: samples in memory. `shard.rs` is one virtual shard, `run.rs` the samples of one series, `index.rs` finds
//!   series by their labels, `activity.rs` says which ones are idle and leave memory.
//! * `segments/`: samples on disk. `flush.rs` writes them, `merge.rs` makes few segments of many, `tombstones.rs` and
//!   `expiry.rs` remove them; `keys.rs`, `page.rs` and `writer.rs` are their format, `past.rs` finds series that left
//!   memory.
//! * `codec/`: columns of samples as bytes. `rocks.rs`: RocksDB, whose types end there.
//! * `read.rs`: series as merged samples; `labels.rs`: which series and labels exist; `notes.rs`: exemplars and metadata.
//! * `exchange/`: what replicas compare, give each other and drop.
//! * `check.rs`: reads everything on disk through its checksums, in a running engine (`check/scrub.rs`) or in a directory
//!   that no process has open (`check/offline.rs`).
//! * [`GroupLog`] (`group_log.rs`): a database of its own for small replicated logs; nothing of the above is in it.
//!
//! This crate accepts samples of any age and any tenant: the gateway checks quotas, limits and ages. It does not
//! know the owners of shards. It uses the wall clock only to decide which windows are closed or expired. Each
//! module documents its byte formats; `docs/data-format.md` collects them.
#![deny(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss
)]

mod check;
mod codec;
#[cfg(test)]
#[path = "../tests/it/copy.rs"]
mod copy;
#[cfg(test)]
mod damage_tests;
mod engine;
mod error;
mod exchange;
mod group_log;
mod head;
mod labels;
#[cfg(test)]
mod model_tests;
mod notes;
mod read;
mod rocks;
mod segments;
mod wal;
mod wire;

#[cfg(test)]
extern crate self as saturn_storage;

pub use check::offline::{LogRecord, Offline, OfflineStats, SegmentInfo, SeriesInfo};
pub use check::{CheckReport, Damage};
pub use engine::archive::{Archive, ArchivedDay, Replicas, Rows, StoredObject};
pub use engine::clock::StorageClock;
pub use engine::durability::Durability;
pub use engine::options::{EngineOptions, EngineStats, PerTenant, ReadLimits};
pub use engine::start::{OpenProgress, Opening};
pub use engine::steps::{STEPS, StepHook};
pub use engine::{AppendOutcome, Engine};
pub use error::StorageError;
pub use exchange::archived::{ArchivedRow, ArchivedSpan, check_archived, has_selected_series};
pub use exchange::exported::{EXPORT_BYTES_MAX, EXPORT_CHUNK_BYTES_MAX};
pub use exchange::import::{Imported, Importer};
pub use exchange::known_days::DayDigest;
pub use exchange::snapshot::{
    Export, ExportChunk, ExportCursor, ExportScope, ExportedSeries, LogPosition, ShardSnapshot,
};
pub use group_log::{Change, Durable, GroupLog, KeyValue};
pub use head::room::{SeriesLimit, SeriesLimits};
pub use notes::ExportedNotes;
pub use read::SeriesStream;
pub use rocks::ChunkInfo;
pub use segments::days::DayState;
pub use segments::retention::{Ladder, Retention, SeriesRetention};
pub use segments::tombstones::AgreedDeletions;
