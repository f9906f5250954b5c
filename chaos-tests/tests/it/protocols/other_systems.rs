//! Tests the tenant settings and routes for the clients of other systems.

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance, eventually, now_ms};
use saturn_model::STALE_NAN_BITS;
use serde_json::json;

use super::{LIMIT, cluster_with, post, set_ingest, wait_for_value};

const TEXT_PATH: &str = "/api/v1/import/prometheus";

fn set(cluster: &Cluster, tenant: &str, setting: &str) -> Result<String> {
    cluster.saturnctl(0, &["tenant", "set", "--tenant", tenant, setting])
}

async fn write(endpoint: &Endpoint, labels: &[(&str, &str)], samples: &[(i64, f64)]) -> Result<()> {
    eventually("the write is stored", LIMIT, async || {
        endpoint.write(&[Series::new(labels, samples)]).await?.check(204, "").map(Some)
    })
    .await
}

#[tokio::test]
async fn pairs_without_the_usual_labels_count_once_on_any_node() -> Result<()> {
    let cluster = cluster_with(&[json!({}), json!({}), json!({})]).await?;
    deduplicate_by_interval(&cluster).await?;
    deduplicate_by_several_labels(&cluster).await?;
    cluster.finish().await
}

async fn deduplicate_by_interval(cluster: &Cluster) -> Result<()> {
    eventually("all nodes know the setting", LIMIT, async || {
        set(cluster, "vm", "dedup_interval=10s").map(Some)
    })
    .await?;
    ensure!(set(cluster, "vm", "future_max=15s").is_err());

    let [first, second, reader] = [0, 1, 2].map(|node| cluster.endpoint(node, "vm"));
    let start_ms = now_ms() / 10_000 * 10_000 - 1_200_000;
    let end_ms = start_ms + 200_000;
    let scrapes = |offset_ms: i64, base: i64| -> Vec<(i64, f64)> {
        (0..20).map(|at| (start_ms + at * 10_000 + offset_ms, (base + 10 * at) as f64)).collect()
    };
    let last_step = async || -> Result<_> {
        let result = reader.query_range("sum(c)", start_ms + 10_000, end_ms, 10_000).await?.complete()?;
        Ok(result.series()[0]["values"][19][1].clone())
    };

    // The second replica's scrapes begin earlier but read later, and arrive after the result was cached.
    let counter = [("__name__", "c")];
    write(&first, &counter, &scrapes(4000, 1000)).await?;
    ensure!(last_step().await? == "1190");
    write(&second, &counter, &scrapes(3000, 1001)).await?;
    ensure!(last_step().await? == "1191");
    wait_for_value(&reader, "sum(count_over_time(c[1h]))", "20").await?;
    wait_for_value(&reader, "sum(resets(c[1h]))", "0").await?;

    write(&first, &counter, &[(end_ms - 1000, f64::from_bits(STALE_NAN_BITS))]).await?;
    ensure!(reader.query("c", end_ms + 10_000).await?.is_empty(), "the series has not ended");
    post(&second, TEXT_PATH, &[], format!("c 1201 {}", end_ms + 3000)).await?.check(204, "")?;
    ensure!(reader.query("c", end_ms + 10_000).await?.single()? == "1201");

    for body in ["pushed 2\n", "pushed 1\n"] {
        post(&first, "/metrics/job/j", &[], body).await?.check(200, "")?;
    }
    wait_for_value(&reader, "pushed", "1").await
}

async fn deduplicate_by_several_labels(cluster: &Cluster) -> Result<()> {
    set_ingest(
        cluster,
        "thanos",
        "ha_pairs: {replica_labels: [pod, replica], require_cluster_label: false}",
    )?;
    let start_ms = now_ms() - 200_000;
    for (node, replica, offset_ms) in [(0, "a", 1000), (1, "b", 0)] {
        let endpoint = cluster.endpoint(node, "thanos");
        let samples: Vec<_> = (0..10).map(|at| (start_ms + at * 15_000 + offset_ms, 1.0)).collect();
        write(&endpoint, &[("__name__", "written"), ("pod", "p"), ("replica", replica)], &samples).await?;

        let line =
            |(time_ms, _): &(i64, f64)| format!("text{{pod=\"p\",replica=\"{replica}\"}} 1 {time_ms}\n");
        post(&endpoint, TEXT_PATH, &[], samples.iter().map(line).collect::<String>())
            .await?
            .check(204, "")?;
    }

    for name in ["written", "text"] {
        let query = format!("count_over_time({name}{{pod='',replica=''}}[1h])");
        wait_for_value(&cluster.endpoint(2, "thanos"), &query, "10").await?;
    }
    Ok(())
}

#[tokio::test]
async fn routes_names_and_lookback_follow_other_systems() -> Result<()> {
    let cluster = cluster_with(&[json!({})]).await?;
    let vm = cluster.endpoint(0, "vm");
    let line = format!("air.temp value=21 {}", now_ms() / 1000 - 1800);
    let path = "/api/v3/write_lp?db=home&precision=second";

    post(&vm, path, &[], line.clone()).await?.check(204, "")?;
    set(&cluster, "vm", "naming=victoriametrics")?;
    post(&vm, path, &[], line.clone()).await?.check(204, "")?;
    post(&vm, &format!("{path}&accept_partial=false"), &[], line).await?.check(400, "accept_partial")?;
    ensure!(vm.query("air_temp", now_ms()).await?.is_empty());

    set(&cluster, "vm", "query_lookback=1h")?;
    let group = json!({"name": "g", "interval": "1s", "rules": [{"record": "copy", "expr": "air_temp"}]});
    post(&vm, "/config/v1/rules/n", &[], group.to_string()).await?.check(202, "")?;
    wait_for_value(&vm, "sum({'air.temp_value', db='home'})", "21").await?;
    vm.get("/federate", &[("match[]", "air_temp")]).await?.check(200, " 21 ")?;
    vm.get("/api/v1/query", &[("query", "air_temp"), ("lookback_delta", "5m")]).await?.check(200, "[]")?;

    for path in ["/t/vm/", "/prometheus/", "/select/prometheus/", "/select/prometheus/api/v1/labels"] {
        vm.get(path, &[]).await?.check(200, "")?;
    }
    for path in ["/api/v1/prom/remote/write", "/insert/prometheus/api/v1/write"] {
        post(&vm, path, &[], [0]).await?.check(204, "")?;
    }
    for path in ["/api/v1/upload/block/01ABC/start", "/api/v1/import/native"] {
        post(&vm, path, &[], "").await?.check(400, "saturnctl import")?;
    }

    wait_for_value(&vm, "copy", "21").await?;
    cluster.finish().await
}

#[tokio::test]
async fn a_request_must_ask_for_partial_results_and_a_tenant_can_refuse_them() -> Result<()> {
    let extra_args = ["--cluster.shards=8", "--cluster.replication-factor=1"].map(str::to_owned).to_vec();
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 3, extra_args, ..ClusterOptions::default() }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let deny = async || set(&cluster, "strict", "partial_response=no").map(Some);
    eventually("all nodes know the setting", LIMIT, deny).await?;

    let [strict, lenient, both] =
        ["strict", "lenient", "lenient|strict"].map(|name| cluster.endpoint(0, name));
    cluster.kill9(2)?;
    for path in ["query", "series", "labels", "metadata", "query_exemplars"] {
        let path = format!("/api/v1/{path}");
        let parameters = |deny| [("query", "up"), ("match[]", "up"), ("deny_partial_response", deny)];
        lenient.get(&path, &parameters("0")).await?.check(200, "warnings")?;
        lenient.get(&path, &parameters("")).await?.check(503, "err-saturn-incomplete-result")?;
        lenient.get(&path, &parameters("1")).await?.check(503, "")?;
        strict.get(&path, &parameters("0")).await?.check(503, "partial_response=no")?;
    }
    both.get("/api/v1/labels", &[]).await?.check(503, "partial_response=no")?;
    cluster.finish().await
}
