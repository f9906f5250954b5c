//! Tests long-term retention and downsampling.

mod downsampled_windows;
pub(crate) mod kept_samples;
mod maintenance;
mod old_samples;
mod replicas;
