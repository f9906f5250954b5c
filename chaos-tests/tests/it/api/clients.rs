//! Tests what Prometheus API clients rely on: the OpenAPI specification, and the requests that Grafana sends.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, eventually, now_ms};
use saturn_test_support::conformance;

use crate::alerting::set_rules;

const LIMIT: Duration = Duration::from_secs(60);
const TENANT: &str = "anonymous";

async fn with_samples(endpoint: &Endpoint) -> Result<()> {
    let samples: Vec<_> = (0..60).map(|step| (now_ms() - step * 10_000, 1.0)).rev().collect();
    let written = endpoint.write(&[Series::new(&[("__name__", "up"), ("job", "a")], &samples)]).await?;
    ensure!(written.status == 204, "{written:?}");
    Ok(())
}

/// Sends the requests of Grafana's data sources, taken from their source code.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grafana_data_source_requests_succeed() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, TENANT);
    with_samples(&endpoint).await?;
    let now_s = now_ms() / 1000;

    // Grafana's health check queries a timestamp long before any samples exist.
    let health = [("query", "1+1".to_owned()), ("time", "4".to_owned())];
    let health = endpoint.post_form("/api/v1/query", &health).await?;
    ensure!(health.status == 200 && health.text.contains(r#""result":[4,"2"]"#), "{health:?}");
    // Grafana allows editing rules only if this is set.
    let build = endpoint.data("/api/v1/status/buildinfo", &[]).await?;
    ensure!(build["features"]["ruler_config_api"] == "true", "{build}");
    // Grafana's probe for exemplar support sends milliseconds, although the API expects seconds.
    let times = [("start", (now_s * 1000 - 1000).to_string()), ("end", (now_s * 1000).to_string())];
    let probe = [&[("query", "test".to_owned())][..], &times].concat();
    let probe = endpoint.post_form("/api/v1/query_exemplars", &probe).await?;
    ensure!(probe.status == 200, "{probe:?}");
    let range = [
        ("query", "up".to_owned()),
        ("start", format!("{}.000", now_s - 300)),
        ("end", format!("{now_s}.000")),
        ("step", "15".to_owned()),
    ];
    let range = endpoint.post_form("/api/v1/query_range", &range).await?;
    ensure!(range.status == 200 && range.text.contains("matrix"), "{range:?}");
    let labels = endpoint
        .post_form("/api/v1/labels", &[("match[]", "up".to_owned()), ("limit", "40000".to_owned())])
        .await?;
    ensure!(labels.status == 200 && labels.text.contains("job"), "{labels:?}");

    // The URLs in the example files that operators copy.
    let sources = std::fs::read_to_string("../deploy/grafana/provisioning/datasources/saturn.yaml")?;
    let paths: Vec<&str> =
        sources.lines().filter_map(|line| line.trim().strip_prefix("url: ${SATURN_URL}")).collect();
    let [queries, alerts] = paths[..] else { anyhow::bail!("two data sources, not {paths:?}") };
    let group = "{name: g, rules: [{record: a, expr: up}]}";
    let changed = endpoint
        .send(endpoint.request("POST", &format!("{queries}/config/v1/rules/ns"))?.body(group))
        .await?;
    ensure!(changed.status == 202, "{changed:?}");
    let rules = endpoint.get(&format!("{queries}/config/v1/rules"), &[]).await?;
    ensure!(rules.status == 200 && rules.text.starts_with("ns:"), "{rules:?}");
    let silences = endpoint.get(&format!("{alerts}/alertmanager/api/v2/silences"), &[]).await?;
    ensure!(silences.status == 200 && silences.text == "[]", "{silences:?}");
    let config = "{alertmanager_config: '{route: {receiver: a}, receivers: [{name: a}]}'}";
    let stored =
        endpoint.send(endpoint.request("POST", &format!("{alerts}/api/v1/alerts"))?.body(config)).await?;
    ensure!(stored.status == 201, "{stored:?}");
    let shown = endpoint.get(&format!("{alerts}/api/v1/alerts"), &[]).await?;
    ensure!(shown.status == 200 && shown.text.contains("alertmanager_config"), "{shown:?}");
    cluster.finish().await
}

#[tokio::test]
async fn spare_connection_is_closed_before_its_timeout_when_the_node_stops() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let _spare = tokio::net::TcpStream::connect(cluster.http_address(0)).await?;
    cluster.endpoint(0, TENANT).get("/-/ready", &[]).await?.check(200, "")?;

    let started = std::time::Instant::now();
    cluster.finish().await?;
    ensure!(started.elapsed().as_secs() < 9, "the node has waited for the connection");
    Ok(())
}

mod system {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn conformance_responses_match_the_prometheus_openapi_spec() -> Result<()> {
        let description = conformance::path("spec/prometheus-openapi-3.1.yaml");
        let extra_args = vec!["--web.enable-admin-api".to_owned()];
        let cluster =
            Cluster::start_with(ClusterOptions { nodes: 1, extra_args, ..ClusterOptions::default() }).await?;
        let endpoint = cluster.endpoint(0, TENANT);
        with_samples(&endpoint).await?;
        let rules = "{name: group, interval: 1s, rules: [{alert: A, expr: up}, {record: b, expr: sum(up)}]}";
        set_rules(&endpoint, "ns", rules).await?;
        eventually("an alert", LIMIT, async || {
            let alerts = endpoint.data("/api/v1/alerts", &[]).await?;
            Ok((alerts["alerts"][0]["state"] == "firing").then_some(()))
        })
        .await?;
        let home = std::env::var("HOME").context("HOME is not set")?;
        let mut command = Command::new(Path::new(&home).join(".cache/saturn/python/bin/python"));
        command.arg("tests/it/api/openapi.py").arg(description).arg(cluster.url(0));
        let output = command.output().context("`make system-deps` installs Python's packages")?;
        let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{text}");
        let (requests, _) = text.split_once(" requests").context("the script prints a count")?;
        conformance::assert_compared(requests.parse()?, 202);
        cluster.finish().await
    }
}
