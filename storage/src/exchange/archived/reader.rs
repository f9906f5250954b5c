//! Reads the series of an archived object in order. Holds one row of each kind at a time.

use saturn_model::{Fingerprint, SeriesColumns, TimestampMs};

use super::{ArchivedName, corrupt, read_names};
use crate::engine::archive::{ArchivedRow, ObjectRows, RowStream};
use crate::error::StorageError;
use crate::exchange::digest::series_hash;
use crate::segments::keys::SeriesKey;
use crate::segments::page::Page;

/// The items of consecutive rows, which must ascend by their series.
pub(super) struct SortedItems<'r, T> {
    rows: RowStream<'r>,
    decode: fn(&[u8]) -> Result<Vec<T>, StorageError>,
    key_of: fn(&T) -> SeriesKey,
    rest_of_row: std::vec::IntoIter<T>,
    next: Option<(SeriesKey, T)>,
}

impl<'r, T> SortedItems<'r, T> {
    pub(super) fn new(
        rows: RowStream<'r>,
        decode: fn(&[u8]) -> Result<Vec<T>, StorageError>,
        key_of: fn(&T) -> SeriesKey,
    ) -> Result<Self, StorageError> {
        let mut items = Self { rows, decode, key_of, rest_of_row: Vec::new().into_iter(), next: None };
        items.take()?;
        Ok(items)
    }

    pub(super) fn next_key(&self) -> Option<SeriesKey> {
        self.next.as_ref().map(|(key, _)| *key)
    }

    pub(super) fn take(&mut self) -> Result<Option<T>, StorageError> {
        while self.rest_of_row.len() == 0
            && let Some(row) = self.rows.next()
        {
            self.rest_of_row = (self.decode)(&row?)?.into_iter();
        }

        let next = self.rest_of_row.next().map(|item| ((self.key_of)(&item), item));
        if next.as_ref().is_some_and(|(key, _)| Some(*key) <= self.next_key()) {
            return Err(corrupt("the series in sorted order"));
        }
        Ok(std::mem::replace(&mut self.next, next).map(|(_, item)| item))
    }
}

/// The names of an object's series.
pub(super) fn names_in(rows: RowStream<'_>) -> Result<SortedItems<'_, ArchivedName>, StorageError> {
    SortedItems::new(rows, read_names, ArchivedName::key)
}

/// Reads archived samples series by series, and compares them with their hashes.
pub(crate) struct ArchivedSeries<'r> {
    names: SortedItems<'r, ArchivedName>,
    pages: RowStream<'r>,
    page: Page,
    /// The next chunk of the page.
    at: usize,
}

impl<'r> ArchivedSeries<'r> {
    pub(crate) fn new(
        start: TimestampMs,
        names: RowStream<'r>,
        pages: RowStream<'r>,
    ) -> Result<Self, StorageError> {
        Ok(Self { names: names_in(names)?, pages, page: Page::new(start.0), at: 0 })
    }

    pub(crate) fn next_key(&self) -> Option<SeriesKey> {
        self.names.next_key()
    }

    /// Reads the samples of the next series into `columns`, and returns its name.
    pub(crate) fn read(&mut self, columns: &mut SeriesColumns) -> Result<Option<ArchivedName>, StorageError> {
        self.read_samples(columns)?;
        let Some(name) = self.names.take()? else {
            return if columns.is_empty() { Ok(None) } else { Err(corrupt("the series labels")) };
        };

        if series_hash(Fingerprint::of(&name.tenant, name.labels.as_encoded()), columns) != name.hash {
            return Err(corrupt(&format!("the samples of {}", name.labels)));
        }
        Ok(Some(name))
    }

    fn read_samples(&mut self, columns: &mut SeriesColumns) -> Result<(), StorageError> {
        columns.clear_samples();
        loop {
            let mut continues = self.at > 0 && self.at < self.page.len() && self.page.continues(self.at);
            if self.at == self.page.len() {
                let Some(bytes) = self.pages.next().transpose()? else { return Ok(()) };
                continues = self.page.len() > 0 && self.page.continues_in_next();
                self.page.parse(&bytes).ok_or_else(|| corrupt("a page of samples"))?;
                self.at = 0;
            }
            if !continues && !columns.is_empty() {
                return Ok(());
            }

            self.add_chunk(columns).ok_or_else(|| corrupt("samples"))?;
            self.at += 1;
        }
    }

    fn add_chunk(&mut self, columns: &mut SeriesColumns) -> Option<()> {
        let times = self.page.times(self.at)?.to_vec();
        if self.page.has_histograms(self.at) {
            self.page.decode_histograms(self.at, &mut columns.histograms.values)?;
            columns.histograms.timestamps.extend(times);
            return (columns.histograms.timestamps.len() == columns.histograms.values.len()).then_some(());
        }
        self.page.decode_values(self.at, 0..times.len(), &mut columns.values)?;
        columns.timestamps.extend(times);
        (columns.timestamps.len() == columns.values.len()).then_some(())
    }
}

/// Reads all samples of an archived object and compares them with the hashes of its series. Returns the number of series
/// and samples.
///
/// # Errors
/// `Invalid` describes the corruption; the errors of `rows`.
pub fn check_archived(start: TimestampMs, rows: &dyn ObjectRows) -> Result<(u64, u64), StorageError> {
    rows.read(ArchivedRow::Downsampled).try_for_each(|row| row.map(drop))?;

    let mut archived =
        ArchivedSeries::new(start, rows.read(ArchivedRow::Names), rows.read(ArchivedRow::Page))?;
    let mut columns = SeriesColumns::default();
    let (mut series, mut samples) = (0, 0);
    while archived.read(&mut columns)?.is_some() {
        series += 1;
        samples += columns.len() as u64;
    }
    Ok((series, samples))
}
