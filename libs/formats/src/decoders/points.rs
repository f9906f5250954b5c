//! The output of all decoders: samples with their labels, metric metadata, and rejected input.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use saturn_model::text::{self, INVALID_ENCODING, TextError};
use saturn_model::{
    Exemplar, Histogram, MemoryReservation, MetricMetadata, MetricType, OutOfMemory, WireError, is_stale_nan,
};

use super::isolation::ExtraLabels;
use super::notes::DecodeNotes;
use super::settings::IngestSettings;
use super::tags::Tags;
use crate::json::JsonError;

/// Maximum number of rejections whose message is kept.
const MESSAGES_MAX: usize = 10;
/// Each rejection counts as this many bytes, so that decoding a body of only invalid lines stops early.
const REJECTION_BYTES: usize = 1024;
/// Memory is reserved from the node's budget in steps of this size.
const MEMORY_STEP: usize = 64 << 10;

/// Error for a body of which nothing is stored.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The body is invalid, and the client must not retry.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// The node is short of memory, and the client may retry later.
    #[error(transparent)]
    OutOfMemory(#[from] OutOfMemory),
}

impl From<serde_json::Error> for DecodeError {
    fn from(error: serde_json::Error) -> Self {
        WireError::Invalid(format!("invalid JSON: {:.300}", JsonError::from(error).to_string())).into()
    }
}

impl From<TextError> for DecodeError {
    fn from(error: TextError) -> Self {
        WireError::Invalid(error.to_string()).into()
    }
}

/// The reason why a decoder skips a line or a point.
#[derive(derive_more::From)]
pub(super) enum ItemError {
    /// Only this item is invalid.
    Rejected(String),
    /// The whole body fails.
    #[from]
    Failed(DecodeError),
}

impl From<&str> for ItemError {
    fn from(reason: &str) -> Self {
        Self::Rejected(reason.to_owned())
    }
}

impl From<WireError> for ItemError {
    fn from(error: WireError) -> Self {
        Self::Failed(error.into())
    }
}

impl ItemError {
    pub(super) fn rejected(reason: impl Display) -> Self {
        Self::Rejected(reason.to_string())
    }
}

/// The value of a sample.
#[derive(Clone, Debug)]
pub enum PointValue {
    /// A number, or a stale marker.
    Float(f64),
    /// A validated native histogram.
    Histogram(Arc<Histogram>),
}

impl PointValue {
    /// The number, or the sum of the observations.
    pub fn sum(&self) -> f64 {
        match self {
            Self::Float(value) => *value,
            Self::Histogram(histogram) => histogram.sum,
        }
    }

    /// Returns whether the value is a stale marker.
    pub fn is_stale(&self) -> bool {
        is_stale_nan(self.sum())
    }

    /// The number, or the count of the observations.
    pub fn count(&self) -> f64 {
        match self {
            Self::Float(value) => *value,
            Self::Histogram(histogram) => histogram.count,
        }
    }

    /// The value that a counter or histogram like this one has before its first event.
    #[must_use]
    pub fn zero(&self) -> Self {
        match self {
            Self::Float(_) => Self::Float(0.0),
            Self::Histogram(histogram) => Self::Histogram(Arc::new(Histogram {
                schema: histogram.schema,
                zero_threshold: histogram.zero_threshold,
                custom_values: Arc::clone(&histogram.custom_values),
                ..Histogram::default()
            })),
        }
    }
}

/// The temporality of a value: how it relates to the earlier values of its series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Temporality {
    /// No known relation, as for a gauge.
    #[default]
    Unspecified,
    /// The value has accumulated from 0 since its start timestamp.
    Cumulative,
    /// The value is to be added to a running total. The number is a hash of a histogram's bounds, and a delta
    /// with another hash starts a new total.
    Delta(u32),
}

/// One sample, or only exemplars.
#[derive(Clone, Debug, Default)]
pub struct Point {
    /// The timestamp, in Unix milliseconds.
    pub time_ms: i64,
    /// The start timestamp, or 0 if it is unknown.
    pub start_ms: i64,
    /// The value, or `None` if the point has only exemplars.
    pub value: Option<PointValue>,
    /// How the value relates to earlier ones.
    pub temporality: Temporality,
    /// For a delta, a hash of what identifies its sender besides the labels, such as the OTLP resource. It is
    /// 0 if there is nothing.
    pub origin: u64,
    /// The point's exemplars.
    pub exemplars: Vec<Exemplar>,
    /// Whether OTLP does not count it as a data point: it is `target_info`, or not the first sample of a histogram or summary.
    pub is_implied: bool,
}

impl Point {
    /// The bit of an origin which says that relabeling changed the labels, so that several series may share
    /// them.
    pub const RELABELED: u64 = 1;

    /// Creates a float point.
    pub fn float(time_ms: i64, value: f64) -> Self {
        Self { time_ms, value: Some(PointValue::Float(value)), ..Self::default() }
    }
}

/// The lines and points of a body that were skipped.
#[derive(Clone, Debug, Default)]
pub struct SkippedItems {
    /// Number of invalid lines and points.
    pub count: usize,
    /// The error messages of the first ones.
    pub messages: Vec<String>,
    /// Number of items that are neither errors nor samples: strings, events and missing values.
    pub ignored: usize,
}

/// The decoded points of one request. Its size is limited, because a small body can expand to arbitrarily
/// many labels.
#[derive(Debug)]
pub struct Points {
    /// The tenant's ingest settings.
    pub settings: Arc<IngestSettings>,
    /// The timestamp for samples that have none.
    pub now_ms: i64,
    /// Metadata by metric name.
    pub metadata: BTreeMap<String, MetricMetadata>,
    /// The items that were skipped.
    pub skipped: SkippedItems,
    /// The format and the warnings that the decoder found.
    pub notes: DecodeNotes,
    /// The canonical label encodings, concatenated.
    labels: String,
    /// Each point with the end of its labels, which begin where those of the previous point end.
    points: Vec<(usize, Point)>,
    bytes: usize,
    bytes_max: usize,
    memory: MemoryReservation,
}

impl Points {
    /// Creates an empty set of points. It may grow to `bytes_max`, and `memory` grows with it.
    pub fn new(
        settings: Arc<IngestSettings>,
        now_ms: i64,
        (bytes_max, memory): (usize, MemoryReservation),
    ) -> Self {
        let (metadata, skipped, labels, points) = Default::default();
        Self {
            settings,
            now_ms,
            metadata,
            skipped,
            notes: DecodeNotes::default(),
            labels,
            points,
            bytes: 0,
            bytes_max,
            memory,
        }
    }

    /// Each point with the canonical encoding of its labels, in the order in which they came.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Point)> {
        let mut start = 0;
        self.points
            .iter()
            .map(move |(end, point)| (&self.labels[std::mem::replace(&mut start, *end)..*end], point))
    }

    /// Returns the labels of the point at index `at`.
    pub fn labels(&self, at: usize) -> &str {
        &self.labels[at.checked_sub(1).map_or(0, |before| self.points[before].0)..self.points[at].0]
    }

    /// Returns the point at index `at`.
    pub fn point(&self, at: usize) -> &Point {
        &self.points[at].1
    }

    /// Returns the approximate memory that the points take.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a point with the canonical encoding of its labels.
    ///
    /// # Errors
    ///
    /// If the size limit or the memory budget is exceeded.
    pub fn push_encoded(&mut self, labels: &str, point: Point) -> Result<(), DecodeError> {
        self.charge(labels.len() + size(&point))?;
        self.labels.push_str(labels);
        self.points.push((self.labels.len(), point));
        Ok(())
    }

    /// Sets labels on all points.
    ///
    /// # Errors
    ///
    /// If the size limit or the memory budget is exceeded. The points must then be discarded.
    pub fn set_labels(&mut self, extra: &ExtraLabels) -> Result<(), DecodeError> {
        if extra.is_empty() {
            return Ok(());
        }
        let own = std::mem::take(&mut self.labels);
        self.memory.grow(own.len())?;
        let mut own_start = 0;
        for at in 0..self.points.len() {
            let (before, start) = (&own[own_start..self.points[at].0], self.labels.len());
            extra.encode_with(before, &mut self.labels);
            own_start = std::mem::replace(&mut self.points[at].0, self.labels.len());
            self.charge((self.labels.len() - start).saturating_sub(before.len()))?;
        }
        Ok(())
    }

    /// Gives all points the same timestamp.
    pub fn set_time(&mut self, time_ms: i64) {
        self.tail(0).for_each(|point| point.time_ms = time_ms);
    }

    pub(super) fn push(&mut self, tags: &mut Tags, point: Point) -> Result<(), ItemError> {
        // Charge first, so that a huge name that many points share is not copied without bound.
        self.charge(tags.bytes() + size(&point))?;
        if tags.is_full() {
            return Err("series has more than 1000 labels or more than 16 MiB of labels".into());
        }
        tags.encode(&mut self.labels);
        self.points.push((self.labels.len(), point));
        Ok(())
    }

    /// Returns the points from index `from` on.
    pub(super) fn tail(&mut self, from: usize) -> impl Iterator<Item = &mut Point> {
        self.points[from..].iter_mut().map(|(_, point)| point)
    }

    /// Returns a metric's metadata for modification, and creates it if needed.
    pub(super) fn metadata_mut(&mut self, metric: &str) -> Result<&mut MetricMetadata, DecodeError> {
        if !self.metadata.contains_key(metric) {
            self.charge(2 * (metric.len() + size_of::<MetricMetadata>()))?;
            let (kind, help, unit) = (MetricType::Unknown, String::new(), String::new());
            self.metadata
                .insert(metric.to_owned(), MetricMetadata { metric: metric.to_owned(), kind, help, unit });
        }
        Ok(self.metadata.get_mut(metric).expect("it was just added"))
    }

    /// Records the outcome of decoding a line or a point. `name` identifies it in the error message.
    pub(super) fn record_outcome(
        &mut self,
        outcome: Result<(), ItemError>,
        name: impl FnOnce() -> String,
    ) -> Result<(), DecodeError> {
        match outcome {
            Ok(()) => Ok(()),
            Err(ItemError::Failed(error)) => Err(error),
            Err(ItemError::Rejected(reason)) => {
                self.skipped.count += 1;
                if self.skipped.messages.len() < MESSAGES_MAX {
                    self.skipped.messages.push(format!("{:.200}: {reason:.300}", name()));
                }
                let SkippedItems { count, messages, .. } = &self.skipped;
                if count * REJECTION_BYTES > self.bytes_max.max(REJECTION_BYTES << 10) {
                    return Err(WireError::Invalid(format!(
                        "giving up after {count} errors, such as {}",
                        messages[0]
                    ))
                    .into());
                }
                Ok(())
            }
        }
    }

    /// Removes a byte order mark and converts UTF-16. The converted copy counts against the memory budget.
    pub(super) fn transcode<'a>(&mut self, body: &'a [u8]) -> Result<Cow<'a, [u8]>, DecodeError> {
        // The parsers check UTF-8 themselves, so that one invalid line does not reject the others.
        let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        if !text::has_byte_order_mark(body) {
            return Ok(Cow::Borrowed(body));
        }
        let copy = text::to_str(body)?.into_owned();
        self.memory.grow(copy.len())?;
        Ok(Cow::Owned(copy.into_bytes()))
    }

    /// Decodes each line that is not empty.
    pub(super) fn each_line(
        &mut self,
        body: &[u8],
        mut decode: impl FnMut(&str, &mut Self) -> Result<(), ItemError>,
    ) -> Result<(), DecodeError> {
        let (ends, mut start) = (memchr::memchr_iter(b'\n', body).chain([body.len()]), 0);
        let lines = ends.map(|end| &body[std::mem::replace(&mut start, end + 1)..end]);
        let lines = lines.map(|line| skip_blanks(line).trim_ascii_end());
        for line in lines.filter(|line| !line.is_empty()) {
            let mut outcome = utf8(line).and_then(|line| decode(line, self));
            if matches!(outcome, Err(ItemError::Rejected(_)))
                && let Some(line) = with_plain_spaces(line)
            {
                outcome = decode(&line, self);
            }
            self.record_outcome(outcome, || unparsed(line))?;
        }
        Ok(())
    }

    /// Charges memory, or an equivalent amount of work, against the limits.
    pub(crate) fn charge(&mut self, more: usize) -> Result<(), DecodeError> {
        let (bytes, bytes_max) = (self.bytes + more, self.bytes_max);
        if bytes > bytes_max {
            return Err(WireError::TooLarge { what: "decoded request", bytes, bytes_max }.into());
        }
        let steps = bytes / MEMORY_STEP - self.bytes / MEMORY_STEP;
        if steps > 0 {
            self.memory.grow(steps * MEMORY_STEP)?;
        }
        self.bytes = bytes;
        Ok(())
    }
}

fn size(point: &Point) -> usize {
    let histogram =
        if let Some(PointValue::Histogram(histogram)) = &point.value { histogram.size_bytes() } else { 0 };
    size_of::<(usize, Point)>() + histogram + point.exemplars.iter().map(Exemplar::size_bytes).sum::<usize>()
}

pub(super) fn utf8(bytes: &[u8]) -> Result<&str, ItemError> {
    std::str::from_utf8(bytes).map_err(|_| ItemError::rejected(INVALID_ENCODING))
}

/// Skips leading white space, no-break spaces, and the byte order marks of concatenated files.
pub(super) fn skip_blanks(mut text: &[u8]) -> &[u8] {
    loop {
        match text.trim_ascii_start() {
            [0xC2, 0xA0, rest @ ..] | [0xEF, 0xBB, 0xBF, rest @ ..] => text = rest,
            rest => return rest,
        }
    }
}

/// Returns a rejected line with spaces in place of its no-break spaces, if it has any. Valid lines keep them,
/// because they may be part of a tag value.
#[cold]
pub(super) fn with_plain_spaces(line: &[u8]) -> Option<String> {
    match text::replace_no_break_spaces(std::str::from_utf8(line).ok()?) {
        Cow::Owned(replaced) => Some(replaced.trim_end().to_owned()),
        Cow::Borrowed(_) => None,
    }
}

/// Identifies a line in an error message, with the wording that Telegraf looks for.
pub(super) fn unparsed(line: &[u8]) -> String {
    format!("unable to parse '{:.150}'", String::from_utf8_lossy(line))
}
