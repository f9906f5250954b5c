//! Tests flushes and compactions on request, and maintenance at its default interval.

use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, eventually, now_ms};

use crate::api::cache_consistency::count;

const DAY_MS: i64 = 86_400_000;

/// Starts a node with one sample from ten days ago and a current one, in a tenant with a retention of three
/// days.
async fn node_with_an_expired_sample() -> Result<Cluster> {
    let extra_args = vec!["--web.enable-admin-api".to_owned()];
    let cluster =
        Cluster::start_with(ClusterOptions { nodes: 1, extra_args, ..ClusterOptions::default() }).await?;
    let series = Series::new(&[("__name__", "m")], &[(now_ms() - 10 * DAY_MS, 1.0), (now_ms(), 1.0)]);
    ensure!(cluster.endpoint(0, "demo").write(&[series]).await?.status == 204);
    cluster.saturnctl(0, &["tenant", "set", "--tenant", "demo", "retention=3d", "--yes"])?;
    Ok(cluster)
}

async fn samples(cluster: &Cluster) -> Result<String> {
    Ok(cluster.endpoint(0, "demo").query("count_over_time(m[20d])", now_ms()).await?.single()?.to_owned())
}

#[tokio::test]
async fn flush_and_compact_respond_when_their_work_is_done() -> Result<()> {
    let cluster = node_with_an_expired_sample().await?;
    ensure!(count(&cluster, "saturn_storage_flushed_samples_total").await? == 0.0);
    ensure!(cluster.saturnctl(0, &["flush"])?.contains("flush done"));
    ensure!(
        count(&cluster, "saturn_storage_flushed_samples_total").await? >= 2.0
            && samples(&cluster).await? == "2"
    );
    let reply = cluster.endpoint(0, "demo").post_form("/api/v1/admin/tsdb/compact", &[]).await?;
    ensure!(reply.status == 204 && samples(&cluster).await? == "1", "{reply:?}");
    ensure!(count(&cluster, "saturn_storage_maintenance_runs_total").await? == 1.0);
    cluster.finish().await
}

#[tokio::test]
async fn flush_and_compact_need_the_admin_api() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    for command in ["flush", "compact"] {
        let error = format!("{:?}", cluster.saturnctl(0, &[command]));
        ensure!(error.contains("--web.enable-admin-api"), "{error}");
    }
    cluster.finish().await
}

/// The only test that waits for the production intervals.
#[tokio::test]
async fn maintenance_and_usage_run_every_minute_by_default() -> Result<()> {
    let cluster = node_with_an_expired_sample().await?;
    cluster.saturnctl(0, &["flush"])?;
    eventually("retention and usage have run", Duration::from_secs(90), async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let usage = cluster
            .endpoint(0, "saturn-usage")
            .query("saturn_usage_samples{tenant='demo'}", now_ms())
            .await?;
        Ok((usage.single()? == "2" && samples(&cluster).await? == "1").then_some(()))
    })
    .await?;
    ensure!(count(&cluster, "saturn_storage_maintenance_runs_total").await? <= 1.0);
    cluster.finish().await
}
