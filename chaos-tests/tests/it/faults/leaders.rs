//! Tests the choice of shard leaders while several nodes are impaired.

use std::time::Duration;

use anyhow::Result;
use saturn_chaos_tests::placement::shard_leaders;
use saturn_chaos_tests::{Cluster, ClusterOptions, Faults, LogTolerance, eventually};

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
