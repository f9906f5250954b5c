//! Tests the counts and errors in responses, as Prometheus and the OpenTelemetry SDKs read them.

use anyhow::{Result, ensure};
use prost::Message;
use saturn_chaos_tests::remote_write::compress;
use saturn_chaos_tests::{Endpoint, LogTolerance, now_ms};
use saturn_formats::prometheus::remote_write2::WRITTEN_HEADERS;
use serde_json::{Value, json};

use super::{JSON, cluster_with, post, set_ingest};

/// A request of remote write 2.0 with a float sample, a histogram and an exemplar.
fn one_of_each(replica: &str, time_ms: i64) -> Vec<u8> {
    let field = |number: u32, bytes: &[u8]| {
        let mut encoded = Vec::new();
        prost::encoding::bytes::encode(number, &bytes.to_vec(), &mut encoded);
        encoded
    };
    let with_time = |number: u32, start: &[u8]| {
        let mut encoded = start.to_vec();
        prost::encoding::int64::encode(number, &time_ms, &mut encoded);
        encoded
    };
    let series = |name: u8, item: Vec<u8>| field(5, &[field(1, &[1, name, 4, 5, 6, 7]), item].concat());

    let symbols =
        ["", "__name__", "orders", "wait", "__replica__", replica, "cluster", "eu", "trace_id", "abc"];
    let mut request = symbols.map(|symbol| field(4, symbol.as_bytes())).concat();
    request.extend(series(2, field(2, &with_time(2, &[]))));
    request.extend(series(2, field(4, &with_time(3, &field(1, &[8, 9])))));
    // One observation in the zero bucket.
    request.extend(series(3, field(3, &with_time(15, b"\x08\x01\x30\x01"))));
    request
}

async fn written(endpoint: &Endpoint, replica: &str, time_ms: i64) -> Result<Vec<String>> {
    let request = endpoint
        .request("POST", "/api/v1/write")?
        .header("content-type", "application/x-protobuf;proto=io.prometheus.write.v2.Request");
    let response = request.body(compress(&one_of_each(replica, time_ms))).send().await?.error_for_status()?;
    WRITTEN_HEADERS.iter().map(|name| Ok(response.headers()[*name].to_str()?.to_owned())).collect()
}

/// Prometheus counts each difference from what it has sent as a failure (`updateMetrics` in `queue_manager.go`).
#[tokio::test]
async fn items_that_are_dropped_on_purpose_count_as_written() -> Result<()> {
    let cluster = cluster_with(&[json!({})]).await?;
    set_ingest(&cluster, "dropping", "metric_relabel_configs: [{action: drop}]")?;
    let now = now_ms();
    for (tenant, replica, age_ms) in
        [("shop", "a", 20_000), ("shop", "a", 5000), ("shop", "b", 10_000), ("dropping", "a", 0)]
    {
        let counts = written(&cluster.endpoint(0, tenant), replica, now - age_ms).await?;
        ensure!(counts == ["1"; 3], "{tenant} {replica}: {counts:?}");
    }
    cluster.finish().await
}

/// `docs/specification.md` of opentelemetry-proto requires this in "Partial Success".
#[tokio::test]
async fn otlp_counts_rejected_data_points_rather_than_samples() -> Result<()> {
    let mut cluster = cluster_with(&[json!({})]).await?;
    cluster.tolerate(LogTolerance::Warnings);
    cluster.saturnctl(0, &["tenant", "set", "--tenant", "full", "series_max=0"])?;
    let now = now_ms() * 1_000_000;
    let tomorrow = now + 86_400_000_000_000;
    let gauge =
        |time| json!({"name": "depth", "gauge": {"dataPoints": [{"timeUnixNano": time, "asInt": 1}]}});
    let histogram = |time| {
        let point = json!({"timeUnixNano": time, "count": 3, "sum": 3, "explicitBounds": [1, 2], "bucketCounts": [1, 1, 1]});
        json!({"name": "wait", "histogram": {"aggregationTemporality": 2, "dataPoints": [point]}})
    };

    let mut delta = histogram(now);
    delta["histogram"]["aggregationTemporality"] = 1.into();
    delta["histogram"]["dataPoints"][0]["attributes"] =
        json!([{"key": "long", "value": {"stringValue": "x".repeat(9000)}}]);

    for (tenant, metrics, rejected) in [
        ("shop", [gauge(now), delta, gauge(now)], "1"),
        ("shop", [gauge(now), histogram(tomorrow), gauge(now)], "1"),
        ("shop", [gauge(tomorrow), histogram(now), gauge(0)], "2"),
        ("full", [gauge(now), histogram(now), gauge(0)], "3"),
    ] {
        let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}).to_string();
        let response = post(&cluster.endpoint(0, tenant), "/v1/metrics", JSON, body).await?;
        let response: Value = serde_json::from_str(&response.text)?;
        ensure!(response["partialSuccess"]["rejectedDataPoints"] == rejected, "{response}");
    }
    cluster.finish().await
}

/// `google.rpc.Status`
#[derive(Message)]
struct Status {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
}

/// The same document requires this in "Failures".
#[tokio::test]
async fn otlp_denials_are_a_status_in_the_encoding_of_the_request() -> Result<()> {
    const UNAUTHENTICATED: i32 = 16;
    let mut cluster = cluster_with(&[json!({})]).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let endpoint = cluster.endpoint(0, "shop").with_key("not-a-key");
    let export = async |path: &str, content_type: &str| {
        anyhow::Ok(endpoint.request("POST", path)?.header("content-type", content_type).send().await?)
    };

    let response = export("/v1/metrics", "application/x-protobuf").await?;
    ensure!(response.status() == 401 && response.headers().contains_key("www-authenticate"), "{response:?}");
    let status = Status::decode(response.bytes().await?)?;
    ensure!(status.code == UNAUTHENTICATED && status.message.contains("err-saturn-"), "{status:?}");

    let json: Value = export("/v1/metrics", "application/json").await?.json().await?;
    ensure!(json == json!({"code": UNAUTHENTICATED, "message": status.message}), "{json}");

    let response = export(saturn_formats::decoders::GRPC_EXPORT_PATH, "application/grpc").await?;
    ensure!(response.headers()["grpc-status"] == UNAUTHENTICATED.to_string(), "{response:?}");
    ensure!(response.headers()["grpc-message"] == status.message, "{response:?}");
    cluster.finish().await
}
