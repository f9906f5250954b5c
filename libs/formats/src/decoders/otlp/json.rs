//! Converts OTLP JSON to protobuf while it is parsed, so that there is only one translation.
//!
//! All numbers become varints, which `message.rs` reads as it does fixed ones. Source: `opentelemetry/proto/metrics/v1/metrics.proto`.

use std::borrow::Cow;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use saturn_model::varint::{put_varint, zigzag};
use serde::Deserialize;
use serde::de::{
    DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor,
};

use crate::decoders::notes::Warnings;
use crate::fields::WIRE_BYTES;

/// The type of a field: first the scalar types, then the messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum FieldType {
    Text,
    Hex,
    Base64,
    Integer,
    Zigzag,
    Double,
    Request,
    ResourceMetrics,
    Resource,
    ScopeMetrics,
    Scope,
    KeyValue,
    Any,
    List,
    Map,
    Metric,
    Numbers,
    Histograms,
    Exponentials,
    Summaries,
    Number,
    Histogram,
    Exponential,
    Buckets,
    Summary,
    Quantile,
    Exemplar,
}

/// The number and the type of a field of a message, if Saturn reads it.
fn field(message: FieldType, name: &str) -> Option<(u64, FieldType)> {
    use FieldType::*;
    Some(match (message, name) {
        (Request, "resourceMetrics") => (1, ResourceMetrics),
        (ResourceMetrics, "resource") => (1, Resource),
        (ResourceMetrics, "scopeMetrics") => (2, ScopeMetrics),
        (Resource, "attributes") => (1, KeyValue),
        (ScopeMetrics, "scope") => (1, Scope),
        (ScopeMetrics, "metrics") => (2, Metric),
        (ScopeMetrics, "schemaUrl") => (3, Text),
        (Scope, "name") => (1, Text),
        (Scope, "version") => (2, Text),
        (Scope, "attributes") => (3, KeyValue),
        (KeyValue, "key") => (1, Text),
        (KeyValue, "value") => (2, Any),
        (Any, "stringValue") => (1, Text),
        (Any, "boolValue") => (2, Integer),
        (Any, "intValue") => (3, Integer),
        (Any, "doubleValue") => (4, Double),
        (Any, "arrayValue") => (5, List),
        (Any, "kvlistValue") => (6, Map),
        (Any, "bytesValue") => (7, Base64),
        (List, "values") => (1, Any),
        (Map, "values") => (1, KeyValue),
        (Metric, "name") => (1, Text),
        (Metric, "description") => (2, Text),
        (Metric, "unit") => (3, Text),
        (Metric, "gauge") => (5, Numbers),
        (Metric, "sum") => (7, Numbers),
        (Metric, "histogram") => (9, Histograms),
        (Metric, "exponentialHistogram") => (10, Exponentials),
        (Metric, "summary") => (11, Summaries),
        (Numbers | Histograms | Exponentials, "aggregationTemporality") => (2, Integer),
        (Numbers, "dataPoints") => (1, Number),
        (Numbers, "isMonotonic") => (3, Integer),
        (Histograms, "dataPoints") => (1, Histogram),
        (Exponentials, "dataPoints") => (1, Exponential),
        (Summaries, "dataPoints") => (1, Summary),
        (Number | Histogram | Exponential | Summary, "startTimeUnixNano") => (2, Integer),
        (Number | Histogram | Exponential | Summary, "timeUnixNano") => (3, Integer),
        (Number | Summary, "attributes") => (7, KeyValue),
        (Number | Summary, "flags") => (8, Integer),
        (Number, "asDouble") => (4, Double),
        (Number, "exemplars") => (5, Exemplar),
        (Number, "asInt") => (6, Integer),
        (Histogram | Exponential | Summary, "count") => (4, Integer),
        (Histogram | Exponential | Summary, "sum") => (5, Double),
        (Histogram | Exponential, "flags") => (10, Integer),
        (Histogram, "bucketCounts") => (6, Integer),
        (Histogram, "explicitBounds") => (7, Double),
        (Histogram, "exemplars") => (8, Exemplar),
        (Histogram, "attributes") => (9, KeyValue),
        (Exponential, "attributes") => (1, KeyValue),
        (Exponential, "scale") => (6, Zigzag),
        (Exponential, "zeroCount") => (7, Integer),
        (Exponential, "positive") => (8, Buckets),
        (Exponential, "negative") => (9, Buckets),
        (Exponential, "exemplars") => (11, Exemplar),
        (Exponential, "zeroThreshold") => (14, Double),
        (Buckets, "offset") => (1, Zigzag),
        (Buckets, "bucketCounts") => (2, Integer),
        (Summary, "quantileValues") => (6, Quantile),
        (Quantile, "quantile") => (1, Double),
        (Quantile, "value") => (2, Double),
        (Exemplar, "timeUnixNano") => (2, Integer),
        (Exemplar, "asDouble") => (3, Double),
        (Exemplar, "spanId") => (4, Hex),
        (Exemplar, "traceId") => (5, Hex),
        (Exemplar, "asInt") => (6, Integer),
        (Exemplar, "filteredAttributes") => (7, KeyValue),
        _ => return None,
    })
}

/// Whether OTLP defines a field that has no equivalent in Prometheus.
fn is_unused(message: FieldType, name: &str) -> bool {
    use FieldType::*;
    matches!(
        (message, name),
        (ResourceMetrics, "schemaUrl")
            | (Resource | Scope, "droppedAttributesCount")
            | (Resource, "entityRefs")
            | (KeyValue, "keyStrindex")
            | (Metric, "metadata")
            | (Histogram | Exponential, "min" | "max")
    )
}

/// A request as protobuf, and what the conversion left out.
#[derive(Default)]
pub(super) struct Converted {
    pub(super) message: Vec<u8>,
    pub(super) warnings: Warnings,
    pub(super) has_resource_metrics: bool,
    /// Whether the request has the top-level key of Saturn's plain JSON.
    pub(super) has_plain_metrics: bool,
}

impl Converted {
    fn note_skipped(&mut self, message: FieldType, name: &str) {
        if is_unused(message, name) || is_unused(message, &camel_case(name)) {
            return;
        }
        self.has_plain_metrics |= message == FieldType::Request && name == "metrics";
        self.warnings.add_unknown_key(name, "the request");
    }
}

pub(super) fn to_protobuf(body: &[u8]) -> serde_json::Result<Converted> {
    // One check of the whole body is faster than one for each string.
    match std::str::from_utf8(body) {
        Ok("") => Ok(Converted::default()),
        Ok(text) => convert(serde_json::Deserializer::from_str(text)),
        Err(_) => convert(serde_json::Deserializer::from_slice(body)),
    }
}

fn convert<'a>(
    mut json: serde_json::Deserializer<impl serde_json::de::Read<'a>>,
) -> serde_json::Result<Converted> {
    let mut out = Converted::default();
    json.deserialize_map(FieldWriter { number: 0, kind: FieldType::Request, out: &mut out })?;
    json.end().map(|()| out)
}

/// A serde visitor that writes the next value as a protobuf field, and a list as a repeated field.
struct FieldWriter<'o> {
    number: u64,
    kind: FieldType,
    out: &'o mut Converted,
}

#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

impl FieldWriter<'_> {
    fn put_number<E: Error>(self, number: Option<u64>, found: Unexpected<'_>) -> Result<(), E> {
        let number = number.ok_or_else(|| E::invalid_value(found, &self))?;
        put_varint(&mut self.out.message, self.number << 3);
        put_varint(&mut self.out.message, number);
        Ok(())
    }

    fn put_bytes(self, bytes: &[u8]) {
        put_varint(&mut self.out.message, self.number << 3 | WIRE_BYTES);
        put_varint(&mut self.out.message, bytes.len() as u64);
        self.out.message.extend_from_slice(bytes);
    }

    fn encode_integer(&self, value: i128) -> Option<u64> {
        match self.kind {
            FieldType::Integer => {
                u64::try_from(value).or_else(|_| i64::try_from(value).map(i64::cast_unsigned)).ok()
            }
            FieldType::Zigzag => value.try_into().ok().map(zigzag),
            FieldType::Double => Some((value as f64).to_bits()),
            _ => None,
        }
    }
}

impl<'de> DeserializeSeed<'de> for FieldWriter<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for FieldWriter<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self.kind {
            FieldType::Text => "a string",
            FieldType::Hex => "hexadecimal digits",
            FieldType::Base64 => "base64",
            FieldType::Integer | FieldType::Zigzag => "a whole number",
            FieldType::Double => "a number",
            _ => "an object",
        })
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.visit_u64(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        let number = self.encode_integer(value.into());
        self.put_number(number, Unexpected::Unsigned(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        let number = self.encode_integer(value.into());
        self.put_number(number, Unexpected::Signed(value))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        let number = if self.kind == FieldType::Double {
            Some(value.to_bits())
        } else {
            self.encode_integer(value as i128).filter(|_| value.fract() == 0.0)
        };
        self.put_number(number, Unexpected::Float(value))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        let found = Unexpected::Str(text);
        let bytes: Option<Cow<'_, [u8]>> = match self.kind {
            FieldType::Text => Some(text.as_bytes().into()),
            FieldType::Hex => (0..text.len())
                .step_by(2)
                .map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok())
                .collect(),
            FieldType::Base64 => BASE64_STANDARD.decode(text).ok().map(Cow::from),
            FieldType::Double => return self.put_number(text.parse().ok().map(f64::to_bits), found),
            _ => {
                let number = match text.strip_prefix("AGGREGATION_TEMPORALITY_") {
                    Some("DELTA") => Some(1),
                    Some("CUMULATIVE") => Some(2),
                    Some(_) => Some(0),
                    None => text.parse().ok().and_then(|value| self.encode_integer(value)),
                };
                return self.put_number(number, found);
            }
        };
        let bytes = bytes.ok_or_else(|| E::invalid_value(found, &self))?;
        self.put_bytes(&bytes);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        while list
            .next_element_seed(FieldWriter { number: self.number, kind: self.kind, out: self.out })?
            .is_some()
        {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        if self.kind < FieldType::Request {
            return Err(Error::invalid_type(Unexpected::Map, &self));
        }
        let start = self.out.message.len();
        while let Some(Name(name)) = members.next_key()? {
            match field(self.kind, &name).or_else(|| field(self.kind, &camel_case(&name))) {
                Some((number, kind)) => {
                    self.out.has_resource_metrics |= kind == FieldType::ResourceMetrics;
                    members.next_value_seed(FieldWriter { number, kind, out: self.out })?
                }
                None => {
                    members.next_value::<IgnoredAny>()?;
                    self.out.note_skipped(self.kind, &name);
                }
            }
        }
        if self.kind != FieldType::Request {
            // The length is known only now, and must be moved before the message.
            let len = self.out.message.len() - start;
            put_varint(&mut self.out.message, self.number << 3 | WIRE_BYTES);
            put_varint(&mut self.out.message, len as u64);
            self.out.message[start..].rotate_left(len);
        }
        Ok(())
    }
}

/// Converts a name to camel case, because some clients send the snake-case names of the schema.
fn camel_case(name: &str) -> String {
    let pairs = name.chars().zip(" ".chars().chain(name.chars())).filter(|(next, _)| *next != '_');
    pairs.map(|(next, before)| if before == '_' { next.to_ascii_uppercase() } else { next }).collect()
}
