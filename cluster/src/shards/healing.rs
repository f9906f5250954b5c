//! Healing: this node finds out which samples it has lost, says so in the shards' records, and fetches them.
//!
//! - `healing/recorder.rs` removes damaged series, and commits the pending losses as missing ranges.
//! - `healing/filler.rs` keeps trying to fill this node's missing ranges. `healing/attempt.rs` is one attempt for one
//!   shard, from the other replicas (`healing/copy.rs`) or the archive (`healing/archive.rs`).
//! - `healing/evidence.rs` decides whether a range is complete.
//! - `healing/state.rs` has the progress, for reports and for the work that must wait.

pub(crate) mod archive;
mod attempt;
mod copy;
mod evidence;
pub(crate) mod filler;
pub(crate) mod metrics;
pub(crate) mod recorder;
pub(crate) mod state;
