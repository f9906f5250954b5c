//! Process-wide concerns: logging, the memory budget and process metrics.

pub(crate) mod exposition;
mod log_writer;
pub(crate) mod logging;
pub(crate) mod memory;
pub(crate) mod metrics;
pub(crate) mod signals;
