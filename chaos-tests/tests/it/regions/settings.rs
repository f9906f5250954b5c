//! Tests that a tenant's settings, keys and agent configurations follow it to its standby.

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Endpoint, eventually, now_ms};
use serde_json::json;

use super::LIMIT;
use super::pair::{Pair, Region};

const INGEST: &str = "metric_relabel_configs: [{regex: email, action: labeldrop}]\n\
    aggregation: [{match: load, without: [pod], outputs: [sum], keep_input: true}]";

pub(super) async fn create_key(region: &Region, name: &str, tenants: &str) -> Result<String> {
    Ok(region
        .run(&format!("key create {name} --scope=read --scope=write {tenants}"))
        .await?
        .trim()
        .to_owned())
}

pub(super) async fn revoke(region: &Region, key: &str) -> Result<()> {
    region.run(&format!("key revoke {}", key.split('_').nth(1).unwrap_or_default())).await.map(drop)
}

pub(super) async fn status_of(endpoint: Endpoint, key: &str) -> Result<u16> {
    Ok(endpoint.with_key(key).get("/api/v1/labels", &[]).await?.status)
}

/// Runs a command whose last word is a file with this text.
async fn run_with_file(region: &Region, command: &str, text: &str) -> Result<()> {
    let file = region.cluster.dir().join("input.yml");
    std::fs::write(&file, text)?;
    region.run(&format!("{command} {}", file.display())).await.map(drop)
}

async fn heartbeat(region: &Region) -> Result<saturn_chaos_tests::HttpResponse> {
    let heartbeat = json!({"name": "db-1", "intervalMs": 60_000, "takesConfig": true});
    region.endpoint().post_json("/api/v1/agents/heartbeat", &heartbeat).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_promoted_standby_serves_the_same_clients() -> Result<()> {
    let pair = Pair::start().await?;
    let Pair { eu, us } = &pair;
    let own = create_key(eu, "prometheus", "--tenant=shop").await?;
    let revoked = create_key(eu, "intern", "--tenant=shop").await?;
    let shared = create_key(eu, "gateway", "--tenant=shop --tenant=bank").await?;
    eu.set("series_max=5000 hosts_max=70").await?;
    run_with_file(eu, "tenant ingest --tenant shop --file", INGEST).await?;
    heartbeat(eu).await?.check(200, "")?;
    eu.run("agents tag db-1 role=db --tenant shop").await?;
    run_with_file(
        eu,
        "agents config set --tenant shop --label role=db --at-once databases",
        "scrape_configs: []",
    )
    .await?;
    us.set("hosts_max=90").await?;
    run_with_file(us, "tenant ingest --tenant shop --file", INGEST).await?;

    pair.replicate().await?;
    ensure!(
        status_of(us.endpoint(), &revoked).await? == 200 && status_of(us.endpoint(), &shared).await? == 401
    );
    ensure!(status_of(us.cluster.endpoint(0, "bank"), &own).await? == 403);
    heartbeat(us).await?.check(503, "err-saturn-region-standby")?;

    revoke(eu, &revoked).await?;
    eu.set("series_max=6000 hosts_max=80").await?;
    eu.run("tenant rule-sources shop --add bank").await?;
    us.catch_up().await?;
    ensure!(status_of(us.endpoint(), &revoked).await? == 401);

    pair.set_cut(true);
    let plan = us.plan().await?;
    let [hosts, gateway] = &plan.replication.differences[..] else { anyhow::bail!("{plan:?}") };
    ensure!(
        hosts == "hosts_max is 90 here, and 80 in region eu" && gateway.contains("(gateway)"),
        "{plan:?}"
    );
    ensure!(plan.risks.concat().contains("rules may query tenant bank"), "{plan:?}");

    us.run("region failover shop --yes --force").await?;
    let series = Series::new(&[("__name__", "load"), ("email", "a@example.com")], &[(now_ms(), 1.0)]);
    us.endpoint().with_key(&own).write(&[series]).await?.check(204, "")?;
    ensure!(us.count(r#"load{email=""}"#).await? == 1);
    heartbeat(us).await?.check(200, "databases@1")?;

    // The former primary follows in turn, and keeps its own value.
    us.set("series_max=7000").await?;
    pair.set_cut(false);
    eu.catch_up().await?;
    let differences = eu.plan().await?.replication.differences;
    ensure!(differences.len() == 1 && differences[0].starts_with("hosts_max is 80 here"), "{differences:?}");
    pair.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copying_settings_can_be_turned_off_and_on() -> Result<()> {
    let pair = Pair::start().await?;
    let Pair { eu, us } = &pair;
    let key = create_key(eu, "prometheus", "--tenant=shop").await?;
    eu.run("region replicate shop --to us --copy-settings=false").await?;
    pair.replicate().await?;

    let plan = us.plan().await?;
    ensure!(
        plan.risks.is_empty() && plan.replication.differences.concat().contains("exists only in region eu"),
        "{plan:?}"
    );
    ensure!(status_of(us.endpoint(), &key).await? == 401);

    eu.run("region replicate shop --to us --copy-settings=true").await?;
    eventually("the key is copied", LIMIT, async || {
        Ok((status_of(us.endpoint(), &key).await? == 200).then_some(()))
    })
    .await?;
    pair.finish().await
}
