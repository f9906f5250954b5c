//! Database verification: reads all data as queries and compactions do, and verifies all checksums.
//!
//! The scrub of a running engine (`scrub.rs`) and the offline tool (`offline.rs`) use this module. Both read
//! through their own read-only handle with an empty cache, so the data really comes from the files. They read
//! every block, parse every page, decode every chunk, and compare the rows with the content:
//! - Every row of `meta` and `index` parses, and every row of `notes` (exemplars and metadata) is readable.
//! - A live segment has its table file. Its series have label records and are in the index rows of their day.
//! - A segment has the sample count and the first and last timestamp that its row states.
//!
//! Corruption does not end the check: the remaining data is read too, and the report lists what is
//! unreadable.

pub(crate) mod offline;
pub(crate) mod scrub;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::ops::{ControlFlow, RangeInclusive};

use roaring::RoaringBitmap;
use saturn_model::{SeriesColumns, ShardId};

use crate::error::StorageError;
use crate::rocks::{CacheHint, Meta, MetaCopy, Rocks};
use crate::segments::day_rows::{self, Day};
use crate::segments::keys::{INDEX_SERIES, Segment, SegmentKey, SeriesKey, SeriesRow, Span, TierSegment};
use crate::segments::mask::TombstoneMask;

/// Maximum number of corruptions listed in a report; further ones are only counted.
const CORRUPTIONS_MAX: usize = 1000;
/// After this many consecutive unreadable series, the rest of the segment counts as unreadable.
const UNREADABLE_MAX: u64 = 1024;
const ALL_TIME: RangeInclusive<i64> = i64::MIN..=i64::MAX;

/// One corrupt location in the data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Corruption {
    /// The file, relative to the data directory, or the directory if the file is unknown.
    pub file: String,
    /// The shard, if the corruption is in a segment.
    pub shard: Option<ShardId>,
    /// Number of the segment.
    pub segment: Option<u64>,
    /// The first and last timestamp of the segment, in milliseconds.
    pub range_ms: Option<(i64, i64)>,
    /// The first unreadable series, if it is known.
    pub series: Option<String>,
    /// The number of unreadable series at this location.
    pub series_count: u64,
    /// Description of the problem.
    pub description: String,
}

/// The result of a check: the amount of data read and the corruptions found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckReport {
    /// Live segments read.
    pub segments: u64,
    /// Samples decoded.
    pub samples: u64,
    /// Rows of `meta` and `index` read.
    pub rows: u64,
    /// Bytes of rows and pages read.
    pub bytes: u64,
    /// The corruptions found, at most 1,000.
    pub corruptions: Vec<Corruption>,
    /// The number of further corruptions that are not listed.
    pub unlisted_corruptions: u64,
}

impl CheckReport {
    /// Whether the check found no corruption.
    pub fn is_clean(&self) -> bool {
        self.corruptions.is_empty()
    }

    /// Adds a corruption to the report.
    pub(crate) fn add(&mut self, corruption: Corruption) {
        if self.corruptions.len() < CORRUPTIONS_MAX {
            self.corruptions.push(corruption);
        } else {
            self.unlisted_corruptions += 1;
        }
    }
}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.file)?;
        if let Some((first, last)) = self.range_ms {
            write!(f, ", {first} to {last} ms")?;
        }
        if let (Some(shard), Some(segment)) = (self.shard, self.segment) {
            write!(f, ", shard {shard}, segment {segment}")?;
        }
        match (&self.series, self.series_count) {
            (Some(series), 0 | 1) => write!(f, ", series {series}")?,
            (Some(series), count) => write!(f, ", {count} series from {series} on")?,
            (None, 0) => {}
            (None, count) => write!(f, ", {count} series")?,
        }
        write!(f, ": {}", self.description)
    }
}

/// Callbacks through which the caller throttles or stops a check, and reports segment liveness.
pub(crate) trait CheckObserver {
    /// Called after `bytes` bytes were read. Returns whether to continue, and may block.
    fn on_read(&self, bytes: u64) -> ControlFlow<()>;

    /// Whether the segment is still live. Files of dead segments may be removed while they are read.
    fn is_live(&self, segment: SegmentKey) -> bool;
}

/// Reads and verifies the whole database.
///
/// # Errors
/// `Closed` if `observer` stops the check. Corruption is reported, not returned as an error.
pub(crate) fn check(
    rocks: &Rocks,
    observer: &impl CheckObserver,
    report: &mut CheckReport,
) -> Result<Option<Meta>, StorageError> {
    let mut check = Checker {
        rocks,
        observer,
        report,
        files: HashMap::new(),
        indexed: IndexedSeries::default(),
        segment_corruptions: Vec::new(),
    };
    check.check_index()?;
    check.check_auxiliary()?;
    let meta = match rocks.load_meta() {
        Ok(meta) => meta,
        Err(error) => {
            check.report_family("meta", error)?;
            return Ok(None);
        }
    };
    if let Err(error) = rocks.each_meta_row(MetaCopy::Second, |_, _| Some(())) {
        check.report_family("copy of meta", error)?;
    }
    check.report.rows += (meta.segments.len() + meta.tombstones.len() + meta.resident.len()) as u64;
    match rocks.data_files() {
        Ok(files) => check.files = files.into_iter().map(|file| (file.segment, file.name)).collect(),
        Err(error) => check.report_family("data", error)?,
    }
    let mut shards: BTreeMap<ShardId, Vec<&Segment>> = BTreeMap::new();
    for segment in meta.segments.iter().filter(|segment| !segment.is_downsampled) {
        shards.entry(segment.key.shard).or_default().push(segment);
    }
    let mut downsampled: BTreeMap<ShardId, Vec<&Segment>> = BTreeMap::new();
    for TierSegment { segment, .. } in
        meta.tier_data.iter().filter(|downsampled| !downsampled.segment.ordinals.is_empty())
    {
        downsampled.entry(segment.key.shard).or_default().push(segment);
    }
    for (shard, segments) in shards {
        check.check_shard(shard, &segments, SegmentContent::Raw)?;
    }
    for (shard, segments) in downsampled {
        check.check_shard(shard, &segments, SegmentContent::Downsampled)?;
    }
    Ok(Some(meta))
}

/// The kind of data in a segment: raw or downsampled samples.
#[derive(Clone, Copy)]
enum SegmentContent {
    Raw,
    Downsampled,
}

/// The series that the rows of `index` list.
#[derive(Default)]
struct IndexedSeries {
    /// Whether all rows could be read. Otherwise missing rows are not reported.
    complete: bool,
    /// Series with a label record.
    series: HashMap<ShardId, RoaringBitmap>,
    /// Series that the index rows of each day list.
    days: HashMap<(Day, ShardId), RoaringBitmap>,
}

struct Checker<'a, W> {
    rocks: &'a Rocks,
    observer: &'a W,
    report: &'a mut CheckReport,
    /// Names of the table files with samples, by segment window and number.
    files: HashMap<(crate::segments::keys::Window, u64), String>,
    indexed: IndexedSeries,
    /// Corruptions found in the current segment.
    segment_corruptions: Vec<Corruption>,
}

impl<W: CheckObserver> Checker<'_, W> {
    fn count_bytes(&mut self, bytes: u64) -> Result<(), StorageError> {
        self.report.bytes += bytes;
        if self.observer.on_read(bytes).is_break() { Err(StorageError::Closed) } else { Ok(()) }
    }

    /// Reports corruption of a whole column family, or of a location in it that only RocksDB knows.
    fn report_family(&mut self, family: &str, error: StorageError) -> Result<(), StorageError> {
        let StorageError::Corrupt { reason, .. } = error else {
            return Err(error);
        };
        let file = format!("rocks ({family})");
        self.report.add(Corruption { file, description: reason, ..Corruption::default() });
        Ok(())
    }

    fn check_index(&mut self) -> Result<(), StorageError> {
        let (rocks, mut indexed, mut stopped) = (self.rocks, IndexedSeries::default(), false);
        let read = rocks.each_index_row(|key, value| {
            self.report.rows += 1;
            stopped = self.count_bytes((key.len() + value.len()) as u64).is_err();
            if stopped {
                return None;
            }
            if key.first() == Some(&INDEX_SERIES) {
                let row = SeriesRow::from_row(key, value)?;
                indexed.series.entry(row.shard).or_default().insert(row.ordinal);
                return Some(());
            }
            let (day, shard) = Day::of_key(key)?;
            let ordinals = day_rows::decode(value)?;
            *indexed.days.entry((day, shard)).or_default() |= ordinals;
            Some(())
        });
        if stopped {
            return Err(StorageError::Closed);
        }
        indexed.complete = read.is_ok();
        self.indexed = indexed;
        read.or_else(|error| self.report_family("index", error))
    }

    /// Checks that every row of exemplars and metadata is readable.
    fn check_auxiliary(&mut self) -> Result<(), StorageError> {
        let (mut rows, mut bytes) = (0, 0);
        let read = self.rocks.each_auxiliary_row(|_, value| {
            rows += 1;
            bytes += value.len() as u64;
            Some(())
        });
        self.report.rows += rows;
        self.count_bytes(bytes)?;
        read.or_else(|error| self.report_family("notes", error))
    }

    fn check_shard(
        &mut self,
        shard: ShardId,
        segments: &[&Segment],
        content: SegmentContent,
    ) -> Result<(), StorageError> {
        let mut ordinals = RoaringBitmap::new();
        segments.iter().for_each(|segment| ordinals |= &segment.ordinals);
        let mut keys: Vec<(u32, SeriesKey)> = Vec::new();
        let read = self.rocks.series_rows(shard, &ordinals, CacheHint::ReadOnce, |row| {
            keys.push((row.ordinal, row.key_in_segments()));
        });
        if let Err(error) = read {
            self.report_family("index", error)?;
        }
        for segment in segments {
            self.check_index_rows(segment);
            self.check_segment(segment, &keys, content)?;
            self.report.segments += u64::from(matches!(content, SegmentContent::Raw));
            let found = std::mem::take(&mut self.segment_corruptions);
            // If the segment was removed while it was read, its rows and files are gone as well.
            if !found.is_empty() && self.observer.is_live(segment.key) {
                found.into_iter().for_each(|corruption| self.report.add(corruption));
            }
        }
        Ok(())
    }

    /// Checks that the rows of `index` contain the segment's series.
    fn check_index_rows(&mut self, segment: &Segment) {
        // Queries find the series of a 32-day segment through their days, and it may outlast some of those.
        if !self.indexed.complete || segment.span == Span::Days32 {
            return;
        }
        let shard = segment.key.shard;
        let none = RoaringBitmap::new();
        let rows = self.indexed.series.get(&shard).unwrap_or(&none);
        let days = self.indexed.days.get(&(Day::of(segment.key.window), shard)).unwrap_or(&none);
        let missing = [
            (&segment.ordinals - rows, "series without a label record"),
            (&segment.ordinals - days, "series missing from the index rows of their day"),
        ];
        for (ordinals, description) in missing {
            if let Some(first) = ordinals.min() {
                let series = Some(format!("ordinal {first}"));
                let corruption = self.corruption_in(segment, description.to_owned());
                self.segment_corruptions.push(Corruption {
                    series,
                    series_count: ordinals.len(),
                    ..corruption
                });
            }
        }
    }

    fn corruption_in(&self, segment: &Segment, description: String) -> Corruption {
        let SegmentKey { window, segment: number, shard } = segment.key;
        let file = self.files.get(&(window, number));
        Corruption {
            file: file.map_or("rocks".to_owned(), |name| format!("rocks/{name}")),
            shard: Some(shard),
            segment: Some(number),
            range_ms: Some((segment.first_ms, segment.last_ms)),
            description,
            ..Corruption::default()
        }
    }

    fn check_segment(
        &mut self,
        segment: &Segment,
        keys: &[(u32, SeriesKey)],
        content: SegmentContent,
    ) -> Result<(), StorageError> {
        if !self.files.contains_key(&(segment.key.window, segment.key.segment)) {
            let corruption = self.corruption_in(segment, "segment table file is missing".to_owned());
            self.segment_corruptions.push(Corruption { series_count: segment.ordinals.len(), ..corruption });
            return Ok(());
        }
        let own = keys.iter().filter(|(ordinal, _)| segment.ordinals.contains(*ordinal));
        let mut series: Vec<(SeriesKey, u32)> = own.map(|(ordinal, key)| (*key, *ordinal)).collect();
        series.sort_unstable();
        series.dedup_by_key(|(key, _)| *key);
        let mask = TombstoneMask::new(&[], segment);
        let mut reader = self.rocks.segment_reader(segment, CacheHint::ReadOnce);
        let mut columns = SeriesColumns::default();
        let (mut samples, mut bounds) = (0, (i64::MAX, i64::MIN));
        let (mut unreadable, mut all_read): (Option<Corruption>, bool) = (None, true);
        for (at, (key, ordinal)) in series.iter().enumerate() {
            columns.clear_samples();
            let before = reader.bytes_read();
            let read = match content {
                SegmentContent::Raw => reader.read(key, *ordinal, &ALL_TIME, &mask, &mut columns),
                SegmentContent::Downsampled => reader.read_downsampled((key, &ALL_TIME), None, &mut columns),
            };
            self.count_bytes(reader.bytes_read() - before)?;
            let Err(error) = read else {
                self.segment_corruptions.extend(unreadable.take());
                for times in [&columns.timestamps, &columns.histograms.timestamps] {
                    samples += times.len() as u64;
                    bounds.0 = times.first().map_or(bounds.0, |first| bounds.0.min(*first));
                    bounds.1 = times.last().map_or(bounds.1, |last| bounds.1.max(*last));
                }
                continue;
            };
            all_read = false;
            reader = self.rocks.segment_reader(segment, CacheHint::ReadOnce);
            match &mut unreadable {
                Some(corruption) => corruption.series_count += 1,
                None => {
                    let series = self.describe_series(segment.key.shard, *ordinal);
                    let corruption = self.corruption_in(segment, format_error(&error));
                    unreadable = Some(Corruption { series, series_count: 1, ..corruption });
                }
            }
            if let Some(corruption) =
                unreadable.as_mut().filter(|corruption| corruption.series_count >= UNREADABLE_MAX)
            {
                corruption.series_count += (series.len() - at - 1) as u64;
                break;
            }
        }
        self.segment_corruptions.extend(unreadable);
        if matches!(content, SegmentContent::Raw) {
            self.report.samples += samples;
        }
        all_read &= series.len() as u64 == series_in(segment, keys);
        let matches_row = samples == segment.samples && bounds == (segment.first_ms, segment.last_ms);
        if all_read && !matches_row {
            let description = format!(
                "found {samples} samples from {} to {} ms, but the segment metadata records {} from {} to \
                 {} ms",
                bounds.0, bounds.1, segment.samples, segment.first_ms, segment.last_ms
            );
            let corruption = self.corruption_in(segment, description);
            self.segment_corruptions.push(corruption);
        }
        Ok(())
    }

    /// Returns the labels and tenant of a series, for the report.
    fn describe_series(&self, shard: ShardId, ordinal: u32) -> Option<String> {
        let mut name = None;
        let ordinals = RoaringBitmap::from_iter([ordinal]);
        let _ = self.rocks.series_rows(shard, &ordinals, CacheHint::ReadOnce, |row| {
            name = Some(format!("{} of tenant {}", row.labels, row.tenant));
        });
        name
    }
}

/// The number of distinct series in the segment, including those without a label record.
fn series_in(segment: &Segment, keys: &[(u32, SeriesKey)]) -> u64 {
    let own = keys.iter().filter(|(ordinal, _)| segment.ordinals.contains(*ordinal));
    let mut own: Vec<SeriesKey> = own.map(|(_, key)| *key).collect();
    let known = own.len() as u64;
    own.sort_unstable();
    own.dedup();
    own.len() as u64 + segment.ordinals.len() - known
}

/// Formats an error and its causes in one line.
pub(crate) fn format_error(error: &StorageError) -> String {
    if let StorageError::Corrupt { reason, .. } = error {
        return reason.clone();
    }
    let mut text = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(cause) = source {
        text.push_str(&format!(": {cause}"));
        source = cause.source();
    }
    text
}
