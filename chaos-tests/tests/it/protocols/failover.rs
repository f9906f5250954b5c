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
    for query in ["orders_total", "count_over_time(orders_total[1h])", "histogram_count(wait)"] {
        wait_for_value(&nodes[0], &format!("count({query} == {sent})"), &TARGETS.to_string()).await?;
    }
    wait_for_value(&nodes[0], "sum(resets(orders_total[1h])) + sum(resets(hits[1h]))", "0").await?;
    cluster.finish().await
}

#[tokio::test]
async fn one_replica_of_an_ha_pair_is_accepted_at_a_time() -> Result<()> {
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
        let result = nodes[0].query("up[1h]", now_ms()).await?.complete()?;
        let values = result.result[0]["values"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|pair| pair[1].as_str()?.parse::<u32>().ok());
        ensure!(
            values.eq(wanted.iter().copied())
                && result.result[0]["metric"] == json!({"__name__": "up", "cluster": "eu"}),
            "{result:?}"
        );
        Ok(())
    };
    for second in (0..80).step_by(10) {
        if second <= 20 {
            scrape("a", second).await?;
        }
        scrape("b", second + 4).await?;
    }
    stored(&[0, 10, 20, 54, 64, 74]).await?;
    // The elected replica survives the death of the shard leader. The first replica was only cut off, and
    // fills the gap.
    cluster.kill9_all()?;
    cluster.restart_all().await?;
    for second in (30..90).step_by(10) {
        scrape("a", second).await?;
    }
    scrape("b", 84).await?;
    stored(&[0, 10, 20, 30, 40, 50, 54, 64, 74, 84]).await?;
    cluster.finish().await
}
