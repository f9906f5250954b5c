//! Decoder for OpenTelemetry metrics. It translates them as Prometheus's own receiver does, except that a
//! point that cannot be translated does not affect the others.
//!
//! This file iterates over resources, scopes and metrics. `names.rs` and `attributes.rs` produce labels, and
//! `data_points.rs` produces samples. JSON is converted to protobuf first (`json.rs`), whose table also names
//! the field numbers that are used here.

mod attributes;
mod data_points;
mod json;
mod names;
pub(super) mod response;

use std::collections::HashSet;
use std::sync::Arc;

use saturn_model::{METRIC_NAME, MetricType, WireError};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::message::FieldValue;
use super::points::{DecodeError, ItemError, Point, Points, Temporality, utf8};
use super::settings::{DeltaMode, OtlpSettings};
use super::tags::{Rank, Tags};
use data_points::{MetricConverter, MetricShape};

/// Attributes of a resource that become `job` and `instance`.
const IDENTIFYING: [&str; 3] = ["service.namespace", "service.name", "service.instance.id"];
/// Interval between `target_info` samples: half of the query look-back.
const TARGET_INFO_EVERY_MS: usize = 150_000;
/// At most a day of `target_info` samples, so that one point with a wrong timestamp does not create millions.
const TARGET_INFOS_MAX: usize = 576;
const DELTA: u64 = 1;
const CUMULATIVE: u64 = 2;

pub(super) fn decode_json(body: &[u8], points: &mut Points) -> Result<(), DecodeError> {
    let json::Converted { message, warnings, has_resource_metrics, has_plain_metrics } =
        json::to_protobuf(body)?;
    if has_plain_metrics && message.is_empty() {
        return super::json::decode(body, points);
    }
    // OTLP requires receivers to accept unknown fields, but a request with nothing else is not OTLP.
    if !has_resource_metrics && let Some(warning) = warnings.messages().first() {
        let expected = "expected OTLP with `resourceMetrics`, or Saturn's JSON format with `metrics`";
        return Err(WireError::Invalid(format!("found no data points, and {warning}: {expected}")).into());
    }

    points.notes.warnings.append(warnings);
    points.charge(message.len())?;
    decode(&message, points)
}

/// Checks a message without data. Any other than the `known` fields may hold data of another OTLP version.
fn reject_unknown_fields(message: FieldValue<'_>, known: &[u64]) -> Result<(), ItemError> {
    message.walk(|number, _| {
        if known.contains(&number) {
            return Ok(());
        }
        Err(ItemError::Rejected(format!("unknown field {number} instead of data: expected OTLP 1.x metrics")))
    })
}

pub(super) fn decode(body: &[u8], points: &mut Points) -> Result<(), DecodeError> {
    let (settings, mut targets) = (Arc::clone(&points.settings), HashSet::new());
    let mut reader = OtlpDecoder { settings: &settings.otlp, tags: Tags::default(), origin: 0, points };
    FieldValue::Bytes(body, 0).each(1, |resource_metrics| {
        let [resource, scopes] = resource_metrics.get([1, 2])?;
        if !scopes.is_present() {
            let outcome = reject_unknown_fields(resource_metrics, &[1, 3]);
            reader.points.record_outcome(outcome, || "resource".to_owned())?;
        }

        let first = reader.points.iter().len();
        let target = reader.resource(resource)?;
        let (shared, origin) = (reader.tags.len(), reader.origin);
        resource_metrics.each(2, |scope_metrics| {
            reader.tags.truncate(shared);
            reader.origin = origin;
            reader.scope(scope_metrics)
        })?;
        target.map_or(Ok(()), |target| reader.target_info((target, first), &mut targets))
    })
}

struct OtlpDecoder<'a> {
    settings: &'a OtlpSettings,
    tags: Tags,
    /// A hash of the current resource and scope. Their attributes may not all become labels.
    origin: u64,
    points: &'a mut Points,
}

/// Ignores the rejection of a resource or scope attribute that cannot become a label. Otherwise all of its
/// points would be lost.
fn ignore_rejection(outcome: Result<(), ItemError>) -> Result<(), DecodeError> {
    if let Err(ItemError::Failed(error)) = outcome { Err(error) } else { Ok(()) }
}

impl OtlpDecoder<'_> {
    /// Sets the labels that all series of a resource have. Returns those of its `target_info`, if it has one.
    fn resource(&mut self, resource: FieldValue<'_>) -> Result<Option<String>, DecodeError> {
        let (mut target, mut identity, mut has_others) = (Tags::default(), <[String; 3]>::default(), false);
        self.tags.truncate(0);
        self.origin = 0;
        resource.each(1, |attribute| {
            // The order of attributes has no meaning.
            self.origin = self.origin.wrapping_add(xxh3_64(attribute.bytes()));
            // VictoriaMetrics has no `target_info`, and derives neither `job` nor `instance`.
            if self.points.settings.has_victoriametrics_names {
                return ignore_rejection(attributes::flatten(attribute, &[], &mut |key, value| {
                    if self.settings.promotes(key) { self.inherit(key, value) } else { Ok(()) }
                }));
            }
            ignore_rejection(attributes::read(attribute).and_then(|(key, value)| {
                let identifying = IDENTIFYING.iter().position(|known| *known == key);
                match identifying {
                    Some(at) => identity[at] = value.to_string(),
                    None => has_others = true,
                }
                if identifying.is_none() || self.settings.keep_identifying_resource_attributes {
                    names::push_label(&mut target, self.settings, Rank::Own, (key, &value))?;
                }
                if self.settings.promotes(key) {
                    names::push_label(&mut self.tags, self.settings, Rank::Inherited, (key, &value))?;
                }
                Ok(())
            }))
        })?;
        let [namespace, name, instance] = identity;
        let job = if namespace.is_empty() || name.is_empty() { name } else { format!("{namespace}/{name}") };
        for (name, value) in
            [("job", &job), ("instance", &instance)].into_iter().filter(|(_, value)| !value.is_empty())
        {
            self.tags.push(Rank::Fixed, name, value);
            target.push(Rank::Fixed, name, value);
        }
        if !has_others || job.is_empty() && instance.is_empty() || target.is_full() {
            return Ok(None);
        }
        let mut labels = String::new();
        target.push(Rank::Fixed, METRIC_NAME, "target_info");
        target.encode(&mut labels);
        Ok(Some(labels))
    }

    /// Adds `target_info` for the time range of the points from `first` on, unless the request has it
    /// already.
    fn target_info(
        &mut self,
        (labels, first): (String, usize),
        seen: &mut HashSet<(String, i64)>,
    ) -> Result<(), DecodeError> {
        let times = self.points.tail(first).map(|point| (point.time_ms, point.time_ms));
        let Some((first_ms, last_ms)) = times.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))) else {
            return Ok(());
        };
        for time_ms in
            (first_ms..last_ms).step_by(TARGET_INFO_EVERY_MS).take(TARGET_INFOS_MAX).chain([last_ms])
        {
            self.points.charge(labels.len())?;
            if seen.insert((labels.clone(), time_ms)) {
                let point = Point { is_implied: true, ..Point::float(time_ms, 1.0) };
                self.points.notes.converted.add(point.is_implied);
                self.points.push_encoded(&labels, point)?;
            }
        }
        let described = self.points.metadata_mut("target_info")?;
        (described.kind, described.help) = (MetricType::Gauge, "Target metadata".to_owned());
        Ok(())
    }

    fn scope(&mut self, scope_metrics: FieldValue<'_>) -> Result<(), DecodeError> {
        let [scope, schema_url] = scope_metrics.get([1, 3])?;
        let [name, version] = scope.get([1, 2])?;
        self.origin = xxh3_64_with_seed(name.bytes(), self.origin) & !Point::RELABELED;
        if self.points.settings.has_victoriametrics_names && scope.is_present() {
            self.victoriametrics_scope(scope)?;
        }
        if self.settings.promote_scope_metadata && !name.bytes().is_empty() {
            let own = [("name", name), ("version", version), ("schema_url", schema_url)];
            let mut push = |key: &str, value: &str| {
                names::push_label(
                    &mut self.tags,
                    self.settings,
                    Rank::Fixed,
                    (&format!("otel_scope_{key}"), value),
                )
            };
            for (key, value) in own {
                ignore_rejection(utf8(value.bytes()).and_then(|value| push(key, value)))?;
            }
            scope.each(3, |attribute| {
                ignore_rejection(attributes::read(attribute).and_then(|(key, value)| {
                    if own.iter().any(|(taken, _)| *taken == key) { Ok(()) } else { push(key, &value) }
                }))
            })?;
        }
        let shared = self.tags.len();
        scope_metrics.each(2, |metric| {
            self.tags.truncate(shared);
            self.metric(metric)
        })
    }

    /// Sets the labels that VictoriaMetrics gives to all series of a scope.
    fn victoriametrics_scope(&mut self, scope: FieldValue<'_>) -> Result<(), DecodeError> {
        for (key, field) in ["scope.name", "scope.version"].into_iter().zip(scope.get([1, 2])?) {
            let value = if field.is_present() { utf8(field.bytes()) } else { Ok("unknown") };
            ignore_rejection(value.and_then(|value| self.inherit(key, value)))?;
        }

        let mut inherit = |key: &str, value: &str| self.inherit(key, value);
        scope.each(3, |attribute| {
            ignore_rejection(attributes::flatten(attribute, &["scope.attributes"], &mut inherit))
        })
    }

    fn inherit(&mut self, key: &str, value: &str) -> Result<(), ItemError> {
        names::push_label(&mut self.tags, self.settings, Rank::Inherited, (key, value))
    }

    fn metric(&mut self, metric: FieldValue<'_>) -> Result<(), DecodeError> {
        let [name, help, unit, data @ ..] = metric.get([1, 2, 3, 5, 7, 9, 10, 11])?;
        let Some((shape, data)) = MetricShape::ALL.into_iter().zip(data).find(|(_, data)| data.is_present())
        else {
            let outcome = reject_unknown_fields(metric, &[1, 2, 3, 12]);
            return self
                .points
                .record_outcome(outcome, || format!("metric {:?}", String::from_utf8_lossy(name.bytes())));
        };
        let [original, help, unit] = [name, help, unit].map(|text| String::from_utf8_lossy(text.bytes()));
        let [temporality, is_monotonic] = data.get([2, 3])?.map(FieldValue::number);
        let mut described = match shape {
            MetricShape::Sum if is_monotonic != 0 => MetricType::Counter,
            MetricShape::Gauge | MetricShape::Sum => MetricType::Gauge,
            MetricShape::Histogram | MetricShape::Exponential => MetricType::Histogram,
            MetricShape::Summary => MetricType::Summary,
        };
        let suffix = match shape {
            MetricShape::Gauge if unit == "1" => "ratio",
            _ if described == MetricType::Counter => "total",
            _ => "",
        };
        let name =
            names::metric(self.settings.translation_strategy.unwrap_or_default(), (&original, &unit), suffix);
        let temporality =
            if matches!(shape, MetricShape::Gauge | MetricShape::Summary) { CUMULATIVE } else { temporality };
        let kind = match (temporality, self.points.settings.delta_mode()) {
            _ if name.is_empty() => Err("metric name has no valid characters"),
            (CUMULATIVE, _) if described == MetricType::Gauge => Ok(Temporality::Unspecified),
            (CUMULATIVE, _) => Ok(Temporality::Cumulative),
            (DELTA, DeltaMode::Accumulate) => Ok(Temporality::Delta(0)),
            (DELTA, DeltaMode::Store) => {
                described = MetricType::Unknown;
                Ok(Temporality::Unspecified)
            }
            (DELTA, DeltaMode::Refuse) => {
                Err("the tenant's ingest settings reject delta temporality (deltas: refuse): set \
                     OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE=cumulative on the client")
            }
            _ => Err("invalid temporality: expected cumulative or delta"),
        };
        let unit = names::unit(&unit);
        if self.settings.type_and_unit_labels {
            let described =
                if described == MetricType::Unknown { String::new() } else { described.to_string() };
            self.tags.push(Rank::Fixed, "__type__", &described);
            self.tags.push(Rank::Fixed, "__unit__", &unit);
        }
        let (shared, before) = (self.tags.len(), self.points.iter().len());
        data.each(1, |point| {
            self.tags.truncate(shared);
            let outcome = kind.map_err(ItemError::from).and_then(|kind| {
                MetricConverter {
                    name: &name,
                    shape,
                    kind,
                    origin: self.origin,
                    settings: self.settings,
                    tags: &mut self.tags,
                    points: self.points,
                    has_sample: false,
                }
                .add(point)
            });
            self.points.record_outcome(outcome, || format!("metric {original:?}"))
        })?;
        if self.points.iter().len() > before {
            let metadata = self.points.metadata_mut(&name)?;
            (metadata.kind, metadata.help, metadata.unit) = (described, help.into_owned(), unit);
        }
        Ok(())
    }
}
