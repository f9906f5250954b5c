//! Converts the rows that earlier releases have left in the database, when the engine opens it.

use rocksdb::WriteBatch;

use super::{CHECKSUMS, Meta, Rocks};
use crate::error::StorageError;
use crate::segments::keys::META_VERSION;

impl Rocks {
    /// Removes the checksums that belong to no segment.
    pub(crate) fn remove_orphaned_checksums(&self, meta: &Meta) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        meta.orphaned_checksums.iter().for_each(|key| batch.delete_cf(self.family(CHECKSUMS), key));
        if batch.is_empty() { Ok(()) } else { self.write_durably(batch) }
    }

    /// Records a format version, so that older versions do not read what this one writes.
    pub(crate) fn set_version(&self, version: u32) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        self.put_meta(&mut batch, META_VERSION, version.to_le_bytes());
        self.write_durably(batch)
    }
}
