//! Uploads a file for external readers while a blocking thread writes it.

use std::io::{self, Write};

use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::bucket::Bucket;
use crate::error::ArchiveError;

/// The bytes that are collected before they are passed on.
const PART_BYTES: usize = 1 << 20;

/// A file on its way to the bucket, without compression or encryption. If it is dropped before
/// [`FileUpload::complete`], an earlier file with its name stays.
pub(crate) struct FileUpload {
    part: Vec<u8>,
    parts: mpsc::Sender<Option<Vec<u8>>>,
    uploading: JoinHandle<Result<(), ArchiveError>>,
}

impl FileUpload {
    pub(crate) fn start(bucket: &Bucket, name: String, runtime: &Handle) -> Self {
        let (parts, received) = mpsc::channel(1);
        let bucket = bucket.clone();
        let uploading = runtime.spawn(async move { bucket.upload(&name, None, received).await });
        Self { part: Vec::new(), parts, uploading }
    }

    /// Makes the file visible, or returns the error of any part.
    pub(crate) async fn complete(self) -> Result<(), ArchiveError> {
        for part in [Some(self.part), None] {
            let _ = self.parts.send(part).await;
        }
        self.uploading.await.map_err(|error| ArchiveError::Invalid(error.to_string()))?
    }
}

impl Write for FileUpload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.part.extend_from_slice(bytes);
        if self.part.len() >= PART_BYTES {
            // If the upload has failed, `complete` returns the store's own error.
            let _ = self.parts.blocking_send(Some(std::mem::take(&mut self.part)));
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cipher;

    #[tokio::test]
    async fn a_large_file_is_not_held_and_replaces_the_old_one_only_when_it_is_complete() {
        let dir = tempfile::tempdir().unwrap();
        let bucket = Bucket::open(&dir.path().to_string_lossy(), Cipher::new(&[])).unwrap();
        bucket.publish("table", b"old".to_vec()).await.unwrap();
        let content = || std::fs::read(dir.path().join("table")).unwrap();

        let mut file = FileUpload::start(&bucket, "table".to_owned(), &Handle::current());
        let writing = tokio::task::spawn_blocking(move || {
            (0..=250).for_each(|byte| file.write_all(&vec![byte; 100_000]).unwrap());
            file
        });
        let file = writing.await.unwrap();
        assert!(file.part.len() < PART_BYTES);
        assert_eq!(content(), b"old");

        file.complete().await.unwrap();
        assert!(content() == Vec::from_iter((0..=250).flat_map(|byte| vec![byte; 100_000])));
    }
}
