//! Commands for the nodes of a cluster: membership, shards, storage, archive and health.

pub(crate) mod archive;
pub(crate) mod clock;
pub(crate) mod doctor;
pub(crate) mod key_file;
pub(crate) mod maintenance;
pub(crate) mod missing;
pub(crate) mod ring;
pub(crate) mod shard;
pub(crate) mod storage;
