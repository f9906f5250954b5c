//! Replays requests recorded from real clients against a real node. Remote-read must return the samples that
//! the recordings expect.

use std::io::Write as _;
use std::net::{TcpStream, UdpSocket};
use std::slice::from_ref;

use anyhow::{Context as _, Result, ensure};
use prost::Message as _;
use saturn_chaos_tests::{Cluster, Endpoint, free_ports, now_ms};
use saturn_formats::decoders::IngestFormat;
use saturn_formats::prometheus::remote_read::{LabelMatcher, Query, ReadRequest, ReadResponse};
use saturn_formats::snappy;
use saturn_test_support::conformance;
use serde_json::{Value, json};

use super::expected::{
    CompareMode, bytes, compare, empty_points, files, items, otlp_settings, read, samples, text,
};
use super::{JSON, cluster_with, post, set_ingest, wait_for_value};

/// Returns all samples of a tenant.
async fn stored(endpoint: &Endpoint) -> Result<Vec<Value>> {
    let matchers = vec![LabelMatcher { op: 1, name: "__name__".into(), value: String::new() }];
    let queries = vec![Query { start_timestamp_ms: 0, end_timestamp_ms: now_ms() + 1000, matchers }];
    let request = snappy::compress(&ReadRequest { queries, ..ReadRequest::default() }.encode_to_vec());
    let answer = endpoint
        .request("POST", "/api/v1/read")?
        .body(request)
        .send()
        .await?
        .error_for_status()?
        .bytes()
        .await?;
    let (answer, mut points) =
        (ReadResponse::decode(&*snappy::decompress(&answer, 1 << 24)?)?, empty_points(json!({}))?);
    // A write request has its series under the same protobuf field number.
    IngestFormat::RemoteWrite.decode(&answer.results[0].encode_to_vec(), &mut points)?;
    Ok(samples(&points))
}

fn wanted(case: &Value) -> Vec<Value> {
    let lists = items(&case["expect"])
        .iter()
        .chain([case])
        .map(|one| &one["stored"])
        .chain([&case["stored_after_one_interval"]]);
    lists.flat_map(items).cloned().collect()
}

/// Compares stored samples with a recording. The recordings of deltas lack the zero samples with which Saturn
/// begins each total.
fn compare_stored(name: &str, mut found: Vec<Value>, case: &Value) -> Result<()> {
    let wanted = wanted(case);
    if ["statsd", "datadog", "delta"].iter().any(|sender| name.contains(sender)) {
        let is_zero = |sample: &Value| sample["v"] == "0" || sample["h"]["count"] == 0.0;
        let is_recorded = |sample: &Value| {
            wanted.iter().any(|one| compare(from_ref(sample), from_ref(one), CompareMode::Stored).is_ok())
        };
        let is_known = |sample: &Value| wanted.iter().any(|one| one["labels"] == sample["labels"]);
        found.retain(|sample| !(is_zero(sample) && is_known(sample)) || is_recorded(sample));
    }
    compare(&found, &wanted, CompareMode::Stored).context(name.to_owned())
}

/// The recorded receiver drops deltas that are out of order or overlap. Saturn counts them all.
async fn check_all_deltas_count(endpoint: &Endpoint, case: &Value) -> Result<()> {
    let mut sum = 0_u64;
    for request in items(&case["requests"]) {
        let response = post(endpoint, "/v1/metrics", JSON, request.to_string()).await?;
        ensure!(response.status == 200 && !response.text.contains("rejected"), "{response:?}");
        let metric = &request["resourceMetrics"][0]["scopeMetrics"][0]["metrics"][0];
        sum += text(&metric["sum"]["dataPoints"][0]["asInt"]).parse::<u64>()?;
    }
    let totals: Vec<u64> =
        stored(endpoint).await?.iter().map(|sample| text(&sample["v"]).parse()).collect::<Result<_, _>>()?;
    ensure!(totals.is_sorted() && totals.first() == Some(&0) && totals.last() == Some(&sum), "{totals:?}");
    Ok(())
}

/// Returns all recordings, each with its own tenant.
fn recordings(transports: [&str; 2]) -> Result<Vec<(String, Value)>> {
    let names = files(".json")?.into_iter().filter(|name| !name.ends_with("-cases.json"));
    let mut all =
        names.map(|name| Ok((name.replace(".json", ""), read(&name)?))).collect::<Result<Vec<_>>>()?;
    all.retain(|(_, case)| transports.contains(&text(&case["transport"])));
    Ok(all)
}

async fn replay(cluster: &Cluster, tenant: &str, request: &Value, case: &Value) -> Result<()> {
    let endpoint = cluster.endpoint(0, tenant);
    let body = request["body"].as_str().or(case["body"].as_str()).map(bytes).transpose()?.unwrap_or_default();
    if case["transport"] == "grpc" {
        let framed = [&[0][..], &u32::try_from(body.len())?.to_be_bytes(), &body].concat();
        let response =
            post(&endpoint, text(&request["method"]), &[("content-type", "application/grpc")], framed)
                .await?;
        ensure!(response.text == "\0\0\0\0\0", "{response:?}");
        return Ok(());
    }
    let path = match tenant.split('-').next() {
        Some("datadog") => format!("/datadog{}", text(&request["path"])),
        Some("collectd") => "/collectd".to_owned(),
        _ => text(&request["path"]).to_owned(),
    };
    let mut sending = endpoint.request(text(&request["method"]), &path)?;
    for (name, value) in request["headers"].as_object().context("headers")? {
        if !name.eq_ignore_ascii_case("x-scope-orgid") {
            sending = sending.header(name, text(value));
        }
    }
    let (response, answer) = (sending.body(body).send().await?, &case["answer"]);
    let (status, headers) = (response.status().as_u16(), response.headers().clone());
    let body = response.text().await?;
    ensure!(
        answer["status"] == status && answer["body"].as_str().is_none_or(|wanted| wanted == body),
        "{status} {body}"
    );
    ensure!(
        answer["content_type"].as_str().is_none_or(|wanted| headers["content-type"] == wanted),
        "{headers:?}"
    );
    for (name, count) in answer["headers"].as_object().into_iter().flatten() {
        ensure!(*count == headers[name].to_str()?.parse::<u64>()?, "{headers:?}");
    }
    Ok(())
}

#[tokio::test]
async fn conformance_requests_are_stored_as_recorded() -> Result<()> {
    let cluster = cluster_with(&[json!({})]).await?;
    let recordings = recordings(["http", "grpc"])?;
    conformance::assert_compared(recordings.len(), 25);
    for (tenant, case) in recordings {
        // The recorded receiver ignores the database.
        if tenant.starts_with("influx") {
            set_ingest(&cluster, &tenant, "influx: {db_label: ''}")?;
        }
        // Replaying a second time changes nothing.
        for request in [0, 1].iter().flat_map(|_| items(&case["requests"]).iter().chain(case.get("request")))
        {
            replay(&cluster, &tenant, request, &case).await.context(tenant.clone())?;
        }
        // This recording is marked to check only the response, because its rates cannot be distinguished from
        // counters.
        if tenant == "collectd-json-store-rates" {
            continue;
        }
        compare_stored(&tenant, stored(&cluster.endpoint(0, &tenant)).await?, &case)?;
    }
    let cases = read("otlp-cases.json")?;
    conformance::assert_compared(items(&cases).len(), 67);
    for (number, case) in items(&cases).iter().enumerate() {
        let (tenant, name) = (format!("case-{number}"), text(&case["name"]).to_owned());
        if case["settings"].is_object() || name.contains("delta") {
            set_ingest(&cluster, &tenant, &otlp_settings(case).to_string())?;
        }
        let endpoint = cluster.endpoint(0, &tenant);
        if name == "delta_to_cumulative" {
            check_all_deltas_count(&endpoint, case).await?;
            continue;
        }
        for (request, expected) in items(&case["requests"]).iter().zip(items(&case["expect"])) {
            let response = post(&endpoint, "/v1/metrics", JSON, request.to_string()).await?;
            let answer: Value = serde_json::from_str(&response.text)?;
            let rejected: u64 =
                answer["partialSuccess"]["rejectedDataPoints"].as_str().unwrap_or("0").parse()?;
            ensure!(
                expected["status"] == response.status && expected["rejected_data_points"] == rejected,
                "{name}: {response:?}"
            );
        }
        compare_stored(&name, stored(&endpoint).await?, case)?;
    }
    cluster.finish().await
}

#[tokio::test]
async fn conformance_lines_are_stored_as_recorded_also_by_a_node_that_stops() -> Result<()> {
    let recordings = recordings(["tcp", "udp"])?;
    conformance::assert_compared(recordings.len(), 11);
    let addresses: Vec<_> =
        free_ports(recordings.len()).iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let listeners = recordings.iter().zip(&addresses).map(|((tenant, _), address)| {
        json!({"protocol": tenant.split('-').next(), "address": address, "tenant": tenant, "interval": "1h"})
    });
    let mut cluster = cluster_with(&[json!({"listeners": listeners.collect::<Vec<_>>()})]).await?;
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    for ((tenant, case), address) in recordings.iter().zip(&addresses) {
        let mut pieces: Vec<Vec<u8>> =
            items(&case["datagrams"]).iter().map(|datagram| text(datagram).into()).collect();
        pieces.extend(case["body"].as_str().map(bytes).transpose()?);
        for piece in pieces {
            if case["transport"] == "tcp" {
                TcpStream::connect(address)?.write_all(&piece)?;
            } else {
                socket.send_to(&piece, address).context(tenant.clone())?;
            }
        }
    }
    // Once a later line can be queried, the node has read the earlier ones. StatsD lines are stored when the
    // node stops.
    let (at, (tenant, _)) =
        recordings.iter().enumerate().find(|(_, (name, _))| name.starts_with("graphite")).context("none")?;
    socket.send_to(b"last 1", &addresses[at])?;
    wait_for_value(&cluster.endpoint(0, tenant), "last", "1").await?;
    cluster.terminate(0).await?;
    cluster.restart(0).await?;
    for (tenant, case) in recordings {
        let mut found = stored(&cluster.endpoint(0, &tenant)).await?;
        found.retain(|sample| sample["labels"]["__name__"] != "last");
        compare_stored(&tenant, found, &case)?;
    }
    cluster.finish().await
}
