//! Decoder for pushed Prometheus expositions: the classic text format, OpenMetrics, and the protobuf that
//! Go's client sends to a Pushgateway.

use std::sync::Arc;

use prost::Message as _;
use saturn_model::{Exemplar, Labels, METRIC_NAME, MetricType, TimestampMs};

use super::message::FieldValue;
use super::points::{DecodeError, ItemError, Point, PointValue, Points, Temporality, utf8};
use super::tags::{Rank, Tags};
use super::timestamps::{WrongUnit, infer_float_ms, seconds_to_ms};
use crate::fields::FieldReader;
use crate::prometheus::client_model;
use crate::prometheus::exposition::{BareNames, SampleLine, format_bound, parse_quoted};

/// The exposition format of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpositionFormat {
    /// Version 0.0.4, with timestamps in milliseconds.
    Classic,
    /// OpenMetrics, with timestamps in seconds, exemplars and start timestamps.
    OpenMetrics,
    /// Length-prefixed `MetricFamily` messages. A native histogram also yields its count, its sum and any classic buckets.
    Protobuf,
}

impl ExpositionFormat {
    /// The unit of timestamps, in nanoseconds.
    fn unit_ns(self) -> i64 {
        if self == Self::OpenMetrics { 1_000_000_000 } else { 1_000_000 }
    }
}

/// The most memory that one byte of a histogram message takes when it is decoded: an empty bucket has two bytes.
const DECODED_BYTES: usize = size_of::<client_model::Bucket>() / 2;

type Pairs = [(String, String)];

struct ExpositionDecoder {
    syntax: ExpositionFormat,
    allows_timestamps: bool,
    tags: Tags,
    /// Number of leading tags that all series share.
    shared: usize,
    family: (String, MetricType),
    /// In OpenMetrics, the lines of one counter, histogram or summary follow each other, and one of them may have the start time of all.
    group: Group,
}

#[derive(Default)]
struct Group {
    labels: Option<Vec<(String, String)>>,
    /// The first point that has no start time yet.
    first: usize,
    start_ms: i64,
}

pub(super) fn decode(
    body: &[u8],
    (syntax, labels): (ExpositionFormat, &Pairs),
    points: &mut Points,
) -> Result<(), DecodeError> {
    ExpositionDecoder::new(syntax, labels).read(body, points)
}

pub(super) fn decode_push(
    body: &[u8],
    (syntax, group): (ExpositionFormat, &Pairs),
    points: &mut Points,
) -> Result<(), DecodeError> {
    let mut reader = ExpositionDecoder { allows_timestamps: false, ..ExpositionDecoder::new(syntax, group) };
    reader.read(body, points)?;
    // Alerts treat `push_time_seconds` as the time of the last successful push.
    if points.skipped.count > 0 {
        return Ok(());
    }
    let pushed =
        format!("# TYPE push_time_seconds gauge\npush_time_seconds {}", points.now_ms as f64 / 1000.0);
    decode(pushed.as_bytes(), (ExpositionFormat::Classic, group), points)
}

impl ExpositionDecoder {
    fn new(syntax: ExpositionFormat, labels: &Pairs) -> Self {
        let mut tags = Tags::default();
        labels.iter().for_each(|(name, value)| tags.push(Rank::Fixed, name, value));
        Self {
            syntax,
            allows_timestamps: true,
            shared: tags.len(),
            tags,
            family: Default::default(),
            group: Group::default(),
        }
    }

    fn read(&mut self, body: &[u8], points: &mut Points) -> Result<(), DecodeError> {
        if self.syntax == ExpositionFormat::Protobuf {
            return self.families(body, points);
        }
        let names =
            if points.settings.has_victoriametrics_names { BareNames::Any } else { BareNames::Legacy };
        points.each_line(body, |line, points| match line.strip_prefix('#') {
            Some(comment) => self.comment(comment.trim_start(), points),
            None => {
                let (line, exemplar) = SampleLine::parse_with_exemplar(line, names)?;
                self.sample(line, exemplar, points)
            }
        })
    }

    fn comment(&mut self, comment: &str, points: &mut Points) -> Result<(), ItemError> {
        let Some((word @ ("HELP" | "TYPE" | "UNIT"), rest)) = comment.split_once([' ', '\t']) else {
            return Ok(());
        };
        let rest = rest.trim_start();
        let (name, text) = match rest.strip_prefix('"') {
            Some(quoted) => parse_quoted(quoted)?,
            None => rest
                .split_once([' ', '\t'])
                .map_or((rest.to_owned(), ""), |(name, text)| (name.to_owned(), text)),
        };
        match (word, text.trim_start()) {
            ("HELP", help) => {
                let parts = help.split("\\\\").map(|part| part.replace("\\n", "\n").replace("\\\"", "\""));
                points.metadata_mut(&name)?.help = parts.collect::<Vec<_>>().join("\\");
            }
            ("UNIT", unit) => points.metadata_mut(&name)?.unit = unit.to_owned(),
            (_, kind) => {
                let kind = if kind == "untyped" { "unknown" } else { kind };
                let kind = (0..8)
                    .map(MetricType::from_number)
                    .find(|known| known.to_string() == kind)
                    .ok_or("unknown metric type")?;
                points.metadata_mut(&name)?.kind = kind;
                (self.family, self.group) = ((name, kind), Group::default());
            }
        }
        Ok(())
    }

    fn sample(
        &mut self,
        mut line: SampleLine,
        exemplar: Option<SampleLine>,
        points: &mut Points,
    ) -> Result<(), ItemError> {
        line.labels.sort_unstable();
        if let Some(pair) = line.labels.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(ItemError::Rejected(format!("duplicate label name {:?}", pair[0].0)));
        }
        let time_ms = match line.time {
            None => points.now_ms,
            Some(_) if !self.allows_timestamps => {
                return Err("pushed metrics must not have timestamps".into());
            }
            Some(time) if WrongUnit::detect(time as i64, self.syntax.unit_ns(), points.now_ms).is_some() => {
                infer_float_ms(time)
            }
            Some(seconds) if self.syntax == ExpositionFormat::OpenMetrics => seconds_to_ms(seconds),
            Some(ms) if ms.fract() == 0.0 => ms as i64,
            Some(_) => return Err("timestamp must be a whole number of milliseconds".into()),
        };
        let suffix = line
            .name
            .strip_prefix(&self.family.0)
            .filter(|suffix| ["", "_total", "_bucket", "_sum", "_count", "_created"].contains(suffix));
        // VictoriaMetrics ignores the type, so it keeps bounds as they are written, and `_created` as a series.
        let suffix = suffix.filter(|_| !points.settings.has_victoriametrics_names);
        let kind = suffix.map_or(MetricType::Unknown, |_| self.family.1);
        let is_bound = |name: &str| {
            matches!((kind, name), (MetricType::Histogram, "le") | (MetricType::Summary, "quantile"))
        };
        let mut point = Point::float(time_ms, line.value);
        if self.syntax == ExpositionFormat::OpenMetrics
            && matches!(kind, MetricType::Counter | MetricType::Histogram | MetricType::Summary)
        {
            let labels = Some(line.labels.iter().filter(|(name, _)| !is_bound(name)).cloned().collect());
            let next = points.iter().len();
            if self.group.labels != labels {
                self.group = Group { labels, first: next, start_ms: 0 };
            }
            if suffix == Some("_created") {
                self.group.start_ms = seconds_to_ms(line.value);
                points
                    .tail(std::mem::replace(&mut self.group.first, next))
                    .for_each(|point| point.start_ms = self.group.start_ms);
                return Ok(());
            }
            point.start_ms = self.group.start_ms;
            point.temporality =
                if suffix == Some("") { Temporality::Unspecified } else { Temporality::Cumulative };
        }
        point.exemplars.extend(exemplar.and_then(|SampleLine { labels, value, time, .. }| {
            let labels =
                Labels::from_pairs(labels.iter().map(|(name, value)| (name.as_str(), value.as_str())))
                    .ok()?;
            Some(Exemplar { timestamp: TimestampMs(time.map_or(time_ms, seconds_to_ms)), value, labels })
        }));
        self.tags.truncate(self.shared);
        self.tags.push(Rank::Fixed, METRIC_NAME, &line.name);
        for (name, value) in &line.labels {
            let bound = is_bound(name).then(|| value.parse().ok().map(format_bound)).flatten();
            self.tags.push(Rank::Own, name, bound.as_ref().unwrap_or(value));
        }
        points.push(&mut self.tags, point)
    }

    /// Source: `io/prometheus/client/metrics.proto`.
    fn families(&mut self, body: &[u8], points: &mut Points) -> Result<(), DecodeError> {
        let mut lengths = FieldReader::new(body, 0);
        while lengths.at < body.len() {
            let len = usize::try_from(lengths.varint("invalid length")?).unwrap_or(usize::MAX);
            let bytes = lengths.take(len, "truncated metric family")?;
            let family = FieldValue::Bytes(bytes, lengths.offset_of(bytes));
            let [name, help, kind] = family.get([1, 2, 3])?;
            let name = String::from_utf8_lossy(name.bytes()).into_owned();
            let metadata = points.metadata_mut(&name)?;
            metadata.help = String::from_utf8_lossy(help.bytes()).into_owned();
            metadata.kind = match kind.number() {
                0 => MetricType::Counter,
                1 => MetricType::Gauge,
                2 => MetricType::Summary,
                client_model::HISTOGRAM => MetricType::Histogram,
                client_model::GAUGE_HISTOGRAM => MetricType::GaugeHistogram,
                _ => MetricType::Unknown,
            };
            self.family = (name, metadata.kind);
            family.each(4, |metric| {
                let outcome = self.metric(metric, points);
                points.record_outcome(outcome, || format!("metric {:?}", self.family.0))
            })?;
        }
        Ok(())
    }

    fn native_histogram(
        &self,
        message: FieldValue<'_>,
        points: &mut Points,
    ) -> Result<Option<saturn_model::Histogram>, ItemError> {
        let marks = message.get([6, 7, 9, 12])?;
        if !marks.into_iter().any(FieldValue::is_present) {
            return Ok(None);
        }

        points.charge(DECODED_BYTES * message.bytes().len())?;
        let histogram = client_model::Histogram::decode(message.bytes()).map_err(ItemError::rejected)?;
        let is_gauge = self.family.1 == MetricType::GaugeHistogram;
        histogram.is_native().then(|| histogram.to_native(is_gauge)).transpose().map_err(ItemError::rejected)
    }

    fn metric(&mut self, metric: FieldValue<'_>, points: &mut Points) -> Result<(), ItemError> {
        let mut labels = Vec::new();
        metric.each(1, |pair| {
            points.charge(size_of::<(String, String)>())?;
            let [name, value] = pair.get([1, 2])?;
            labels.push((utf8(name.bytes())?.to_owned(), utf8(value.bytes())?.to_owned()));
            Ok::<_, ItemError>(())
        })?;
        let [gauge, counter, summary, untyped, time, histogram] = metric.get([2, 3, 4, 5, 6, 7])?;
        let time = time.is_present().then(|| time.number().cast_signed() as f64);
        if let Some(native) = self.native_histogram(histogram, points)? {
            let line =
                SampleLine { name: self.family.0.clone(), labels: labels.clone(), value: native.sum, time };
            let at = points.iter().len();
            self.sample(line, None, points)?;
            let value = Some(PointValue::Histogram(Arc::new(native)));
            points.tail(at).for_each(|point| point.value.clone_from(&value));
        }

        let mut add = |suffix: &str, bound: Option<(&str, f64)>, value: f64| {
            let labels = labels
                .iter()
                .cloned()
                .chain(bound.map(|(name, bound)| (name.to_owned(), format_bound(bound))))
                .collect();
            let line = SampleLine { name: format!("{}{suffix}", self.family.0), labels, value, time };
            self.sample(line, None, points)
        };
        if let Some(plain) = [gauge, counter, untyped].into_iter().find(|item| item.is_present()) {
            return add("", None, plain.get([1])?[0].double());
        }
        let [count, sum] = [summary, histogram]
            .into_iter()
            .find(|item| item.is_present())
            .ok_or("missing value")?
            .get([1, 2])?;
        add("_sum", None, sum.double())?;
        add("_count", None, count.number() as f64)?;
        summary.each(3, |quantile| {
            let [quantile, value] = quantile.get([1, 2])?;
            add("", Some(("quantile", quantile.double())), value.double())
        })?;
        histogram.each(3, |bucket| match bucket.get([1, 2])? {
            [_, bound] if bound.double() == f64::INFINITY => Ok(()),
            [count, bound] => add("_bucket", Some(("le", bound.double())), count.number() as f64),
        })?;
        if histogram.is_present() {
            add("_bucket", Some(("le", f64::INFINITY)), count.number() as f64)
        } else {
            Ok(())
        }
    }
}
