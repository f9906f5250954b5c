//! Tests delta accumulation and HA deduplication when writes reach any node and the shard leaders die.

use std::io::Write as _;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Endpoint, eventually, free_ports, now_ms};
use serde_json::json;

use super::{JSON, LIMIT, cluster_with, post, wait_for_value};

/// Enough targets that each node is the shard leader of some.
const TARGETS: usize = 12;

/// Builds deltas in which each target has counted 1, and observed a value at one of two scales.
fn deltas(time_ms: i64) -> String {
    let time = time_ms * 1_000_000;
    let of_target = |number: usize| {
        let sum = json!({"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [{"timeUnixNano": time, "asInt": 1}]});
        let point = json!({"timeUnixNano": time, "count": 1, "sum": 1.1, "scale": time_ms % 2, "positive": {"bucketCounts": [1]}});
        let metrics = json!([{"name": "orders", "sum": sum}, {"name": "wait", "exponentialHistogram": {"aggregationTemporality": 1, "dataPoints": [point]}}]);
        json!({"resource": {"attributes": [{"key": "service.name", "value": {"intValue": number}}]}, "scopeMetrics": [{"metrics": metrics}]})
    };
    json!({"resourceMetrics": (0..TARGETS).map(of_target).collect::<Vec<_>>()}).to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_delta_counts_once_whichever_node_dies() -> Result<()> {
    let addresses: Vec<_> = free_ports(3).iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let listener = |address| json!({"listeners": [{"protocol": "statsd", "address": address, "tenant": "shop", "interval": "1s"}]});
    let mut cluster = cluster_with(&addresses.iter().map(listener).collect::<Vec<_>>()).await?;
    let nodes: Vec<Endpoint> = (0..3).map(|index| cluster.endpoint(index, "shop")).collect();
    let (sent, is_over, start_ms) = (AtomicI64::new(0), AtomicBool::new(false), now_ms());
    let sending = async {
        let mut turns = nodes.iter().cycle();
        while !is_over.load(Ordering::Relaxed) {
            let body = deltas(start_ms + sent.load(Ordering::Relaxed));
            // Send each request again, as if its first response were lost.
            for _ in 0..2 {
                let response = eventually("deltas are taken", LIMIT, async || {
                    let response =
                        post(turns.next().expect("it cycles"), "/v1/metrics", JSON, &*body).await?;
                    Ok((response.status != 503).then_some(response))
                })
                .await?;
                ensure!(response.text == "{}", "{response:?}");
            }
            sent.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    };
    let killing = async {
        let lines: String = (0..TARGETS).map(|number| format!("hits:1|c|#host:{number}\n")).collect();
        for index in 0..3 {
            for other in [1, 2] {
                TcpStream::connect(&addresses[(index + other) % 3])?.write_all(lines.as_bytes())?;
            }
            let before = sent.load(Ordering::Relaxed);
            cluster.kill9(index)?;
            eventually("deltas flow again", LIMIT, async || {
                Ok((sent.load(Ordering::Relaxed) > before + 3).then_some(()))
            })
            .await?;
            wait_for_value(
                &nodes[(index + 1) % 3],
                &format!("count(hits == {})", 2 * index + 2),
                &TARGETS.to_string(),
            )
            .await?;
            cluster.restart(index).await?;
        }
        is_over.store(true, Ordering::Relaxed);
        anyhow::Ok(())
    };
    tokio::try_join!(sending, killing)?;
    let sent = sent.into_inner();
    for query in ["orders_total", "count_over_time(orders_total[1h]) - 1", "histogram_count(wait)"] {
        wait_for_value(&nodes[0], &format!("count({query} == {sent})"), &TARGETS.to_string()).await?;
    }
    wait_for_value(&nodes[0], "sum(min_over_time(orders_total[1h])) + sum(min_over_time(hits[1h]))", "0")
        .await?;
    wait_for_value(&nodes[0], "sum(resets(orders_total[1h])) + sum(resets(hits[1h]))", "0").await?;
    cluster.finish().await
}

#[tokio::test]
async fn an_ha_pair_has_one_sample_for_each_interval_that_a_replica_covered() -> Result<()> {
    let mut cluster = cluster_with(&[json!({}), json!({}), json!({})]).await?;
    let nodes: Vec<Endpoint> = (0..3).map(|index| cluster.endpoint(index, "shop")).collect();
    let start_ms = now_ms() - 600_000;
    // Both replicas scrape every 10 s. A sample's value is its time in seconds.
    let scrape = async |replica: &str, second: u32| {
        let labels = [("__name__", "up"), ("__replica__", replica), ("cluster", "eu")];
        let series = [Series::new(&labels, &[(start_ms + i64::from(second) * 1000, second.into())])];
        eventually("a scrape is taken", LIMIT, async || {
            Ok((nodes[second as usize % 3].write(&series).await?.status == 204).then_some(()))
        })
        .await
    };
    let stored = async |wanted: &[u32]| {
        eventually("the samples are stored", LIMIT, async || {
            let result = nodes[0].query("up[1h]", now_ms()).await?.complete()?;
            let values = result.result[0]["values"].as_array().into_iter().flatten();
            let values = values.filter_map(|pair| pair[1].as_str()?.parse::<u32>().ok());
            ensure!(
                values.eq(wanted.iter().copied())
                    && result.result[0]["metric"] == json!({"__name__": "up", "cluster": "eu"}),
                "{result:?}"
            );
            Ok(Some(()))
        })
        .await
    };
    // The elected replica misses one scrape, and then stops.
    for second in (0..130).step_by(10) {
        if second <= 60 && second != 40 {
            scrape("a", second).await?;
        }
        scrape("b", second + 4).await?;
    }
    stored(&[0, 10, 20, 30, 44, 50, 60, 74, 84, 94, 104, 114, 124]).await?;
    // Queries can see the standby's samples before they are on disk. They are counted afterwards.
    eventually("the samples are durable", LIMIT, async || {
        let mut written = 0;
        for node in &nodes {
            let page = node.get("/metrics", &[]).await?.text;
            let count = page
                .lines()
                .find_map(|line| line.strip_prefix(r#"saturn_tenant_samples_total{tenant="shop"} "#));
            written += count.map_or(Ok(0), str::parse::<u64>)?;
        }
        Ok((written >= 13).then_some(()))
    })
    .await?;
    // A new leader knows the covered times from storage. The first replica was only cut off, and its backlog
    // has just the scrapes that the second one missed.
    cluster.kill9_all()?;
    cluster.restart_all().await?;
    scrape("b", 154).await?;
    for second in (70..160).step_by(10) {
        scrape("a", second).await?;
    }
    stored(&[0, 10, 20, 30, 44, 50, 60, 74, 84, 94, 104, 114, 124, 130, 140, 154]).await?;
    cluster.finish().await
}

#[tokio::test]
async fn irregular_deltas_count_once_across_a_restart_and_deletion_resets_the_total() -> Result<()> {
    let mut cluster = cluster_with(&[json!({})]).await?;
    let (shop, start_ms) = (cluster.endpoint(0, "shop"), now_ms() - 120_000);
    let send = async |second: i64, value: i64| {
        let [start, time] = [second - 10, second].map(|second| (start_ms + second * 1000) * 1_000_000);
        let point = json!({"startTimeUnixNano": start, "timeUnixNano": time, "asInt": value});
        let sum = json!({"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [point]});
        let body =
            json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"name": "orders", "sum": sum}]}]}]});
        eventually("the delta is taken", LIMIT, async || {
            let response = post(&shop, "/v1/metrics", JSON, body.to_string()).await?;
            Ok((response.status != 503).then_some(response.text))
        })
        .await
    };
    // The third delta has the time of the second, and the fourth was overtaken.
    let deltas = [(10, 100), (30, 1), (30, 2), (20, 40)];
    for round in 0..2 {
        for (second, value) in deltas {
            ensure!(send(second, value).await? == "{}");
        }
        wait_for_value(&shop, "orders_total - min_over_time(orders_total[1h])", "143").await?;
        if round == 0 {
            cluster.kill9(0)?;
            cluster.restart(0).await?;
        }
    }
    ensure!(send(-600, 1).await?.contains("err-saturn-delta-too-old"));
    let form = [("match[]", "orders_total".to_owned())];
    shop.post_form("/api/v1/admin/tsdb/delete_series", &form).await?.check(204, "")?;
    ensure!(send(60, 5).await? == "{}");
    wait_for_value(&shop, "sum_over_time(orders_total[1h]) + count_over_time(orders_total[1h])", "7").await?;
    cluster.finish().await
}
