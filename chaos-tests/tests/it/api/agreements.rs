//! Tests that a node reads the samples that it has missed, although its replicas agreed a moment ago.

use anyhow::{Result, ensure};
use rustix::io::Errno;
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, Faults, LogTolerance, now_ms};

/// Checks that queries and listings find this many hosts.
async fn expect_hosts(endpoint: &Endpoint, end_ms: i64, hosts: usize) -> Result<()> {
    let counted = endpoint.query("sum(count_over_time(level[1h]))", end_ms).await?.complete()?;
    ensure!(counted.single()? == hosts.to_string(), "{counted:?}, but there are {hosts} samples");

    let [start, end] = [end_ms - 3_600_000, end_ms].map(|ms| (ms / 1000).to_string());
    for path in ["/api/v1/series", "/api/v1/label/host/values"] {
        let listed = endpoint.data(path, &[("match[]", "level"), ("start", &start), ("end", &end)]).await?;
        ensure!(listed.as_array().map(Vec::len) == Some(hosts), "{path}: {listed}, but there are {hosts}");
    }
    Ok(())
}

#[tokio::test]
async fn a_node_with_a_full_disk_finds_each_acknowledged_sample_at_once() -> Result<()> {
    let options = ClusterOptions { nodes: 3, with_faults: true, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Errors);
    let reader = cluster.endpoint(0, "demo");
    let writer = cluster.endpoint(1, "demo");

    let end_ms = now_ms() / 1000 * 1000;
    let ages_ms = [0, 1000, 20_000, 400_000, 3_000_000];
    for (host, age_ms) in (1..=20).zip(ages_ms.into_iter().cycle()) {
        if host == 6 {
            cluster.set_faults(0, Faults::no_writes(Errno::NOSPC.raw_os_error()))?;
        }
        let labels = [("__name__", "level"), ("host", &host.to_string())];
        writer.write(&[Series::new(&labels, &[(end_ms - age_ms, 1.0)])]).await?.check(204, "")?;
        expect_hosts(&reader, end_ms, host).await?;
    }

    // A node whose disk has failed ends with an error.
    cluster.kill9(0)?;
    cluster.finish().await
}
