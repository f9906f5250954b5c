//! Grows a single node into a cluster with three replicas under load, and shrinks it back.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::placement::{equal_replicas, settled};
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, LogTolerance, Reader, WriteOutcome, Writer, WriterOptions,
};

const TENANT: &str = "replication";
const SHARDS: usize = 16;
const ACK_LIMIT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_node_grows_to_three_replicas_and_back() -> Result<()> {
    let extra_args = vec![format!("--cluster.shards={SHARDS}")];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 1, extra_args, ..ClusterOptions::default() }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let first = vec![cluster.endpoint(0, TENANT)];
    let options =
        |number, targets| WriterOptions { number, lanes: 20, targets, retries: 40, pause: Writer::PAUSE };
    let early = Writer::start(options(1, first.clone()));
    early.wait_acked(500, ACK_LIMIT).await?;
    let (second, third) = (cluster.add("zone-2"), cluster.add("zone-3"));
    for index in [second, third] {
        cluster.restart(index).await.context("a node joins the one that was alone")?;
    }
    let all: Vec<Endpoint> = (0..3).map(|index| cluster.endpoint(index, TENANT)).collect();
    for (factor, why) in [("2", "expected 1, 3 or 5"), ("5", "only 3 nodes would hold shards")] {
        let refused = cluster.saturnctl(0, &["ring", "replication", factor, "--yes"]);
        let refused = format!("{:#}", refused.err().context("it was accepted")?);
        ensure!(refused.contains(why), "{refused}");
    }
    let reader = Reader::start(all.clone(), early.counter());
    cluster.saturnctl(1, &["ring", "replication", "3", "--yes", "--wait"])?;
    let owned = settled(&cluster, 0, &[0, 1, 2]).await?;
    ensure!(owned.values().all(|shards| *shards == SHARDS), "{owned:?}");
    early.wait_acked(200, ACK_LIMIT).await?;
    let early = early.stop().await?;

    // The cluster now tolerates the loss of any node, including the first.
    cluster.kill9(0)?;
    let late = Writer::start(options(2, all[1..].to_vec()));
    late.wait_acked(300, ACK_LIMIT).await.context("writes go on without the first node")?;
    early.check(&all[1]).await?;
    cluster.restart(0).await.context("the first node, which is told to join nobody, is back")?;
    for index in 0..3 {
        cluster.saturnctl(index, &["repair"])?;
    }

    cluster.saturnctl(2, &["ring", "replication", "1", "--yes", "--wait"])?;
    late.wait_acked(200, ACK_LIMIT).await?;
    let late = late.stop().await?;
    reader.stop().await?;
    let owned = settled(&cluster, 0, &[0, 1, 2]).await?;
    ensure!(owned.values().sum::<usize>() == SHARDS, "{owned:?}");
    for history in [early, late] {
        ensure!(history.count(WriteOutcome::Unknown) == 0, "some writes failed for good");
        for endpoint in &all {
            history.check(endpoint).await?;
        }
    }
    equal_replicas(&cluster, &[0, 1, 2]).await?;
    let history = cluster.saturnctl(0, &["ring", "history"])?;
    ensure!(history.contains("the replication factor is 1 instead of 3"), "{history}");
    cluster.finish().await
}
