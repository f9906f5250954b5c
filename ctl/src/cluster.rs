//! Commands about the nodes of a cluster: which there are, what they hold, and how they are.

pub(crate) mod archive;
pub(crate) mod clock;
pub(crate) mod doctor;
pub(crate) mod maintenance;
pub(crate) mod ring;
pub(crate) mod shard;
pub(crate) mod storage;
