//! Stores the pages that another node has written, after checking that they hold exactly the expected series, and only
//! timestamps of their span.

use std::cmp::Ordering;
use std::slice;

use super::{IncomingSeries, invalid};
use crate::error::StorageError;
use crate::segments::keys::{Segment, SegmentFlags, SegmentKey, SeriesKey, Span};
use crate::segments::page::{FinishedPage, Page};
use crate::segments::writer::LazyTable;

pub(super) fn damaged(what: &str) -> StorageError {
    invalid(format!("a segment from another node is damaged: {what}"))
}

/// Receives the pages of one segment.
pub(super) struct PageReceiver<'a> {
    segment: Segment,
    /// The series that have no chunk yet.
    expected: slice::Iter<'a, IncomingSeries>,
    page: Page,
    /// The series and the part of the last chunk.
    last: Option<(SeriesKey, u16)>,
}

impl<'a> PageReceiver<'a> {
    /// `series` are in segment order.
    pub(super) fn new(key: SegmentKey, span: Span, series: &'a [IncomingSeries]) -> Self {
        let mut segment = Segment {
            key,
            span,
            samples: 0,
            first_ms: i64::MAX,
            last_ms: i64::MIN,
            ordinals: series.iter().map(|series| series.ordinal).collect(),
            is_downsampled: false,
            flags: SegmentFlags::default(),
            checksums: None,
        };
        segment.ordinals.optimize();
        Self { segment, expected: series.iter(), page: Page::new(key.window.start()), last: None }
    }

    pub(super) fn add(&mut self, bytes: &[u8], table: &mut LazyTable<'_>) -> Result<(), StorageError> {
        let Self { segment, expected, page, last } = self;
        let continues = page.continues_in_next();
        page.parse(bytes).ok_or_else(|| damaged("invalid page"))?;

        for at in 0..page.len() {
            *last = match page.continues(at) || at == 0 && continues {
                true => last.and_then(|(key, part)| Some((key, part.checked_add(1)?))),
                false => expected.next().map(|series| (series.row.key_in_segments(), 0)),
            };
            if last.is_none_or(|(key, _)| page.compare(at, &key) != Ordering::Equal) {
                return Err(damaged("a page has an unexpected series"));
            }

            let times = page
                .summary(at)
                .filter(|times| segment.key.window.start() <= times.first && times.last < segment.end());
            let times = times.ok_or_else(|| damaged("invalid timestamps"))?;
            segment.samples += times.count as u64;
            segment.first_ms = segment.first_ms.min(times.first);
            segment.last_ms = segment.last_ms.max(times.last);
        }

        let (series, part) = last.expect("a page has a chunk");
        table.put(segment.key, &FinishedPage { series, part, bytes: bytes.to_vec() })
    }

    /// `checksums` are encoded, or empty if the segment has none.
    pub(super) fn finish(mut self, checksums: &[u8]) -> Result<Segment, StorageError> {
        if self.expected.next().is_some() || self.page.continues_in_next() || self.last.is_none() {
            return Err(damaged("pages are missing"));
        }
        if !checksums.is_empty() {
            self.segment.decode_checksums(checksums).ok_or_else(|| damaged("invalid checksums"))?;
        }
        Ok(self.segment)
    }
}
