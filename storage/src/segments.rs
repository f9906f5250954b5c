//! Segments, the samples on disk: flushing, compaction, downsampling, deletion and retention.

pub(crate) mod classes;
pub(crate) mod day_rows;
pub(crate) mod days;
pub(crate) mod expiry;
pub(crate) mod flush;
pub(crate) mod fold;
pub(crate) mod join;
pub(crate) mod kept;
pub(crate) mod keys;
pub(crate) mod live;
pub(crate) mod mask;
pub(crate) mod merge;
pub(crate) mod page;
pub(crate) mod past;
pub(crate) mod retention;
pub(crate) mod tiers;
pub(crate) mod tombstones;
pub(crate) mod writer;
