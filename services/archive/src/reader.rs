//! Fetches rows of archived objects, and caches them on disk.
//!
//! Objects are immutable, so cached data is never out of date. The cache is empty after a restart.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use moka::future::Cache;
use saturn_encryption::DataKey;
use tokio::runtime::Handle;

use crate::bucket::Bucket;
use crate::error::ArchiveError;
use crate::object::{ObjectDirectory, ObjectSummary, RowLocation};

/// Maximum number of concurrent requests.
const REQUESTS: usize = 64;
/// Maximum total number of rows in the cached directories.
const DIRECTORY_ROWS_MAX: u64 = 1_000_000;

/// Reads rows of objects, with an in-memory cache of directories and a disk cache of blocks.
#[derive(Debug)]
pub struct ObjectReader {
    bucket: Bucket,
    directories: Cache<String, Arc<ObjectDirectory>>,
    cache_dir: PathBuf,
    cache_key: Option<DataKey>,
    /// The cached blocks, by object name and offset.
    blocks: Cache<(Arc<str>, u64), Arc<CachedBlock>>,
    next_file: AtomicU64,
    fetched_bytes: AtomicU64,
}

/// A cache file, which is removed when its last reference is dropped.
#[derive(Debug)]
struct CachedBlock {
    path: PathBuf,
    bytes: u32,
}

impl Drop for CachedBlock {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.path);
        // If this fails, the next startup empties the directory.
        let remove = move || drop(std::fs::remove_file(path));

        // Evictions and cancelled queries drop blocks on async threads, which a hung disk must not block.
        match Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}

impl ObjectReader {
    /// Creates a reader with a cache of at most `bytes_max` bytes in `cache_dir`. The directory's current
    /// content is removed.
    ///
    /// # Errors
    /// `Unavailable` if the directory cannot be used.
    pub fn open(bucket: Bucket, cache_dir: PathBuf, bytes_max: u64) -> Result<Self, ArchiveError> {
        let failed = |source: std::io::Error| ArchiveError::Unavailable {
            doing: format!("use cache directory {} for objects", cache_dir.display()),
            source: source.into(),
        };
        match std::fs::remove_dir_all(&cache_dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(failed(error)),
            _ => std::fs::create_dir_all(&cache_dir).map_err(failed)?,
        }
        let rows = |_: &String, directory: &Arc<ObjectDirectory>| {
            u32::try_from(directory.rows.len()).unwrap_or(u32::MAX)
        };
        let bytes = |_: &(Arc<str>, u64), block: &Arc<CachedBlock>| block.bytes;
        Ok(Self {
            bucket,
            directories: Cache::builder().weigher(rows).max_capacity(DIRECTORY_ROWS_MAX).build(),
            cache_dir,
            cache_key: None,
            blocks: Cache::builder().weigher(bytes).max_capacity(bytes_max).build(),
            next_file: AtomicU64::new(0),
            fetched_bytes: AtomicU64::new(0),
        })
    }

    /// Creates a reader without a disk cache, for callers that read everything once.
    ///
    /// # Errors
    /// `Unavailable` if there is no directory for temporary files.
    pub fn without_cache(bucket: Bucket) -> Result<Self, ArchiveError> {
        let cache_dir = std::env::temp_dir().join(format!("saturn-archive-{}", std::process::id()));
        let reader = Self::open(bucket, cache_dir, 0)?;
        let _ = std::fs::remove_dir(&reader.cache_dir);
        Ok(reader)
    }

    /// Sets the key of the cache files. Without one, they are as they are in the bucket.
    #[must_use]
    pub fn with_cache_key(self, cache_key: Option<DataKey>) -> Self {
        Self { cache_key, ..self }
    }

    /// Removes all files of the disk cache.
    pub async fn clear_cache(&self) {
        for (key, block) in &self.blocks {
            self.blocks.invalidate(&*key).await;
            // A read that still has the block fetches it from the store.
            let _ = tokio::fs::remove_file(&block.path).await;
        }
    }

    /// The bucket that holds the objects.
    pub fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    /// The number of bytes of rows that were fetched from the store.
    pub fn fetched_bytes(&self) -> u64 {
        self.fetched_bytes.load(Ordering::Relaxed)
    }

    /// Reads an object's directory. Passing its `summary` saves the requests for the footer.
    ///
    /// # Errors
    /// `NotFound`, `Corrupt`, `Unavailable`.
    pub async fn directory(
        &self,
        name: &str,
        summary: Option<ObjectSummary>,
    ) -> Result<Arc<ObjectDirectory>, ArchiveError> {
        if let Some(cached_directory) = self.directories.get(name).await {
            return Ok(cached_directory);
        }
        let summary = match summary {
            Some(summary) => summary,
            None => {
                let bytes = self.bucket.size(name).await?;
                let end = bytes.saturating_sub(ObjectDirectory::FOOTER_BYTES)..bytes;
                ObjectDirectory::summary(name, bytes, &self.bucket.ranges(name, &[end]).await?[0])?
            }
        };
        self.fetch_directory(name, summary).await
    }

    /// Reads an object's directory from the store, even if it is in the cache.
    pub(crate) async fn fetch_directory(
        &self,
        name: &str,
        summary: ObjectSummary,
    ) -> Result<Arc<ObjectDirectory>, ArchiveError> {
        let range = ObjectDirectory::byte_range(name, &summary)?;
        let block = self.bucket.ranges(name, std::slice::from_ref(&range)).await?;
        let directory =
            Arc::new(ObjectDirectory::read(self.bucket.cipher(), (name, range.start), &block[0])?);
        self.directories.insert(name.to_owned(), Arc::clone(&directory)).await;
        Ok(directory)
    }

    /// Reads rows of several objects, in the requested order. The requests are sent concurrently, up to a
    /// limit.
    ///
    /// # Errors
    /// As [`ObjectReader::directory`].
    pub async fn rows(&self, wanted: &[(&str, &[RowLocation])]) -> Result<Vec<Vec<Vec<u8>>>, ArchiveError> {
        let mut fetched = Vec::with_capacity(wanted.len());
        for (name, rows) in wanted {
            fetched.push(self.rows_of(name, rows).boxed());
        }
        futures::stream::iter(fetched).buffered(REQUESTS).try_collect().await
    }

    pub(crate) async fn cached_directory(&self, name: &str) -> Option<Arc<ObjectDirectory>> {
        self.directories.get(name).await
    }

    /// Reads those of the rows that are in the cache.
    pub(crate) async fn cached_rows(&self, name: &str, rows: &[RowLocation]) -> Vec<Option<Vec<u8>>> {
        let object: Arc<str> = name.into();
        let mut found = Vec::with_capacity(rows.len());
        for row in rows {
            let cached = self.blocks.get(&(Arc::clone(&object), row.range.start)).await;
            let read = match cached {
                // An unreadable cache file counts as a cache miss.
                Some(block) => self.read_cache_file(&block.path).await,
                None => None,
            };
            let read =
                read.and_then(|bytes| self.bucket.cipher().unpack((name, row.range.start), &bytes).ok());
            found.push(read);
        }
        found
    }

    async fn rows_of(&self, name: &str, rows: &[RowLocation]) -> Result<Vec<Vec<u8>>, ArchiveError> {
        let object: Arc<str> = name.into();
        let mut found = self.cached_rows(name, rows).await;
        let missing: Vec<&RowLocation> =
            rows.iter().zip(&found).filter(|(_, found)| found.is_none()).map(|(row, _)| row).collect();
        if !missing.is_empty() {
            let ranges: Vec<_> = missing.iter().map(|row| row.range.clone()).collect();
            let mut fetched = self.bucket.ranges(name, &ranges).await?.into_iter().zip(missing);
            for found in found.iter_mut().filter(|found| found.is_none()) {
                let (bytes, row) =
                    fetched.next().ok_or_else(|| ArchiveError::corrupt(name, "object is truncated"))?;
                self.fetched_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
                *found = Some(self.bucket.cipher().unpack((name, row.range.start), &bytes)?);
                self.cache_block((Arc::clone(&object), row.range.start), &bytes).await;
            }
        }
        Ok(found.into_iter().flatten().collect())
    }

    async fn read_cache_file(&self, path: &Path) -> Option<Vec<u8>> {
        let stored = tokio::fs::read(path).await.ok()?;
        match &self.cache_key {
            Some(key) => key.decrypt(path.as_os_str().as_encoded_bytes(), &stored),
            None => Some(stored),
        }
    }

    async fn write_cache_file(&self, path: &Path, bytes: &[u8]) -> std::io::Result<()> {
        match &self.cache_key {
            Some(key) => {
                tokio::fs::write(path, key.encrypt(path.as_os_str().as_encoded_bytes(), bytes)?).await
            }
            None => tokio::fs::write(path, bytes).await,
        }
    }

    /// Adds a block to the disk cache.
    async fn cache_block(&self, key: (Arc<str>, u64), bytes: &[u8]) {
        let path = self.cache_dir.join(self.next_file.fetch_add(1, Ordering::Relaxed).to_string());
        let block = CachedBlock { path, bytes: u32::try_from(bytes.len()).unwrap_or(u32::MAX) };
        match self.write_cache_file(&block.path, bytes).await {
            Ok(()) => self.blocks.insert(key, Arc::new(block)).await,
            Err(error) => tracing::debug!(%error, "cannot write to the archive cache"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cache_file_is_not_removed_on_an_async_thread() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0");
        std::fs::write(&path, "block").unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();

        runtime.block_on(async {
            let (release, released) = std::sync::mpsc::channel::<()>();
            tokio::task::spawn_blocking(move || released.recv());
            drop(CachedBlock { path: path.clone(), bytes: 5 });
            assert!(path.exists());

            drop(release);
            tokio::task::spawn_blocking(|| ()).await.unwrap();
            assert!(!path.exists());
        });
    }
}
