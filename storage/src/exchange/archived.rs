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

pub(crate) mod late;
pub(crate) mod reader;
mod union;
mod writer;

use std::ops::Range;

use saturn_model::{Fingerprint, Labels, Selection, SeriesColumns, TenantId, TimestampMs};

use crate::engine::archive::{ArchivedRow, ObjectRows};
use crate::error::StorageError;
use crate::exchange::snapshot::ExportChunk;
use crate::segments::keys::{SeriesKey, Span, Window};
use crate::wire::Reader;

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
    /// The sum of the hashes of the raw samples, like the checksum of a window.
    pub checksum: u64,
    /// From the first raw sample to just after the last one, in Unix milliseconds.
    pub sample_times: Option<Range<i64>>,
}

impl ArchivedStats {
    fn add_raw(&mut self, columns: &SeriesColumns, hash: u64) {
        self.checksum = self.checksum.wrapping_add(hash);
        self.series += 1;
        self.samples += columns.len() as u64;

        let runs = [&columns.timestamps, &columns.histograms.timestamps];
        for time in runs.into_iter().flat_map(|times| times.first().into_iter().chain(times.last())) {
            let times = self.sample_times.get_or_insert(*time..*time);
            *times = times.start.min(*time)..times.end.max(time + 1);
        }
    }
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

/// Whether an object's rows of these kinds contain a series that one of the selections matches.
///
/// # Errors
/// `Invalid` if a row is corrupt; the errors of `rows`.
pub fn has_selected_series(
    rows: &dyn ObjectRows,
    kinds: &[ArchivedRow],
    selections: &[Selection],
) -> Result<bool, StorageError> {
    let is_wanted = |tenant: &TenantId, labels: &Labels| {
        selections.iter().any(|selection| is_selected(selection, tenant, labels))
    };
    for (kind, row) in kinds.iter().flat_map(|kind| rows.read(*kind).map(move |row| (kind, row))) {
        let has_one = match kind {
            ArchivedRow::Names => read_names(&row?)?.iter().any(|name| is_wanted(&name.tenant, &name.labels)),
            ArchivedRow::Downsampled => ExportChunk::from_bytes(&row?)?
                .series
                .iter()
                .any(|series| is_wanted(&series.tenant, &series.columns.labels)),
            ArchivedRow::Page => false,
        };
        if has_one {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests;
