//! Tests a cluster whose nodes all return from snapshots.

use std::time::Duration;

use anyhow::Result;
use saturn_chaos_tests::{eventually, placement};

use super::deployment::{Deployment, LIMIT};
use super::model::{Model, days_ago};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_newest_snapshot_follows_the_majority_and_contributes_its_samples() -> Result<()> {
    let mut deployment = Deployment::start(3, None, &[]).await?;
    let mut model = Model::new(10);
    let [undone, deleted_later, only_in_newest, meanwhile] = [(); 4].map(|()| model.add(10, days_ago(3), 4));
    deployment.write(&undone).await?;
    deployment.write(&deleted_later).await?;
    placement::equal_replicas(&deployment.cluster, &deployment.members).await?;
    deployment.take_snapshot(0)?;
    deployment.take_snapshot(1)?;

    deployment.delete(&mut model, &undone).await?;
    placement::settled_deletions(&deployment.cluster, 2).await?;
    deployment.write(&only_in_newest).await?;
    placement::equal_replicas(&deployment.cluster, &deployment.members).await?;
    // Nodes save the positions of the others every two seconds.
    tokio::time::sleep(Duration::from_secs(5)).await;
    deployment.take_snapshot(2)?;

    deployment.cluster.kill9_all()?;
    (0..3).try_for_each(|node| deployment.restore_snapshot(node))?;
    model.set_deleted(&undone, false);
    (0..2).try_for_each(|node| deployment.cluster.spawn(node))?;
    deployment.write(&meanwhile).await?;
    // It gets the number of the deletion that only the last node knows.
    deployment.delete(&mut model, &deleted_later).await?;

    deployment.cluster.restart(2).await?;
    placement::equal_replicas(&deployment.cluster, &deployment.members).await?;
    deployment.wait_healed(&model).await?;

    // Now the last node is needed for each commit.
    deployment.cluster.kill9(0)?;
    deployment.delete(&mut model, &meanwhile).await?;
    eventually("results are complete", LIMIT, async || {
        Ok(deployment.check(&model).await?.is_none().then_some(()))
    })
    .await?;
    deployment.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loss_that_only_a_late_node_remembers_is_handled_once() -> Result<()> {
    let mut deployment = Deployment::start(3, None, &[]).await?;
    let mut model = Model::new(10);
    deployment.take_snapshot(0)?;
    // Each flush begins a new file of the write-ahead log.
    for days in [3, 4, 5, 6] {
        deployment.write(&model.add(10, days_ago(days), 4)).await?;
        deployment.cluster.flush_and_compact().await?;
    }
    placement::equal_replicas(&deployment.cluster, &deployment.members).await?;
    // Nodes save the positions of the others every two seconds.
    tokio::time::sleep(Duration::from_secs(5)).await;

    // Only a clean stop keeps the exact positions.
    deployment.cluster.kill9(0)?;
    deployment.cluster.kill9(1)?;
    deployment.cluster.terminate(2).await?;
    deployment.restore_snapshot(0)?;
    deployment.cluster.spawn(0)?;
    deployment.cluster.restart(1).await?;
    deployment.write(&model.add(10, days_ago(2), 4)).await?;
    let generation = async |deployment: &Deployment| {
        let ring = deployment.endpoint(1).data("/api/v1/status/ring", &[]).await?;
        anyhow::Ok(ring["members"][0]["generation"].clone())
    };
    let before = generation(&deployment).await?;

    deployment.cluster.restart(2).await?;
    eventually("the node has a new generation", LIMIT, async || {
        Ok((generation(&deployment).await? != before).then_some(()))
    })
    .await?;
    deployment.wait_healed(&model).await?;
    deployment.cluster.finish().await
}
