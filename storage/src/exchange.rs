//! Data exchange with replicas and the archive: digests, snapshots, imports, and dropping shards.

pub(crate) mod archived;
pub(crate) mod day_digest;
pub(crate) mod digest;
pub(crate) mod drop_shard;
pub(crate) mod exported;
pub(crate) mod hash;
pub(crate) mod import;
pub(crate) mod kept_chunks;
pub(crate) mod known_days;
pub(crate) mod known_windows;
pub(crate) mod snapshot;
pub(crate) mod verified;
