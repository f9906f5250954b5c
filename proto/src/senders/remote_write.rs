//! Remote-write as points, for requests whose series must be changed on their way. All others are stored from where they lie.

use std::sync::Arc;

use prost::Message as _;
use saturn_model::{CounterResetHint, Exemplar, MetricType};

use super::message::Item;
use super::points::{DecodeError, Kind, Point, Points, Skip, Value};
use super::tags::{Rank, Tags};
use crate::prometheus::histogram::PbHistogram;
use crate::prometheus::remote_write::{TimeSeries, walk_metadata};
use crate::prometheus::remote_write2::{Symbols, TimeSeries2};

/// A series of either version.
struct Series<'a> {
    message: Item<'a>,
    labels: &'a [(&'a str, &'a str)],
    exemplars: Vec<Exemplar>,
    /// The number of the field that has histograms.
    histograms: u64,
    kind: Kind,
}

/// Where a series lies in its request.
fn range(series: Item<'_>) -> Option<(u32, u32)> {
    let Item::Bytes(bytes, offset) = series else { return None };
    Some((offset.try_into().ok()?, (offset + bytes.len()).try_into().ok()?))
}

pub(super) fn decode(body: &[u8], points: &mut Points) -> Result<(), DecodeError> {
    let (mut labels, mut tags) = (Vec::new(), Tags::default());
    Item::Bytes(body, 0).each(1, |message| {
        let mut store = || {
            let series =
                range(message).and_then(|range| TimeSeries::at(body, range)).ok_or("it is not a message")?;
            labels.clear();
            series.labels_into(&mut labels)?;
            let mut exemplars = Vec::new();
            series.walk_exemplars(|exemplar| exemplars.extend(exemplar))?;
            Series { message, labels: &labels, exemplars, histograms: 4, kind: Kind::Plain }
                .store(&mut tags, points)
        };
        let outcome = store();
        points.settle(outcome, || name(&labels))
    })?;
    Ok(walk_metadata(body, |metadata| _ = points.metadata.insert(metadata.metric.clone(), metadata))?)
}

pub(super) fn decode_2(body: &[u8], points: &mut Points) -> Result<(), DecodeError> {
    let symbols = Symbols::of(body)?;
    let (mut labels, mut tags) = (Vec::new(), Tags::default());
    Item::Bytes(body, 0).each(5, |message| {
        let mut store = || {
            let series = range(message)
                .and_then(|range| TimeSeries2::at(body, &symbols, range))
                .ok_or("it is not a message")?;
            series.labels_into(&mut labels)?.map_err(Skip::Refused)?;
            let metadata =
                series.metadata(&labels)?.map_err(Skip::Refused)?.map(|metadata| metadata.to_model());
            if metadata.is_none() && series.is_empty() {
                return Err("TimeSeries must contain at least one sample or histogram".into());
            }
            let mut is_gauge = labels.iter().any(|(name, _)| *name == "quantile");
            if let Some(metadata) = metadata {
                is_gauge |= !matches!(
                    metadata.kind,
                    MetricType::Counter | MetricType::Histogram | MetricType::Summary | MetricType::Unknown
                );
                points.charge(metadata.size_bytes())?;
                points.metadata.insert(metadata.metric.clone(), metadata);
            }
            let mut exemplars = Vec::new();
            series.walk_exemplars(|exemplar| {
                exemplars.extend(exemplar.filter(|exemplar| !exemplar.is_too_long()))
            })?;
            let kind = if is_gauge { Kind::Plain } else { Kind::Total };
            Series { message, labels: &labels, exemplars, histograms: 3, kind }.store(&mut tags, points)
        };
        let outcome = store();
        points.settle(outcome, || name(&labels))
    })
}

impl Series<'_> {
    fn store(self, tags: &mut Tags, points: &mut Points) -> Result<(), Skip> {
        if !self.labels.is_sorted_by(|a, b| a.0 < b.0)
            || self.labels.first().is_some_and(|(name, _)| name.is_empty())
        {
            return Err("its label names are not sorted, or one is empty or comes twice".into());
        }
        tags.truncate(0);
        self.labels.iter().for_each(|(name, value)| tags.push(Rank::Own, name, value));
        // Early senders of 2.0 have one start time for the whole series.
        let [created] = self.message.get([6])?;
        let start_ms = |own: Item<'_>| if own.number() == 0 { created } else { own }.number().cast_signed();
        let mut invalid = Ok(());
        self.message.walk(|number, item| {
            if number == 2 {
                let [value, time, start] = item.get([1, 2, 3])?;
                points.push(
                    tags,
                    Point {
                        start_ms: start_ms(start),
                        kind: self.kind,
                        ..Point::float(time.number().cast_signed(), value.double())
                    },
                )?;
            } else if number == self.histograms {
                let message = PbHistogram::decode(item.bytes()).map_err(Skip::because)?;
                match message.to_model() {
                    Ok(histogram) => {
                        let kind =
                            if histogram.hint == CounterResetHint::Gauge { Kind::Plain } else { self.kind };
                        let (start_ms, value) =
                            (start_ms(item.get([17])?[0]), Some(Value::Histogram(Arc::new(histogram))));
                        points.push(
                            tags,
                            Point { time_ms: message.timestamp, start_ms, value, kind, ..Point::default() },
                        )?;
                    }
                    Err(error) => invalid = Err(Skip::because(error)),
                }
            }
            Ok::<_, Skip>(())
        })?;
        if let Some(time_ms) = self.exemplars.last().map(|last| last.timestamp.0) {
            points.push(tags, Point { time_ms, exemplars: self.exemplars, ..Point::default() })?;
        }
        invalid
    }
}

fn name(labels: &[(&str, &str)]) -> String {
    let pairs: Vec<_> =
        labels.iter().take(20).map(|(name, value)| format!("{name:.50}=\"{value:.50}\"")).collect();
    format!("{{{}}}", pairs.join(", "))
}
