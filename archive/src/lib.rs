//! The archive: an object store, or a folder, that holds what a cluster must not lose.
//!
//! * [`Bucket`] (`bucket.rs`): creates, reads, lists and deletes objects. An object never changes, and no name is used twice.
//! * [`Cipher`] (`cipher.rs`): each piece that is stored is compressed, checked, and encrypted if there is a key.
//! * [`ObjectWriter`] and [`Directory`] (`object.rs`): rows with keys as one object, of which readers fetch those that they need.
//! * [`Reader`] (`reader.rs`): fetches rows of many objects at once, and keeps them on disk for a while.
//! * [`TableWriter`] (`table.rs`): Parquet files, for those who know no Saturn.
//!
//! On top of these is the life cycle of a shard's samples. It knows the cluster only as a [`ShardGroup`].
//!
//! * `upload.rs`: the rounds of a shard's leader. `due.rs` finds outdated objects, `objects.rs` writes an object, `open_table.rs` the
//!   Parquet tables of a day, and `clean.rs` removes expired and replaced objects.
//! * [`ArchiveView`] (`view.rs`): the archive's index and objects, for a node's storage engine.
//! * [`restore`]: the way back.
//! * `index.rs`: the rows of the shard's Raft group, and the names of objects. `ring/src/records/archive.rs` has their rules, and
//!   `storage/src/exchange/archived.rs` the content of objects.

mod bucket;
mod cipher;
mod clean;
mod due;
mod error;
mod index;
mod object;
mod objects;
mod open_table;
mod reader;
pub mod restore;
mod table;
mod upload;
mod view;

pub use bucket::{Bucket, Listed, Pieces};
pub use cipher::Cipher;
pub use error::ArchiveError;
pub use index::{DAY_MS, Deletions, OWNERS, PREFIX, Span, StateRow, read_index};
pub use object::{Directory, ObjectSummary, ObjectWriter, Row};
pub use reader::Reader;
pub use table::TableWriter;
pub use upload::{LeaderState, Pending, Round, ShardGroup};
pub use view::ArchiveView;
