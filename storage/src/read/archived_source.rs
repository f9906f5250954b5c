//! Reads the raw samples of a downsampled day from pages that were fetched from the archive.

use std::collections::HashSet;
use std::ops::RangeInclusive;

use saturn_model::{Selection, SeriesColumns};

use super::downsampled_source::ReadHints;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::rocks::SegmentReader;
use crate::segments::keys::SeriesKey;
use crate::segments::mask::TombstoneMask;

/// See `Engine::needs_archive`.
pub(crate) fn needs_archive(store: &Store, selection: &Selection) -> bool {
    let (start, end) = (selection.start.0, selection.end.0);
    store.archive.get().is_some()
        && ReadHints::of(selection.windows).needs_raw_samples()
        && store.days().touching(start, end).any(|(_, day)| day.downsampled.touches(start, end))
}

/// A reader over the fetched pages of one archived object.
pub(super) struct ArchivedSource<'a> {
    pub(super) reader: SegmentReader<'a>,
    /// Includes the deletions that were not yet applied to the object.
    pub(super) mask: TombstoneMask,
    /// The series of the pages, if these have shortened keys.
    pub(super) named: Option<HashSet<SeriesKey>>,
}

impl ArchivedSource<'_> {
    /// Adds the samples of a series. The object may lack it, for example if it was downsampled before the
    /// cluster had an archive. Series must be read in ascending order.
    pub(super) fn read(
        &mut self,
        (key, ordinal): (&SeriesKey, u32),
        range: &RangeInclusive<i64>,
        columns: &mut SeriesColumns,
    ) -> Result<(), StorageError> {
        if self.named.as_ref().is_none_or(|named| named.contains(key)) && self.reader.contains(key)? {
            self.reader.read(key, ordinal, range, &self.mask, columns)?;
        }
        Ok(())
    }
}
