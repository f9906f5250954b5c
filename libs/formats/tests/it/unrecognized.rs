//! Tests that data which a decoder does not understand causes an error or a warning.

use anyhow::Result;
use saturn_formats::decoders::{ExpositionFormat, IngestFormat, Points};
use saturn_formats::prometheus::remote_write::put_time_series;
use saturn_model::{Labels, Sample, TimestampMs};
use serde_json::json;

use super::expected::empty_points;

fn decode(format: &IngestFormat, body: impl AsRef<[u8]>) -> Result<Points> {
    let mut points = empty_points(json!({}))?;
    format.decode(body.as_ref(), &mut points)?;
    Ok(points)
}

#[test]
fn no_decoder_silently_discards_the_body_of_another_format() {
    let mut remote_write = Vec::new();
    put_time_series(
        &mut remote_write,
        [("__name__", "m")],
        &[Sample { timestamp: TimestampMs(1), value: 1.0 }],
    );
    let remote_write_2 = b"\x22\x00\x22\x08__name__\x22\x01m\x2a\x08\x0a\x02\x01\x02\x12\x02\x10\x01";
    let bodies: [&[u8]; 10] = [
        &remote_write,
        remote_write_2,
        // This text is also a well-formed protobuf message.
        b"hi",
        b"m 1\n",
        br#"{"name": "m", "value": 1}"#,
        br#"[{"name": "m", "value": 1}]"#,
        br#"{"metrics": [{"name": "m", "value": 1}]}"#,
        br#"{"series": [{"metric": "m", "points": [{"val": 1}]}]}"#,
        br#"{"resourceSpans": [{}]}"#,
        br#"{"resourceMetrics": [{"instrumentationLibraryMetrics": [{}]}]}"#,
    ];

    let is_silent = |points: Points| {
        points.iter().len() + points.skipped.count == 0 && points.notes.warnings.messages().is_empty()
    };
    let mut silent = Vec::new();
    for format in [
        IngestFormat::RemoteWrite,
        IngestFormat::RemoteWrite2,
        IngestFormat::Compact,
        IngestFormat::Otlp,
        IngestFormat::OtlpJson,
        IngestFormat::Influx { precision_ns: None, database: Default::default() },
        IngestFormat::Text(ExpositionFormat::Classic),
        IngestFormat::Text(ExpositionFormat::Protobuf),
        IngestFormat::Graphite,
        IngestFormat::Collectd,
        IngestFormat::Datadog,
        IngestFormat::DatadogProtobuf,
        IngestFormat::Json,
        IngestFormat::KafkaAdapter,
    ] {
        for body in bodies {
            if decode(&format, body).is_ok_and(is_silent) {
                silent.push(format!("{format:?}: {}", body.escape_ascii()));
            }
        }
    }
    assert!(silent.is_empty(), "{silent:#?}");
}

#[test]
fn empty_requests_succeed() -> Result<()> {
    for (format, body) in [
        (IngestFormat::RemoteWrite, ""),
        // Mimir's field `source`.
        (IngestFormat::RemoteWrite, "\x10\x01"),
        (IngestFormat::RemoteWrite2, "\x22\x00"),
        (IngestFormat::Otlp, ""),
        (IngestFormat::OtlpJson, "{}"),
        (
            IngestFormat::OtlpJson,
            r#"{"resourceMetrics": [{"schema_url": "", "resource": {"droppedAttributesCount": 0}}]}"#,
        ),
        (IngestFormat::Json, r#"{"metrics": []}"#),
    ] {
        let points = decode(&format, body)?;
        assert_eq!(points.skipped.count, 0, "{body}");
        assert!(points.notes.warnings.messages().is_empty(), "{body}");
    }
    Ok(())
}

#[test]
fn empty_otlp_with_a_field_of_a_later_version_is_accepted() -> Result<()> {
    let points = decode(&IngestFormat::OtlpJson, r#"{"resourceMetrics": [], "later": 1}"#)?;
    assert!(points.notes.warnings.messages()[0].contains("`later`"));
    Ok(())
}

#[test]
fn an_otlp_point_without_a_value_causes_a_warning() -> Result<()> {
    for (mut point, has_value) in [
        (json!({"value": 3}), false),
        (json!({"asDouble": null}), false),
        (json!({"asDouble": 0}), true),
        (json!({"asInt": "0"}), true),
        // A stale marker.
        (json!({"flags": 1}), true),
    ] {
        point["timeUnixNano"] = json!(empty_points(json!({}))?.now_ms * 1_000_000);
        let metric = json!({"name": "m", "gauge": {"dataPoints": [point]}});
        let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]});

        let points = decode(&IngestFormat::OtlpJson, body.to_string())?;
        let warnings = points.notes.warnings.messages().concat();
        assert_eq!(points.iter().len(), 1, "{point}");
        assert_eq!(warnings.contains("without asDouble or asInt"), !has_value, "{point}");
    }
    Ok(())
}

#[test]
fn obsolete_otlp_messages_are_rejected() -> Result<()> {
    let int_gauge = b"\x0a\x09\x12\x07\x12\x05\x0a\x01m\x22\x00";
    let library_metrics = b"\x0a\x03\xc2\x3e\x00";
    for (body, reason) in [(&int_gauge[..], "unknown field 4"), (&library_metrics[..], "unknown field 1000")]
    {
        let skipped = decode(&IngestFormat::Otlp, body)?.skipped;
        assert!(skipped.messages.concat().contains(reason), "{skipped:?}");
    }
    Ok(())
}

#[test]
fn server_id_stands_in_for_an_absent_host_id() -> Result<()> {
    for (mut body, tags, expected) in [
        (json!({"server_id": "s"}), json!({}), "s"),
        (json!({"server_id": 7}), json!({}), "7"),
        (json!({"server_id": "s", "host_id": ""}), json!({}), "s"),
        (json!({"server_id": "s", "host_id": "h"}), json!({}), "h"),
        (json!({"server_id": "s"}), json!({"host_id": "t"}), "t"),
    ] {
        body["metrics"] = json!([{"name": "m", "value": 1, "tags": tags}]);
        for format in [IngestFormat::Json, IngestFormat::OtlpJson] {
            let points = decode(&format, body.to_string())?;
            assert_eq!(Labels::from_encoded(points.labels(0))?.get("host_id"), Some(expected), "{body}");
            assert!(points.notes.is_plain_json);
            assert!(points.notes.warnings.messages().is_empty());
        }
    }
    Ok(())
}

#[test]
fn ignored_parts_of_accepted_samples_cause_a_warning() -> Result<()> {
    let point =
        json!({"timeUnixNano": empty_points(json!({}))?.now_ms * 1_000_000, "asInt": 1, "labels": []});
    let metric = json!({"name": "m", "gauge": {"dataPoints": [point, point]}});
    let otlp = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]}).to_string();

    for (format, body, named) in [
        (IngestFormat::OtlpJson, otlp.as_str(), "`labels`"),
        (IngestFormat::Json, r#"{"host": "a", "metrics": [{"name": "m", "value": 1}]}"#, "`host`"),
        (IngestFormat::Json, r#"{"server_id": [], "metrics": [{"name": "m", "value": 1}]}"#, "`server_id`"),
        (IngestFormat::Json, r#"{"metrics": [{"name": "m", "value": 1, "tag": {}}]}"#, "`tag`"),
        (IngestFormat::KafkaAdapter, r#"{"name": "m", "value": 1, "time": 1}"#, "`time`"),
        (
            IngestFormat::Datadog,
            r#"{"host": "a", "series": [{"metric": "m", "points": [[0, 1]]}]}"#,
            "`host`",
        ),
        (IngestFormat::Datadog, r#"{"series": [{"metric": "m", "points": [[0, 1]], "tag": []}]}"#, "`tag`"),
        (
            IngestFormat::Datadog,
            r#"{"series": [{"metric": "m", "points": [{"time": 1, "value": 1}]}]}"#,
            "`time`",
        ),
        (
            IngestFormat::Datadog,
            r#"{"series": [{"metric": "m", "points": [[0, 1]], "resources": [{"id": "a"}]}]}"#,
            "`id`",
        ),
        (IngestFormat::Graphite, "m;host:a 1", "`host:a`"),
    ] {
        let points = decode(&format, body)?;
        let warnings = points.notes.warnings.messages();
        assert!(points.iter().len() > 0 && points.skipped.count == 0, "{body}");
        assert!(matches!(warnings, [only] if only.contains(named)), "{warnings:?}");
    }
    Ok(())
}
