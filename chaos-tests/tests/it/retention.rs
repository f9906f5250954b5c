//! What is kept for years.

pub(crate) mod kept_samples;
mod maintenance;
mod old_samples;
