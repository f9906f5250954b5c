//! Reads the buckets of other systems.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use object_store::{ObjectStore, ObjectStoreExt as _};

use crate::bucket::Bucket;
use crate::cipher::Cipher;
use crate::error::ArchiveError;

/// A read-only client. A request that fails with [`ErrorKind::TimedOut`] can be retried.
#[derive(Debug)]
pub struct ForeignBucket(Arc<dyn ObjectStore>);

impl ForeignBucket {
    /// Creates a client without sending any request.
    ///
    /// # Errors
    /// As with [`Bucket::open`].
    pub fn open(url: &str) -> Result<Self, ArchiveError> {
        Ok(Self(Bucket::open(url, Cipher::default())?.into_store()))
    }

    /// The entries of a directory: objects with their sizes, and directories without.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn list(&self, dir: &str) -> io::Result<BTreeMap<String, Option<u64>>> {
        let listed = self.0.list_with_delimiter(Some(&dir.into())).await.map_err(io_error)?;
        let dirs = listed.common_prefixes.into_iter().map(|path| (path, None));
        let objects = listed.objects.into_iter().map(|object| (object.location, Some(object.size)));
        Ok(objects.chain(dirs).filter_map(|(path, size)| Some((path.filename()?.to_owned(), size))).collect())
    }

    /// Reads a part of an object.
    ///
    /// # Errors
    /// If the store fails, or lacks the object.
    pub async fn read(&self, name: &str, range: Range<u64>) -> io::Result<Vec<u8>> {
        self.0.get_range(&name.into(), range).await.map(Vec::from).map_err(io_error)
    }
}

fn io_error(error: object_store::Error) -> io::Error {
    let kind = match error {
        object_store::Error::Generic { .. } => ErrorKind::TimedOut,
        object_store::Error::NotFound { .. } => ErrorKind::NotFound,
        _ => ErrorKind::Other,
    };
    io::Error::new(kind, error)
}
