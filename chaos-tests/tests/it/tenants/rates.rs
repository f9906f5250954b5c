//! Tests that rate limits apply across the whole cluster, and do not affect other tenants.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use saturn_chaos_tests::remote_write::{Series, compress, encode};
use saturn_chaos_tests::{Cluster, Endpoint, LogTolerance, now_ms};

const RATE: u32 = 200;
const BURST: u32 = 1000;
/// Samples per request. Each node gets ten requests per second.
const SAMPLES: i64 = 50;
const FLOOD_DURATION: Duration = Duration::from_secs(30);
/// Number of concurrent clients, more than a node can serve within a tenth of a second.
const CLIENTS: usize = 400;
/// Series per client.
const SERIES: usize = 500;

/// Sends five times the tenant's rate limit to a node. Returns the number of accepted samples.
async fn flood(endpoint: Endpoint, node: usize) -> Result<u32> {
    let (begun, mut accepted) = (Instant::now(), 0);
    while begun.elapsed() < FLOOD_DURATION {
        let labels = [("__name__", "noise"), ("node", &node.to_string())];
        let samples: Vec<(i64, f64)> = (0..SAMPLES).map(|i| (now_ms() - SAMPLES + i, 1.0)).collect();
        let response = endpoint.write(&[Series::new(&labels, &samples)]).await?;
        if response.status == 204 {
            accepted += SAMPLES as u32;
        } else {
            let names_it =
                response.text.contains("write_rate_max") && response.text.contains("200 samples per second");
            ensure!(response.status == 503 && names_it, "{response:?}");
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(accepted)
}

#[tokio::test]
async fn nodes_share_a_rate_limit_and_other_tenants_are_unaffected() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let (rate, burst) = (format!("write_rate_max={RATE}"), format!("write_burst_max={BURST}"));
    cluster.saturnctl(0, &["tenant", "set", "--tenant", "noisy", &rate, &burst])?;
    let noisy = (0..3).map(|node| tokio::spawn(flood(cluster.endpoint(node, "noisy"), node)));
    let noisy: Vec<_> = noisy.collect();
    let quiet = cluster.endpoint(0, "quiet");
    for i in 0..20 {
        let series = Series::new(&[("__name__", "m")], &[(now_ms(), f64::from(i))]);
        let response = quiet.write(&[series]).await?;
        ensure!(response.status == 204, "{response:?}");
        tokio::time::sleep(FLOOD_DURATION / 20).await;
    }
    let mut accepted = 0;
    for flood in noisy {
        accepted += flood.await??;
    }
    // Until the nodes have exchanged their demand twice (six seconds), each allows the full rate and burst. A
    // single request may exceed the limit.
    let (least, most) = (RATE * 25, RATE * 45 + 3 * BURST);
    ensure!((least..=most).contains(&accepted), "{accepted} samples were taken, not {least} to {most}");

    // Without `delay_writes`, clients get an error that Prometheus does not retry.
    cluster.saturnctl(0, &["tenant", "set", "--tenant", "noisy", "delay_writes=no", "write_burst_max=1"])?;
    let samples: Vec<(i64, f64)> = (0..2000).map(|i| (now_ms() - 2000 + i, 1.0)).collect();
    let endpoint = cluster.endpoint(0, "noisy");
    let mut statuses = Vec::new();
    for _ in 0..3 {
        let response = endpoint.write(&[Series::new(&[("__name__", "last")], &samples)]).await?;
        statuses.push(response.status);
    }
    ensure!(statuses.ends_with(&[429]), "{statuses:?}");
    cluster.finish().await
}

#[tokio::test]
async fn a_key_can_have_a_limit_of_its_own() -> Result<()> {
    let cluster = crate::access::keys::authenticated_cluster(1).await?;
    let key = crate::access::keys::create(&cluster, &["--scope", "read", "--tenant", "a"])?;
    let id = crate::access::keys::id(&key)?;
    let ask = async || {
        let request = reqwest::Client::new().get(format!("{}/api/v1/labels", cluster.url(0)));
        anyhow::Ok(request.bearer_auth(&key).send().await?)
    };
    let listed = cluster.saturnctl(0, &["key", "set", id, "query_rate_max=1", "critical=yes"])?;
    ensure!(listed.contains("critical=yes query_rate_max=1"), "{listed}");
    let mut last = ask().await?;
    for _ in 0..20 {
        last = ask().await?;
    }
    let waits = last.headers().get("retry-after").is_some();
    let (status, text) = (last.status(), last.text().await?);
    let names_it = text.contains(&format!("key {id} exceeded its rate limit of 1 queries per second"));
    ensure!(status == 429 && waits && names_it, "{status} {text}");
    cluster.saturnctl(0, &["key", "unset", id, "query_rate_max"])?;
    ensure!(ask().await?.status() == 200);
    ensure!(cluster.saturnctl(0, &["key", "set", id, "series_max=1"]).is_err());
    cluster.finish().await
}

#[tokio::test]
async fn failed_writes_do_not_count_against_the_rate_limit() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    cluster.tolerate(LogTolerance::Warnings);
    cluster.saturnctl(0, &["tenant", "set", "--tenant", "slow", "write_rate_max=1", "write_burst_max=1"])?;
    let endpoint = cluster.endpoint(0, "slow");
    // Send enough samples to put the tenant in debt for minutes.
    let write = async || {
        let samples: Vec<(i64, f64)> = (0..500).map(|i| (now_ms() - 500 + i, 1.0)).collect();
        endpoint.write(&[Series::new(&[("__name__", "m")], &samples)]).await
    };
    cluster.kill9(1)?;
    cluster.kill9(2)?;
    for _ in 0..5 {
        let response = write().await?;
        ensure!(response.status == 503, "{response:?}");
    }
    cluster.restart(1).await?;
    cluster.restart(2).await?;
    let response = write().await?;
    ensure!(response.status == 204, "{response:?}");
    cluster.finish().await
}

/// Sends requests back to back for three seconds. Returns how many were stored and how many were rejected.
async fn write_continuously(endpoint: Endpoint, client: String) -> Result<(usize, usize)> {
    let (begun, mut stored, mut rejected) = (Instant::now(), 0, 0);
    while begun.elapsed() < Duration::from_secs(3) {
        let labels =
            |n: usize| [("__name__", "m".to_owned()), ("n", n.to_string()), ("sender", client.clone())];
        let series = (0..SERIES).map(|n| {
            let labels = labels(n);
            Series::new(&labels.each_ref().map(|(name, value)| (*name, value.as_str())), &[(now_ms(), 1.0)])
        });
        let body = compress(&encode(&series.collect::<Vec<_>>()));
        let response = endpoint.write_request(body)?.send().await?;
        let wait =
            response.headers().get("retry-after").and_then(|wait| wait.to_str().ok()?.parse::<u64>().ok());
        match (response.status().as_u16(), wait) {
            (204, None) => stored += 1,
            (503, Some(1..=4)) => rejected += 1,
            other => bail!("{other:?}: {}", response.text().await?),
        }
        // Samples with the same timestamp would be deduplicated.
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Ok((stored, rejected))
}

mod exclusive {
    use super::*;

    #[tokio::test]
    async fn overloaded_node_responds_with_retry_after() -> Result<()> {
        let cluster = Cluster::start(1).await?;
        let endpoint = cluster.endpoint(0, "busy");
        let clients =
            (0..CLIENTS).map(|client| tokio::spawn(write_continuously(endpoint.clone(), client.to_string())));
        let (mut stored, mut rejected) = (0, 0);
        for client in clients.collect::<Vec<_>>() {
            let (some, others) = client.await??;
            (stored, rejected) = (stored + some, rejected + others);
        }
        ensure!(stored > 0 && rejected > 0, "{stored} requests were stored, and {rejected} refused");
        let answer = endpoint.query("sum(count_over_time(m[5m]))", now_ms()).await?.complete()?;
        ensure!(answer.single()? == (stored * SERIES).to_string(), "{answer:?}, not {stored} times {SERIES}");
        cluster.finish().await
    }
}
