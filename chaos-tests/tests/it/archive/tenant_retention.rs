//! Tests that the archive keeps the samples of each tenant for that tenant's retention.

use anyhow::{Result, ensure};
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, eventually};

use super::bucket::Bucket;
use super::{ARCHIVED_WITHIN, INTERVALS, fill, status, wait_archived};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn samples_leave_the_archive_with_the_retention_of_their_tenant() -> Result<()> {
    let bucket = Bucket::new().await?;
    let extra_args = vec![
        "--web.enable-admin-api".to_owned(),
        "--cluster.shards=1".to_owned(),
        format!("--archive.url={}", bucket.url()),
    ];
    let (environment, intervals) = (bucket.environment(), INTERVALS.into());
    let options =
        ClusterOptions { nodes: 1, extra_args, environment, intervals, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let mut each = 0;
    for tenant in ["short", "archived", "default"] {
        each = fill(&cluster.endpoint(0, tenant)).await?;
    }
    wait_archived(&cluster, 0, 3 * each).await?;

    let set =
        |settings: &str| cluster.saturnctl(0, &Vec::from_iter(format!("tenant set {settings}").split(' ')));
    set("--tenant archived retention=2d archive_retention=30d --yes")?;
    set("--tenant short retention=2d --yes")?;
    let until_archive_has = async |expected: u64| {
        eventually("the samples expire in the archive", ARCHIVED_WITHIN, async || {
            let samples: u64 = status(&cluster, 0)?.nodes.iter().map(|node| node.samples).sum();
            ensure!(samples == expected, "{samples} samples instead of {expected}");
            Ok(Some(()))
        })
        .await
    };
    // The last day is within the margin after the retention.
    let kept = each / 3;
    until_archive_has(2 * each + kept).await?;

    let refusal = format!("{:#}", set("--tenant archived archive_retention=2d").unwrap_err());
    ensure!(refusal.contains("--yes"), "{refusal}");
    set("--tenant archived archive_retention=2d --yes")?;
    until_archive_has(each + 2 * kept).await?;
    cluster.finish().await
}
