//! End-to-end test: Prometheus scrapes and writes to two of three nodes, and every node returns the same
//! results as Prometheus. Then one node is killed while writes continue, and no acknowledged sample may be
//! missing.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use saturn_chaos_tests::{
    Cluster, Endpoint, LogTolerance, NodeExporter, Prometheus, PrometheusOptions, WriteOutcome, Writer,
    WriterOptions, eventually, now_ms,
};

use crate::api::queries::{compare_all, settled_time_ms};

const TENANT: &str = "road";

/// Number of scrapes before the first comparison. The queries look back 15 seconds.
const SCRAPES: f64 = 20.0;

/// How long the newest scrapes may take to arrive at Saturn.
const SETTLE_LIMIT: Duration = Duration::from_secs(20);

/// How long the survivors may take to serve after a node was killed.
const SURVIVE_LIMIT: Duration = Duration::from_secs(20);

/// The node to kill. It is the bootstrap node, and Prometheus does not write to it.
const VICTIM: usize = 0;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn results_equal_prometheus_and_survive_a_killed_node() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let exporter = NodeExporter::start(cluster.dir()).await?;
    let nodes = (0..3).map(|index| cluster.http_address(index).to_owned()).collect();
    let options = PrometheusOptions {
        scrape: vec![("node".to_owned(), vec![exporter.address().to_owned()]), ("saturn".to_owned(), nodes)],
        remote_write: [1, 2].map(|index| format!("{}/t/{TENANT}/api/v1/write", cluster.url(index))).to_vec(),
        ..PrometheusOptions::default()
    };
    let mut prometheus = Prometheus::start(cluster.dir(), &options).await?;
    let reference = prometheus.endpoint();
    wait_scrapes(&reference).await?;
    compare_nodes(&cluster, &reference, &[0, 1, 2]).await?;

    cluster.tolerate(LogTolerance::Warnings);
    let targets = [1, 2].map(|index| cluster.endpoint(index, "writer")).to_vec();
    let writer =
        Writer::start(WriterOptions { number: 1, lanes: 10, targets, retries: 0, pause: Writer::PAUSE });
    writer.wait_acked(500, SURVIVE_LIMIT).await?;
    cluster.kill9(VICTIM)?;
    writer.wait_acked(500, SURVIVE_LIMIT).await.context("writes go on through the survivors")?;
    compare_nodes(&cluster, &reference, &[1, 2]).await.context("the survivors answer")?;
    let history = writer.stop().await?;
    for index in [1, 2] {
        history.check(&cluster.endpoint(index, "writer")).await?;
    }

    cluster.restart(VICTIM).await.context("the killed node restarts on its data")?;
    let writer = Writer::start(WriterOptions {
        number: 2,
        lanes: 10,
        targets: vec![cluster.endpoint(VICTIM, "writer")],
        retries: 0,
        pause: Writer::PAUSE,
    });
    writer.wait_acked(100, SURVIVE_LIMIT).await.context("the killed node takes writes again")?;
    let later_history = writer.stop().await?;
    compare_nodes(&cluster, &reference, &[0, 1, 2]).await.context("all nodes answer again")?;
    for index in 0..3 {
        let endpoint = cluster.endpoint(index, "writer");
        history.check(&endpoint).await?;
        later_history.check(&endpoint).await?;
    }
    ensure!(
        later_history.count(WriteOutcome::Unknown) <= 10,
        "only the request under way at the stop may be unknown"
    );
    prometheus.check_running()?;
    let complaints = prometheus.remote_write_errors();
    ensure!(complaints.is_empty(), "Prometheus could not write:\n{}", complaints.join("\n"));
    cluster.finish().await
}

async fn wait_scrapes(reference: &Endpoint) -> Result<()> {
    eventually("scrapes", Duration::from_secs(90), async || {
        let result = reference.query("min(count_over_time(up[1m]))", now_ms()).await?;
        let (count, targets) =
            (result.single()?.parse::<f64>()?, reference.query("count(up == 1)", now_ms()).await?);
        ensure!(count >= SCRAPES && targets.single()? == "5", "{count} scrapes of {:?}", targets.result);
        Ok(Some(()))
    })
    .await
}

/// Compares these nodes with Prometheus, once they have all of its samples up to a recent timestamp.
async fn compare_nodes(cluster: &Cluster, reference: &Endpoint, nodes: &[usize]) -> Result<()> {
    let time_ms = settled_time_ms(reference).await?;
    let samples = "sum(count_over_time(up[20s])) + sum(count_over_time(scrape_duration_seconds[20s]))";
    for index in nodes {
        let endpoint = cluster.endpoint(*index, TENANT);
        eventually("everything scraped has arrived", SETTLE_LIMIT, async || {
            let wanted = reference.query(samples, time_ms).await?;
            let got = endpoint.query(samples, time_ms).await?.complete()?;
            if wanted.single()? == got.single()? {
                return Ok(Some(()));
            }
            bail!("{} of {} samples through node {index}", got.single()?, wanted.single()?)
        })
        .await?;
        compare_all(reference, &endpoint, time_ms).await?;
    }
    Ok(())
}
