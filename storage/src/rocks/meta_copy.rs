//! The second copy of the rows of `meta`. Without these rows no stored sample can be used, so one damaged file must not
//! destroy them.
//!
//! The copy is in the family of checksums, which has its own files. Release 0.4.0 removes the rows that it does not know
//! there, so a rollback leaves no outdated copy.

use rocksdb::WriteBatch;

use super::{CHECKSUMS, META, Meta, Rocks, read_options};
use crate::error::StorageError;
use crate::segments::day_rows::prefix_end;
use crate::segments::keys::META_WRITES;

const PREFIX: &[u8] = b"m";

/// One of the two copies.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum MetaCopy {
    First,
    Second,
}

fn second_key(key: &[u8]) -> Vec<u8> {
    [PREFIX, key].concat()
}

impl Rocks {
    pub(super) fn put_meta(&self, batch: &mut WriteBatch, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        batch.put_cf(self.family(CHECKSUMS), second_key(key.as_ref()), &value);
        batch.put_cf(self.family(META), key, value);
    }

    pub(super) fn delete_meta(&self, batch: &mut WriteBatch, key: impl AsRef<[u8]>) {
        batch.delete_cf(self.family(CHECKSUMS), second_key(key.as_ref()));
        batch.delete_cf(self.family(META), key);
    }

    /// Calls `each` for every row of a copy. It returns `None` for a corrupt row.
    pub(crate) fn each_meta_row(
        &self,
        copy: MetaCopy,
        mut each: impl FnMut(&[u8], &[u8]) -> Option<()>,
    ) -> Result<(), StorageError> {
        match copy {
            MetaCopy::First => self.for_each_row(META, &[], each),
            MetaCopy::Second => {
                self.for_each_row(CHECKSUMS, PREFIX, |key, value| each(&key[PREFIX.len()..], value))
            }
        }
    }

    /// Writes the second copy if it is missing. This must precede all other writes, which would make it look complete.
    pub(crate) fn complete_meta_copy(&self, meta: &Meta) -> Result<(), StorageError> {
        let writes = self.db.get_cf_opt(self.family(CHECKSUMS), second_key(META_WRITES), &read_options());
        let writes = writes.map_err(|error| self.error("read", error))?;
        if meta.version.is_none() || writes.is_some_and(|writes| writes == meta.writes.to_le_bytes()) {
            return Ok(());
        }

        let mut batch = WriteBatch::default();
        batch.delete_range_cf(self.family(CHECKSUMS), PREFIX, &prefix_end(PREFIX));
        self.each_meta_row(MetaCopy::First, |key, value| {
            batch.put_cf(self.family(CHECKSUMS), second_key(key), value);
            Some(())
        })?;
        self.write_durably(batch)
    }
}
