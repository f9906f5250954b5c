//! Tests that a deleted tenant leaves nothing for the next owner of its name, even if a node dies meanwhile.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use prost::Message as _;
use saturn_chaos_tests::remote_write::{Series, Series2, compress, encode2};
use saturn_chaos_tests::{Cluster, Endpoint, LogTolerance, eventually, now_ms};
use saturn_formats::prometheus::remote_read::{LabelMatcher, Query, ReadRequest};
use serde_json::json;

use crate::access::keys::{authenticated_cluster, create};
use crate::alerting::{configure, set_rules};
use crate::routes;

const LIMIT: Duration = Duration::from_secs(60);
/// Everything that the first owner stores contains this word.
const MARKER: &str = "zebra";
const EVERYTHING: &str = r#"{__name__=~".+"}"#;

fn new_owner(cluster: &Cluster, index: usize) -> Result<Endpoint> {
    let scopes = ["read", "write", "rules", "admin"].map(|scope| ["--scope", scope]).concat();
    Ok(cluster
        .endpoint(index, "shop")
        .with_key(&create(cluster, &[&scopes[..], &["--tenant", "shop"]].concat())?))
}

/// Adds to the counter `orders` with an OTLP delta, and returns its total.
async fn add_delta(endpoint: &Endpoint, value: u64) -> Result<String> {
    let now = now_ms();
    let sum = json!({"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [{"timeUnixNano": now * 1_000_000, "asInt": value}]});
    let body =
        json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"name": "orders", "sum": sum}]}]}]});
    endpoint.post_json("/v1/metrics", &body).await?.check(200, "")?;
    Ok(endpoint.query("orders_total", now).await?.single()?.to_owned())
}

/// Stores an SLO, and aggregation rules that keep and drop their input. All of them continue to write series.
async fn store_generated_series(cluster: &Cluster, endpoint: &Endpoint) -> Result<()> {
    let query = format!("sum(rate({MARKER}[{{{{.window}}}}]))");
    let sli = json!({"events": {"error_query": query, "total_query": query}});
    let slo = json!({"name": "x", "objective": 99, "period": "1h", "interval": "1s", "sli": sli});
    let slos = json!({"version": "prometheus/v1", "service": MARKER, "slos": [slo]});
    endpoint.post_json("/api/v1/slos", &slos).await?.check(200, "")?;

    let (file, dropped) = (cluster.dir().join("ingest.yml"), format!("{MARKER}_dropped"));
    let rules = [(MARKER, true), (&dropped, false)].map(|(metric, keep_input)| {
        json!({"match": metric, "by": ["x"], "outputs": ["count"], "interval": "1s", "delay": "1s", "keep_input": keep_input})
    });
    std::fs::write(&file, json!({"aggregation": rules}).to_string())?;
    cluster.saturnctl(0, &["tenant", "ingest", "--tenant", "shop", "--file", &file.display().to_string()])?;
    eventually("the SLO and both rules write series", LIMIT, async || {
        endpoint
            .write(&[Series::new(&[("__name__", &dropped)], &[(now_ms(), 1.0)])])
            .await?
            .check(204, "")?;
        let query = format!("{MARKER}:count * ignoring (x) {dropped}:count * on () slo:objective:ratio");
        endpoint.query(&query, now_ms()).await?.single().map(|_| Some(()))
    })
    .await
}

async fn store_everything(cluster: &Cluster) -> Result<()> {
    let (endpoint, now) = (&new_owner(cluster, 0)?, now_ms());
    let series = Series2 {
        labels_refs: vec![1, 2, 3, 2],
        samples: vec![(now, 1.0)],
        exemplars: vec![(vec![3, 2], 1.0, now)],
        metadata: Some((1, 2, 0)),
    };
    let body = compress(&encode2(&["", "__name__", MARKER, "x"], &[series]));
    let request = endpoint.request("POST", "/api/v1/write")?;
    let request =
        request.header("content-type", "application/x-protobuf;proto=io.prometheus.write.v2.Request");
    endpoint.send(request.body(body)).await?.check(204, "")?;
    // The second round moves the documents of the first to their histories.
    for round in ["1", "2"] {
        let group = json!({"name": "x", "interval": "1s", "rules": [{"alert": MARKER, "expr": MARKER, "labels": {"round": round}}]});
        set_rules(endpoint, "x", &group.to_string()).await?;
        let name = format!("{MARKER}{round}");
        configure(endpoint, &json!({"route": {"receiver": name}, "receivers": [{"name": name}]}).to_string())
            .await?;
        endpoint
            .post_json("/api/v1/dashboards", &json!({"uid": "x", "title": name}))
            .await?
            .check(200, "")?;
    }
    let matchers = [json!({"name": "a", "value": MARKER, "isRegex": false})];
    let [start, end] = ["2020-01-01T00:00:00Z", "2999-01-01T00:00:00Z"];
    for (path, body) in [
        ("/api/v2/alerts", json!([{"labels": {"alertname": MARKER, "source": "client"}, "endsAt": end}])),
        (
            "/api/v2/silences",
            json!({"matchers": matchers, "startsAt": start, "endsAt": end, "createdBy": "a", "comment": "b"}),
        ),
        ("/api/v1/link_templates", json!({"links": [{"name": MARKER, "url": "https://logs"}]})),
        ("/api/v1/annotations?text=zebra", json!({})),
        ("/api/v1/agents/heartbeat", json!({"name": MARKER, "bootId": "1", "intervalMs": 60_000})),
    ] {
        let response = endpoint.post_json(path, &body).await?;
        ensure!(response.status < 300, "{path}: {response:?}");
    }
    ensure!(add_delta(endpoint, 100).await? == "100");
    store_generated_series(cluster, endpoint).await?;
    eventually("the rule fires", LIMIT, async || {
        endpoint.get("/api/v1/alerts", &[]).await?.check(200, MARKER).map(Some)
    })
    .await
}

/// Returns the read routes that show the marker.
async fn routes_with_marker(endpoint: &Endpoint, start_ms: i64) -> Result<BTreeSet<String>> {
    let (start, end) = ((start_ms / 1000 - 600).to_string(), (start_ms / 1000 + 600).to_string());
    let common =
        [("query", EVERYTHING), ("match[]", EVERYTHING), ("start", &start), ("end", &end), ("step", "60")];
    let more = [("namespace", "x"), ("group", "x"), ("version", "1"), ("label", "x"), ("label_names[]", "x")];
    let mut found = BTreeSet::new();
    for route in routes::all()?.iter().filter(|route| route.method == "GET" && !route.is_for_all_tenants()) {
        for parameters in [&[][..], &common, &[common, more].concat()] {
            let response = endpoint.get(&route.path_with("x"), parameters).await?;
            ensure!(response.status < 500, "{route:?}: {response:?}");
            found.extend(response.text.contains(MARKER).then(|| route.path.clone()));
        }
    }
    let matchers = vec![LabelMatcher { op: 2, name: "__name__".into(), value: ".+".into() }];
    let queries = vec![Query { start_timestamp_ms: 0, end_timestamp_ms: now_ms(), matchers }];
    let body = compress(&ReadRequest { queries, accepted_response_types: vec![1] }.encode_to_vec());
    let response = endpoint.send(endpoint.request("POST", "/api/v1/read")?.body(body)).await?;
    found.extend(response.text.contains(MARKER).then(|| "/api/v1/read".to_owned()));
    Ok(found)
}

#[tokio::test]
async fn next_owner_of_a_name_finds_nothing_of_the_deleted_tenant() -> Result<()> {
    let (mut cluster, began) = (authenticated_cluster(3).await?, now_ms());
    cluster.tolerate(LogTolerance::Warnings);
    let shared = create(&cluster, &["--scope", "read", "--tenant", "shop", "--tenant", "other"])?;
    store_everything(&cluster).await?;
    for index in 0..3 {
        let found = routes_with_marker(&new_owner(&cluster, index)?, began).await?;
        ensure!(found.len() >= 40, "only these routes show the tenant's data: {found:?}");
    }
    // One node misses the deletion.
    let away = 2;
    cluster.terminate(away).await?;
    cluster.saturnctl(0, &["tenant", "delete", "shop", "--yes"])?;
    cluster.restart(away).await?;
    cluster.saturnctl(0, &["tenant", "resume", "shop"])?;
    for index in 0..3 {
        let found = routes_with_marker(&new_owner(&cluster, index)?, began).await?;
        ensure!(found.is_empty(), "node {index}: {found:?}");
    }
    ensure!(add_delta(&new_owner(&cluster, 0)?, 1).await? == "1", "the total of deltas was kept");
    for (tenant, status) in [("shop", 403), ("other", 200)] {
        cluster.endpoint(0, tenant).with_key(&shared).get("/api/v1/labels", &[]).await?.check(status, "")?;
    }
    cluster.finish().await
}

#[tokio::test]
async fn deletion_continues_after_a_crash() -> Result<()> {
    let failpoint = "tenant deletion: entries purged";
    let (mut cluster, began) = (authenticated_cluster(1).await?, now_ms());
    cluster.tolerate(LogTolerance::Warnings);
    cluster.terminate(0).await?;
    cluster.start_with_failpoint(0, failpoint).await?;
    store_everything(&cluster).await?;
    ensure!(cluster.saturnctl(0, &["tenant", "delete", "shop", "--yes"]).is_err());
    eventually("the node dies", LIMIT, async || Ok(cluster.has_died(0, failpoint)?.then_some(()))).await?;
    cluster.restart(0).await?;
    // A tenant cannot be resumed while it is being deleted.
    eventually("the deletion ends", LIMIT, async || {
        cluster.saturnctl(0, &["tenant", "resume", "shop"]).map(Some)
    })
    .await?;
    let found = routes_with_marker(&new_owner(&cluster, 0)?, began).await?;
    ensure!(found.is_empty(), "{found:?}");
    cluster.finish().await
}

#[tokio::test]
async fn deletion_that_cannot_complete_changes_nothing() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "shop");
    set_rules(&endpoint, "x", "{name: zebra, rules: [{record: a, expr: up}]}").await?;
    let error = cluster.saturnctl(0, &["tenant", "delete", "shop", "--yes"]).expect_err("no admin API");
    ensure!(error.to_string().contains("nothing was deleted"), "{error}");
    endpoint.get("/api/v1/rules", &[]).await?.check(200, MARKER)?;
    cluster.finish().await
}
