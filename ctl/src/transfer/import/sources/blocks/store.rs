//! The files of blocks, in a directory or a bucket.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use saturn_archive::ForeignBucket;
use saturn_formats::prometheus::blocks::BlockFile;

use crate::transfer::http::{Backoff, Failure, HttpError, block_on};

/// The memory for the buffers of all blocks that a task reads from a bucket, and the bounds for one file.
const BUFFERS_BYTES: u64 = 12 << 20;
const BUFFER_BYTES_MIN: u64 = 16 << 10;
const BUFFER_BYTES_MAX: u64 = 4 << 20;

/// The entries of a directory: files with their sizes, and directories without.
pub(super) type Entries = BTreeMap<String, Option<u64>>;

/// Errors of the kind `TimedOut` mean that the store is unavailable. Paths are relative, and those of directories are empty or
/// end with a slash.
pub(super) enum Store {
    Directory(PathBuf),
    Bucket { client: ForeignBucket, retry_for: Duration },
}

impl Store {
    pub(super) fn open(location: &Path, retry_for: Duration) -> anyhow::Result<Self> {
        let Some(url) = location.to_str().filter(|url| url.contains("://")) else {
            return Ok(Self::Directory(location.to_owned()));
        };
        if let Some(path) = url.strip_prefix("file://") {
            return Ok(Self::Directory(path.into()));
        }

        let client = ForeignBucket::open(url)
            .map_err(|error| anyhow!(error.to_string().replace("archive URL", "bucket URL")))?;
        block_on(client.list("")).with_context(|| format!("cannot list {url}"))?;
        Ok(Self::Bucket { client, retry_for })
    }

    pub(super) fn is_remote(&self) -> bool {
        matches!(self, Self::Bucket { .. })
    }

    pub(super) fn list(&self, dir: &str) -> io::Result<Entries> {
        match self {
            Self::Directory(root) => {
                let mut entries = Entries::new();
                for entry in fs::read_dir(root.join(dir))? {
                    let entry = entry?;
                    let size = entry
                        .path()
                        .metadata()
                        .ok()
                        .filter(|metadata| !metadata.is_dir())
                        .map(|metadata| metadata.len());
                    entries.insert(entry.file_name().to_string_lossy().into_owned(), size);
                }
                Ok(entries)
            }
            Self::Bucket { client, retry_for } => request(*retry_for, async || client.list(dir).await),
        }
    }

    /// Opens a file of one of `blocks` blocks that are read together.
    pub(super) fn file(&self, path: &str, size: u64, blocks: usize) -> io::Result<BlockFile<'_>> {
        Ok(match self {
            Self::Directory(root) => {
                let file = File::open(root.join(path))?;
                let fetch = move |range: Range<u64>| {
                    let mut bytes = vec![0; (range.end - range.start) as usize];
                    file.read_exact_at(&mut bytes, range.start).map(|()| bytes)
                };
                BlockFile::new(size, BUFFER_BYTES_MIN, Box::new(fetch))
            }
            Self::Bucket { client, retry_for } => {
                let path = path.to_owned();
                let fetch = move |range: Range<u64>| {
                    request(*retry_for, async || client.read(&path, range.clone()).await)
                };
                BlockFile::new(
                    size,
                    (BUFFERS_BYTES / (2 * blocks as u64)).clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX),
                    Box::new(fetch),
                )
            }
        })
    }

    pub(super) fn read(&self, path: &str, size: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.file(path, size, 1)?.read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

fn request<T>(retry_for: Duration, send: impl AsyncFn() -> io::Result<T>) -> io::Result<T> {
    let mut backoff = Backoff::new(retry_for);
    loop {
        match block_on(send()) {
            Ok(response) => return Ok(response),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                let waited = backoff.wait(HttpError::new(Failure::Unreachable, error.to_string()));
                waited.map_err(|error| io::Error::new(io::ErrorKind::TimedOut, error))?;
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(io::Error::other("it has been deleted, perhaps by a compactor"));
            }
            Err(error) => return Err(error),
        }
    }
}
