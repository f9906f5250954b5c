//! Tests shard moves under load, while nodes join, are drained, die, are replaced, and are killed during
//! moves.
//!
//! One writer writes continuously with normal client retries, and one reader queries the sum of all series. A
//! result without warnings must include every sample that was acknowledged before the query.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::placement::{equal_replicas, settled};
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, LogTolerance, Reader, WriteOutcome, Writer, WriterOptions, eventually,
};

const TENANT: &str = "moves";
const SHARDS: usize = 24;
const ZONES: usize = 3;
const ACK_LIMIT: Duration = Duration::from_secs(60);
/// Maximum deviation of a node's shard count from its fair share: 15%, or one shard.
const BALANCE: f64 = 0.15;

fn check_balance(owned: &BTreeMap<String, usize>, per_zone: &[&[&str]]) -> Result<()> {
    for zone in per_zone {
        let share = SHARDS as f64 / zone.len() as f64;
        for node in *zone {
            let held = owned.get(*node).copied().unwrap_or_default() as f64;
            ensure!(
                (held - share).abs() <= (share * BALANCE).max(1.0),
                "{node} holds {held} of {share}: {owned:?}"
            );
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_join_drain_die_and_are_replaced_under_load() -> Result<()> {
    let extra_args = vec![format!("--cluster.shards={SHARDS}"), "--cluster.replication-factor=3".to_owned()];
    let options = ClusterOptions { nodes: 5, zones: ZONES, extra_args, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Warnings);
    // Nodes 1 and 4 are in zone 1, 2 and 5 in zone 2, 3 in zone 3. The first three stay to the end.
    let steady: Vec<Endpoint> = (0..3).map(|index| cluster.endpoint(index, TENANT)).collect();
    let writer = Writer::start(WriterOptions {
        number: 1,
        lanes: 40,
        targets: steady.clone(),
        retries: 40,
        pause: Writer::PAUSE,
    });
    let reader = Reader::start(steady, writer.counter());
    writer.wait_acked(2000, ACK_LIMIT).await?;

    // Two nodes join: one in the zone that has a single node, and one in a zone that has two.
    let (sixth, seventh) = (cluster.add("zone-3"), cluster.add("zone-1"));
    for index in [sixth, seventh] {
        cluster.restart(index).await.context("a joining node becomes ready")?;
    }
    cluster.saturnctl(1, &["ring", "join", "node-6", "--wait"])?;
    let owned = settled(&cluster, 0, &[0, 1, 2, 3, 4, 5, 6]).await.context("two joined")?;
    check_balance(&owned, &[&["node-1", "node-4", "node-7"], &["node-2", "node-5"], &["node-3", "node-6"]])?;

    // One node is drained, killed during the drain, and restarted.
    cluster.saturnctl(2, &["ring", "drain", "node-4", "--yes"])?;
    cluster.kill9(3)?;
    writer.wait_acked(400, ACK_LIMIT).await.context("writes go on while the drained node is down")?;
    cluster.restart(3).await?;
    settled(&cluster, 0, &[0, 1, 2, 4, 5, 6]).await.context("one is drained")?;

    // One node dies permanently. Its replacement is killed while it fetches shards.
    cluster.kill9(4)?;
    let eighth = cluster.add("zone-2");
    cluster.restart(eighth).await?;
    cluster.saturnctl(0, &["ring", "replace", "node-5", "node-8", "--yes"])?;
    cluster.kill9(eighth)?;
    writer.wait_acked(400, ACK_LIMIT).await.context("writes go on while both are down")?;
    cluster.restart(eighth).await?;
    let owned = settled(&cluster, 1, &[0, 1, 2, 5, 6, 7]).await.context("one is replaced")?;
    check_balance(&owned, &[&["node-1", "node-7"], &["node-2", "node-8"], &["node-3", "node-6"]])?;
    cluster.saturnctl(1, &["ring", "forget", "node-5", "--yes"])?;

    writer.wait_acked(1000, ACK_LIMIT).await?;
    let answers = reader.stop().await?;
    ensure!(answers >= 10, "only {answers} answers were complete");
    let history = writer.stop().await?;
    ensure!(history.count(WriteOutcome::Acked) >= 4000, "{} acked", history.count(WriteOutcome::Acked));
    ensure!(
        history.count(WriteOutcome::Unknown) == 0,
        "{} writes failed for good",
        history.count(WriteOutcome::Unknown)
    );
    for index in [0, 1, 2, 5, 6, 7] {
        history.check(&cluster.endpoint(index, TENANT)).await?;
    }
    // Replicas get the samples that they missed once each has run a repair.
    for index in [0, 1, 2, 5, 6, 7] {
        cluster.saturnctl(index, &["repair"])?;
    }
    equal_replicas(&cluster, &[0, 1, 2, 5, 6, 7]).await?;
    // A forgotten node is no longer reported as missing.
    let passes = async || cluster.saturnctl(1, &["doctor"]).map(Some);
    let doctor = eventually("doctor passes", ACK_LIMIT, passes).await?;
    ensure!(!doctor.contains("node-5"), "{doctor}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_fails_while_a_node_joins_a_cluster_with_one_replica() -> Result<()> {
    let intervals = vec![("serving_delay", Duration::from_millis(1500))];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 1, intervals, ..ClusterOptions::default() }).await?;
    let targets = vec![cluster.endpoint(0, TENANT)];
    let writer =
        Writer::start(WriterOptions { number: 1, lanes: 40, targets, retries: 0, pause: Writer::PAUSE });
    writer.wait_acked(40, ACK_LIMIT).await?;
    let second = cluster.add("zone-1");
    cluster.restart(second).await?;
    cluster.saturnctl(0, &["ring", "join", "node-2", "--wait"])?;
    let failed = writer.stop().await?.count(WriteOutcome::Unknown);
    ensure!(failed == 0, "{failed} samples were not acknowledged");
    cluster.finish().await
}
