//! The systems and formats that an import reads.

pub(super) mod blocks;
pub(super) mod openmetrics;
pub(super) mod server;

use super::checkpoint::Task;
use super::retention::RetentionCheck;
use super::sink::Sink;
use crate::transfer::selection::Times;

/// The work of an import, or of one of its parts.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) tasks: Vec<Task>,
    /// The errors for unreadable parts of the source.
    pub(super) problems: Vec<String>,
}

pub(super) trait Source: Sync {
    /// Its address or path, without credentials.
    fn describe(&self) -> String;

    /// The values of `--match`.
    fn selectors(&self) -> &[String] {
        &[]
    }

    /// The further options that select its data.
    fn options(&self) -> String;

    fn plan(&self, retention: &RetentionCheck) -> anyhow::Result<Plan>;

    /// Passes the samples of the sink's time range to it, from its cursor on. An error ends the import. Data that cannot be read
    /// is only a problem of the task.
    fn read(&self, sink: &mut Sink<'_>) -> anyhow::Result<()>;

    /// The selected metrics that may have samples in a time range, in order. `None` if it has no complete list.
    fn metrics(&self, _times: &Times) -> Option<Vec<String>> {
        None
    }

    /// Whether it can be read again.
    fn is_repeatable(&self) -> bool {
        true
    }

    /// Whether it may still receive samples up to this time.
    fn is_growing(&self, _time_ms: i64) -> bool {
        false
    }

    fn is_rounded(&self) -> bool {
        false
    }

    fn is_file(&self) -> bool {
        false
    }
}
