//! Decodes remote-write into points, for requests whose series must be modified. All other requests take the
//! zero-copy path.

use std::sync::Arc;

use prost::Message as _;
use saturn_model::{CounterResetHint, Exemplar, MetricType};

use super::message::FieldValue;
use super::points::{DecodeError, ItemError, Point, PointValue, Points, Temporality};
use super::tags::{Rank, Tags};
use crate::prometheus::histogram::PbHistogram;
use crate::prometheus::remote_write::{TimeSeries, walk_metadata};
use crate::prometheus::remote_write2::{Symbols, TimeSeries2};

/// A series of either version.
struct Series<'a> {
    message: FieldValue<'a>,
    /// Sorted by name.
    labels: &'a [(&'a str, &'a str)],
    exemplars: Vec<Exemplar>,
    /// The number of the field that has histograms.
    histograms: u64,
    kind: Temporality,
}

/// Returns the byte range of a series in its request.
fn range(series: FieldValue<'_>) -> Option<(u32, u32)> {
    let FieldValue::Bytes(bytes, offset) = series else { return None };
    Some((offset.try_into().ok()?, (offset + bytes.len()).try_into().ok()?))
}

pub(super) fn decode(body: &[u8], points: &mut Points) -> Result<(), DecodeError> {
    let (mut labels, mut tags) = (Vec::new(), Tags::default());
    FieldValue::Bytes(body, 0).each(1, |message| {
        let mut store = || {
            let series = range(message)
                .and_then(|range| TimeSeries::at(body, range))
                .ok_or("invalid protobuf message")?;
            labels.clear();
            series.labels_into(&mut labels)?;
            let mut exemplars = Vec::new();
            series.walk_exemplars(|exemplar| exemplars.extend(exemplar))?;
            Series { message, labels: &labels, exemplars, histograms: 4, kind: Temporality::Unspecified }
                .store(&mut tags, points)
        };
        let outcome = store();
        points.record_outcome(outcome, || name(&labels))
    })?;
    Ok(walk_metadata(body, |metadata| _ = points.metadata.insert(metadata.metric.clone(), metadata))?)
}

pub(super) fn decode_2(body: &[u8], points: &mut Points) -> Result<(), DecodeError> {
    let symbols = Symbols::parse(body)?;
    let (mut labels, mut tags) = (Vec::new(), Tags::default());
    FieldValue::Bytes(body, 0).each(5, |message| {
        let mut store = || {
            let series = range(message)
                .and_then(|range| TimeSeries2::at(body, &symbols, range))
                .ok_or("invalid protobuf message")?;
            series.labels_into(&mut labels)?.map_err(ItemError::Rejected)?;
            let metadata =
                series.metadata(&labels)?.map_err(ItemError::Rejected)?.map(|metadata| metadata.to_model());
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
            let kind = if is_gauge { Temporality::Unspecified } else { Temporality::Cumulative };
            Series { message, labels: &labels, exemplars, histograms: 3, kind }.store(&mut tags, points)
        };
        let outcome = store();
        points.record_outcome(outcome, || name(&labels))
    })
}

impl Series<'_> {
    fn store(self, tags: &mut Tags, points: &mut Points) -> Result<(), ItemError> {
        if let Some(("", value)) = self.labels.first() {
            return Err(ItemError::Rejected(format!("label with an empty name (value {value:?})")));
        }
        if let Some(pair) = self.labels.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(ItemError::Rejected(format!("duplicate label name {:?}", pair[0].0)));
        }
        tags.truncate(0);
        self.labels.iter().for_each(|(name, value)| tags.push(Rank::Own, name, value));
        // Early clients of 2.0 send one start timestamp for the whole series.
        let [created] = self.message.get([6])?;
        let start_ms =
            |own: FieldValue<'_>| if own.number() == 0 { created } else { own }.number().cast_signed();
        let mut invalid = Ok(());
        self.message.walk(|number, item| {
            if number == 2 {
                let [value, time, start] = item.get([1, 2, 3])?;
                points.push(
                    tags,
                    Point {
                        start_ms: start_ms(start),
                        temporality: self.kind,
                        ..Point::float(time.number().cast_signed(), value.double())
                    },
                )?;
            } else if number == self.histograms {
                let message = PbHistogram::decode(item.bytes()).map_err(ItemError::rejected)?;
                match message.to_model() {
                    Ok(histogram) => {
                        let kind = if histogram.hint == CounterResetHint::Gauge {
                            Temporality::Unspecified
                        } else {
                            self.kind
                        };
                        let (start_ms, value) =
                            (start_ms(item.get([17])?[0]), Some(PointValue::Histogram(Arc::new(histogram))));
                        points.push(
                            tags,
                            Point {
                                time_ms: message.timestamp,
                                start_ms,
                                value,
                                temporality: kind,
                                ..Point::default()
                            },
                        )?;
                    }
                    Err(error) => invalid = Err(ItemError::rejected(error)),
                }
            }
            Ok::<_, ItemError>(())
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

#[cfg(test)]
mod tests {
    use saturn_model::{Labels, MemoryPool, Sample, TimestampMs};

    use super::*;
    use crate::prometheus::remote_write::put_time_series;

    /// The agent's gateway, Kafka and HA pairs use this decoder.
    #[test]
    fn labels_may_come_in_any_order_but_not_twice() {
        let sorted = [("__name__", "m"), ("cpu", "0"), ("job", "node"), ("mode", "idle")];
        let unsorted = [("__name__", "m"), ("mode", "idle"), ("job", "node"), ("cpu", "0")];
        let duplicate = [("__name__", "m"), ("mode", "idle"), ("job", "node"), ("mode", "user")];
        let mut body = Vec::new();
        for labels in [sorted, unsorted, duplicate] {
            put_time_series(&mut body, labels, &[Sample { timestamp: TimestampMs(1), value: 1.0 }]);
        }
        let mut points =
            Points::new(Arc::default(), 1, (1 << 20, MemoryPool::unlimited().empty_reservation()));
        decode(&body, &mut points).expect("well-formed");
        let expected = Labels::from_pairs(sorted).expect("valid");
        assert_eq!(points.iter().map(|(labels, _)| labels).collect::<Vec<_>>(), [expected.as_encoded(); 2]);
        assert_eq!(points.skipped.count, 1);
        assert!(
            points.skipped.messages[0].ends_with("duplicate label name \"mode\""),
            "{:?}",
            points.skipped
        );
    }
}
