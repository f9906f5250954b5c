//! Data exchange with replicas and the archive: checksums, digests, snapshots, imports, and dropping shards.

pub(crate) mod archived;
pub(crate) mod checksums;
pub(crate) mod compacted_days;
pub(crate) mod day_cache;
pub(crate) mod day_digest;
pub(crate) mod digest;
pub(crate) mod downsampled_days;
pub(crate) mod drop_shard;
pub(crate) mod export_format;
pub(crate) mod hash;
pub(crate) mod import;
pub(crate) mod snapshot;
pub(crate) mod tenant_copy;
pub(crate) mod verification;
