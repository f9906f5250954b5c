//! The description of lost samples, and the place where the caller keeps it.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use saturn_model::{Fingerprint, ShardId};

use crate::bad_sectors;
use crate::error::{Cause, StorageError};

/// Samples that this node had stored, and cannot read any more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The shard, or `None` if any may be affected.
    pub shard: Option<ShardId>,
    /// The sample times.
    pub range: Range<i64>,
    /// Names the damaged file or part.
    pub description: String,
    /// Set if only some series of one segment are lost.
    pub segment: Option<SegmentLoss>,
}

/// The lost part of a segment, as far as it is known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentLoss {
    /// The lost series.
    pub series: Vec<Fingerprint>,
    /// The number of series that the segment had.
    pub series_before: u64,
    /// The start and the [checksum](crate::WindowChecksums::total) of each window before the loss, where it was known.
    pub checksums: Vec<(i64, u64)>,
    /// Whether only downsampled data was left of these series.
    pub was_downsampled: bool,
    /// Whether the disk has returned errors rather than wrong bytes, so that the series may become readable again.
    pub has_read_errors: bool,
}

impl Loss {
    /// A loss of samples with unknown timestamps.
    pub(crate) fn of_any_time(shard: Option<ShardId>, description: String) -> Self {
        Self { shard, range: i64::MIN..i64::MAX, description, segment: None }
    }
}

/// The caller's part in a salvage.
pub struct Salvage<'a> {
    /// The directory in which damaged files are kept.
    pub keep_in: PathBuf,
    /// Stores a loss durably. If it fails, the damaged data stays.
    pub record: &'a mut dyn FnMut(Loss) -> Result<(), Cause>,
}

impl Salvage<'_> {
    pub(crate) fn report(&mut self, loss: Loss) -> Result<(), StorageError> {
        (self.record)(loss)
            .map_err(|source| StorageError::Unavailable { action: "record a loss".into(), source })
    }

    /// Creates a subdirectory for damaged files.
    pub(crate) fn directory(&self, name: &str) -> Result<PathBuf, StorageError> {
        let directory = self.keep_in.join(name);
        fs::create_dir_all(&directory).map_err(|error| StorageError::io("create", &directory, error))?;
        Ok(directory)
    }

    /// Keeps a file in a subdirectory.
    pub(crate) fn keep(&self, directory: &str, file: &Path) -> Result<(), StorageError> {
        let kept = self.directory(directory)?.join(file.file_name().unwrap_or_default());
        if kept.exists() || !file.exists() {
            return Ok(());
        }
        link_or_copy(file, &kept)
    }
}

/// Gives a file a second name. On another volume, or one without hard links, that is a copy of its readable sectors.
pub(crate) fn link_or_copy(file: &Path, to: &Path) -> Result<(), StorageError> {
    let linked = fs::hard_link(file, to).or_else(|_| bad_sectors::copy_around(file, &fs::File::create(to)?));
    linked.map_err(|error| StorageError::io("copy", file, error))
}
