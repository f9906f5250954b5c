//! Tests long-term retention and downsampling.

mod aliases;
mod consent;
mod downsampled_windows;
pub(crate) mod downsampling;
mod maintenance;
mod old_samples;
mod replicas;
mod sketches;
