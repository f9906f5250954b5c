//! The messages of the protobuf exposition format, the only one that supports native histograms.
//!
//! Source: `io/prometheus/client/metrics.proto`.

#![expect(missing_docs, reason = "the fields are those of the schema")]

use prost::Message;
use saturn_model::InvalidHistogram;

use super::auxiliary::PbLabel;
use super::histogram::{BucketSpan, PbHistogram};

/// The media type of a sequence of length-prefixed [`Family`] messages.
pub const CONTENT_TYPE: &str =
    "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";

/// Values of [`Family::kind`].
pub const UNTYPED: u64 = 3;
pub const HISTOGRAM: u64 = 4;
pub const GAUGE_HISTOGRAM: u64 = 5;

const GAUGE_HINT: i32 = 3;

/// The series of one metric.
#[derive(Message)]
pub struct Family {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub help: String,
    #[prost(uint64, tag = "3")]
    pub kind: u64,
    #[prost(message, repeated, tag = "4")]
    pub metrics: Vec<Metric>,
    #[prost(string, tag = "5")]
    pub unit: String,
}

/// One series, with the field for the type of its family.
#[derive(Message)]
pub struct Metric {
    #[prost(message, repeated, tag = "1")]
    pub labels: Vec<PbLabel>,
    #[prost(message, optional, tag = "2")]
    pub gauge: Option<Number>,
    #[prost(message, optional, tag = "3")]
    pub counter: Option<Number>,
    #[prost(message, optional, tag = "4")]
    pub summary: Option<Summary>,
    #[prost(message, optional, tag = "5")]
    pub untyped: Option<Number>,
    #[prost(int64, tag = "6")]
    pub time_ms: i64,
    #[prost(message, optional, tag = "7")]
    pub histogram: Option<Histogram>,
}

/// A gauge, a counter or an untyped value.
#[derive(Message)]
pub struct Number {
    #[prost(double, tag = "1")]
    pub value: f64,
    #[prost(message, optional, tag = "2")]
    pub exemplar: Option<Exemplar>,
    #[prost(message, optional, tag = "3")]
    pub start: Option<Timestamp>,
}

/// A summary.
#[derive(Message)]
pub struct Summary {
    #[prost(uint64, tag = "1")]
    pub count: u64,
    #[prost(double, tag = "2")]
    pub sum: f64,
    #[prost(message, repeated, tag = "3")]
    pub quantiles: Vec<Quantile>,
    #[prost(message, optional, tag = "4")]
    pub start: Option<Timestamp>,
}

/// One quantile of a summary.
#[derive(Message)]
pub struct Quantile {
    #[prost(double, tag = "1")]
    pub quantile: f64,
    #[prost(double, tag = "2")]
    pub value: f64,
}

/// A histogram with classic buckets, native ones, or both.
#[derive(Message)]
pub struct Histogram {
    #[prost(uint64, tag = "1")]
    pub count: u64,
    #[prost(double, tag = "2")]
    pub sum: f64,
    #[prost(message, repeated, tag = "3")]
    pub buckets: Vec<Bucket>,
    #[prost(double, tag = "4")]
    pub count_float: f64,
    #[prost(sint32, tag = "5")]
    pub schema: i32,
    #[prost(double, tag = "6")]
    pub zero_threshold: f64,
    #[prost(uint64, tag = "7")]
    pub zero_count: u64,
    #[prost(double, tag = "8")]
    pub zero_count_float: f64,
    #[prost(message, repeated, tag = "9")]
    pub negative_spans: Vec<BucketSpan>,
    #[prost(sint64, repeated, tag = "10")]
    pub negative_deltas: Vec<i64>,
    #[prost(double, repeated, tag = "11")]
    pub negative_counts: Vec<f64>,
    #[prost(message, repeated, tag = "12")]
    pub positive_spans: Vec<BucketSpan>,
    #[prost(sint64, repeated, tag = "13")]
    pub positive_deltas: Vec<i64>,
    #[prost(double, repeated, tag = "14")]
    pub positive_counts: Vec<f64>,
    #[prost(message, optional, tag = "15")]
    pub start: Option<Timestamp>,
    #[prost(message, repeated, tag = "16")]
    pub exemplars: Vec<Exemplar>,
}

/// A classic bucket. Its count includes the lower buckets.
#[derive(Message)]
pub struct Bucket {
    #[prost(uint64, tag = "1")]
    pub count: u64,
    #[prost(double, tag = "2")]
    pub bound: f64,
    #[prost(message, optional, tag = "3")]
    pub exemplar: Option<Exemplar>,
    #[prost(double, tag = "4")]
    pub count_float: f64,
}

/// An exemplar.
#[derive(Message)]
pub struct Exemplar {
    #[prost(message, repeated, tag = "1")]
    pub labels: Vec<PbLabel>,
    #[prost(double, tag = "2")]
    pub value: f64,
    #[prost(message, optional, tag = "3")]
    pub time: Option<Timestamp>,
}

/// `google.protobuf.Timestamp`
#[derive(Message)]
pub struct Timestamp {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int64, tag = "2")]
    pub nanos: i64,
}

impl Timestamp {
    /// The time in Unix milliseconds.
    pub fn ms(&self) -> i64 {
        self.seconds.saturating_mul(1000).saturating_add(self.nanos / 1_000_000)
    }
}

impl Histogram {
    /// Whether it has native buckets.
    pub fn is_native(&self) -> bool {
        self.positive_spans.len() + self.negative_spans.len() > 0
            || self.zero_threshold > 0.0
            || self.zero_count > 0
    }

    /// Returns the native histogram.
    ///
    /// # Errors
    ///
    /// If it is invalid.
    pub fn to_native(&self, is_gauge: bool) -> Result<saturn_model::Histogram, InvalidHistogram> {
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
            reset_hint: if is_gauge { GAUGE_HINT } else { 0 },
            ..PbHistogram::default()
        };
        message.to_model()
    }

    /// Converts a native histogram. The format has custom buckets only as classic ones.
    pub fn from_native(histogram: &saturn_model::Histogram) -> Self {
        let message = PbHistogram::from_model(0, histogram);
        let totals = Self {
            count: message.count_int.unwrap_or_default(),
            count_float: message.count_float.unwrap_or_default(),
            sum: message.sum,
            ..Self::default()
        };
        if histogram.uses_custom_buckets() {
            return Self { buckets: classic_buckets(histogram), ..totals };
        }

        let mut native = Self {
            schema: message.schema,
            zero_threshold: message.zero_threshold,
            zero_count: message.zero_count_int.unwrap_or_default(),
            zero_count_float: message.zero_count_float.unwrap_or_default(),
            negative_spans: message.negative_spans,
            negative_deltas: message.negative_deltas,
            negative_counts: message.negative_counts,
            positive_spans: message.positive_spans,
            positive_deltas: message.positive_deltas,
            positive_counts: message.positive_counts,
            ..totals
        };
        // By convention, an empty span marks a histogram without observations as native.
        if !native.is_native() {
            native.positive_spans.push(BucketSpan::default());
        }
        native
    }
}

fn classic_buckets(histogram: &saturn_model::Histogram) -> Vec<Bucket> {
    let is_whole = histogram.has_whole_counts();
    let mut counts = histogram.positive.iter().peekable();
    let mut total = 0.0;
    let bucket = |(index, bound): (i32, &f64)| {
        total += counts.next_if(|(own, _)| *own == index).map_or(0.0, |(_, count)| count);
        let empty = Bucket { bound: *bound, ..Bucket::default() };
        if is_whole {
            Bucket { count: total as u64, ..empty }
        } else {
            Bucket { count_float: total, ..empty }
        }
    };
    (0..).zip(histogram.custom_values.iter()).map(bucket).collect()
}

#[cfg(test)]
mod tests {
    use saturn_model::Buckets;

    use super::*;

    #[test]
    fn native_histograms_survive_the_format() {
        let empty = saturn_model::Histogram { schema: 2, ..Default::default() };
        let with_counts = |counts: [f64; 2]| saturn_model::Histogram {
            count: counts[0] + counts[1],
            sum: 4.5,
            positive: Buckets::from_indexed([(1, counts[0]), (7, counts[1])]),
            ..empty.clone()
        };

        for histogram in [with_counts([3.0, 1.0]), with_counts([0.5, 2.0]), empty.clone()] {
            let message = Histogram::decode(&*Histogram::from_native(&histogram).encode_to_vec()).unwrap();
            let read = message.to_native(false).unwrap();

            assert!(message.is_native());
            assert_eq!((read.schema, read.count, read.sum), (2, histogram.count, histogram.sum));
            assert!(read.positive.iter().eq(histogram.positive.iter()));
        }
    }

    #[test]
    fn custom_buckets_become_classic_ones() {
        let message = Histogram::from_native(&saturn_model::Histogram {
            schema: -53,
            count: 6.0,
            custom_values: vec![0.1, 1.0, 10.0].into(),
            positive: Buckets::from_indexed([(0, 2.0), (2, 3.0), (3, 1.0)]),
            ..Default::default()
        });

        let buckets = Vec::from_iter(message.buckets.iter().map(|bucket| (bucket.bound, bucket.count)));
        assert_eq!(buckets, [(0.1, 2), (1.0, 2), (10.0, 5)]);
        assert!(message.count == 6 && !message.is_native());
    }
}
