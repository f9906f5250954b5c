//! Streams the rows of an object from the store, for readers of whole objects. Their memory does not grow with the object.

use std::sync::Arc;

use bytes::Bytes;
use saturn_model::{TimestampMs, work};
use saturn_ring::ArchivedObject;
use saturn_storage::{ArchivedRow, ObjectRows, RowStream, StorageError, check_archived};
use tokio::runtime::Handle;

use crate::bucket::Bucket;
use crate::error::ArchiveError;
use crate::object::{ObjectDirectory, RowLocation};

/// A stream fetches rows until they reach this size. The upload of a day has two streams for each of its windows.
const FETCH_BYTES: u64 = 512 << 10;

/// An object whose rows are fetched while they are read, by a thread that may block.
#[derive(Debug)]
pub struct StreamedObject {
    bucket: Bucket,
    name: String,
    directory: Arc<ObjectDirectory>,
    runtime: Handle,
}

impl StreamedObject {
    /// Creates the reader. Its requests run on `runtime`.
    pub fn new(bucket: &Bucket, name: &str, directory: Arc<ObjectDirectory>, runtime: &Handle) -> Self {
        Self { bucket: bucket.clone(), name: name.to_owned(), directory, runtime: runtime.clone() }
    }

    /// Reads all rows, and compares the samples with their checksums and with the object's index entry. Blocks.
    ///
    /// # Errors
    /// `Corrupt`, `NotFound`, `Unavailable`.
    pub fn verify(&self, start: TimestampMs, expected: &ArchivedObject) -> Result<(), ArchiveError> {
        let corrupt = |reason: String| ArchiveError::corrupt(&self.name, reason);
        match check_archived(start, self) {
            Ok(counted) if counted == (expected.series, expected.samples) => Ok(()),
            Ok((_, samples)) => {
                Err(corrupt(format!("object has {samples} samples, expected {}", expected.samples)))
            }
            Err(StorageError::Unavailable { source, .. }) => {
                Err(source.downcast().map_or_else(|other| corrupt(other.to_string()), |error| *error))
            }
            Err(error) => Err(corrupt(error.to_string())),
        }
    }

    /// Fetches the blocks of rows. Each request covers only adjacent ones, because a store would also return the gaps.
    fn fetch(&self, rows: &[&RowLocation]) -> Result<Vec<Bytes>, ArchiveError> {
        if work::is_cancelled() {
            let doing = format!("read {}", self.name);
            return Err(ArchiveError::Unavailable { doing, source: "the reader has given up".into() });
        }

        let requests = rows.chunk_by(|a, b| a.range.end == b.range.start).map(async |adjacent| {
            let ranges = Vec::from_iter(adjacent.iter().map(|row| row.range.clone()));
            self.bucket.ranges(&self.name, &ranges).await
        });
        Ok(self.runtime.block_on(futures::future::try_join_all(requests))?.concat())
    }
}

impl ObjectRows for StreamedObject {
    fn read(&self, kind: ArchivedRow) -> RowStream<'_> {
        let mut rows = self.directory.rows.iter().filter(move |row| ArchivedRow::of(&row.key) == Some(kind));
        let batches = std::iter::from_fn(move || {
            let mut batch = Vec::new();
            let mut bytes = 0;
            while bytes < FETCH_BYTES
                && let Some(row) = rows.next()
            {
                bytes += row.range.end - row.range.start;
                batch.push(row);
            }
            (!batch.is_empty()).then_some(batch)
        });

        let blocks = batches.flat_map(|batch| match self.fetch(&batch) {
            Ok(blocks) => batch.into_iter().zip(blocks).map(Ok).collect(),
            Err(error) => vec![Err(error)],
        });
        Box::new(blocks.map(|fetched| {
            let unpacked = fetched
                .and_then(|(row, block)| self.bucket.cipher().unpack((&self.name, row.range.start), &block));
            unpacked.map_err(|error| StorageError::Unavailable {
                action: "read the archive".into(),
                source: error.into(),
            })
        }))
    }
}
