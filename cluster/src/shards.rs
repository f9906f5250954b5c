//! Shard maintenance: moves, repair, healing, deletions, bulk imports, and the transfers of samples between nodes.

pub(crate) mod comparison;
pub(crate) mod deletions;
pub(crate) mod growth;
pub(crate) mod healing;
pub(crate) mod history;
pub(crate) mod markers;
pub(crate) mod moves;
pub(crate) mod quorum_sync;
pub(crate) mod rebalance;
pub(crate) mod repair;
pub(crate) mod transfer;
