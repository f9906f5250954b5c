//! Converts one OTLP data point to samples.

use std::sync::Arc;

use saturn_model::{
    BUCKETS_MAX, Buckets, CUSTOM_BUCKETS_SCHEMA, CountKind, CounterResetHint, Exemplar, Histogram,
    LabelsBuilder, METRIC_NAME, STALE_NAN_BITS, TimestampMs,
};

use super::{attributes, names};
use crate::decoders::message::FieldValue;
use crate::decoders::points::{ItemError, Point, PointValue, Points, Temporality};
use crate::decoders::settings::OtlpSettings;
use crate::decoders::tags::{Rank, Tags};
use crate::decoders::timestamps::WrongUnit;

/// The zero threshold that Prometheus uses if the client sends none.
const ZERO_THRESHOLD: f64 = 1e-128;
/// The flag of a point that ends its series.
const NO_RECORDED_VALUE: u64 = 1;
/// A larger exemplar has too many attributes for Prometheus anyway.
const EXEMPLAR_BYTES_MAX: usize = 2048;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MetricShape {
    Gauge,
    Sum,
    Histogram,
    Exponential,
    Summary,
}

impl MetricShape {
    /// All shapes, in the order of their protobuf fields.
    pub(super) const ALL: [Self; 5] =
        [Self::Gauge, Self::Sum, Self::Histogram, Self::Exponential, Self::Summary];

    /// The numbers of the fields with a point's attributes, flags and exemplars. No field has the number 0.
    fn fields(self) -> [u64; 3] {
        match self {
            Self::Gauge | Self::Summary => [7, 8, 0],
            Self::Sum => [7, 8, 5],
            Self::Histogram => [9, 10, 8],
            Self::Exponential => [1, 10, 11],
        }
    }
}

/// Converts the data points of one metric, and adds their samples to `points`.
pub(super) struct MetricConverter<'a> {
    pub(super) name: &'a str,
    pub(super) shape: MetricShape,
    pub(super) kind: Temporality,
    pub(super) origin: u64,
    pub(super) settings: &'a OtlpSettings,
    pub(super) tags: &'a mut Tags,
    pub(super) points: &'a mut Points,
    /// Whether the data point has yielded a sample.
    pub(super) has_sample: bool,
}

/// The properties that all samples of a data point share.
struct PointContext {
    time_ms: i64,
    start_ms: i64,
    is_stale: bool,
    /// Number of tags that they share.
    tags: usize,
}

fn ms(nanoseconds: FieldValue<'_>) -> i64 {
    (nanoseconds.number() / 1_000_000).cast_signed()
}

fn number(double: FieldValue<'_>, integer: FieldValue<'_>) -> f64 {
    if integer.is_present() { integer.number().cast_signed() as f64 } else { double.double() }
}

/// The shortest decimal number, without an exponent.
fn format_bound(bound: f64) -> String {
    if bound.is_infinite() { format!("{bound:+}").replace("inf", "Inf") } else { bound.to_string() }
}

impl MetricConverter<'_> {
    pub(super) fn add(mut self, point: FieldValue<'_>) -> Result<(), ItemError> {
        let [of_attributes, of_flags, of_exemplars] = self.shape.fields();
        let (mut fields, mut exemplars, mut is_stale) = ([FieldValue::Absent; 7], Vec::new(), false);
        point.walk(|number, item| {
            if number == of_attributes && self.settings.flattens_maps {
                attributes::flatten(item, &[], &mut |key, value| {
                    names::push_label(self.tags, self.settings, Rank::Own, (key, value))
                })?;
            } else if number == of_attributes {
                let (key, value) = attributes::read(item)?;
                names::push_label(self.tags, self.settings, Rank::Own, (key, &value))?;
            } else if number == of_flags {
                is_stale = item.number() & NO_RECORDED_VALUE != 0;
            } else if number == of_exemplars && exemplars.len() < BUCKETS_MAX {
                exemplars.push(exemplar(item)?);
            } else if number < 7 {
                fields[number as usize] = item;
            }
            Ok::<_, ItemError>(())
        })?;
        let [_, _, start, time, count_or_double, sum, integer] = fields;
        if time.number() == 0 {
            return Err("data point has no timestamp".into());
        }
        if let Some(wrong) = WrongUnit::detect(time.number().cast_signed(), 1, self.points.now_ms) {
            return Err(ItemError::rejected(wrong));
        }
        let context =
            PointContext { time_ms: ms(time), start_ms: ms(start), is_stale, tags: self.tags.len() };
        let count = count_or_double.number() as f64;
        match self.shape {
            MetricShape::Gauge | MetricShape::Sum => {
                if !is_stale && !count_or_double.is_present() && !integer.is_present() {
                    // Prometheus stores 0 too.
                    let warning =
                        format!("stored 0 for a point of {:.100} without asDouble or asInt", self.name);
                    self.points.notes.warnings.add(warning);
                }
                self.float(&context, ("", None), number(count_or_double, integer), exemplars)
            }
            MetricShape::Histogram => self.histogram(&context, (point, count, sum), exemplars),
            MetricShape::Exponential => self.native(
                &context,
                Histogram { count, sum: sum.double(), ..exponential(point)? },
                exemplars,
            ),
            MetricShape::Summary => {
                self.float(&context, ("_sum", None), sum.double(), Vec::new())?;
                self.float(&context, ("_count", None), count, Vec::new())?;
                self.kind = Temporality::Unspecified;
                point.each(6, |quantile| {
                    let [quantile, value] = quantile.get([1, 2])?.map(FieldValue::double);
                    self.float(&context, ("", Some(("quantile", quantile))), value, Vec::new())
                })
            }
        }
    }

    fn histogram(
        &mut self,
        context: &PointContext,
        (point, count, sum): (FieldValue<'_>, f64, FieldValue<'_>),
        mut exemplars: Vec<Exemplar>,
    ) -> Result<(), ItemError> {
        let (counts, bounds) = (point.fixed_list(6, BUCKETS_MAX)?, point.fixed_list(7, BUCKETS_MAX)?);
        if bounds.len() == BUCKETS_MAX {
            return Err(too_many_buckets());
        }
        if let Temporality::Delta(layout) = &mut self.kind {
            *layout = bounds.iter().fold(0, |hash, bound| crc32c::crc32c_append(hash, &bound.to_le_bytes()));
        }
        let (counts, bounds) =
            (counts.into_iter().map(|count| count as f64), bounds.into_iter().map(f64::from_bits));
        if self.settings.convert_histograms_to_nhcb {
            let (positive, custom_values) = (
                Buckets::from_indexed((0..).zip(counts).filter(|(_, count)| *count > 0.0)),
                bounds.collect(),
            );
            let histogram = Histogram {
                schema: CUSTOM_BUCKETS_SCHEMA,
                count,
                sum: sum.double(),
                positive,
                custom_values,
                ..Histogram::default()
            };
            return self.native(context, histogram, exemplars);
        }
        if sum.is_present() {
            self.float(context, ("_sum", None), sum.double(), Vec::new())?;
        }
        self.float(context, ("_count", None), count, Vec::new())?;
        exemplars.sort_by(|a, b| b.value.total_cmp(&a.value));
        let mut below = 0.0;
        for (bound, count) in bounds.zip(counts).filter(|(bound, _)| *bound != f64::INFINITY) {
            below += count;
            let own = std::iter::from_fn(|| exemplars.pop_if(|exemplar| exemplar.value <= bound)).collect();
            self.float(context, ("_bucket", Some(("le", bound))), below, own)?;
        }
        self.float(context, ("_bucket", Some(("le", f64::INFINITY))), count, exemplars)
    }

    fn float(
        &mut self,
        context: &PointContext,
        (suffix, bound): (&str, Option<(&str, f64)>),
        value: f64,
        exemplars: Vec<Exemplar>,
    ) -> Result<(), ItemError> {
        self.tags.truncate(context.tags);
        match suffix {
            "" => self.tags.push(Rank::Fixed, METRIC_NAME, self.name),
            _ => self.tags.push(Rank::Fixed, METRIC_NAME, &[self.name, suffix].concat()),
        }
        if let Some((name, bound)) = bound {
            self.tags.push(Rank::Fixed, name, &format_bound(bound));
        }
        self.push(
            context,
            PointValue::Float(if context.is_stale { f64::from_bits(STALE_NAN_BITS) } else { value }),
            exemplars,
        )
    }

    fn native(
        &mut self,
        context: &PointContext,
        mut histogram: Histogram,
        exemplars: Vec<Exemplar>,
    ) -> Result<(), ItemError> {
        if context.is_stale {
            histogram = Histogram { sum: f64::from_bits(STALE_NAN_BITS), ..Histogram::default() };
        } else if self.kind == Temporality::Unspecified {
            histogram.hint = CounterResetHint::Gauge;
        }
        let histogram = histogram.validate(CountKind::Integer).map_err(ItemError::rejected)?;
        self.tags.push(Rank::Fixed, METRIC_NAME, self.name);
        self.push(context, PointValue::Histogram(Arc::new(histogram)), exemplars)
    }

    fn push(
        &mut self,
        context: &PointContext,
        value: PointValue,
        exemplars: Vec<Exemplar>,
    ) -> Result<(), ItemError> {
        let PointContext { time_ms, start_ms, is_stale, .. } = *context;
        let kind = if is_stale { Temporality::Unspecified } else { self.kind };
        let is_implied = std::mem::replace(&mut self.has_sample, true);
        let point = Point {
            time_ms,
            start_ms,
            value: Some(value),
            temporality: kind,
            origin: self.origin,
            exemplars,
            is_implied,
        };
        self.points.notes.converted.add(is_implied);
        self.points.push(self.tags, point)
    }
}

fn too_many_buckets() -> ItemError {
    ItemError::Rejected(format!("histogram has {BUCKETS_MAX} or more buckets"))
}

/// The buckets of an exponential histogram. Scales above 8 are reduced when it is admitted.
fn exponential(point: FieldValue<'_>) -> Result<Histogram, ItemError> {
    let [scale, zeros, positive, negative, threshold] = point.get([6, 7, 8, 9, 14])?;
    let side = |side: FieldValue<'_>| {
        let ([offset], counts) = (side.get([1])?, side.varint_list(2, BUCKETS_MAX)?);
        if counts.len() == BUCKETS_MAX {
            return Err(too_many_buckets());
        }
        let offset = i32::try_from(offset.zigzag())
            .ok()
            .filter(|offset| offset.unsigned_abs() < 3 << 29)
            .ok_or("histogram offset is out of range")?;
        // OpenTelemetry numbers a bucket by its lower bound, Prometheus by its upper one.
        let filled = (offset + 1..).zip(counts).filter(|(_, count)| *count > 0);
        Ok(Buckets::from_indexed(filled.map(|(index, count)| (index, count as f64))))
    };
    Ok(Histogram {
        schema: i32::try_from(scale.zigzag())
            .ok()
            .filter(|scale| *scale >= -4)
            .ok_or("histogram scale is below -4")?,
        zero_threshold: if threshold.double() > 0.0 { threshold.double() } else { ZERO_THRESHOLD },
        zero_count: zeros.number() as f64,
        positive: side(positive)?,
        negative: side(negative)?,
        ..Histogram::default()
    })
}

/// Converts an exemplar. Its attributes are dropped if they make it too long, but the trace and span ids are
/// kept.
fn exemplar(message: FieldValue<'_>) -> Result<Exemplar, ItemError> {
    let [time, double, span, trace, integer] = message.get([2, 3, 4, 5, 6])?;
    let mut labels = LabelsBuilder::new();
    for (name, id) in [("span_id", span.bytes()), ("trace_id", trace.bytes())] {
        if id.len() <= 16 && id.iter().any(|byte| *byte != 0) {
            labels.set(name, &hex::encode(id));
        }
    }
    let short =
        Exemplar { timestamp: TimestampMs(ms(time)), value: number(double, integer), labels: labels.build() };
    if message.bytes().len() > EXEMPLAR_BYTES_MAX {
        return Ok(short);
    }
    message.each(7, |attribute| {
        let (key, value) = attributes::read(attribute)?;
        if !key.is_empty() && labels.get(key).is_none() {
            labels.set(key, &value);
        }
        Ok::<_, ItemError>(())
    })?;
    let long = Exemplar { labels: labels.build(), ..short };
    Ok(if long.is_too_long() { short } else { long })
}
