//! Compares the ruler and Alertmanager configuration API with responses recorded from Cortex, whose clients
//! use this API.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, LogTolerance, eventually, now_ms};
use saturn_test_support::conformance;
use serde_json::Value;

use super::set_rules;

/// Cases in which Saturn differs: it rejects unknown keys, and does not limit the number of rules in a group.
const DIFFERENT: [&str; 2] = ["unknown key", "limit of 3 rules"];

/// Maps a Cortex path to Saturn's. Some differ, because Prometheus's API uses the same paths.
fn saturn_path(path: &str) -> String {
    match path {
        "/api/v1/rules" => "/rules".to_owned(),
        "/api/v1/alerts" => "/am/api/v1/alerts".to_owned(),
        path => path.to_owned(),
    }
}

/// Parses YAML into a value that does not depend on the order of groups.
fn comparable(text: &str) -> Result<Value> {
    let mut value: Value = serde_saphyr::from_str(text).context("no YAML")?;
    for groups in value.as_object_mut().into_iter().flat_map(|namespaces| namespaces.values_mut()) {
        if let Some(groups) = groups.as_array_mut() {
            groups.sort_by_key(Value::to_string);
        }
    }
    Ok(value)
}

#[tokio::test]
async fn conformance_rules_and_configurations_are_managed_as_in_cortex() -> Result<()> {
    let recorded: Vec<Value> =
        serde_json::from_value(conformance::json("alerting/recorded/ruler-config-api.json"))?;
    let mut cluster = Cluster::start(1).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let endpoint = cluster.endpoint(0, "team-a");
    let mut compared = 0;
    for case in recorded {
        let text = |field: &str| case[field].as_str().unwrap_or_default();
        let (method, path, status) =
            (text("method"), text("path"), case["status"].as_u64().context("status")?);
        if DIFFERENT.contains(&text("note")) || status == 401 || path.ends_with("buildinfo") {
            continue;
        }
        let request = endpoint.request(method, &saturn_path(path))?.body(text("request").to_owned());
        let response = endpoint.send(request).await?;
        let shown = format!("{method} {path}: status {}: {}", response.status, response.text);
        ensure!(u64::from(response.status) == status, "{shown}; recorded: {case}");
        match text("content_type") {
            "application/yaml" => {
                ensure!(comparable(&response.text)? == comparable(text("response"))?, "{shown}")
            }
            // Error messages are worded differently, but there must always be one.
            _ if status == 400 => ensure!(response.text.trim().len() > 10, "{shown}"),
            "application/json" if path.contains("rules?") || path.contains("alerts") => {
                ensure!(response.text.starts_with(r#"{"status":"success","data":{"#), "{shown}");
            }
            _ if method == "GET" && status == 200 => {}
            _ => ensure!(response.text.trim() == text("response").trim(), "{shown}"),
        }
        compared += 1;
    }
    conformance::assert_compared(compared, 32);
    cluster.finish().await
}

#[tokio::test]
async fn alert_state_of_a_prometheus_is_restored() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "team-a");
    // A Prometheus saw the alert for 35 minutes, until 15 minutes ago. A sample from the last 10 minutes
    // would count as late, and the tenant's rules would wait half a minute for more late samples.
    let (now, minute) = (now_ms(), 60_000);
    let began = (now - 50 * minute) / 1000;
    let labels = [("__name__", "ALERTS_FOR_STATE"), ("alertname", "Old"), ("severity", "page")];
    let written = endpoint.write(&[Series::new(&labels, &[(now - 15 * minute, began as f64)])]).await?;
    ensure!(written.status == 204, "{written:?}");
    let rule = "{alert: Old, expr: vector(1), for: 30m, labels: {severity: page}}";
    set_rules(&endpoint, "ns", &format!("{{name: g, interval: 1s, rules: [{rule}]}}")).await?;
    eventually("the alert fires at once", Duration::from_secs(30), async || {
        let alerts = endpoint.data("/api/v1/alerts", &[]).await?;
        ensure!(alerts["alerts"][0]["state"] == "firing", "{alerts}");
        Ok(Some(()))
    })
    .await?;
    cluster.finish().await
}
