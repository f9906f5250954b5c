//! What all decoders make: samples with their labels, what is said about metrics, and what was left out.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;

use saturn_model::{Exemplar, Histogram, MetricMetadata, MetricType, OutOfMemory, TakenMemory, is_stale_nan};

use super::isolation::ExtraLabels;
use super::settings::Settings;
use super::tags::Tags;
use crate::WireError;

/// How many refusals are named.
const NAMED_MAX: usize = 10;
/// A refusal counts as so many bytes, so that a body of nothing else ends early.
const REFUSAL_BYTES: usize = 1024;
/// Memory is taken from the node's budget in such steps.
const MEMORY_STEP: usize = 64 << 10;

/// Why nothing of a body is stored.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// It must not be sent again.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// It may be sent again later.
    #[error(transparent)]
    OutOfMemory(#[from] OutOfMemory),
}

impl From<serde_json::Error> for DecodeError {
    fn from(error: serde_json::Error) -> Self {
        WireError::Invalid(format!("invalid JSON: {:.300}", error.to_string())).into()
    }
}

/// Why a decoder leaves a line or a point.
pub(super) enum Skip {
    /// This one makes no sense.
    Refused(String),
    /// Nothing of the body is stored.
    Failed(DecodeError),
}

impl From<&str> for Skip {
    fn from(reason: &str) -> Self {
        Self::Refused(reason.to_owned())
    }
}

impl From<WireError> for Skip {
    fn from(error: WireError) -> Self {
        Self::Failed(error.into())
    }
}

impl From<DecodeError> for Skip {
    fn from(error: DecodeError) -> Self {
        Self::Failed(error)
    }
}

impl Skip {
    pub(super) fn because(reason: impl Display) -> Self {
        Self::Refused(reason.to_string())
    }
}

/// Of a sample.
#[derive(Clone, Debug)]
pub enum Value {
    /// A number, or a stale marker.
    Float(f64),
    /// A native histogram that was checked.
    Histogram(Arc<Histogram>),
}

impl Value {
    /// The number, or the sum of the observations.
    pub fn sum(&self) -> f64 {
        match self {
            Self::Float(value) => *value,
            Self::Histogram(histogram) => histogram.sum,
        }
    }

    /// Whether it says that its series has ended.
    pub fn is_stale(&self) -> bool {
        is_stale_nan(self.sum())
    }
}

/// What a value has to do with those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// Nothing that is known.
    #[default]
    Plain,
    /// It has counted from 0 since its start time.
    Total,
    /// It is to be added to the total. Deltas with another number, a hash of a histogram's bounds, begin a new total.
    Delta(u32),
}

/// One sample, or only exemplars.
#[derive(Clone, Debug, Default)]
pub struct Point {
    /// Unix milliseconds.
    pub time_ms: i64,
    /// Since when it counts; 0 if that is not known.
    pub start_ms: i64,
    /// `None`: there are only exemplars.
    pub value: Option<Value>,
    /// See [`Kind`].
    pub kind: Kind,
    /// Single observations behind it.
    pub exemplars: Vec<Exemplar>,
}

impl Point {
    /// A number at a time.
    pub fn float(time_ms: i64, value: f64) -> Self {
        Self { time_ms, value: Some(Value::Float(value)), ..Self::default() }
    }
}

/// What was left out of a body.
#[derive(Clone, Debug, Default)]
pub struct Refusals {
    /// Lines and points that make no sense.
    pub count: usize,
    /// Why, for the first ones.
    pub texts: Vec<String>,
    /// What is no error and no sample either: texts, events, missing values.
    pub ignored: usize,
}

/// See the module's description. A small body can stand for endless labels, so its size has a limit.
#[derive(Debug)]
pub struct Points {
    /// Of the tenant.
    pub settings: Arc<Settings>,
    /// The time of samples that come without one.
    pub now_ms: i64,
    /// By the name of the metric.
    pub metadata: BTreeMap<String, MetricMetadata>,
    /// What was left out.
    pub refusals: Refusals,
    /// Canonical encodings, one after the other.
    labels: String,
    points: Vec<(Range<usize>, Point)>,
    bytes: usize,
    bytes_max: usize,
    memory: TakenMemory,
}

impl Points {
    /// None yet. They may grow to `bytes_max`, and `memory` with them.
    pub fn new(settings: Arc<Settings>, now_ms: i64, (bytes_max, memory): (usize, TakenMemory)) -> Self {
        let (metadata, refusals, labels, points) = Default::default();
        Self { settings, now_ms, metadata, refusals, labels, points, bytes: 0, bytes_max, memory }
    }

    /// Each point with the canonical encoding of its labels, in the order in which they came.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Point)> {
        self.points.iter().map(|(labels, point)| (&self.labels[labels.clone()], point))
    }

    /// The labels of the point at some place.
    pub fn labels(&self, at: usize) -> &str {
        &self.labels[self.points[at].0.clone()]
    }

    /// About how much memory they take.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a point with the canonical encoding of its labels.
    ///
    /// # Errors
    /// If there is no room.
    pub fn push_encoded(&mut self, labels: &str, point: Point) -> Result<(), DecodeError> {
        self.charge(labels.len() + size(&point))?;
        self.labels.push_str(labels);
        self.points.push((self.labels.len() - labels.len()..self.labels.len(), point));
        Ok(())
    }

    /// Sets labels on all points.
    ///
    /// # Errors
    /// If there is no room. The points must then be discarded.
    pub fn set_labels(&mut self, extra: &ExtraLabels) -> Result<(), DecodeError> {
        if extra.is_empty() {
            return Ok(());
        }
        let own = std::mem::take(&mut self.labels);
        self.memory.grow(own.len())?;
        for at in 0..self.points.len() {
            let (before, start) = (self.points[at].0.clone(), self.labels.len());
            extra.encode_with(&own[before.clone()], &mut self.labels);
            self.points[at].0 = start..self.labels.len();
            self.charge((self.labels.len() - start).saturating_sub(before.len()))?;
        }
        Ok(())
    }

    pub(super) fn push(&mut self, tags: &mut Tags, point: Point) -> Result<(), Skip> {
        // First: a huge name that many points share must not be copied for ever.
        self.charge(tags.bytes() + size(&point))?;
        if tags.is_full() {
            return Err("it has over 1000 labels, or 16 MiB of them".into());
        }
        let start = self.labels.len();
        tags.encode(&mut self.labels);
        self.points.push((start..self.labels.len(), point));
        Ok(())
    }

    /// The points from some place on.
    pub(super) fn tail(&mut self, from: usize) -> impl Iterator<Item = &mut Point> {
        self.points[from..].iter_mut().map(|(_, point)| point)
    }

    /// What is said about a metric, to be changed.
    pub(super) fn describe(&mut self, metric: &str) -> Result<&mut MetricMetadata, DecodeError> {
        if !self.metadata.contains_key(metric) {
            self.charge(2 * (metric.len() + size_of::<MetricMetadata>()))?;
            let (kind, help, unit) = (MetricType::Unknown, String::new(), String::new());
            self.metadata
                .insert(metric.to_owned(), MetricMetadata { metric: metric.to_owned(), kind, help, unit });
        }
        Ok(self.metadata.get_mut(metric).expect("it was just added"))
    }

    /// Notes what became of a line or a point. `name` says which one it is.
    pub(super) fn settle(
        &mut self,
        outcome: Result<(), Skip>,
        name: impl FnOnce() -> String,
    ) -> Result<(), DecodeError> {
        match outcome {
            Ok(()) => Ok(()),
            Err(Skip::Failed(error)) => Err(error),
            Err(Skip::Refused(reason)) => {
                self.refusals.count += 1;
                if self.refusals.texts.len() < NAMED_MAX {
                    self.refusals.texts.push(format!("{:.200}: {reason:.300}", name()));
                }
                let Refusals { count, texts, .. } = &self.refusals;
                if count * REFUSAL_BYTES > self.bytes_max.max(REFUSAL_BYTES << 10) {
                    return Err(WireError::Invalid(format!(
                        "giving up after {count} errors, such as {}",
                        texts[0]
                    ))
                    .into());
                }
                Ok(())
            }
        }
    }

    /// Decodes each line that is not empty.
    pub(super) fn each_line(
        &mut self,
        body: &[u8],
        mut decode: impl FnMut(&str, &mut Self) -> Result<(), Skip>,
    ) -> Result<(), DecodeError> {
        for line in body.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty())
        {
            let outcome = utf8(line).and_then(|line| decode(line, self));
            self.settle(outcome, || unparsed(line))?;
        }
        Ok(())
    }

    /// Counts memory, or work that is as much.
    pub(crate) fn charge(&mut self, more: usize) -> Result<(), DecodeError> {
        let (bytes, bytes_max) = (self.bytes + more, self.bytes_max);
        if bytes > bytes_max {
            return Err(WireError::TooLarge {
                what: "request with all labels written out",
                bytes,
                bytes_max,
            }
            .into());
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
        if let Some(Value::Histogram(histogram)) = &point.value { histogram.size_bytes() } else { 0 };
    size_of::<(Range<usize>, Point)>()
        + histogram
        + point.exemplars.iter().map(Exemplar::size_bytes).sum::<usize>()
}

pub(super) fn utf8(bytes: &[u8]) -> Result<&str, Skip> {
    std::str::from_utf8(bytes).map_err(|_| "it is not UTF-8".into())
}

/// Names a line, in the words that Telegraf looks for.
pub(super) fn unparsed(line: &[u8]) -> String {
    format!("unable to parse '{:.150}'", String::from_utf8_lossy(line))
}

/// Whole milliseconds. The nearest double may lie a little below a decimal number, hence the microsecond.
pub(super) fn ms_of_seconds(seconds: f64) -> i64 {
    (seconds * 1000.0 + 0.001).floor() as i64
}

/// Milliseconds of a Unix time whose unit only its size tells.
pub(super) fn ms_by_size(time: i64) -> i64 {
    match time.unsigned_abs().checked_ilog10().unwrap_or(0) {
        ..11 => time * 1000,
        11..14 => time,
        14..17 => time.div_euclid(1000),
        17.. => time.div_euclid(1_000_000),
    }
}
