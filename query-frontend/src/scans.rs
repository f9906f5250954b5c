//! Runs the scans of queries on the nodes that store their series.
//!
//! The shards of a scan are divided into one `part` for each node. That node reads its replica (`local`), for itself
//! or for the node with the query (`remote`). What it cannot read alone comes as samples from a quorum (`quorum`).

pub(crate) mod comparison_cache;
pub(crate) mod job;
pub(crate) mod local;
pub(crate) mod overlaps;
pub(crate) mod owners;
pub(crate) mod part;
pub(crate) mod quorum;
pub(crate) mod remote;
mod retractions;
pub(crate) mod window_cache;
mod window_key;
mod wire;
