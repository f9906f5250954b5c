//! Positions in the WAL.

/// A position in the write-ahead log. Positions always increase, even across a restart, a kill or a new WAL
/// file, because file numbers are consecutive and never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// The number of the WAL file.
    pub log_file: u64,
    /// The byte offset in that file.
    pub offset: u64,
}
