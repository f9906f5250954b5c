//! Tests frontend nodes, which accept writes and serve queries but store nothing.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, eventually, now_ms};
use serde_json::Value;

const FRONTEND: &str = "--roles=frontend";
const TENANT: &str = "demo";

/// Returns each node's id, member status and number of replica slots.
async fn members(cluster: &Cluster, node: usize) -> Result<Vec<(String, String, u64)>> {
    let report = Endpoint::plain(&cluster.url(node)).data("/api/v1/status/ring", &[]).await?;
    let members = report["members"].as_array().context("members")?;
    let text = |member: &Value, key: &str| member[key].as_str().unwrap_or_default().to_owned();
    let of = |member: &Value| {
        (text(member, "id"), text(member, "standing"), member["shardsOwned"].as_u64().unwrap_or_default())
    };
    Ok(members.iter().map(of).collect())
}

async fn write(cluster: &Cluster, node: usize, time: i64) -> Result<()> {
    let series = |i: u32| Series::new(&[("__name__", "m"), ("i", &i.to_string())], &[(time, 1.0)]);
    let response = cluster.endpoint(node, TENANT).write(&(0..100).map(series).collect::<Vec<_>>()).await?;
    ensure!(response.status == 204, "{response:?}");
    Ok(())
}

/// The frontend has the lowest id, so it would bootstrap the cluster alone if it were a member.
#[tokio::test]
async fn frontends_come_and_go_and_store_nothing() -> Result<()> {
    let mut cluster =
        Cluster::new(ClusterOptions { nodes: 4, with_default_shards: true, ..ClusterOptions::default() })?;
    cluster.add_arg(0, FRONTEND.to_owned());
    (0..4).try_for_each(|node| cluster.spawn(node))?;
    cluster.wait_ready().await?;
    let now = now_ms();
    write(&cluster, 0, now - 10_000).await?;
    let second = cluster.add("elsewhere");
    cluster.add_arg(second, FRONTEND.to_owned());
    cluster.spawn(second)?;
    cluster.wait_ready().await?;
    write(&cluster, second, now - 5_000).await?;
    for node in 0..5 {
        let answer = cluster.endpoint(node, TENANT).query("sum(count_over_time(m[1m]))", now).await?;
        ensure!(answer.complete()?.single()? == "200", "node {node}");
        let standing = |id: &str, standing: &str, slots| (id.to_owned(), standing.to_owned(), slots);
        let mut wanted: Vec<_> = (2..5).map(|n| standing(&format!("node-{n}"), "active", 64)).collect();
        wanted.insert(0, standing("node-1", "frontend", 0));
        wanted.push(standing("node-5", "frontend", 0));
        eventually("all know the frontends", Duration::from_secs(15), async || {
            let members = members(&cluster, node).await?;
            ensure!(members == wanted, "node {node}: {members:?}");
            Ok(Some(()))
        })
        .await?;
    }
    let joined = cluster.saturnctl(2, &["ring", "join", "node-1"]).map_err(|error| error.to_string());
    ensure!(joined.as_ref().is_err_and(|why| why.contains("runs as a frontend")), "{joined:?}");
    // A setting is in effect on all nodes once the command returns, including nodes that do not vote.
    cluster.saturnctl(0, &["tenant", "set", "--tenant", TENANT, "retention=9d"])?;
    for node in 0..5 {
        let shown = cluster.saturnctl(node, &["tenant", "show", TENANT])?;
        let is_set = shown.lines().any(|line| line.starts_with("retention") && line.contains(" 9d "));
        ensure!(is_set, "node {node}: {shown}");
    }
    // A lost frontend causes no warning. Another one with an empty disk replaces it.
    cluster.terminate(second).await?;
    eventually("it is gone", Duration::from_secs(15), async || {
        let members = members(&cluster, 1).await?;
        ensure!(members.len() == 4, "{members:?}");
        Ok(Some(()))
    })
    .await?;
    std::fs::remove_dir_all(cluster.dir().join("node-5"))?;
    cluster.restart(second).await?;
    write(&cluster, second, now).await?;
    cluster.finish().await
}

#[tokio::test]
async fn a_member_does_not_become_a_frontend_by_a_flag() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    cluster.terminate(2).await?;
    cluster.add_arg(2, FRONTEND.to_owned());
    let reason = cluster.expect_start_failure(2).await?;
    ensure!(reason.contains("the data directory contains samples"), "{reason}");
    let namesake = cluster.dir().join("node-3");
    std::fs::remove_dir_all(namesake)?;
    let reason = cluster.expect_start_failure(2).await?;
    ensure!(reason.contains("start this frontend with another --node.id"), "{reason}");
    cluster.finish().await
}
