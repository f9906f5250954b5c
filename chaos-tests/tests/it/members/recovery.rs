//! Tests `ring recover`, with which the surviving nodes form a new cluster after a majority of the disks is
//! lost.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::placement::{equal_replicas, settled};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, eventually, now_ms};

const TENANT: &str = "shop";
const SERIES: usize = 64;
const WITHIN: Duration = Duration::from_secs(90);

async fn write(cluster: &Cluster, index: usize, name: &str, at_ms: i64) -> Result<()> {
    let series: Vec<Series> = (0..SERIES)
        .map(|n| Series::new(&[("__name__", name), ("n", &n.to_string())], &[(at_ms, 1.0)]))
        .collect();
    let response = cluster.endpoint(index, TENANT).write(&series).await?;
    ensure!(response.status == 204, "{response:?}");
    Ok(())
}

async fn count(cluster: &Cluster, index: usize, name: &str, at_ms: i64) -> Result<usize> {
    Ok(cluster.endpoint(index, TENANT).query(name, at_ms).await?.complete()?.series().len())
}

async fn plan_without(cluster: &Cluster, lost: &str) -> Result<String> {
    eventually("the lost nodes are noticed", WITHIN, async || {
        let plan = cluster.saturnctl(0, &["ring", "recover", "--dry-run"]);
        Ok(plan.ok().filter(|plan| plan.contains(&format!("Lost: {lost}\n"))))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_node_keeps_samples_rules_silences_tenants_and_keys() -> Result<()> {
    let extra_args = vec!["--web.enable-admin-api".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 3, extra_args, ..ClusterOptions::default() }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let at_ms = now_ms();
    write(&cluster, 0, "orders", at_ms).await?;
    write(&cluster, 0, "secret", at_ms).await?;
    let delete = async |cluster: &Cluster, name: &str| {
        let response = cluster
            .endpoint(0, TENANT)
            .post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", name.to_owned())])
            .await?;
        ensure!(response.status == 204, "{response:?}");
        anyhow::Ok(())
    };
    delete(&cluster, "secret").await?;
    let rules = cluster.dir().join("rules.yaml");
    std::fs::write(&rules, "groups: [{name: g, interval: 1s, rules: [{alert: Always, expr: vector(1)}]}]")?;
    cluster.saturnctl(0, &["rules", "load", &rules.display().to_string(), "--tenant", TENANT])?;
    cluster.saturnctl(
        0,
        &[
            "alerts",
            "silence",
            "add",
            "alertname=Other",
            "--for",
            "2h",
            "--comment",
            "planned work",
            "--tenant",
            TENANT,
        ],
    )?;
    cluster.saturnctl(0, &["tenant", "set", "--tenant", TENANT, "write_rate_max=500000"])?;
    cluster.saturnctl(0, &["key", "create", "sender", "--tenant", TENANT, "--scope", "write"])?;
    let refused = cluster
        .saturnctl(0, &["ring", "recover", "--yes"])
        .err()
        .context("a healthy cluster was recovered")?;
    ensure!(format!("{refused:#}").contains("needs no recovery"), "{refused:#}");
    equal_replicas(&cluster, &[0, 1, 2]).await?;

    // One host is gone. The other is back with an empty disk, like a pod with a new volume.
    for index in [1, 2] {
        cluster.kill9(index)?;
        let empty = cluster.dir().join(format!("empty-{index}"));
        cluster.set_data_dir(index, &empty);
    }
    cluster.spawn(1)?;
    eventually("the empty node waits", WITHIN, async || {
        Ok(cluster.log_text(1)?.contains("joined the cluster").then_some(()))
    })
    .await?;
    let plan = plan_without(&cluster, "node-2, node-3").await?;
    ensure!(plan.contains("may lack recent samples") && !plan.contains("no surviving replica"), "{plan}");
    let done = cluster.saturnctl(0, &["ring", "recover", "--yes"])?;
    ensure!(done.contains("saturnctl ring replication 3"), "{done}");
    write(&cluster, 0, "later", at_ms).await?;

    cluster.restart(2).await?;
    cluster.wait_ready().await?;
    cluster.saturnctl(0, &["ring", "replication", "3", "--yes", "--wait"])?;
    settled(&cluster, 0, &[0, 1, 2]).await?;
    delete(&cluster, "later{n=\"0\"}").await?;
    equal_replicas(&cluster, &[0, 1, 2]).await?;
    // The new nodes must have all data, too. The list of API keys is complete only while all nodes are up.
    ensure!(cluster.saturnctl(1, &["key", "ls"])?.contains("sender"));
    cluster.kill9(0)?;
    for (name, expected) in [("orders", SERIES), ("later", SERIES - 1), ("secret", 0)] {
        ensure!(count(&cluster, 1, name, at_ms).await? == expected, "{name}");
    }
    for (command, expected) in [
        (&["rules", "ls", "--tenant", TENANT][..], "firing"),
        (&["alerts", "silence", "ls", "--tenant", TENANT], "planned work"),
        (&["tenant", "ls"], "write_rate_max=500000"),
        (&["ring", "history"], "recovered without node-2, node-3"),
    ] {
        eventually(expected, WITHIN, async || {
            Ok(cluster.saturnctl(1, command).ok().filter(|text| text.contains(expected)))
        })
        .await?;
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_survivors_of_four_keep_what_either_of_them_has() -> Result<()> {
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 4, zones: 1, ..ClusterOptions::default() }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let at_ms = now_ms();
    write(&cluster, 0, "before", at_ms).await?;
    equal_replicas(&cluster, &[0, 1, 2, 3]).await?;
    // Each shard is on three of the four nodes. The shards that node-1 shares with node-2 get samples that
    // survive only on node-2.
    cluster.kill9(0)?;
    write(&cluster, 1, "missed", at_ms).await?;
    let on_second = async |n: usize| {
        let owners =
            cluster.saturnctl(1, &["ring", "owners", &format!("missed{{n=\"{n}\"}}"), "--tenant", TENANT])?;
        anyhow::Ok(owners.contains("node-2"))
    };
    let mut kept = Vec::new();
    for n in 0..12 {
        if on_second(n).await? {
            kept.push(n.to_string());
        }
    }
    ensure!(!kept.is_empty(), "node-2 holds none of the series");
    cluster.kill9(2)?;
    cluster.kill9(3)?;
    // Without a quorum, the node does not become ready.
    cluster.spawn(0)?;
    plan_without(&cluster, "node-3, node-4").await?;
    cluster.saturnctl(0, &["ring", "recover", "--yes"])?;
    settled(&cluster, 0, &[0, 1]).await?;
    for index in [0, 1] {
        ensure!(count(&cluster, index, "before", at_ms).await? == SERIES);
        ensure!(
            count(&cluster, index, &format!("missed{{n=~\"{}\"}}", kept.join("|")), at_ms).await?
                == kept.len()
        );
    }
    write(&cluster, 1, "later", at_ms).await?;
    cluster.finish().await
}
