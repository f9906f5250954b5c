//! Who should own what, and which moves lead there.

pub(crate) mod placement;
pub(crate) mod plan;
pub(crate) mod rebalance;
pub(crate) mod recovery;
pub(crate) mod shuffle;
