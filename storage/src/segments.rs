//! Segments, the samples on disk: flushing, compaction, downsampling, deletion and retention.

pub(crate) mod compaction;
pub(crate) mod day_rows;
pub(crate) mod days;
pub(crate) mod deletion_batches;
pub(crate) mod disk_index;
pub(crate) mod downsampling;
pub(crate) mod expiry;
pub(crate) mod flush;
pub(crate) mod keys;
pub(crate) mod label_lists;
pub(crate) mod late_samples;
pub(crate) mod live;
pub(crate) mod mask;
pub(crate) mod page;
pub(crate) mod policy_writers;
pub(crate) mod retention;
pub(crate) mod retention_classes;
pub(crate) mod stored_days;
pub(crate) mod tier_compaction;
pub(crate) mod tier_coverage;
pub(crate) mod tiers;
pub(crate) mod tombstones;
pub(crate) mod writer;
pub(crate) mod written_windows;
