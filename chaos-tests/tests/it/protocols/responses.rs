//! Tests the responses of the ingest protocols, and the effect of a tenant's ingest settings on its samples.

use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::{Series, encode};
use saturn_chaos_tests::{HttpResponse, cpu_time, now_ms};
use serde_json::{Value, json};

use super::{JSON, cluster_with, post, set_ingest, wait_for_value};

/// Returns a case for each protocol: the path, a partly invalid body, the expected status, a string that the
/// response must contain, and the series that is stored.
fn mixed() -> [(&'static str, String, u16, &'static str, &'static str); 9] {
    let gauge = |name| json!({"name": name, "gauge": {"dataPoints": [{"timeUnixNano": now_ms() * 1_000_000, "asInt": 1}]}});
    let otlp = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [gauge("?"), gauge("otlp")]}]}]});
    let collectd = json!([7, {"values": [1], "dstypes": ["gauge"], "dsnames": ["value"], "host": "h", "plugin": "a", "type": "a"}]);
    let plain = json!({"host_id": "h", "metrics": [{"name": "x", "value": "high"}, {"name": "cpu.usage", "value": 1, "tags": {"core": 0}}]});
    let of_server = json!({"server_id": "s", "zone": "z", "metrics": [{"name": "short_path", "value": 1}]});
    [
        ("/v1/metrics", of_server.to_string(), 202, "unknown key `zone`", "short_path{host_id='s'}"),
        ("/otlp/v1/metrics", otlp.to_string(), 200, "no valid characters", "otlp"),
        (
            "/write",
            "bad\none value=1".into(),
            400,
            r#"{"error":"partial write: unable to parse 'bad': missing fields"#,
            "one",
        ),
        ("/api/v2/write", "bad\ntwo value=1".into(), 400, r#""code":"invalid""#, "two"),
        ("/api/v1/import/prometheus?extra_label=a=b", "bad\ntext 1".into(), 400, "'bad'", "text{a='b'}"),
        (
            "/metrics/job/j",
            "old 1 5\npushed{job=\"k\"} 1".into(),
            400,
            "must not have timestamps",
            "pushed{job='j'}",
        ),
        ("/collectd", collectd.to_string(), 400, "list[0]", "collectd_a"),
        (
            "/datadog/api/v2/series",
            r#"{"series": [{}, {"metric": "dog", "points": [{"value": 1}]}]}"#.into(),
            202,
            "series[0]",
            "dog",
        ),
        ("/api/v1/metrics", plain.to_string(), 202, "metrics[0]: value", "cpu_usage{host_id='h', core='0'}"),
    ]
}

fn expect(response: &HttpResponse, status: u16, named: &str) -> Result<()> {
    ensure!(
        response.status == status && response.text.contains(named),
        "{response:?} instead of {status} {named}"
    );
    Ok(())
}

#[tokio::test]
async fn valid_parts_are_stored_and_temporary_failures_are_retryable() -> Result<()> {
    let mut cluster = cluster_with(&[json!({}), json!({}), json!({})]).await?;
    let shop = cluster.endpoint(0, "shop");
    for (path, body, status, named, series) in mixed() {
        expect(&post(&shop, path, JSON, body).await?, status, named)?;
        wait_for_value(&shop, series, "1").await?;
    }
    let request = zstd::encode_all(&*encode(&[Series::new(&[("__name__", "zstd")], &[(now_ms(), 1.0)])]), 1)?;
    expect(&post(&shop, "/api/v1/write", &[("content-encoding", "zstd")], request).await?, 204, "")?;
    wait_for_value(&shop, "zstd", "1").await?;
    // A series named `agent` with one point of 1.0, encoded as Datadog's agent does.
    let payload = [&b"\x0a\x12\x12\x05agent\x22\x09\x09"[..], &1_f64.to_le_bytes()].concat();
    expect(
        &post(&shop, "/datadog/api/v2/series", &[("content-type", "application/x-protobuf")], payload)
            .await?,
        202,
        "[]",
    )?;
    wait_for_value(&shop, "agent", "1").await?;

    expect(&post(&shop, "/v1/metrics", JSON, r#"{"data": [1]}"#.to_owned()).await?, 400, "`data`")?;
    let version_2 = zstd::encode_all(&b"\x22\x00\x2a\x00"[..], 1)?;
    let response = post(&shop, "/api/v1/write", &[("content-encoding", "zstd")], version_2).await?;
    expect(&response, 400, "not a remote write 1.0 request")?;

    cluster.kill9(1)?;
    cluster.kill9(2)?;
    for (path, body, ..) in mixed() {
        let response = post(&shop, path, JSON, body).await?;
        ensure!(response.status == 503 && response.retry_after.is_some(), "{path}: {response:?}");
    }
    cluster.finish().await
}

#[tokio::test]
async fn unknown_keys_are_reported_to_the_sender_and_the_operator() -> Result<()> {
    let cluster = cluster_with(&[json!({})]).await?;
    let shop = cluster.endpoint(0, "shop");
    let collectd = json!([{"values": [1], "dstypes": ["gauge"], "dsnames": ["value"], "host": "h", "plugin": "a", "type": "a", "zone": 1}]);
    let datadog = json!({"series": [{"metric": "dog", "points": [[0, 1]], "zone": 1}]});
    let line = json!({"metric": {"__name__": "line"}, "values": [1], "timestamps": [now_ms()], "zone\n": 1});

    for (path, body, series) in [
        ("/collectd", collectd, "collectd_a"),
        ("/datadog/api/v1/series", datadog, "dog"),
        ("/api/v1/import", line, "line"),
    ] {
        let response = shop.request("POST", path)?.body(body.to_string()).send().await?.error_for_status()?;
        ensure!(response.headers()["warning"].to_str()?.contains("unknown key `zone"), "{response:?}");
        wait_for_value(&shop, series, "1").await?;
    }

    let as_curl = [("content-type", "application/x-www-form-urlencoded")];
    let body = json!({"metrics": [{"name": "m", "value": 1}]}).to_string();
    post(&shop, "/v1/metrics", &as_curl, body).await?.check(202, r#""stored":1"#)?;
    shop.get("/metrics", &[]).await?.check(200, "saturn_node_write_warnings_total 3\n")?;
    cluster.finish().await
}

#[tokio::test]
async fn settings_change_the_samples_of_their_tenant_only() -> Result<()> {
    let mut cluster = cluster_with(&[json!({})]).await?;
    let rejected = format!(
        "{:?}",
        set_ingest(&cluster, "shop", "metric_relabel_configs:\n  - {action: hashmod, target_label: a}")
    );
    ensure!(rejected.contains("hashmod requires a modulus"), "{rejected}");
    let settings = r"created_timestamp_zero_ingestion: true
influx: {db_label: database}
metric_relabel_configs:
  - {source_labels: [__name__], regex: 'debug_.*', action: drop}
  - {source_labels: [__original_name__], regex: 'servers\.(.+)\.load', target_label: host}
  - {source_labels: [host], regex: .+, target_label: __name__, replacement: load}
";
    set_ingest(&cluster, "shop", settings)?;
    cluster.kill9(0)?;
    cluster.restart(0).await?;
    ensure!(
        cluster.saturnctl(0, &["tenant", "ingest", "--tenant", "shop"])? == settings,
        "the settings are gone"
    );
    let (now, open_metrics) = (now_ms() / 1000 - 1, [("content-type", "application/openmetrics-text")]);
    for (tenant, names, labels) in [
        ("shop", json!(["c_total", "kept", "load"]), json!(["__name__", "database", "host"])),
        ("other", json!(["c_total", "debug_x", "kept", "servers_web_1_load"]), json!(["__name__", "db"])),
    ] {
        let endpoint = cluster.endpoint(0, tenant);
        expect(
            &endpoint
                .write(
                    &["debug_x", "kept"].map(|name| Series::new(&[("__name__", name)], &[(now_ms(), 1.0)])),
                )
                .await?,
            204,
            "",
        )?;
        expect(&post(&endpoint, "/write?db=d", &[], "servers.web-1.load value=2").await?, 204, "")?;
        let counter = format!("# TYPE c counter\nc_total 5 {now}\nc_created {}\n", now - 20);
        expect(&post(&endpoint, "/api/v1/import/prometheus", &open_metrics, counter).await?, 204, "")?;
        let found: [Value; 2] = [
            endpoint.data("/api/v1/label/__name__/values", &[]).await?,
            endpoint.data("/api/v1/labels", &[]).await?,
        ];
        ensure!(found == [names, labels], "{tenant}: {found:?}");
    }
    let shop = cluster.endpoint(0, "shop");
    wait_for_value(&shop, "load{host='web-1', database='d'}", "2").await?;
    wait_for_value(&shop, &format!("increase(c_total[1m] @ {now})"), "5").await?;
    ensure!(
        cluster
            .saturnctl(0, &["tenant", "ingest", "--tenant", "shop", "--reset"])?
            .contains("Nothing is set"),
        "they stay"
    );
    cluster.finish().await
}

#[tokio::test]
async fn amplification_payloads_are_rejected_cheaply_and_name_the_limit() -> Result<()> {
    let cluster = cluster_with(&[json!({})]).await?;
    let fields: Vec<String> = (0..9000).map(|number| format!("f{number}=1")).collect();
    let nested = r#"{"resourceMetrics":{"resource":{"attributes":{"value":"#.to_owned()
        + &r#"{"arrayValue":{"values":"#.repeat(100_000);
    let mut bombs = vec![
        ("/write", format!("m,t={} {}", "x".repeat(1 << 20), fields.join(",")), 413, "decoded request"),
        ("/write", "x\n".repeat(10 << 20), 400, "giving up after"),
        (
            "/api/v1/import/prometheus",
            format!("m{{{}}} 1", "a=\"\",".repeat(4 << 20)),
            400,
            "too many labels",
        ),
        ("/v1/metrics", nested, 400, "recursion limit"),
    ];
    bombs.extend(mixed().map(|(path, ..)| (path, " ".repeat(33 << 20), 413, "write_decoded_bytes_max")));
    for (path, body, status, named) in bombs {
        let body = zstd::encode_all(body.as_bytes(), 1)?;
        let before = cpu_time(cluster.pid(0)?)?;
        expect(
            &post(&cluster.endpoint(0, "shop"), path, &[JSON[0], ("content-encoding", "zstd")], body).await?,
            status,
            named,
        )?;
        let used = cpu_time(cluster.pid(0)?)? - before;
        ensure!(used < Duration::from_secs(5), "{path}, {named}: it took {used:?} of CPU time");
    }
    cluster.finish().await
}
