//! Decoders for plain JSON from custom agents and for the records of prometheus-kafka-adapter, with helpers
//! for all JSON decoders.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::{self, Deserializer as _, SeqAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::points::{DecodeError, ItemError, Point, Points, utf8};
use super::tags::{Rank, Tags};
use super::timestamps::{infer_float_ms, infer_ms};
use super::unknown_keys::{Checked, KnownKeys};

/// Maximum size of one list item. In memory it can take many times as much.
pub(super) const ITEM_BYTES_MAX: usize = 1 << 20;

/// Decodes the items of the list `name` one by one, so that an invalid item does not affect the others.
pub(super) fn each_item<'a, T: Deserialize<'a> + KnownKeys>(
    (name, list): (&str, &'a [u8]),
    points: &mut Points,
    mut decode: impl FnMut(T, &mut Points) -> Result<(), ItemError>,
) -> Result<(), DecodeError> {
    let (mut at, mut result) = (0, Ok(()));
    let items = ItemVisitor(|item: &'a RawValue| {
        let outcome = parse_item(item.get(), points).and_then(|item| decode(item, points));
        result = points.record_outcome(outcome, || format!("{name}[{at}]"));
        at += 1;
        result.is_ok()
    });
    let mut json = serde_json::Deserializer::from_slice(list);
    let read = json.deserialize_seq(items).and_then(|()| json.end());
    result.and(read.map_err(DecodeError::from))
}

/// Parses an item, and adds a warning for each of its unknown keys.
fn parse_item<'a, T: Deserialize<'a> + KnownKeys>(
    item: &'a str,
    points: &mut Points,
) -> Result<T, ItemError> {
    let Checked { value, warnings } = parse(item)?;
    points.notes.warnings.append(warnings);
    Ok(value)
}

fn parse<'a, T: Deserialize<'a>>(item: &'a str) -> Result<T, ItemError> {
    if item.len() > ITEM_BYTES_MAX {
        return Err("record is larger than 1 MiB".into());
    }
    serde_json::from_str(item).map_err(|error| ItemError::Rejected(crate::json::describe(&error)))
}

/// A serde visitor that passes the items of a list to a function, until that returns false.
struct ItemVisitor<F>(F);

impl<'a, F: FnMut(&'a RawValue) -> bool> Visitor<'a> for ItemVisitor<F> {
    type Value = ();

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'a>>(mut self, mut list: A) -> Result<(), A::Error> {
        while let Some(item) = list.next_element()? {
            if !self.0(item) {
                return Err(de::Error::custom("list is too long"));
            }
        }
        Ok(())
    }
}

#[derive(Deserialize)]
struct Body<'a> {
    host_id: Option<String>,
    #[serde(borrow)]
    metrics: &'a RawValue,
    #[serde(borrow, default)]
    server_id: Option<&'a RawValue>,
}

impl KnownKeys for Body<'_> {
    const NAME: &'static str = "the request";
    const KEYS: &'static [&'static str] = &["host_id", "server_id", "metrics"];
}

impl Body<'_> {
    /// The tags that all metrics share.
    fn tags(&self, points: &mut Points) -> Tags {
        let mut tags = Tags::default();
        match (self.host_id.as_deref(), self.server_id) {
            (None | Some(""), Some(server)) => match parse(server.get()) {
                Ok(Value::String(text)) => tags.push(Rank::Inherited, "host_id", &text),
                Ok(Value::Number(_)) => tags.push(Rank::Inherited, "host_id", server.get()),
                _ => points.notes.warnings.add("ignored `server_id`: expected a string or a number".into()),
            },
            (Some(host), _) => tags.push(Rank::Fixed, "host_id", host),
            (None, None) => {}
        }
        tags
    }
}

#[derive(Deserialize)]
struct Metric {
    name: String,
    value: Value,
    #[serde(default)]
    timestamp: Value,
    #[serde(alias = "labels")]
    tags: Option<BTreeMap<String, Value>>,
}

impl KnownKeys for Metric {
    const NAME: &'static str = "a metric";
    const KEYS: &'static [&'static str] = &["name", "value", "timestamp", "tags", "labels"];
}

pub(super) fn decode(body: &[u8], points: &mut Points) -> Result<(), DecodeError> {
    let body: Checked<Body<'_>> = serde_json::from_slice(body)?;
    points.notes.is_plain_json = true;
    points.notes.warnings.append(body.warnings);

    let mut tags = body.value.tags(points);
    let shared = tags.len();
    each_item(("metrics", body.value.metrics.get().as_bytes()), points, |metric: Metric, points| {
        tags.truncate(shared);
        metric.store(&mut tags, points)
    })
}

pub(super) fn decode_adapter(body: &[u8], points: &mut Points) -> Result<(), DecodeError> {
    let metric = utf8(body).and_then(|text| parse_item::<Metric>(text, points));
    let outcome = metric.and_then(|metric| metric.store(&mut Tags::default(), points));
    points.record_outcome(outcome, || "record".to_owned())
}

impl Metric {
    fn store(&self, tags: &mut Tags, points: &mut Points) -> Result<(), ItemError> {
        if self.name.is_empty() {
            return Err("metric name is empty".into());
        }
        let value = match &self.value {
            Value::Bool(is_true) => Some(f64::from(*is_true)),
            Value::String(text) => text.parse().ok(),
            other => other.as_f64(),
        };
        let value = value.ok_or_else(|| {
            ItemError::Rejected(format!("value {} of {} is not a number", self.value, self.name))
        })?;
        let time_ms = match &self.timestamp {
            Value::Null => Some(points.now_ms),
            Value::String(text) => text.parse().ok().map(jiff::Timestamp::as_millisecond),
            other => other.as_i64().map(infer_ms).or_else(|| other.as_f64().map(infer_float_ms)),
        };
        let time_ms = time_ms.ok_or_else(|| {
            ItemError::Rejected(format!(
                "invalid timestamp {}: expected a Unix timestamp or RFC 3339",
                self.timestamp
            ))
        })?;
        tags.push_name(&points.settings, &self.name);
        for (key, value) in self.tags.iter().flatten() {
            match value {
                Value::Null => {}
                Value::String(text) => tags.push_tag(&points.settings, key, text),
                other => tags.push_tag(&points.settings, key, &other.to_string()),
            }
        }
        points.push(tags, Point::float(time_ms, value))
    }
}

/// The response to a request in Saturn's plain JSON.
pub struct JsonResponse<'a> {
    /// Number of stored samples.
    pub stored: usize,
    /// Number of samples that were dropped on purpose.
    pub dropped: usize,
    /// Number of invalid samples.
    pub rejected: usize,
    /// The reasons for the first rejections.
    pub errors: &'a [String],
    /// The parts of the request that were ignored.
    pub warnings: &'a [String],
}

impl JsonResponse<'_> {
    /// Encodes the response.
    pub fn to_json(&self) -> Value {
        let mut body = json!({
            "received": self.stored + self.dropped + self.rejected,
            "stored": self.stored,
            "rejected": self.rejected,
            "errors": self.errors,
        });
        if !self.warnings.is_empty() {
            body["warnings"] = json!(self.warnings);
        }
        body
    }
}
