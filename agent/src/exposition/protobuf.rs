//! Parser for the protobuf exposition format (`io/prometheus/client/metrics.proto`), the only one that
//! supports native histograms.

use std::sync::Arc;

use anyhow::Context as _;
use prost::Message;
use saturn_formats::collection::SampleDetail;
use saturn_formats::prometheus::auxiliary::PbLabel;
use saturn_formats::prometheus::exposition::format_bound;
use saturn_formats::prometheus::histogram::{BucketSpan, PbHistogram};
use saturn_model::{Labels, TimestampMs};

use super::{Exposition, NO_TIME, ParseOptions};

/// The metric types, indexed by their protobuf enum value.
const TYPES: [&str; 6] = ["counter", "gauge", "summary", "untyped", "histogram", "gaugehistogram"];
const GAUGE_HINT: i32 = 3;

#[derive(Message)]
struct Family {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    help: String,
    #[prost(uint64, tag = "3")]
    kind: u64,
    #[prost(message, repeated, tag = "4")]
    metrics: Vec<Metric>,
    #[prost(string, tag = "5")]
    unit: String,
}

#[derive(Message)]
struct Metric {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<PbLabel>,
    #[prost(message, optional, tag = "2")]
    gauge: Option<Number>,
    #[prost(message, optional, tag = "3")]
    counter: Option<Number>,
    #[prost(message, optional, tag = "4")]
    summary: Option<Summary>,
    #[prost(message, optional, tag = "5")]
    untyped: Option<Number>,
    #[prost(int64, tag = "6")]
    time_ms: i64,
    #[prost(message, optional, tag = "7")]
    histogram: Option<Histogram>,
}

#[derive(Message)]
struct Number {
    #[prost(double, tag = "1")]
    value: f64,
    #[prost(message, optional, tag = "2")]
    exemplar: Option<Exemplar>,
    #[prost(message, optional, tag = "3")]
    start: Option<Timestamp>,
}

#[derive(Message)]
struct Summary {
    #[prost(uint64, tag = "1")]
    count: u64,
    #[prost(double, tag = "2")]
    sum: f64,
    #[prost(message, repeated, tag = "3")]
    quantiles: Vec<Quantile>,
    #[prost(message, optional, tag = "4")]
    start: Option<Timestamp>,
}

#[derive(Message)]
struct Quantile {
    #[prost(double, tag = "1")]
    quantile: f64,
    #[prost(double, tag = "2")]
    value: f64,
}

#[derive(Message)]
struct Histogram {
    #[prost(uint64, tag = "1")]
    count: u64,
    #[prost(double, tag = "2")]
    sum: f64,
    #[prost(message, repeated, tag = "3")]
    buckets: Vec<Bucket>,
    #[prost(double, tag = "4")]
    count_float: f64,
    #[prost(sint32, tag = "5")]
    schema: i32,
    #[prost(double, tag = "6")]
    zero_threshold: f64,
    #[prost(uint64, tag = "7")]
    zero_count: u64,
    #[prost(double, tag = "8")]
    zero_count_float: f64,
    #[prost(message, repeated, tag = "9")]
    negative_spans: Vec<BucketSpan>,
    #[prost(sint64, repeated, tag = "10")]
    negative_deltas: Vec<i64>,
    #[prost(double, repeated, tag = "11")]
    negative_counts: Vec<f64>,
    #[prost(message, repeated, tag = "12")]
    positive_spans: Vec<BucketSpan>,
    #[prost(sint64, repeated, tag = "13")]
    positive_deltas: Vec<i64>,
    #[prost(double, repeated, tag = "14")]
    positive_counts: Vec<f64>,
    #[prost(message, optional, tag = "15")]
    start: Option<Timestamp>,
    #[prost(message, repeated, tag = "16")]
    exemplars: Vec<Exemplar>,
}

#[derive(Message)]
struct Bucket {
    #[prost(uint64, tag = "1")]
    count: u64,
    #[prost(double, tag = "2")]
    bound: f64,
    #[prost(message, optional, tag = "3")]
    exemplar: Option<Exemplar>,
    #[prost(double, tag = "4")]
    count_float: f64,
}

#[derive(Message)]
struct Exemplar {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<PbLabel>,
    #[prost(double, tag = "2")]
    value: f64,
    #[prost(message, optional, tag = "3")]
    time: Option<Timestamp>,
}

#[derive(Message)]
struct Timestamp {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int64, tag = "2")]
    nanos: i64,
}

impl Timestamp {
    fn ms(&self) -> i64 {
        self.seconds.saturating_mul(1000).saturating_add(self.nanos / 1_000_000)
    }
}

fn pairs(labels: &[PbLabel]) -> impl Iterator<Item = (&str, &str)> {
    labels.iter().map(|label| (&label.name[..], &label.value[..]))
}

pub(super) fn read(
    exposition: &mut Exposition,
    mut body: &[u8],
    options: ParseOptions,
) -> anyhow::Result<()> {
    while !body.is_empty() && exposition.is_within_limit(options) {
        let family = Family::decode_length_delimited(&mut body)?;
        let kind = *TYPES
            .get(family.kind as usize)
            .with_context(|| format!("unknown type for metric {:?}", family.name))?;
        for (word, text) in [
            ("# HELP ", &family.help.replace('\\', "\\\\")[..]),
            ("# TYPE ", kind),
            ("# UNIT ", &family.unit),
        ] {
            exposition.shape.extend_from_slice(word.as_bytes());
            exposition.put_quoted(&[&family.name]);
            exposition.put_line(&format!(" {text}"));
        }
        for metric in &family.metrics {
            Writer { exposition, name: &family.name, metric, options }
                .write(kind)
                .with_context(|| format!("metric {:?}", family.name))?;
            anyhow::ensure!(
                exposition.shape.len() <= crate::client::BODY_BYTES_MAX,
                "body size limit exceeded"
            );
        }
    }
    Ok(())
}

/// Writes one protobuf metric as exposition lines.
struct Writer<'a> {
    exposition: &'a mut Exposition,
    name: &'a str,
    metric: &'a Metric,
    options: ParseOptions,
}

impl Writer<'_> {
    fn detail(&self, start: &Option<Timestamp>, exemplars: &[Exemplar]) -> SampleDetail {
        let exemplars = exemplars.iter().filter_map(|Exemplar { labels, value, time }| {
            let timestamp = TimestampMs(time.as_ref().map_or(NO_TIME, Timestamp::ms));
            Some(saturn_model::Exemplar {
                timestamp,
                value: *value,
                labels: Labels::from_pairs(pairs(labels)).ok()?,
            })
        });
        SampleDetail {
            time_ms: Some(self.metric.time_ms).filter(|time_ms| *time_ms != 0),
            start_ms: start.as_ref().filter(|_| self.options.start_timestamps).map_or(0, Timestamp::ms),
            histogram: None,
            exemplars: exemplars.collect(),
        }
    }

    fn put(&mut self, suffix: &str, bound: &[(&str, &str)], value: f64, detail: SampleDetail) {
        let labels: Vec<_> = pairs(&self.metric.labels).chain(bound.iter().copied()).collect();
        self.exposition.put_detail(detail);
        self.exposition.put(&[self.name, suffix], &labels, value);
    }

    fn write(&mut self, kind: &str) -> anyhow::Result<()> {
        let Metric { gauge, counter, untyped, summary, histogram, .. } = self.metric;
        if let Some(Number { value, exemplar, start }) =
            [gauge, counter, untyped].into_iter().flatten().next()
        {
            self.put("", &[], *value, self.detail(start, exemplar.as_slice()));
        } else if let Some(Summary { count, sum, quantiles, start }) = summary {
            self.put("_count", &[], *count as f64, self.detail(start, &[]));
            self.put("_sum", &[], *sum, self.detail(start, &[]));
            for one in quantiles {
                self.put(
                    "",
                    &[("quantile", &format_bound(one.quantile))],
                    one.value,
                    self.detail(start, &[]),
                );
            }
        } else if let Some(histogram) = histogram {
            let is_native = self.options.native_histograms && histogram.is_native();
            if is_native {
                let native =
                    Some(Arc::new(histogram.native(if kind == "histogram" { 0 } else { GAUGE_HINT })?));
                self.put(
                    "",
                    &[],
                    histogram.sum,
                    SampleDetail { histogram: native, ..self.detail(&histogram.start, &histogram.exemplars) },
                );
            }
            if !is_native || self.options.keep_classic_histograms && !histogram.buckets.is_empty() {
                self.classic(histogram);
            }
        }
        Ok(())
    }

    fn classic(&mut self, Histogram { count, count_float, sum, buckets, start, .. }: &Histogram) {
        let count = count_float.max(*count as f64);
        self.put("_count", &[], count, self.detail(start, &[]));
        self.put("_sum", &[], *sum, self.detail(start, &[]));
        for Bucket { count, count_float, bound, exemplar } in buckets {
            self.put(
                "_bucket",
                &[("le", &format_bound(*bound))],
                count_float.max(*count as f64),
                self.detail(start, exemplar.as_slice()),
            );
        }
        if buckets.last().is_none_or(|last| last.bound != f64::INFINITY) {
            self.put("_bucket", &[("le", "+Inf")], count, self.detail(start, &[]));
        }
    }
}

impl Histogram {
    fn is_native(&self) -> bool {
        self.positive_spans.len() + self.negative_spans.len() > 0
            || self.zero_threshold > 0.0
            || self.zero_count > 0
    }

    fn native(&self, reset_hint: i32) -> anyhow::Result<saturn_model::Histogram> {
        let absolute = |deltas: &[i64], counts: &[f64]| {
            let sums = deltas.iter().scan(0.0, |count, delta| {
                *count += *delta as f64;
                Some(*count)
            });
            sums.chain(counts.iter().copied()).collect()
        };
        let message = PbHistogram {
            count_float: Some(self.count_float.max(self.count as f64)),
            zero_count_float: Some(self.zero_count_float.max(self.zero_count as f64)),
            sum: self.sum,
            schema: self.schema,
            zero_threshold: self.zero_threshold,
            negative_spans: self.negative_spans.clone(),
            negative_counts: absolute(&self.negative_deltas, &self.negative_counts),
            positive_spans: self.positive_spans.clone(),
            positive_counts: absolute(&self.positive_deltas, &self.positive_counts),
            reset_hint,
            ..PbHistogram::default()
        };
        Ok(message.to_model()?)
    }
}
