//! Tests cells: their formation, the failures that they tolerate, and regrouping under load.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::placement::settled;
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, LogTolerance, Reader, WriteOutcome, Writer, WriterOptions,
};

const LIMIT: Duration = Duration::from_secs(60);

/// The distinct sets of nodes that hold a shard.
async fn replica_sets(endpoint: &Endpoint) -> Result<Vec<String>> {
    let shards = endpoint.data("/api/v1/status/shards", &[]).await?;
    let sets = shards.as_array().context("no shards")?.iter().map(|shard| {
        let slots = shard["slots"].as_array().into_iter().flatten().filter_map(|id| id.as_str());
        Vec::from_iter(slots.collect::<BTreeSet<_>>()).join(",")
    });
    Ok(Vec::from_iter(sets.collect::<BTreeSet<_>>()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cells_are_regrouped_under_load_and_survive_one_failure_each() -> Result<()> {
    let extra_args = vec!["--cluster.expect=6".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 6, zones: 3, extra_args, ..ClusterOptions::default() })
            .await?;
    cluster.tolerate(LogTolerance::Warnings);
    let steady = vec![cluster.endpoint(2, "cells"), cluster.endpoint(5, "cells")];
    let formed = replica_sets(&steady[0]).await?;
    ensure!(formed == ["node-1,node-2,node-3", "node-4,node-5,node-6"], "{formed:?}");
    let status = cluster.saturnctl(2, &["ring", "status"])?;
    ensure!(status.contains("CELL") && !status.contains("possible cells"), "{status}");
    let error = cluster
        .saturnctl(2, &["ring", "cells", "--cell", "node-1,node-2", "--yes"])
        .err()
        .context("accepted")?;
    ensure!(format!("{error:#}").contains("in zone zone-3 must be 1, but is 0"), "{error:#}");

    let options =
        WriterOptions { number: 1, lanes: 40, targets: steady.clone(), retries: 40, pause: Writer::PAUSE };
    let writer = Writer::start(options);
    let reader = Reader::start(steady.clone(), writer.counter());
    writer.wait_acked(500, LIMIT).await?;
    let plan = cluster.saturnctl(2, &["ring", "plan", "cells", "--cell", "node-1,node-5,node-3"])?;
    ensure!(plan.contains("node-2, node-4, node-6") && plan.contains("8 shards to move"), "{plan}");
    cluster
        .spawn_saturnctl(2, &["ring", "cells", "--cell", "node-1,node-5,node-3", "--yes", "--wait"])
        .await??;
    settled(&cluster, 2, &[0, 1, 2, 3, 4, 5]).await?;
    let regrouped = replica_sets(&steady[0]).await?;
    ensure!(regrouped == ["node-1,node-3,node-5", "node-2,node-4,node-6"], "{regrouped:?}");

    // These nodes are in different zones, and shared shards before.
    [0, 1].into_iter().try_for_each(|index| cluster.kill9(index))?;
    writer.wait_acked(500, LIMIT).await?;
    ensure!(reader.stop().await? > 0, "no result was complete");
    let history = writer.stop().await?;
    ensure!(history.count(WriteOutcome::Unknown) == 0, "some writes failed");
    history.check(&steady[0]).await?;
    cluster.finish().await
}
