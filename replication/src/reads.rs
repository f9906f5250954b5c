//! The read path: queries a quorum of replicas, compares their data, and merges it into one result.

pub(crate) mod changes;
pub(crate) mod compare;
pub(crate) mod confirm;
pub(crate) mod confirmations;
pub(crate) mod merge;
pub(crate) mod pace;
pub(crate) mod progress;
pub(crate) mod read;
pub(crate) mod taking;
