//! Tests disks that lose acknowledged data. The other nodes detect the loss, and the replica is repaired
//! before it is read again.
//!
//! The tests replace a stopped node's data directory with an older copy or with an empty directory. An empty
//! directory is accepted automatically if the other replicas have all data, and otherwise only if the
//! operator confirms it.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, History, LogTolerance, Writer, WriterOptions, eventually, now_ms,
    placement,
};

const TENANT: &str = "lost";
/// Enough tenants that other nodes lead the shards of some of them.
const CONFIG_TENANTS: [&str; 4] = ["a", "b", "c", "d"];
const LIMIT: Duration = Duration::from_secs(60);
const LOSS: &str = "the disk lost acknowledged data";
/// An age beyond the range of the periodic replica comparison.
const LONG_AGO_MS: i64 = 3 * 86_400_000;

fn copy(from: &Path, to: &Path) -> Result<()> {
    let done = Command::new("cp").arg("-a").arg(from).arg(to).status()?;
    ensure!(done.success(), "cp ended with {done}");
    Ok(())
}

/// Writes until `samples` more samples are acknowledged.
async fn write(cluster: &Cluster, number: u32, samples: usize) -> Result<History> {
    let targets = (0..3).map(|index| cluster.endpoint(index, TENANT)).collect();
    let writer =
        Writer::start(WriterOptions { number, lanes: 8, targets, retries: 20, pause: Writer::PAUSE });
    writer.wait_acked(samples, LIMIT).await?;
    writer.stop().await
}

async fn metric(cluster: &Cluster, index: usize, name: &str) -> Result<u64> {
    Endpoint::plain(&cluster.url(index)).own_metric(name).await
}

/// Deletes the metric `lost_doomed`, and waits until all nodes have confirmed the deletion.
async fn delete_doomed(cluster: &Cluster) -> Result<()> {
    let form = [("match[]", "lost_doomed".to_owned())];
    let response = cluster.endpoint(0, TENANT).post_form("/api/v1/admin/tsdb/delete_series", &form).await?;
    ensure!(response.status == 204, "{response:?}");
    placement::settled_deletions(cluster, 0).await
}

async fn wait_repaired(cluster: &Cluster, index: usize) -> Result<()> {
    eventually("the node has all again", LIMIT, async || {
        Ok((metric(cluster, index, "saturn_node_lost_shards").await? == 0).then_some(()))
    })
    .await
}

/// Returns how often the node has logged a data loss.
fn logged_losses(cluster: &Cluster, index: usize) -> Result<usize> {
    let log = cluster.log_text(index)?;
    Ok(log.lines().filter(|line| line.contains("level=error") && line.contains(LOSS)).count())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_copy_of_a_data_directory_is_noticed_and_repaired() -> Result<()> {
    let extra_args = vec!["--web.enable-admin-api".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 3, extra_args, ..ClusterOptions::default() }).await?;
    let now = now_ms();
    let doomed = |i: u32| Series::new(&[("__name__", "lost_doomed"), ("i", &i.to_string())], &[(now, 1.0)]);
    let response = cluster.endpoint(2, TENANT).write(&(0..50).map(doomed).collect::<Vec<_>>()).await?;
    ensure!(response.status == 204, "{response:?}");
    cluster.saturnctl(2, &["repair"])?;
    let before = write(&cluster, 1, 200).await?;
    cluster.terminate(2).await?;
    let data_dir = cluster.nodes()[2].data_dir.clone();
    let old = cluster.dir().join("old");
    copy(&data_dir, &old)?;
    cluster.restart(2).await?;
    ensure!(logged_losses(&cluster, 2)? == 0, "a clean restart has lost nothing: {}", cluster.log_text(2)?);

    // The older copy misses this deletion, and no node keeps its tombstone.
    delete_doomed(&cluster).await?;
    let old_time = now_ms() - LONG_AGO_MS;
    let ancient = [Series::new(&[("__name__", "lost_ancient")], &[(old_time, 7.0)])];
    let response = cluster.endpoint(2, TENANT).write(&ancient).await?;
    ensure!(response.status == 204, "{response:?}");
    let lost = write(&cluster, 2, 200).await?;
    cluster.tolerate(LogTolerance::Errors);
    cluster.kill9(2)?;
    std::fs::remove_dir_all(&data_dir)?;
    copy(&old, &data_dir)?;
    cluster.restart(2).await?;
    ensure!(logged_losses(&cluster, 2)? == 1, "{}", cluster.log_text(2)?);
    ensure!(metric(&cluster, 2, "saturn_node_disk_losses_total").await? == 1);
    wait_repaired(&cluster, 2).await?;
    placement::equal_replicas(&cluster, &[0, 1, 2]).await?;

    // From here on, the repaired node is one of the two that serve queries.
    cluster.kill9(0)?;
    for history in [&before, &lost] {
        history.check(&cluster.endpoint(2, TENANT)).await?;
        history.check(&cluster.endpoint(1, TENANT)).await?;
    }
    let result = cluster.endpoint(2, TENANT).query("lost_ancient", old_time + 1000).await?;
    ensure!(result.complete()?.single()? == "7");
    let result = cluster.endpoint(2, TENANT).query("lost_doomed", now).await?;
    ensure!(result.complete()?.is_empty(), "what was deleted is back");
    cluster.restart(0).await?;

    // After the repair, neither a clean stop nor a kill is mistaken for another loss.
    cluster.terminate(2).await?;
    cluster.restart(2).await?;
    cluster.kill9(2)?;
    cluster.restart(2).await?;
    ensure!(logged_losses(&cluster, 2)? == 1, "{}", cluster.log_text(2)?);
    ensure!(metric(&cluster, 2, "saturn_node_lost_shards").await? == 0);

    // A second loss is detected, too.
    cluster.terminate(2).await?;
    let newer = cluster.dir().join("newer");
    copy(&data_dir, &newer)?;
    cluster.restart(2).await?;
    let lost = write(&cluster, 3, 50).await?;
    cluster.terminate(2).await?;
    std::fs::remove_dir_all(&data_dir)?;
    copy(&newer, &data_dir)?;
    cluster.restart(2).await?;
    ensure!(logged_losses(&cluster, 2)? == 2, "{}", cluster.log_text(2)?);
    wait_repaired(&cluster, 2).await?;
    cluster.kill9(1)?;
    lost.check(&cluster.endpoint(2, TENANT)).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_data_directory_replaces_a_lost_one() -> Result<()> {
    let extra_args = vec!["--web.enable-admin-api".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 3, extra_args, ..ClusterOptions::default() }).await?;
    delete_doomed(&cluster).await?;
    let written = write(&cluster, 1, 200).await?;
    cluster.tolerate(LogTolerance::Errors);
    cluster.kill9(2)?;
    let (id, data_dir) = (cluster.nodes()[2].id.clone(), cluster.nodes()[2].data_dir.clone());
    let replace = ["ring", "replace", &id, &id, "--yes"];
    let refused = cluster.saturnctl(0, &replace).expect_err("nobody heard of another one");
    ensure!(format!("{refused:#}").contains("has not registered a new data directory"), "{refused:#}");

    let lost = cluster.dir().join("lost");
    std::fs::rename(&data_dir, &lost)?;
    let while_away = write(&cluster, 2, 50).await?;
    cluster.restart(2).await.context("nobody has to say anything")?;
    ensure!(metric(&cluster, 2, "saturn_node_disk_losses_total").await? == 1);
    let text = cluster.log_text(2)?;
    ensure!(!text.contains("missed deletions"), "an empty directory holds nothing that was deleted: {text}");
    wait_repaired(&cluster, 2).await?;
    placement::equal_replicas(&cluster, &[0, 1, 2]).await?;

    // The lost directory cannot rejoin, and the new one is a regular member.
    cluster.terminate(2).await?;
    cluster.set_data_dir(2, &lost);
    let text = cluster.expect_start_failure(2).await?;
    // The error comes from the member list or from a contacted node, whichever is first.
    let reasons = [
        format!("the cluster has replaced this data directory of node {id}"),
        "of another generation".into(),
    ];
    ensure!(reasons.iter().any(|reason| text.contains(reason)), "{text}");
    cluster.set_data_dir(2, &data_dir);
    cluster.restart(2).await?;
    ensure!(metric(&cluster, 2, "saturn_node_lost_shards").await? == 0);
    cluster.kill9(0)?;
    for history in [&written, &while_away] {
        history.check(&cluster.endpoint(2, TENANT)).await?;
        history.check(&cluster.endpoint(1, TENANT)).await?;
    }
    cluster.restart(0).await?;

    // With one replica, an empty directory is a loss that only the operator can accept.
    cluster.saturnctl(0, &["ring", "replication", "1", "--yes", "--wait"])?;
    cluster.terminate(2).await?;
    std::fs::remove_dir_all(&data_dir)?;
    cluster.spawn(2)?;
    let node = Endpoint::plain(&cluster.url(2));
    eventually("the node says what it waits for", LIMIT, async || {
        let ready = node.get("/-/ready", &[]).await?;
        ensure!(ready.status == 503 && ready.text.contains("it held the only replica"), "{ready:?}");
        Ok(Some(()))
    })
    .await?;
    let refused = cluster.saturnctl(0, &replace).expect_err("samples would be lost");
    ensure!(format!("{refused:#}").contains("--force"), "{refused:#}");
    cluster.saturnctl(0, &[&replace[..], &["--force"]].concat())?;
    cluster.wait_ready().await?;
    cluster.finish().await
}

#[tokio::test]
async fn last_node_warns_and_serves_its_data_after_two_lost_disks() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let sample = [Series::new(&[("__name__", "precious")], &[(now_ms() - 1000, 7.0)])];
    ensure!(cluster.endpoint(0, TENANT).write(&sample).await?.status == 204);
    for tenant in CONFIG_TENANTS {
        store_configs(&cluster.endpoint(0, tenant)).await?;
    }
    // A follower applies a change a moment after its leader.
    tokio::time::sleep(Duration::from_secs(2)).await;
    cluster.tolerate(LogTolerance::Errors);
    cluster.kill9(1)?;
    cluster.kill9(2)?;
    for index in [1, 2] {
        std::fs::remove_dir_all(&cluster.nodes()[index].data_dir)?;
        cluster.spawn(index)?;
    }
    let status = eventually("both are back with other disks", LIMIT, async || {
        let status = cluster.saturnctl(0, &["ring", "status"])?;
        Ok((status.matches(" replaced ").count() == 2).then_some(status))
    })
    .await?;
    ensure!(status.contains("have no quorum"), "{status}");
    let export = ["export", "openmetrics", "--tenant", TENANT, "--last", "30m", "--partial"];
    ensure!(cluster.saturnctl(0, &export[..6]).is_err(), "nobody gets a part without asking for it");
    let text = cluster.saturnctl(0, &export)?;
    ensure!(text.starts_with("precious"), "{text}");

    for tenant in CONFIG_TENANTS {
        let rules = cluster.saturnctl(0, &["rules", "get", "shop", "--tenant", tenant, "--partial"])?;
        ensure!(rules.starts_with("groups:") && rules.contains("precious:sum"), "{rules}");
        let config = cluster.saturnctl(0, &["alerts", "config", "get", "--tenant", tenant, "--partial"])?;
        ensure!(config.contains("receiver: nobody"), "{config}");
        for path in ["/api/v1/dashboards", "/api/v1/dashboards/mine"] {
            cluster.endpoint(0, tenant).get(path, &[]).await?.check(503, "has no quorum")?;
            let shown = cluster.endpoint(0, tenant).get(path, &[("partial_response", "true")]).await?;
            ensure!(shown.text.contains("Precious") && shown.text.contains("has no quorum"), "{shown:?}");
        }
    }
    cluster.finish().await
}

/// Stores a rule group, an Alertmanager configuration and a dashboard.
async fn store_configs(endpoint: &Endpoint) -> Result<()> {
    let config = "alertmanager_config: |\n  route: {receiver: nobody}\n  receivers: [{name: nobody}]\n";
    for (path, text) in [
        (
            "/config/v1/rules/shop",
            "{name: g, interval: 1h, rules: [{record: 'precious:sum', expr: sum(precious)}]}",
        ),
        ("/am/api/v1/alerts", config),
        ("/api/v1/dashboards", r#"{"uid": "mine", "title": "Precious", "panels": []}"#),
    ] {
        let response = endpoint.send(endpoint.request("POST", path)?.body(text)).await?;
        ensure!((200..300).contains(&response.status), "{path}: {response:?}");
    }
    Ok(())
}
