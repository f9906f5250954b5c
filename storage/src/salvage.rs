//! Salvage: removes damaged data, keeps everything that is still readable, and reports what was lost.
//!
//! - `salvage/segments.rs`: a running engine removes the unreadable series of a segment.
//! - `salvage/startup.rs`: an engine that does not open gets a new database (`rocks/rebuild.rs`), or skips the damaged
//!   records of its WAL.
//!
//! The caller stores each [`Loss`] before the damage disappears, so that no crash can hide it.

pub(crate) mod loss;
pub(crate) mod segments;
pub(crate) mod startup;
#[cfg(test)]
mod tests;
