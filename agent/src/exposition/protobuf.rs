//! Parser for the protobuf exposition format (`io/prometheus/client/metrics.proto`), the only one that
//! supports native histograms.

use std::sync::Arc;

use anyhow::Context as _;
use prost::Message as _;
use saturn_formats::collection::SampleDetail;
use saturn_formats::prometheus::auxiliary::PbLabel;
use saturn_formats::prometheus::client_model::{
    Bucket, Exemplar, Family, Histogram, Metric, Number, Summary, Timestamp,
};
use saturn_formats::prometheus::exposition::format_bound;
use saturn_model::{Labels, TimestampMs};

use super::{Exposition, NO_TIME, ParseOptions};

/// The metric types, indexed by their protobuf enum value.
const TYPES: [&str; 6] = ["counter", "gauge", "summary", "untyped", "histogram", "gaugehistogram"];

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
                let native = Some(Arc::new(histogram.to_native(kind != "histogram")?));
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
