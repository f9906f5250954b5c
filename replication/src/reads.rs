//! The read path: queries a quorum of replicas, compares their data, and merges it into one result.

pub(crate) mod agreements;
pub(crate) mod budget;
pub(crate) mod compare;
pub(crate) mod hedging;
pub(crate) mod listings;
pub(crate) mod locate;
pub(crate) mod merge;
pub(crate) mod position;
pub(crate) mod progress;
pub(crate) mod scatter_gather;
pub(crate) mod summed;
