//! Tests the series that each protocol produces with the tenant setting `naming=victoriametrics`.

use std::sync::Arc;

use anyhow::{Result, ensure};
use saturn_formats::decoders::{
    ExpositionFormat, InfluxDatabase, IngestFormat, IngestSettings, PointValue, Points, Temporality,
};
use saturn_model::{MemoryPool, decode_label_pairs};
use serde_json::{Value, json};

/// One line for each point: its labels, and its value, which has a `+` if it is to be accumulated.
fn decode_with(settings: Value, format: &IngestFormat, body: &str) -> Result<Vec<String>> {
    let mut settings: IngestSettings = serde_json::from_value(settings)?;
    settings.use_victoriametrics_names();
    let memory = MemoryPool::unlimited().empty_reservation();
    let mut points = Points::new(Arc::new(settings), 1_700_000_000_000, (1 << 20, memory));
    format.decode(body.as_bytes(), &mut points)?;
    ensure!(points.skipped.count == 0, "{:?}", points.skipped);

    let mut lines = Vec::new();
    for (labels, point) in points.iter() {
        let labels: String =
            decode_label_pairs(labels).map(|(name, value)| format!("{name}={value} ")).collect();
        let sign = if matches!(point.temporality, Temporality::Delta(_)) { "+" } else { "" };
        let value = point.value.as_ref().map_or(f64::NAN, PointValue::sum);
        lines.push(format!("{}{sign}{value}", labels.replace("__name__=", "")));
    }
    Ok(lines)
}

fn decode(format: &IngestFormat, body: &str) -> Result<Vec<String>> {
    decode_with(json!({}), format, body)
}

#[test]
fn line_protocol_has_the_field_and_the_database() -> Result<()> {
    let influx = |database| IngestFormat::Influx { precision_ns: None, database };
    let home = influx(InfluxDatabase { db: Some("home".into()), ..Default::default() });
    for (line, expected) in [
        ("air.temp,room.name=hall value=21", "air.temp_value db=home room.name=hall 21"),
        ("m,db=own f=1", "m_f db=own 1"),
        (",a=,=b,c=d f=1", "f c=d db=home 1"),
        (r#"m f="1.5""#, "m_f db=home 1.5"),
        (r#"m f="text""#, "m_f db=home 0"),
        (r"m,path=C:\\ f=1", r"m_f db=home path=C:\ 1"),
    ] {
        assert_eq!(decode(&home, line)?, [expected]);
    }

    let bucket = influx(InfluxDatabase { bucket: Some("b".into()), ..Default::default() });
    assert_eq!(decode(&bucket, "m f=1")?, ["m_f 1"]);
    assert_eq!(decode_with(json!({"influx": {"db_label": "in"}}), &bucket, "m f=1")?, ["m_f in=b 1"]);
    Ok(())
}

#[test]
fn text_and_graphite_stay_as_they_are_written() -> Result<()> {
    let text = IngestFormat::Text(ExpositionFormat::OpenMetrics);
    let body = "# TYPE h histogram\nh_bucket{le=\"1\"} 2\nh_created 3\na.b-c{d.e=\"f\"} 4\n";
    assert_eq!(decode(&text, body)?, ["h_bucket le=1 2", "h_created 3", "a.b-c d.e=f 4"]);
    assert!(decode(&text, "m{a,b=\"c\"} 1").is_err());
    assert_eq!(decode(&IngestFormat::Graphite, "a.b-c;d.e=f 1")?, ["a.b-c d.e=f 1"]);
    Ok(())
}

#[test]
fn datadog_names_keep_their_dots_and_counts_are_not_accumulated() -> Result<()> {
    let series =
        json!({"metric": "a-.-b--c", "type": "count", "tags": ["bare", "host:h"], "points": [[0, 1]]});
    let body = json!({"series": [series]}).to_string();
    assert_eq!(decode(&IngestFormat::Datadog, &body)?, ["a.b_c bare=no_label_value exported_host=h 1"]);
    assert!(decode_with(json!({"deltas": "accumulate"}), &IngestFormat::Datadog, &body)?[0].ends_with("+1"));
    Ok(())
}

#[test]
fn otlp_series_have_all_attributes_and_no_suffixes() -> Result<()> {
    let attribute = |key: &str| json!({"key": key, "value": {"stringValue": "v"}});
    let map = json!({"key": "map", "value": {"kvlistValue": {"values": [attribute("member")]}}});
    let point = json!({"timeUnixNano": "1700000000000000000", "asDouble": 1, "attributes": [map]});
    let sum = json!({"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [point]});
    let scope = json!({
        "scope": {"name": "lib", "attributes": [attribute("a")]},
        "metrics": [{"name": "cpu.time", "unit": "s", "sum": sum}],
    });
    let resource = json!({"attributes": [attribute("service.name"), attribute("host.name")]});
    let body = json!({"resourceMetrics": [{"resource": resource, "scopeMetrics": [scope]}]}).to_string();

    let expected = "cpu.time host.name=v map.member=v scope.attributes.a=v scope.name=lib \
                    scope.version=unknown service.name=v 1";
    assert_eq!(decode(&IngestFormat::OtlpJson, &body)?, [expected]);

    let escaping = json!({"otlp": {"translation_strategy": "UnderscoreEscapingWithSuffixes"}});
    let escaped = decode_with(escaping, &IngestFormat::OtlpJson, &body)?;
    assert!(escaped[0].starts_with("cpu_time_seconds_total host_name=v "), "{escaped:?}");
    Ok(())
}
