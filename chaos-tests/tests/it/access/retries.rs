//! Tests that writes whose credentials a node cannot verify yet get a status that senders retry.

use anyhow::{Result, ensure};
use reqwest::Client;
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, eventually, now_ms};
use saturn_proto::report::ArchiveReport;

use super::keys::create;
use super::users::{LIMIT, Node, status};

const WRITE: &str = "/api/v1/import/prometheus";

#[tokio::test]
async fn saved_keys_are_retried_until_they_are_restored() -> Result<()> {
    let archive = tempfile::tempdir()?;
    let start = async || {
        let extra_args = vec![
            "--cluster.shards=2".to_owned(),
            "--http.allow-anonymous=false".to_owned(),
            format!("--archive.url={}", archive.path().display()),
        ];
        Cluster::start_with(ClusterOptions {
            nodes: 1,
            with_secret: true,
            extra_args,
            ..ClusterOptions::default()
        })
        .await
    };
    let sample = format!("orders 1 {}\n", now_ms() - 11 * 3_600_000);
    let write = async |cluster: &Cluster, key: &str| {
        status(Client::new().post(cluster.url(0) + WRITE).bearer_auth(key).body(sample.clone())).await
    };

    // One save is enough, even right after the start.
    let old = start().await?;
    let key = create(&old, &["--scope", "write", "--tenant", "shop"])?;
    ensure!(write(&old, &key).await? == 204);
    let saved: ArchiveReport = serde_json::from_str(&old.saturnctl(0, &["archive", "save", "-o", "json"])?)?;
    ensure!(saved.nodes[0].samples == 1, "{saved:?}");
    old.finish().await?;

    let mut new = start().await?;
    new.tolerate(LogTolerance::Warnings);
    ensure!(write(&new, &key).await? == 503);
    ensure!(new.saturnctl(0, &["archive", "save"]).is_err(), "the archive belongs to another cluster");
    ensure!(write(&new, &key).await? == 503);
    let operator = new.endpoint(0, "shop").with_header("Authorization", &new.operator_authorization()?);
    operator.get("/metrics", &[]).await?.check(200, "saturn_auth_unverified_writes_total 2\n")?;

    new.saturnctl(0, &["archive", "restore", "--yes"])?;
    ensure!(write(&new, &key).await? == 204);
    eventually("a wrong key is rejected", LIMIT, async || {
        Ok((write(&new, "saturn_0_wrong").await? == 401).then_some(()))
    })
    .await?;
    new.finish().await
}

#[tokio::test]
async fn failed_logins_of_others_do_not_drop_samples() -> Result<()> {
    let node = Node::start(&format!("basic_auth_users:\n  ann: {}\n", bcrypt::hash("right", 4)?)).await?;
    let client = node.client(None)?;
    eventually("the node is ready", LIMIT, async || {
        Ok((status(client.get(node.url("/-/ready"))).await? == 200).then_some(()))
    })
    .await?;
    let write = |password: &str| client.post(node.url(WRITE)).basic_auth("ann", Some(password));

    for guess in 0..20 {
        ensure!(status(write(&guess.to_string())).await? == 401);
    }
    ensure!(status(write("right")).await? == 503);
    ensure!(status(write("wrong")).await? == 503, "the status reveals the password");
    ensure!(status(client.get(node.url("/metrics")).basic_auth("ann", Some("right"))).await? == 429);
    node.finish().await
}
