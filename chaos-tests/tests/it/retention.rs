//! What is kept for years.

mod downsampled_windows;
pub(crate) mod kept_samples;
mod maintenance;
mod old_samples;
mod replicas;
