//! Tests the choice of shard leaders while nodes are impaired or restart.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::placement::{member_list_leader, shard_leaders};
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, Faults, LogTolerance, eventually};

const LIMIT: Duration = Duration::from_secs(90);

#[tokio::test]
async fn hung_leader_is_replaced_although_another_disk_is_slow() -> Result<()> {
    let extra_args = vec!["--cluster.shards=1".to_owned()];
    let options = ClusterOptions { nodes: 3, with_faults: true, extra_args, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Errors);
    let hung = eventually("a leader", LIMIT, async || Ok(shard_leaders(&cluster, 0).await?.pop())).await?;
    let [slow, healthy] = [1, 2].map(|step| (hung + step) % 3);

    cluster.set_faults(slow, Faults { sync_ms: 300, ..Faults::default() })?;
    let is_slow = async || Ok(cluster.log_text(slow)?.contains("err-saturn-disk-slow").then_some(()));
    eventually("the disk counts as slow", LIMIT, is_slow).await?;
    cluster.set_faults(hung, Faults { hangs: true, ..Faults::default() })?;
    let successor =
        async || Ok(shard_leaders(&cluster, healthy).await?.pop().filter(|leader| *leader != hung));
    eventually("another node leads", LIMIT, successor).await?;

    (0..3).try_for_each(|node| cluster.set_faults(node, Faults::default()))?;
    cluster.finish().await
}

/// An overloaded node can seem unreachable, which causes elections.
mod exclusive {
    use super::*;

    /// With many shards, a node stops before it has heard from all its successors.
    const SHARDS: usize = 128;
    /// Long enough for each voter's turn to campaign.
    const CAMPAIGN_TIME: Duration = Duration::from_secs(3);

    #[tokio::test]
    async fn restarted_node_does_not_depose_its_successors() -> Result<()> {
        let extra_args = vec![format!("--cluster.shards={SHARDS}")];
        let options = ClusterOptions { nodes: 3, extra_args, ..ClusterOptions::default() };
        let mut cluster = Cluster::start_with(options).await?;
        cluster.tolerate(LogTolerance::Warnings);
        wait_for_leaders(&cluster, &[0, 1, 2]).await?;

        for node in 0..3 {
            let others = [1, 2].map(|step| (node + step) % 3);
            cluster.terminate(node).await?;
            wait_for_leaders(&cluster, &others).await?;

            let before = elections_won(&cluster, &others).await?;
            cluster.restart(node).await?;
            tokio::time::sleep(CAMPAIGN_TIME).await;
            assert_eq!(elections_won(&cluster, &others).await?, before, "restart of node {node}");
        }
        cluster.finish().await
    }

    /// Waits until these nodes lead all groups, and agree about it.
    async fn wait_for_leaders(cluster: &Cluster, nodes: &[usize]) -> Result<()> {
        eventually("all groups have leaders", LIMIT, async || {
            let mut leaders = shard_leaders(cluster, nodes[0]).await?;
            ensure!(leaders.len() == SHARDS && leaders == shard_leaders(cluster, nodes[1]).await?);
            leaders.push(member_list_leader(cluster, nodes[0]).await?);
            Ok(leaders.iter().all(|leader| nodes.contains(leader)).then_some(()))
        })
        .await
    }

    async fn elections_won(cluster: &Cluster, nodes: &[usize]) -> Result<usize> {
        let mut won = 0;
        for node in nodes {
            let metrics = Endpoint::plain(&cluster.url(*node)).get("/metrics", &[]).await?.text;
            let value =
                metrics.lines().find_map(|line| line.strip_prefix("saturn_node_elections_won_total "));
            won += value.context("the metric is missing")?.parse::<usize>()?;
        }
        Ok(won)
    }
}
