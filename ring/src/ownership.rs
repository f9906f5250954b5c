//! Shard ownership: the desired placement, shuffle sharding, and the planning of moves.

pub(crate) mod cells;
mod growth;
mod hash_ring;
pub(crate) mod placement;
pub(crate) mod plan;
pub(crate) mod rebalance;
pub(crate) mod recovery;
pub(crate) mod shuffle_sharding;
pub(crate) mod update;
