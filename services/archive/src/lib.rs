//! The archive: long-term storage and backup of a cluster in an object store or a directory.
//!
//! - [`Bucket`] (`bucket.rs`): creates, reads, lists and deletes objects. Objects are immutable, and names
//!   are never reused.
//! - [`Cipher`] (`cipher.rs`): compresses and checksums each stored block, and encrypts it if there is a key.
//! - [`ObjectWriter`] and [`ObjectDirectory`] (`object.rs`): store keyed rows in one object, from which
//!   readers fetch only the rows that they need.
//! - [`ObjectReader`] (`reader.rs`): fetches rows of many objects concurrently, and caches them on disk.
//! - [`StreamedObject`] (`streamed.rs`): reads a whole object in small parts.
//! - [`ParquetWriter`] (`parquet_writer.rs`): writes Parquet files for external tools.
//!
//! The lifecycle of a shard's samples is built on top of these. It accesses the cluster only through a
//! [`ShardGroup`].
//!
//! - `upload.rs`: the archiving rounds of a shard's leader. `planning.rs` finds outdated objects,
//!   `object_upload.rs` writes an object, `parquet_export.rs` writes the Parquet tables of a day,
//!   `old_days.rs` moves old days to a cheaper class, and `cleanup.rs` removes expired and replaced objects.
//! - [`ArchiveView`] (`view.rs`): the archive's index and objects, for a node's storage engine.
//! - [`merge`] and [`restore`]: the steps of a restore. [`Catalogues`] (`catalogue.rs`) finds its starting point.
//! - [`Owner`] (`ownership.rs`): the cluster that writes to the bucket.
//! - `index.rs`: the archive's entries in the shard's Raft group, and the names of objects.
//!   `ring/src/records/archive_index.rs` has their rules, and `storage/src/exchange/archived.rs` defines the
//!   content of objects.

mod bucket;
mod catalogue;
mod cipher;
mod cleanup;
mod erasure;
mod error;
mod file_upload;
mod foreign_bucket;
mod index;
mod late_objects;
pub mod merge;
mod object;
mod object_upload;
mod offline;
mod old_days;
mod ownership;
mod parquet_export;
mod parquet_writer;
mod planning;
mod reader;
pub mod restore;
mod storage_class;
mod streamed;
mod tenant_retention;
mod upload;
mod view;

pub use bucket::{Bucket, ListedObject, UploadParts};
pub use catalogue::{Catalogue, Catalogues};
pub use cipher::Cipher;
pub use erasure::ErasureStep;
pub use error::ArchiveError;
pub use foreign_bucket::ForeignBucket;
pub use index::{
    ArchiveSpan, DAY_MS, PREFIX, ShardDeletions, StoreWrite, listed_write, read_index, sample_objects,
    shard_directory, with_deletions,
};
pub use object::{ObjectDirectory, ObjectSummary, ObjectWriter, RowLocation};
pub use ownership::{NotOwner, Owner};
pub use parquet_writer::ParquetWriter;
pub use planning::{due_before, lists_deletions_since};
pub use reader::ObjectReader;
pub use storage_class::StorageClass;
pub use streamed::StreamedObject;
pub use upload::{ArchiveLeaderState, ArchiveRound, PendingObject, ShardGroup, TenantRetention};
pub use view::ArchiveView;
