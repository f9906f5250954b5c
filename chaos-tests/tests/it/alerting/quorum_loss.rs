//! Tests alerting while a cluster has no quorum.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::{Cluster, ClusterOptions, Faults, LogTolerance, eventually};
use saturn_model::{Fingerprint, TenantId};

use super::{WebhookReceiver, configure, set_rules};

const LIMIT: Duration = Duration::from_secs(90);

async fn expect(webhook: &WebhookReceiver, states: &[bool]) -> Result<()> {
    let expected = BTreeMap::from([("SaturnQuorumLost node-1 critical".to_owned(), states.to_vec())]);
    eventually("the notifications arrive", LIMIT, async || {
        ensure!(webhook.transitions() == expected, "{:?}", webhook.transitions());
        Ok(Some(()))
    })
    .await
}

async fn doctor_prints(cluster: &Cluster, text: &str) -> Result<()> {
    eventually(text, LIMIT, async || {
        let output = cluster.doctor(0)?;
        ensure!(output.contains(text), "{output}");
        Ok(Some(()))
    })
    .await
}

#[tokio::test]
async fn node_without_a_quorum_notifies_from_its_local_copy_and_reports_the_recovery() -> Result<()> {
    let intervals = vec![("quorum_loss", Duration::from_secs(8))];
    let options = ClusterOptions { nodes: 3, with_faults: true, intervals, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Errors);
    doctor_prints(&cluster, "--alerting.quorum-loss-receiver").await?;

    cluster.terminate(0).await?;
    cluster.add_arg(0, "--alerting.quorum-loss-receiver=hook".to_owned());
    let log = cluster.expect_start_failure(0).await?;
    ensure!(log.contains("a receiver in --alerting.config-file"), "{log}");
    cluster.add_arg(0, "--alerting.quorum-loss-tenant=ops".to_owned());
    cluster.restart(0).await?;
    doctor_prints(&cluster, "no such receiver").await?;

    let webhook = WebhookReceiver::start().await?;
    configure(&cluster.endpoint(1, "ops"), &webhook.config()).await?;
    let copy = cluster.nodes()[0].data_dir.join("quorum-loss.json");
    eventually("the node has a copy", LIMIT, async || Ok(copy.exists().then_some(()))).await?;

    // The node starts without the others, so it has nothing but that copy.
    cluster.kill9_all()?;
    cluster.spawn(0)?;
    expect(&webhook, &[true]).await?;
    cluster.restart_all().await?;
    expect(&webhook, &[true, false]).await?;

    // Nodes whose disks hang still take part in gossip.
    (1..3).try_for_each(|node| cluster.set_faults(node, Faults { hangs: true, ..Faults::default() }))?;
    expect(&webhook, &[true, false, true]).await?;
    (1..3).try_for_each(|node| cluster.set_faults(node, Faults::default()))?;
    expect(&webhook, &[true, false, true, false]).await?;
    cluster.finish().await
}

#[tokio::test]
async fn hung_disks_freeze_no_node_and_count_as_an_outage_for_rules() -> Result<()> {
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 3, with_faults: true, ..ClusterOptions::default() })
            .await?;
    cluster.tolerate(LogTolerance::Errors);
    let endpoint = cluster.endpoint(0, "team");
    for group in 0..18 {
        set_rules(
            &endpoint,
            "ns",
            &format!("{{name: g{group}, interval: 1s, rules: [{{record: a, expr: missing}}]}}"),
        )
        .await?;
    }
    let rules_show = async |text: &str| {
        eventually(text, LIMIT, async || {
            endpoint.get("/api/v1/rules", &[("exclude_alerts", "true")]).await?.check(200, text).map(Some)
        })
        .await
    };
    rules_show(r#""health":"ok""#).await?;

    (1..3).try_for_each(|node| cluster.set_faults(node, Faults { hangs: true, ..Faults::default() }))?;
    tokio::time::sleep(Duration::from_secs(15)).await;
    for node in 1..3 {
        cluster.endpoint(node, "team").get("/-/healthy", &[]).await?.check(200, "")?;
    }
    (1..3).try_for_each(|node| cluster.set_faults(node, Faults::default()))?;
    rules_show("waiting for the samples that clients buffered").await?;
    cluster.finish().await
}

#[tokio::test]
async fn listing_of_alerts_warns_about_groups_without_a_leader() -> Result<()> {
    let extra_args = vec!["--cluster.replication-factor=1".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 3, extra_args, ..ClusterOptions::default() }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let shards = cluster.endpoint(0, "team").data("/api/v1/status/shards", &[]).await?;
    let home = &shards[usize::from(Fingerprint::of(&TenantId::new("team")?, "").shard(8).0)]["slots"][0];
    let stopped = if home == "node-2" { 2 } else { 1 };

    let endpoint = cluster.endpoint(0, "team");
    for group in 0..20 {
        set_rules(&endpoint, "ns", &format!("{{name: g{group}, rules: [{{alert: A, expr: vector(1)}}]}}"))
            .await?;
    }
    cluster.terminate(stopped).await?;

    let fails =
        async || endpoint.get("/api/v1/alerts", &[]).await?.check(503, "rule groups are missing").map(Some);
    eventually("the listing fails", LIMIT, fails).await?;
    for path in ["/api/v1/alerts", "/api/v1/rules", "/api/v1/alerts/history"] {
        endpoint.get(path, &[]).await?.check(503, "err-saturn-incomplete-result")?;
        endpoint.get(path, &[("partial_response", "true")]).await?.check(200, "warnings")?;
    }
    cluster.finish().await
}

mod system {
    use saturn_chaos_tests::{PowerCutDisk, in_private_network};

    use super::*;

    #[test]
    fn full_disk_is_reported_to_a_receiver_of_the_configuration_file() -> Result<()> {
        in_private_network(async |_| {
            let dir = tempfile::tempdir()?;
            let disk = PowerCutDisk::create(dir.path(), "disk")?;
            let webhook = WebhookReceiver::start().await?;
            let file = dir.path().join("alertmanager.yml");
            std::fs::write(&file, webhook.config())?;

            let mut cluster = Cluster::start_with(ClusterOptions {
                nodes: 1,
                data_dirs: vec![disk.path().join("data")],
                intervals: vec![("quorum_loss", Duration::from_secs(8))],
                extra_args: vec![
                    format!("--alerting.config-file={}", file.display()),
                    "--alerting.quorum-loss-receiver=hook".to_owned(),
                ],
                ..ClusterOptions::default()
            })
            .await?;
            cluster.tolerate(LogTolerance::Errors);

            disk.fill(32 << 20)?;
            expect(&webhook, &[true]).await?;
            disk.make_room()?;
            expect(&webhook, &[true, false]).await?;
            cluster.finish().await
        })
    }
}
