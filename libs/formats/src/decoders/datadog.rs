//! Decoder for Datadog series: versions 1 and 2 as JSON, and version 2 as the protobuf of its agent.

use prost::Message;
use saturn_model::MetricType;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::json::{ITEM_BYTES_MAX, each_item};
use super::message::FieldValue;
use super::points::{DecodeError, ItemError, Point, Points, Temporality};
use super::settings::DeltaMode;
use super::tags::Tags;
use super::timestamps::probably_seconds_to_ms;
use super::unknown_keys::{Checked, CheckedList, KnownKeys};

/// The type of a delta. JSON and protobuf number the other types differently, and those are stored alike.
const COUNT: i32 = 1;

#[derive(Deserialize)]
struct Body<'a> {
    #[serde(borrow)]
    series: &'a RawValue,
}

impl KnownKeys for Body<'_> {
    const NAME: &'static str = "the request";
    const KEYS: &'static [&'static str] = &["series"];
}

/// A series of either version. Clients write `null` for absent fields.
#[derive(Deserialize)]
struct Series {
    metric: String,
    points: CheckedList<Sample>,
    #[serde(default)]
    r#type: serde_json::Value,
    tags: Option<Vec<String>>,
    host: Option<String>,
    device: Option<String>,
    resources: Option<CheckedList<Resource>>,
    source_type_name: Option<String>,
}

impl KnownKeys for Series {
    const NAME: &'static str = "a series";
    const KEYS: &'static [&'static str] = &[
        "metric",
        "points",
        "type",
        "tags",
        "host",
        "device",
        "resources",
        "source_type_name",
        "interval",
        "unit",
        "metadata",
    ];
}

/// A pair in version 1, an object in version 2.
#[derive(Deserialize)]
struct Sample {
    timestamp: Option<f64>,
    /// `None` if the key is missing, and `Some(None)` if it is `null`.
    #[serde(default, deserialize_with = "present")]
    value: Option<Option<f64>>,
}

impl KnownKeys for Sample {
    const NAME: &'static str = "a point";
    const KEYS: &'static [&'static str] = &["timestamp", "value"];
}

fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Option<f64>>, D::Error> {
    Option::deserialize(from).map(Some)
}

#[derive(Deserialize, Message)]
#[serde(default)]
struct Resource {
    #[prost(string, tag = "1")]
    r#type: String,
    #[prost(string, tag = "2")]
    name: String,
}

impl KnownKeys for Resource {
    const NAME: &'static str = "a resource";
    const KEYS: &'static [&'static str] = &["type", "name"];
}

#[derive(Message)]
struct PbSeries {
    #[prost(message, repeated, tag = "1")]
    resources: Vec<Resource>,
    #[prost(string, tag = "2")]
    metric: String,
    #[prost(string, repeated, tag = "3")]
    tags: Vec<String>,
    /// The points have the fields of a remote-write sample, with timestamps in seconds.
    #[prost(message, repeated, tag = "4")]
    points: Vec<crate::prometheus::remote_read::PbSample>,
    #[prost(int32, tag = "5")]
    r#type: i32,
    #[prost(string, optional, tag = "7")]
    source_type_name: Option<String>,
}

pub(super) fn decode(body: &[u8], points: &mut Points) -> Result<(), DecodeError> {
    let body: Checked<Body<'_>> = serde_json::from_slice(body)?;
    points.notes.warnings.append(body.warnings);

    let mut tags = Tags::default();
    each_item(("series", body.value.series.get().as_bytes()), points, |mut series: Series, points| {
        // VictoriaMetrics reads this field only in version 2, whose types are numbers.
        if points.settings.has_victoriametrics_names
            && !series.r#type.is_number()
            && series.resources.is_none()
        {
            series.source_type_name = None;
        }
        series.store(&mut tags, points)
    })
}

pub(super) fn decode_protobuf(body: &[u8], points: &mut Points) -> Result<(), DecodeError> {
    let (mut count, mut tags) = (0, Tags::default());
    FieldValue::Bytes(body, 0).each(1, |series| {
        count += 1;
        let outcome =
            Series::from_protobuf(series.bytes()).and_then(|series| series.store(&mut tags, points));
        points.record_outcome(outcome, || format!("series[{}]", count - 1))
    })
}

/// Datadog's rules for names, which VictoriaMetrics applies: other characters than letters, digits and dots become one
/// underscore, or none next to a dot.
fn sanitize(metric: &str) -> String {
    let mut name = String::with_capacity(metric.len());
    for next in metric.chars() {
        if next == '.' && name.ends_with('_') {
            name.pop();
        }
        if next == '.' || next.is_ascii_alphanumeric() {
            name.push(next);
        } else if !name.ends_with(['_', '.']) {
            name.push('_');
        }
    }
    name
}

impl Series {
    fn from_protobuf(bytes: &[u8]) -> Result<Self, ItemError> {
        if bytes.len() > ITEM_BYTES_MAX {
            return Err("series is larger than 1 MiB".into());
        }
        let PbSeries { resources, metric, tags, points, r#type, source_type_name } =
            PbSeries::decode(bytes).map_err(ItemError::rejected)?;
        let points: Vec<_> = points
            .iter()
            .map(|point| Sample { timestamp: Some(point.timestamp as f64), value: Some(Some(point.value)) })
            .collect();
        Ok(Self {
            metric,
            points: points.into(),
            r#type: r#type.into(),
            tags: Some(tags),
            resources: Some(resources.into()),
            source_type_name,
            host: None,
            device: None,
        })
    }

    fn store(self, tags: &mut Tags, points: &mut Points) -> Result<(), ItemError> {
        let resources = self.resources.unwrap_or_else(|| Vec::new().into());
        points.notes.warnings.append(resources.warnings);
        points.notes.warnings.append(self.points.warnings);

        let settings = &points.settings;
        tags.truncate(0);
        let is_count = self.r#type == COUNT || self.r#type == "count";
        let (kind, metric_type) = match settings.delta_mode() {
            _ if self.metric.is_empty() => return Err("metric name is empty".into()),
            DeltaMode::Refuse if is_count => {
                return Err(
                    "count metrics are deltas, which the tenant's ingest settings reject (deltas: refuse)"
                        .into(),
                );
            }
            DeltaMode::Accumulate if is_count => (Temporality::Delta(0), MetricType::Counter),
            _ => (Temporality::Unspecified, MetricType::Gauge),
        };
        let is_victoriametrics = settings.has_victoriametrics_names;
        let metric = if is_victoriametrics { sanitize(&self.metric) } else { self.metric };
        let name = tags.push_name(settings, &metric);
        let fields =
            [("host", &self.host), ("device", &self.device), ("source_type_name", &self.source_type_name)];
        let fields = fields.into_iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
        let resources = resources.values.iter().map(|resource| (resource.r#type.as_str(), &resource.name));
        let mut has_host = false;
        for (key, value) in fields.chain(resources) {
            has_host |= key == "host" && !value.is_empty();
            tags.push_tag(settings, key, value);
        }
        for tag in self.tags.iter().flatten() {
            match tag.strip_prefix("host:").filter(|_| has_host || is_victoriametrics) {
                Some(host) => tags.push_tag(settings, "exported_host", host),
                None => tags.push_datadog_tag(settings, tag),
            }
        }
        points.metadata_mut(&name)?.kind = metric_type;
        for Sample { timestamp, value } in self.points.values {
            let time_ms = timestamp
                .filter(|seconds| *seconds > 0.0)
                .map_or(points.now_ms, |seconds| probably_seconds_to_ms(seconds, points.now_ms));
            match value {
                Some(Some(value)) => {
                    points.push(tags, Point { temporality: kind, ..Point::float(time_ms, value) })?
                }
                Some(None) => points.skipped.ignored += 1,
                None => points
                    .record_outcome(Err("point has no `value`".into()), || format!("metric {name:?}"))?,
            }
        }
        Ok(())
    }
}
