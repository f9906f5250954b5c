//! Decoders of the ingest protocols. Each one turns bytes into [`Points`], and knows nothing of tenants,
//! shards or HTTP.
//!
//! An invalid line or point is skipped and reported, and the rest is kept. An error means that the whole body
//! is unusable. `docs/ingest/` describes how each protocol's names and types are translated.

mod collectd;
pub mod collection;
mod datadog;
mod encoding;
mod graphite;
mod influx;
pub mod isolation;
mod json;
pub mod json_lines;
mod message;
mod notes;
mod otlp;
pub(crate) mod points;
mod remote_write;
mod settings;
mod statsd;
mod tags;
mod text;
mod timestamps;
mod unknown_keys;

use std::borrow::Cow;
use std::sync::Arc;

use saturn_model::{MemoryPool, WireError};

use crate::fields::{Field, FieldReader};

pub use encoding::{ContentEncoding, Decompressed, StreamDecompressor};
pub use influx::InfluxDatabase;
pub use json::JsonResponse;
pub use notes::{DataPointCount, DecodeNotes, Warnings};
pub use otlp::response::{ExportResponse, GRPC_EXPORT_PATH, unframe};
pub use points::{DecodeError, Point, PointValue, Points, SkippedItems, Temporality};
pub use settings::{AdaptiveSampling, HaPairs, IngestSettings, duration};
pub use statsd::{Statsd, StatsdDialect};
pub use text::ExpositionFormat;
pub use timestamps::WrongUnit;

/// The format of a request body. StatsD is not among these, because it keeps state between requests: see
/// [`Statsd`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IngestFormat {
    /// Prometheus remote-write 1.0.
    RemoteWrite,
    /// Prometheus remote-write 2.0.
    RemoteWrite2,
    /// The agent's compact protocol. The request must include all of its dictionaries.
    Compact,
    /// OpenTelemetry, as protobuf.
    Otlp,
    /// OpenTelemetry, as JSON. A body in Saturn's plain JSON is decoded as such.
    OtlpJson,
    /// Influx line protocol.
    Influx {
        /// Nanoseconds per unit of its timestamps. With `None`, the unit is inferred from their magnitude.
        precision_ns: Option<i64>,
        /// The database or bucket that the client names.
        database: InfluxDatabase,
    },
    /// Prometheus's exposition formats.
    Text(ExpositionFormat),
    /// An exposition pushed as to a Pushgateway, with the labels of its group.
    Push(ExpositionFormat, Vec<(String, String)>),
    /// Graphite's plaintext.
    Graphite,
    /// The JSON of collectd's `write_http`.
    Collectd,
    /// Datadog's series as JSON, version 1 or 2.
    Datadog,
    /// Datadog's series as its agent sends them.
    DatadogProtobuf,
    /// Saturn's plain JSON.
    Json,
    /// A record of prometheus-kafka-adapter.
    KafkaAdapter,
}

impl IngestFormat {
    /// Decodes a body and adds its points. Text is UTF-8, or UTF-16 with a byte order mark.
    ///
    /// # Errors
    ///
    /// If it is malformed as a whole, or becomes too large.
    pub fn decode(&self, body: &[u8], points: &mut Points) -> Result<(), DecodeError> {
        if self.is_binary() {
            self.check_message_type(body)?;
            return self.decode_as_is(body, points);
        }
        let body = points.transcode(body)?;
        match self.decode_as_is(&body, points) {
            // JSON with a syntax error has added no points, so it can be decoded again.
            Err(error @ DecodeError::Wire(WireError::Invalid(_))) if self.is_json_object() => {
                let text = saturn_model::text::to_str(&body)?;
                match saturn_model::text::replace_no_break_spaces(&text) {
                    Cow::Owned(replaced) if replaced != text => {
                        self.decode_as_is(replaced.as_bytes(), points)
                    }
                    _ => Err(error),
                }
            }
            result => result,
        }
    }

    /// Checks that a protobuf body has this format. Decoders skip unknown fields, so they would take any other
    /// message for an empty request.
    ///
    /// # Errors
    ///
    /// If the body has fields, but none of this format.
    pub fn check_message_type(&self, body: &[u8]) -> Result<(), DecodeError> {
        let (name, data_fields): (&str, &[u64]) = match self {
            Self::RemoteWrite => ("a remote write 1.0 request", &[1, 3]),
            Self::RemoteWrite2 => ("a remote write 2.0 request", &[4, 5]),
            Self::Otlp => ("an OTLP metrics request", &[1]),
            Self::DatadogProtobuf => ("a Datadog series payload", &[1]),
            _ => return Ok(()),
        };

        let mut fields = FieldReader::new(body, 0);
        let mut has_unknown_fields = false;
        while let Some(field) = fields.next()? {
            match field {
                Field::Bytes(number, _) if data_fields.contains(&number) => return Ok(()),
                // Mimir sets these options even in an empty request.
                Field::Varint(2 | 1000 | 1001, _) if *self == Self::RemoteWrite => {}
                _ => has_unknown_fields = true,
            }
        }

        if has_unknown_fields {
            let message = format!("body is not {name}: check the sender's protocol, URL and Content-Type");
            return Err(WireError::Invalid(message).into());
        }
        Ok(())
    }

    fn is_binary(&self) -> bool {
        matches!(
            self,
            Self::RemoteWrite
                | Self::RemoteWrite2
                | Self::Compact
                | Self::Otlp
                | Self::DatadogProtobuf
                | Self::Text(ExpositionFormat::Protobuf)
                | Self::Push(ExpositionFormat::Protobuf, _)
        )
    }

    /// Whether the body is one JSON object, whose syntax is checked before its items are decoded.
    fn is_json_object(&self) -> bool {
        matches!(self, Self::OtlpJson | Self::Datadog | Self::Json)
    }

    fn decode_as_is(&self, body: &[u8], points: &mut Points) -> Result<(), DecodeError> {
        match self {
            Self::RemoteWrite => remote_write::decode(body, points),
            Self::RemoteWrite2 => remote_write::decode_2(body, points),
            Self::Compact if collection::decode_compact(body, &(), points)?.is_empty() => Ok(()),
            Self::Compact => {
                Err(WireError::Invalid("row refers to a dictionary that is not in the request".into()).into())
            }
            Self::Otlp => otlp::decode(body, points),
            Self::OtlpJson => otlp::decode_json(body, points),
            Self::Influx { precision_ns, database } => {
                influx::decode(body, (*precision_ns, database), points)
            }
            Self::Text(syntax) => text::decode(body, (*syntax, &[]), points),
            Self::Push(syntax, group) => text::decode_push(body, (*syntax, group), points),
            Self::Graphite => graphite::decode(body, points),
            Self::Collectd => collectd::decode(body, points),
            Self::Datadog => datadog::decode(body, points),
            Self::DatadogProtobuf => datadog::decode_protobuf(body, points),
            Self::Json => json::decode(body, points),
            Self::KafkaAdapter => json::decode_adapter(body, points),
        }
    }
}

/// Passes arbitrary bytes to every decoder, for tests and for libFuzzer (`make fuzz`).
///
/// # Panics
///
/// If a decoder panics, or produces labels that are not canonical.
pub fn fuzz(body: &[u8]) {
    const BYTES_MAX: usize = 1 << 20;
    let memory = MemoryPool::unlimited();
    let mut settings = IngestSettings::default();
    if body.len() % 2 == 1 {
        settings.otlp.promote_all_resource_attributes = true;
        settings.otlp.promote_scope_metadata = true;
        settings.otlp.convert_histograms_to_nhcb = true;
        settings.otlp.translation_strategy = Some(settings::TranslationStrategy::NoUTF8EscapingWithSuffixes);
    }
    if body.len() % 3 == 1 {
        settings.use_victoriametrics_names();
    }
    let mut points = Points::new(Arc::new(settings), 1, (BYTES_MAX, memory.empty_reservation()));
    for encoding in [
        ContentEncoding::Gzip,
        ContentEncoding::Deflate,
        ContentEncoding::Zstd,
        ContentEncoding::Snappy,
        ContentEncoding::Lz4,
    ] {
        let _ = encoding.decompress(body, BYTES_MAX, &memory.empty_reservation());
    }
    for format in [
        IngestFormat::RemoteWrite,
        IngestFormat::RemoteWrite2,
        IngestFormat::Compact,
        IngestFormat::Otlp,
        IngestFormat::OtlpJson,
        IngestFormat::Influx { precision_ns: None, database: InfluxDatabase::default() },
        IngestFormat::Text(ExpositionFormat::OpenMetrics),
        IngestFormat::Push(ExpositionFormat::Classic, Vec::new()),
        IngestFormat::Push(ExpositionFormat::Protobuf, Vec::new()),
        IngestFormat::Graphite,
        IngestFormat::Collectd,
        IngestFormat::Datadog,
        IngestFormat::DatadogProtobuf,
        IngestFormat::Json,
        IngestFormat::KafkaAdapter,
    ] {
        let _ = format.decode(body, &mut points);
    }
    let _ = json_lines::parse_line(body, 1, &mut Warnings::default());
    let mut statsd = Statsd::new(StatsdDialect::Statsd, BYTES_MAX);
    let _ = statsd.decode(body, &mut points).and_then(|()| statsd.flush(&mut points));
    for (labels, _) in points.iter() {
        assert!(saturn_model::Labels::from_encoded(labels).is_ok(), "invalid labels {labels:?}");
    }
}
