//! Archive format of a shard's samples: the self-contained rows of one window or one day.
//!
//! The archive looks rows up by their keys:
//!
//! | key | value |
//! |---|---|
//! | `n`, number (4, big-endian) | up to 1,024 series in the order of segments: length and name of the tenant (0: as the series before), length and encoded labels, sum of the hashes of its samples (8) |
//! | `k`, number (4, big-endian) | the downsampled data of the day's series: an export (`export_format.rs`) |
//! | `p`, series and part of the last chunk, as in `data` | a page of samples (`page.rs`), its times relative to the beginning of the span |
//!
//! Equal samples give equal `n` and `p` rows on all replicas, regardless of the segments that held them.

mod union;
mod writer;

use saturn_model::{Fingerprint, Labels, Selection, SeriesColumns, TenantId, TimestampMs};

use crate::engine::archive::{NAMES, PAGE};
use crate::error::StorageError;
use crate::exchange::digest::series_hash;
use crate::exchange::snapshot::ExportChunk;
use crate::segments::keys::{SeriesKey, Span, Window};
use crate::segments::page::Page;
use crate::wire::Reader;

/// The first byte of the key of a row of downsampled data.
const DOWNSAMPLED: u8 = b'k';

/// The kind of a row in an archived object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchivedRow {
    /// Names of series.
    Names,
    /// Downsampled data of a day.
    Downsampled,
    /// A page of raw samples.
    Page,
}

impl ArchivedRow {
    /// Determines the kind of a row from its key. Returns `None` for an unknown kind.
    pub fn of(key: &[u8]) -> Option<Self> {
        match *key.first()? {
            NAMES => Some(Self::Names),
            DOWNSAMPLED => Some(Self::Downsampled),
            PAGE => Some(Self::Page),
            _ => None,
        }
    }
}

/// Statistics of the data that was written to an archived object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchivedStats {
    /// Series with samples.
    pub series: u64,
    /// The number of raw samples.
    pub samples: u64,
    /// Series of which some samples exist only as downsampled data.
    pub downsampled_series: u64,
    /// Samples of the replaced objects that their deletions removed.
    pub deleted: u64,
}

/// Returns the first window and the span of a time range, which must be a whole window or day.
pub(crate) fn span_of(start: TimestampMs, end: TimestampMs) -> Result<(Window, Span), StorageError> {
    let window = Window::of(start.0).filter(|window| window.start() == start.0);
    let of_length = |span: &Span| end.0.checked_sub(start.0) == Some(span.ms());
    let span = [Span::Window, Span::Day].into_iter().find(of_length);
    let found = window.zip(span).filter(|(window, span)| span.first_window(*window) == *window);
    found.ok_or_else(|| StorageError::Invalid {
        reason: format!("range {start} to {end} ms is neither a 2h window nor a day"),
    })
}

fn key_of(tenant: &TenantId, labels: &Labels) -> SeriesKey {
    SeriesKey::new(labels.metric_name(), Fingerprint::of(tenant, labels.as_encoded()))
}

/// Whether a selection matches a series, ignoring its time range.
fn is_selected(selection: &Selection, tenant: &TenantId, labels: &Labels) -> bool {
    selection.tenant == *tenant
        && selection.matchers.iter().all(|matcher| matcher.matches(labels.get(matcher.name()).unwrap_or("")))
}

/// A series of an archived object.
#[derive(Clone, Debug)]
pub(crate) struct ArchivedName {
    pub(crate) tenant: TenantId,
    pub(crate) labels: Labels,
    /// The sum of the hashes of its samples.
    pub(crate) hash: u64,
}

impl ArchivedName {
    pub(crate) fn key(&self) -> SeriesKey {
        key_of(&self.tenant, &self.labels)
    }
}

/// Reads archived samples series by series, in the order in which they were archived.
pub(crate) struct ArchivedSeries<'r> {
    names: Vec<ArchivedName>,
    next: usize,
    pages: Box<dyn Iterator<Item = Result<Vec<u8>, StorageError>> + 'r>,
    page: Page,
    /// The next chunk of the page.
    at: usize,
    /// Whether the next chunk continues the series of the previous chunk.
    continues: bool,
}

impl<'r> ArchivedSeries<'r> {
    /// Creates a reader. `names` and `pages` are all rows of their kind, in key order.
    pub(crate) fn new(
        start: TimestampMs,
        names: &[Vec<u8>],
        pages: impl Iterator<Item = Result<Vec<u8>, StorageError>> + 'r,
    ) -> Result<Self, StorageError> {
        let names: Result<Vec<_>, _> = names.iter().map(|row| read_names(row)).collect();
        let names = names?.into_iter().flatten().collect();
        Ok(Self { names, next: 0, pages: Box::new(pages), page: Page::new(start.0), at: 0, continues: false })
    }

    pub(crate) fn names(&self) -> &[ArchivedName] {
        &self.names
    }

    /// Reads the next series into `columns`, and returns its index in [`ArchivedSeries::names`].
    pub(crate) fn read(&mut self, columns: &mut SeriesColumns) -> Result<Option<usize>, StorageError> {
        columns.clear_samples();
        loop {
            if self.at == self.page.len() {
                let Some(bytes) = self.pages.next().transpose()? else { break };
                self.continues = self.page.len() > 0 && self.page.continues_in_next();
                self.page.parse(&bytes).ok_or_else(|| corrupt("a page of samples"))?;
                self.at = 0;
            } else {
                self.continues = self.at > 0 && self.page.continues(self.at);
            }
            if !self.continues && !columns.is_empty() {
                break;
            }
            self.add(columns).ok_or_else(|| corrupt("samples"))?;
            self.at += 1;
        }
        let Some(ArchivedName { tenant, labels, hash }) = self.names.get(self.next) else {
            return if columns.is_empty() { Ok(None) } else { Err(corrupt("the series labels")) };
        };
        if series_hash(Fingerprint::of(tenant, labels.as_encoded()), columns) != *hash {
            return Err(corrupt(&format!("the samples of {labels}")));
        }
        self.next += 1;
        Ok(Some(self.next - 1))
    }

    fn add(&mut self, columns: &mut SeriesColumns) -> Option<()> {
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

/// Reads a row of names.
pub(crate) fn read_names(row: &[u8]) -> Result<Vec<ArchivedName>, StorageError> {
    let (mut reader, mut names): (_, Vec<ArchivedName>) = (Reader::new(row), Vec::new());
    while !reader.is_empty() {
        let name = read_name(&mut reader, names.last()).ok_or_else(|| corrupt("the series labels"))?;
        names.push(name);
    }
    Ok(names)
}

fn read_name(reader: &mut Reader<'_>, before: Option<&ArchivedName>) -> Option<ArchivedName> {
    let tenant = match reader.string()? {
        "" => before?.tenant.clone(),
        name => TenantId::new(name).ok()?,
    };
    Some(ArchivedName { tenant, labels: Labels::from_encoded(reader.string()?).ok()?, hash: reader.u64()? })
}

fn corrupt(what: &str) -> StorageError {
    StorageError::Invalid { reason: format!("the archived object is damaged: cannot read {what}") }
}

/// Reads all samples of an archived object and compares them with the hashes of its series. `names` and
/// `pages` are all rows of their kind, in key order. Returns the number of series and samples.
///
/// # Errors
/// `Invalid` describes the corruption; the errors of `pages`.
pub fn check_archived(
    start: TimestampMs,
    names: &[Vec<u8>],
    pages: &mut dyn Iterator<Item = Result<Vec<u8>, StorageError>>,
) -> Result<(u64, u64), StorageError> {
    let mut archived = ArchivedSeries::new(start, names, pages)?;
    let (mut columns, mut series, mut samples) = (SeriesColumns::default(), 0, 0);
    while archived.read(&mut columns)?.is_some() {
        series += 1;
        samples += columns.len() as u64;
    }
    Ok((series, samples))
}

/// Whether the rows of an object contain a series that one of the selections matches.
///
/// # Errors
/// `Invalid` if a row is corrupt.
pub fn has_selected_series(
    rows: &[(Vec<u8>, Vec<u8>)],
    selections: &[Selection],
) -> Result<bool, StorageError> {
    let is_wanted = |tenant: &TenantId, labels: &Labels| {
        selections.iter().any(|selection| is_selected(selection, tenant, labels))
    };
    for (key, row) in rows {
        let has_one = match ArchivedRow::of(key) {
            Some(ArchivedRow::Names) => {
                read_names(row)?.iter().any(|name| is_wanted(&name.tenant, &name.labels))
            }
            Some(ArchivedRow::Downsampled) => ExportChunk::from_bytes(row)?
                .series
                .iter()
                .any(|series| is_wanted(&series.tenant, &series.columns.labels)),
            _ => false,
        };
        if has_one {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests;
