//! Decoder and aggregator for StatsD and DogStatsD:
//! `name:value[:value...]|type[|@rate][|#tag:value,tag][|T<seconds>]`.
//!
//! Lines are aggregated, and each flush produces one sample for each series. Counters and histograms are
//! emitted as deltas, because other nodes may receive lines of the same series.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use saturn_model::{Buckets, CounterResetHint, Histogram, MetricType};

use super::points::{DecodeError, ItemError, Point, PointValue, Points, Temporality};
use super::settings::DeltaMode;
use super::tags::Tags;
use super::timestamps::probably_seconds_to_ms;

/// A series is emitted for this long after its last line.
const IDLE_MAX_MS: i64 = 5 * 60_000;
/// Memory of a series without its labels, and of a bucket or a member of a set, roughly.
const SERIES_BYTES: usize = 200;
const ENTRY_BYTES: usize = 24;
/// Eight buckets for each power of two.
const SCHEMA: i32 = 3;
/// Observations up to this count as zero, and those above its inverse are rejected. So a histogram has at
/// most 4,096 buckets.
const ZERO_THRESHOLD: f64 = 2.938_735_877_055_719e-39;

/// The StatsD dialect, which decides what `-4|g` means on a line that does not reveal its dialect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatsdDialect {
    /// The gauge falls by 4.
    Statsd,
    /// The gauge is -4.
    Dogstatsd,
}

/// Aggregates StatsD lines between flushes.
#[derive(Debug)]
pub struct Statsd {
    dialect: StatsdDialect,
    /// The series by the canonical encoding of their labels.
    series: HashMap<String, Series>,
    bytes: usize,
    bytes_max: usize,
    members: RandomState,
}

#[derive(Debug)]
struct Series {
    name: String,
    seen_ms: i64,
    state: Aggregate,
}

#[derive(Debug)]
enum Aggregate {
    Counter(f64),
    Gauge(f64),
    Histogram(Observations),
    /// Hashes of the members.
    Set(HashSet<u64>),
}

#[derive(Debug, Default)]
struct Observations {
    sum: f64,
    zeros: f64,
    positive: BTreeMap<i32, f64>,
    negative: BTreeMap<i32, f64>,
}

struct Line<'a> {
    name: String,
    values: &'a str,
    kind: &'a str,
    rate: f64,
    time_ms: Option<i64>,
    dialect: StatsdDialect,
}

impl Statsd {
    /// Creates an empty aggregator. Once its series take `bytes_max` of memory, lines that need more are
    /// rejected.
    pub fn new(dialect: StatsdDialect, bytes_max: usize) -> Self {
        Self { dialect, series: HashMap::new(), bytes: 0, bytes_max, members: RandomState::new() }
    }

    /// Aggregates some lines. Only lines with their own timestamp become points at once.
    ///
    /// # Errors
    ///
    /// If those points exceed the size limit or the memory budget.
    pub fn decode(&mut self, body: &[u8], points: &mut Points) -> Result<(), DecodeError> {
        let (mut tags, mut labels) = (Tags::default(), String::new());
        let body = points.transcode(body)?;
        points.each_line(&body, |line, points| {
            if line.starts_with("_e{") || line.starts_with("_sc|") {
                points.skipped.ignored += 1;
                return Ok(());
            }
            tags.truncate(0);
            let line = Line::parse(line, self.dialect, &mut tags, points)?;
            let mut fresh = line.initial_state()?;
            if let Some(time_ms) = line.time_ms {
                fresh.add(&line, &self.members)?;
                points.metadata_mut(&line.name)?.kind = MetricType::Gauge;
                return points
                    .push(&mut tags, Point { time_ms, value: Some(fresh.take().0), ..Point::default() });
            }
            labels.clear();
            tags.encode(&mut labels);
            let is_new = !self.series.contains_key(&labels);
            if self.bytes > self.bytes_max && (is_new || line.kind == "s") || self.bytes > 2 * self.bytes_max
            {
                return Err(ItemError::Rejected(format!(
                    "StatsD series exceed the listener's memory limit of {} MiB: check for a \
                     high-cardinality tag",
                    self.bytes_max >> 20
                )));
            }
            let wanted = std::mem::discriminant(&fresh);
            if is_new {
                self.bytes += labels.len() + SERIES_BYTES;
                self.series
                    .insert(labels.clone(), Series { name: line.name.clone(), seen_ms: 0, state: fresh });
            }
            let series = self.series.get_mut(&labels).expect("it was just added");
            if std::mem::discriminant(&series.state) != wanted {
                return Err("series already exists with a different type".into());
            }
            series.seen_ms = points.now_ms;
            self.bytes += ENTRY_BYTES * series.state.add(&line, &self.members)?;
            Ok(())
        })
    }

    /// Ends an interval, and adds one point for each series.
    ///
    /// # Errors
    ///
    /// If the points exceed the size limit or the memory budget.
    pub fn flush(&mut self, points: &mut Points) -> Result<(), DecodeError> {
        for (labels, Series { name, state, .. }) in &mut self.series {
            let (mut value, mut metric_type) = state.take();
            if points.settings.deltas == Some(DeltaMode::Store) {
                metric_type = MetricType::Gauge;
                if let PointValue::Histogram(histogram) = &mut value {
                    Arc::make_mut(histogram).hint = CounterResetHint::Gauge;
                }
            }
            let kind = if metric_type == MetricType::Gauge {
                Temporality::Unspecified
            } else {
                Temporality::Delta(0)
            };
            points.metadata_mut(name)?.kind = metric_type;
            let start_ms = points.now_ms - 1;
            points.push_encoded(
                labels,
                Point {
                    time_ms: points.now_ms,
                    start_ms,
                    value: Some(value),
                    temporality: kind,
                    ..Point::default()
                },
            )?;
        }
        self.series.retain(|_, series| points.now_ms - series.seen_ms < IDLE_MAX_MS);
        self.bytes = self.series.keys().map(|labels| labels.len() + SERIES_BYTES).sum();
        Ok(())
    }
}

impl<'a> Line<'a> {
    fn parse(
        text: &'a str,
        dialect: StatsdDialect,
        tags: &mut Tags,
        points: &Points,
    ) -> Result<Self, ItemError> {
        let (settings, mut sections) = (&points.settings, text.split('|'));
        let (name, values) =
            sections.next().and_then(|first| first.split_once(':')).ok_or("missing value")?;
        // Telegraf puts its tags after the name.
        let mut parts = name.split(',');
        let name = tags
            .push_name(settings, parts.next().filter(|name| !name.is_empty()).ok_or("missing metric name")?);
        parts
            .filter_map(|tag| tag.split_once('='))
            .for_each(|(key, value)| tags.push_tag(settings, key, value));
        let mut line = Self {
            name,
            values,
            kind: sections.next().ok_or("missing metric type")?,
            rate: 1.0,
            time_ms: None,
            dialect,
        };
        for section in sections {
            if let Some(rate) = section.strip_prefix('@') {
                line.rate = rate
                    .parse()
                    .ok()
                    .filter(|rate| (1e-9..=1.0).contains(rate))
                    .ok_or("invalid sample rate")?;
            } else if let Some(list) = section.strip_prefix('#') {
                list.split(',').for_each(|tag| tags.push_datadog_tag(settings, tag));
            } else if let Some(seconds) = section.strip_prefix('T') {
                let seconds = seconds.parse().map_err(|_| "invalid timestamp")?;
                line.time_ms = Some(probably_seconds_to_ms(seconds, points.now_ms));
            }
            if ["#", "T", "c:", "e:", "card:"].iter().any(|mark| section.starts_with(mark)) {
                line.dialect = StatsdDialect::Dogstatsd;
            }
        }
        if tags.is_full() { Err("too many tags".into()) } else { Ok(line) }
    }

    /// Each value, and whether it is written with a sign.
    fn numbers(&self) -> impl Iterator<Item = Result<(f64, bool), &'static str>> {
        self.values.split(':').map(|text| match text.parse::<f64>() {
            Ok(value) if value < 0.0 && self.kind == "c" => Err("counter value must not be negative"),
            Ok(value) if value.abs() * ZERO_THRESHOLD < 1.0 || self.kind == "g" && value.is_finite() => {
                Ok((value, text.starts_with(['+', '-'])))
            }
            _ => Err("invalid number"),
        })
    }

    /// Validates the line's values, and returns the initial state for a series of its type.
    fn initial_state(&self) -> Result<Aggregate, &'static str> {
        let state = match self.kind {
            "c" => Aggregate::Counter(0.0),
            "g" => Aggregate::Gauge(0.0),
            "ms" | "h" | "d" => Aggregate::Histogram(Observations::default()),
            "s" => return Ok(Aggregate::Set(HashSet::new())),
            _ => return Err("unknown metric type"),
        };
        self.numbers().try_for_each(|number| number.map(drop)).map(|()| state)
    }
}

impl Aggregate {
    /// Returns how many buckets or members are new.
    fn add(&mut self, line: &Line<'_>, hasher: &RandomState) -> Result<usize, &'static str> {
        let mut new = 0;
        for number in line.numbers() {
            match self {
                Self::Set(members) => return Ok(members.insert(hasher.hash_one(line.values)).into()),
                Self::Counter(total) => *total += number?.0 / line.rate,
                Self::Gauge(last) if number?.1 && line.dialect == StatsdDialect::Statsd => *last += number?.0,
                Self::Gauge(last) => *last = number?.0,
                Self::Histogram(observations) => {
                    let value = if line.kind == "ms" { number?.0 / 1000.0 } else { number?.0 };
                    new += usize::from(observations.add(value, (1.0 / line.rate).round()));
                }
            }
        }
        Ok(new)
    }

    /// The value of the interval, and its type. Only a gauge stays for the next one.
    fn take(&mut self) -> (PointValue, MetricType) {
        match self {
            Self::Counter(total) => (PointValue::Float(std::mem::take(total)), MetricType::Counter),
            Self::Gauge(last) => (PointValue::Float(*last), MetricType::Gauge),
            Self::Set(members) => {
                (PointValue::Float(std::mem::take(members).len() as f64), MetricType::Gauge)
            }
            Self::Histogram(observations) => {
                let Observations { sum, zeros, positive, negative } = std::mem::take(observations);
                let histogram = Histogram {
                    schema: SCHEMA,
                    zero_threshold: ZERO_THRESHOLD,
                    zero_count: zeros,
                    count: positive.values().chain(negative.values()).fold(zeros, |all, count| all + count),
                    sum,
                    positive: Buckets::from_indexed(positive),
                    negative: Buckets::from_indexed(negative),
                    ..Histogram::default()
                };
                (PointValue::Histogram(Arc::new(histogram)), MetricType::Histogram)
            }
        }
    }
}

impl Observations {
    /// Adds an observation. Returns whether its bucket is new.
    fn add(&mut self, value: f64, times: f64) -> bool {
        self.sum += value * times;
        let side = if value > 0.0 { &mut self.positive } else { &mut self.negative };
        let index = (value.abs().log2() * f64::from(1 << SCHEMA)).ceil() as i32;
        let count =
            if value.abs() <= ZERO_THRESHOLD { &mut self.zeros } else { side.entry(index).or_default() };
        *count += times;
        *count == times
    }
}
