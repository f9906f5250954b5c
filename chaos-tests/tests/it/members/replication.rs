//! Changes the replication factor under load, and while nodes are down.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::placement::{equal_replicas, settled};
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, LogTolerance, Reader, WriteOutcome, Writer, WriterOptions, eventually,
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

#[tokio::test]
async fn shards_keep_their_leaders_when_the_factor_is_lowered_while_nodes_are_down() -> Result<()> {
    let extra_args = vec!["--cluster.replication-factor=5".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 5, zones: 3, extra_args, ..ClusterOptions::default() })
            .await?;
    cluster.tolerate(LogTolerance::Warnings);
    let limit = Duration::from_secs(60);
    // Each dashboard is committed in the shard of its tenant.
    let commit_in_all_shards = async |cluster: &Cluster, round: usize| {
        for tenant in 0..32 {
            let dashboard = serde_json::json!({"uid": "d", "title": format!("round {round}")});
            let endpoint = cluster.endpoint(0, &format!("tenant{tenant}"));
            let save =
                async || endpoint.post_json("/api/v1/dashboards", &dashboard).await?.check(200, "").map(Some);
            eventually("a shard commits", limit, save).await?;
        }
        anyhow::Ok(())
    };
    commit_in_all_shards(&cluster, 0).await?;

    cluster.kill9(1)?;
    cluster.kill9(4)?;
    eventually("gossip reports the zone down", limit, async || {
        Ok((Endpoint::plain(&cluster.url(0))
            .get("/api/v1/status/ring", &[])
            .await?
            .text
            .matches("\"down\"")
            .count()
            == 2)
            .then_some(()))
    })
    .await?;
    eventually("the factor is lowered", limit, async || {
        cluster.saturnctl(0, &["ring", "replication", "3", "--yes"]).map(Some)
    })
    .await?;
    for round in 1..6 {
        tokio::time::sleep(Duration::from_secs(3)).await;
        commit_in_all_shards(&cluster, round).await?;
    }
    cluster.finish().await
}
