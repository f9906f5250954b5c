//! Compares Saturn's OTLP decoder with the message types that the OpenTelemetry project generates: random
//! requests are encoded with those types, and the decoded points must match their fields.

use std::collections::BTreeMap;

use anyhow::Result;
use fastrand::Rng;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::metrics::v1::exponential_histogram_data_point::Buckets;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::summary_data_point::ValueAtQuantile;
use opentelemetry_proto::tonic::metrics::v1::{
    AggregationTemporality, ExponentialHistogram, ExponentialHistogramDataPoint, Gauge, Histogram,
    HistogramDataPoint, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics, Sum, Summary,
    SummaryDataPoint, number_data_point,
};
use prost::Message as _;
use saturn_formats::decoders::{IngestFormat, PointValue};
use saturn_model::decode_label_pairs;
use serde_json::json;

use super::expected::empty_points;

const CUMULATIVE: i32 = AggregationTemporality::Cumulative as i32;

/// Expected values, by a suffix of the metric name followed by the value of `le` or `quantile`.
type Values = Vec<(String, String)>;

fn float(suffix: &str, value: f64) -> (String, String) {
    (suffix.to_owned(), value.to_string())
}

fn native(schema: i32, count: f64, sum: f64, buckets: impl Iterator<Item = (i32, f64)>) -> String {
    format!("{schema} {count} {sum} {:?}", buckets.collect::<Vec<_>>())
}

/// An attribute of a random type, and the value of its label.
fn attribute(rng: &mut Rng) -> (KeyValue, String) {
    let (text, number, flag) = (format!("é{}", rng.char(..)), rng.i64(..), rng.bool());
    let (value, label) = match rng.u8(..3) {
        0 => (any_value::Value::StringValue(text.clone()), text),
        1 => (any_value::Value::IntValue(number), number.to_string()),
        _ => (any_value::Value::BoolValue(flag), flag.to_string()),
    };
    (
        KeyValue { key: "a.b".into(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() },
        label,
    )
}

/// One data point of a random type.
fn data(rng: &mut Rng, attributes: Vec<KeyValue>, time_unix_nano: u64) -> (Data, Values) {
    let (sum, integer) = (rng.f64() * 1e9, rng.i32(..));
    let counts: Vec<u64> = (0..rng.usize(1..6)).map(|_| rng.u64(1..1 << 40)).collect();
    let count: u64 = counts.iter().sum();
    let number = |value| {
        vec![NumberDataPoint {
            attributes: attributes.clone(),
            time_unix_nano,
            value: Some(value),
            ..Default::default()
        }]
    };
    let mut totals = vec![float("_sum", sum), float("_count", count as f64)];
    match rng.u8(..5) {
        0 => (
            Data::Gauge(Gauge { data_points: number(number_data_point::Value::AsInt(integer.into())) }),
            vec![float("", integer.into())],
        ),
        1 => {
            let data_points = number(number_data_point::Value::AsDouble(sum));
            (
                Data::Sum(Sum { data_points, aggregation_temporality: CUMULATIVE, is_monotonic: true }),
                vec![float("_total", sum)],
            )
        }
        2 => {
            let explicit_bounds: Vec<f64> = (1..counts.len()).map(|bound| bound as f64 / 4.0).collect();
            let bounds = explicit_bounds.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
            let bucket = |(at, le)| float(&format!("_bucket{le}"), counts[..=at].iter().sum::<u64>() as f64);
            totals.extend(bounds.enumerate().map(bucket));
            let point = HistogramDataPoint {
                attributes,
                time_unix_nano,
                count,
                sum: Some(sum),
                bucket_counts: counts,
                explicit_bounds,
                ..Default::default()
            };
            (
                Data::Histogram(Histogram { data_points: vec![point], aggregation_temporality: CUMULATIVE }),
                totals,
            )
        }
        3 => {
            let quantile_values = vec![ValueAtQuantile { quantile: 0.5, value: integer.into() }];
            totals.push(float("0.5", integer.into()));
            let point = SummaryDataPoint {
                attributes,
                time_unix_nano,
                count,
                sum,
                quantile_values,
                ..Default::default()
            };
            (Data::Summary(Summary { data_points: vec![point] }), totals)
        }
        _ => {
            let (scale, offset) = (rng.i32(-4..=8), rng.i32(-20..20));
            // Prometheus numbers a bucket by its upper bound, and OpenTelemetry by its lower bound.
            let expected = native(
                scale,
                count as f64,
                sum,
                (offset + 1..).zip(counts.iter().map(|count| *count as f64)),
            );
            let positive = Some(Buckets { offset, bucket_counts: counts });
            let point = ExponentialHistogramDataPoint {
                attributes,
                time_unix_nano,
                count,
                sum: Some(sum),
                scale,
                positive,
                ..Default::default()
            };
            let data = ExponentialHistogram { data_points: vec![point], aggregation_temporality: CUMULATIVE };
            (Data::ExponentialHistogram(data), vec![(String::new(), expected)])
        }
    }
}

#[test]
fn random_requests_decode_to_the_values_that_were_encoded() -> Result<()> {
    for seed in 0..500 {
        let (rng, mut points) = (&mut Rng::with_seed(seed), empty_points(json!({}))?);
        let (mut metrics, mut expected) = (Vec::new(), BTreeMap::new());
        for number in 0..rng.u8(1..8) {
            let (name, time_ms) = (format!("m{number}"), points.now_ms - rng.i64(0..60_000));
            let (attribute, label) = attribute(rng);
            let (data, values) = data(rng, vec![attribute], time_ms.unsigned_abs() * 1_000_000);
            let sample = |(suffix, value)| (format!("{name}{suffix}"), (label.clone(), time_ms, value));
            expected.extend(values.into_iter().map(sample));
            metrics.push(Metric { name, data: Some(data), ..Metric::default() });
        }
        let scope_metrics = vec![ScopeMetrics { metrics, ..ScopeMetrics::default() }];
        let resource_metrics = vec![ResourceMetrics { scope_metrics, ..ResourceMetrics::default() }];
        IngestFormat::Otlp
            .decode(&ExportMetricsServiceRequest { resource_metrics }.encode_to_vec(), &mut points)?;

        let decoded = points.iter().map(|(labels, point)| {
            let labels: BTreeMap<_, _> = decode_label_pairs(labels).collect();
            let bound = labels.get("le").or(labels.get("quantile")).unwrap_or(&"");
            let value = match point.value.as_ref().expect("a value") {
                PointValue::Float(value) => value.to_string(),
                PointValue::Histogram(found) => {
                    native(found.schema, found.count, found.sum, found.positive.iter())
                }
            };
            (format!("{}{bound}", labels["__name__"]), (labels["a_b"].to_owned(), point.time_ms, value))
        });
        assert_eq!(decoded.collect::<BTreeMap<_, _>>(), expected, "seed {seed}: {:?}", points.skipped);
    }
    Ok(())
}
