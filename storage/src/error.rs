//! Storage errors, classified by what the caller can do about them.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use saturn_model::{Labels, format_bytes};

/// A cause of a private type (mostly RocksDB's errors).
pub type Cause = Box<dyn Error + Send + Sync>;

/// The ID of the error for data of another format version.
pub(crate) const FORMAT_VERSION_ERROR: &str = "err-saturn-data-format-version";

/// Fails if the read on this thread has been cancelled.
pub(crate) fn check_cancelled() -> Result<(), StorageError> {
    if is_cancelled() { Err(StorageError::Cancelled) } else { Ok(()) }
}

pub(crate) fn is_cancelled() -> bool {
    saturn_model::work::is_cancelled() || crate::inline::has_given_up()
}

/// Fails if this thread must not wait for a disk or the network.
pub(crate) fn check_may_block() -> Result<(), StorageError> {
    if crate::inline::may_block() { Ok(()) } else { Err(StorageError::Cancelled) }
}

/// An error of the storage engine.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The request is invalid. Sending it again will not help.
    #[error("invalid request: {reason}")]
    Invalid {
        /// The problem, naming the series or field.
        reason: String,
    },
    /// More series match than the caller allows. Narrow the selection.
    #[error("selector matches {matched} series, exceeding the limit of {max}: select fewer series")]
    TooManySeries {
        /// Series of this shard that match and may have samples in the range.
        matched: u64,
        /// The caller's limit.
        max: usize,
    },
    /// The series that match have more samples than the caller allows. Narrow the selection or its range.
    #[error(
        "selected series exceed the size limit of {}: select fewer series or a shorter time range",
        format_bytes(*max)
    )]
    TooManyBytes {
        /// The caller's limit.
        max: u64,
    },
    /// The caller has cancelled the read (see [`saturn_model::work::CancelToken`]).
    #[error("the read was canceled")]
    Cancelled,
    /// Appends arrive faster than flushes finish. Try again later.
    #[error(
        "writes arrive faster than they can be flushed: {} of samples in memory exceeds the limit of {}; \
         retry later (err-saturn-head-full)",
        format_bytes(*bytes),
        format_bytes(*max)
    )]
    Overloaded {
        /// The current size of the head in bytes.
        bytes: u64,
        /// The limit.
        max: u64,
    },
    /// The disk is nearly full. Reads continue, and writes resume once there is space.
    #[error(
        "disk is almost full: {} free in {}, but {} must stay free; writes resume when space is available \
         (err-saturn-disk-full)",
        format_bytes(*free),
        dir.display(),
        format_bytes(*reserve)
    )]
    DiskFull {
        /// The data directory.
        dir: PathBuf,
        /// Bytes free now.
        free: u64,
        /// Bytes that must stay free.
        reserve: u64,
    },
    /// Another process has this data directory open.
    #[error(
        "data directory {} is in use by another process (err-saturn-data-directory-locked)",
        dir.display()
    )]
    InUse {
        /// The data directory.
        dir: PathBuf,
        /// RocksDB's error.
        #[source]
        source: Cause,
    },
    /// A write to the WAL failed earlier, or a background thread died. Unacknowledged writes may be lost, and
    /// nothing is acknowledged any more until the process restarts. Reads continue.
    #[error("storage rejects writes after an I/O error until this node restarts (err-saturn-storage-failed)")]
    Failed {
        /// The first error.
        #[source]
        source: Arc<io::Error>,
    },
    /// The disk or RocksDB failed this one operation; a retry may succeed.
    #[error("cannot {action}")]
    Unavailable {
        /// The attempted operation, with the path.
        action: String,
        /// Why it failed.
        #[source]
        source: Cause,
    },
    /// Stored data is corrupt, or has an unknown format version.
    #[error("corrupt data in {} at byte {offset}: {reason}", path.display())]
    Corrupt {
        /// The corrupt file, or the database's directory.
        path: PathBuf,
        /// The offset in the file; 0 if unknown.
        offset: u64,
        /// Description of the corruption.
        reason: String,
    },
    /// The engine was closed.
    #[error("storage is closed")]
    Closed,
}

impl StorageError {
    /// Whether stored data is damaged, so that a salvage can help.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Corrupt { reason, .. } if !reason.contains(FORMAT_VERSION_ERROR))
    }

    /// Adds the labels of the affected series to a corruption error.
    pub(crate) fn with_series(mut self, labels: &Labels) -> Self {
        if let Self::Corrupt { reason, .. } = &mut self {
            reason.push_str(&format!(", series {labels}"));
        }
        self
    }

    /// The error for encrypted files that are opened without a key. They are not damaged.
    pub(crate) fn key_required(path: &Path) -> Self {
        let path = path.display();
        Self::Invalid {
            reason: format!("{path} is encrypted, and no key file was given (err-saturn-encryption-key)"),
        }
    }

    /// An IO error of one operation on `path`.
    pub(crate) fn io(action: &str, path: &Path, source: io::Error) -> Self {
        Self::Unavailable { action: format!("{action} {}", path.display()), source: source.into() }
    }
}
