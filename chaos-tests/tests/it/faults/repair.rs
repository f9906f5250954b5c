//! Tests that repair copies missed writes to replicas, however old the samples are.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, Endpoint, LogTolerance, eventually, now_ms, placement};
use saturn_model::{Fingerprint, Labels, TenantId};

const TENANT: &str = "late";
const LIMIT: Duration = Duration::from_secs(60);
/// An age at which a sample's window has ended.
const LONG_AGO_MS: i64 = 3 * 86_400_000;
const SERIES: u32 = 20;

async fn write(endpoint: &Endpoint, time_ms: i64, value: f64) -> Result<()> {
    let series = |i: u32| Series::new(&[("__name__", "late"), ("i", &i.to_string())], &[(time_ms, value)]);
    let response = endpoint.write(&(0..SERIES).map(series).collect::<Vec<_>>()).await?;
    ensure!(response.status == 204, "{response:?}");
    Ok(())
}

async fn shards_with_samples(cluster: &Cluster) -> Result<u64> {
    let all = Endpoint::plain(&cluster.url(0)).data("/api/v1/status/shards", &[]).await?;
    let all = u16::try_from(all.as_array().context("shards")?.len())?;
    let mut shards = BTreeSet::new();
    for i in 0..SERIES {
        let labels = Labels::from_pairs([("__name__", "late"), ("i", &i.to_string())])?;
        shards.insert(Fingerprint::of(&TenantId::new(TENANT)?, labels.as_encoded()).shard(all));
    }
    Ok(shards.len() as u64)
}

/// Returns the number of sealed windows in all shards, on which all nodes must agree.
async fn sealed(cluster: &Cluster) -> Result<u64> {
    let mut known = Vec::new();
    for index in 0..cluster.size() {
        let shards = Endpoint::plain(&cluster.url(index)).data("/api/v1/status/shards", &[]).await?;
        let shards = shards.as_array().context("shards")?.iter();
        known.push(shards.map(|shard| shard["sealedWindows"].as_u64().unwrap_or_default()).sum::<u64>());
    }
    ensure!(known.iter().all(|number| *number == known[0]), "{known:?}");
    Ok(known[0])
}

#[tokio::test]
async fn late_samples_reach_all_replicas_although_their_window_is_sealed() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let time = now_ms() - LONG_AGO_MS;
    write(&cluster.endpoint(0, TENANT), time, 1.0).await?;
    placement::equal_replicas(&cluster, &[0, 1, 2]).await?;
    // Only a shard's leader seals its windows, and a new cluster does not elect all leaders at once.
    let before = shards_with_samples(&cluster).await?;
    eventually("the window is written down in all shards", LIMIT, async || {
        for index in 0..3 {
            cluster.saturnctl(index, &["repair"])?;
        }
        ensure!(sealed(&cluster).await? == before);
        Ok(Some(()))
    })
    .await?;

    cluster.tolerate(LogTolerance::Warnings);
    cluster.kill9(2)?;
    write(&cluster.endpoint(0, TENANT), time + 1000, 2.0).await?;
    cluster.restart(2).await?;
    eventually("all is compared", LIMIT, async || {
        let text = cluster.saturnctl(2, &["repair"])?;
        ensure!(text.contains("copied samples from"), "{text}");
        Ok(Some(()))
    })
    .await?;
    placement::equal_replicas(&cluster, &[0, 1, 2]).await?;
    // The window is sealed again in place, not added a second time. Raft groups that have just regained their
    // third member may need a moment.
    eventually("all is compared once more", LIMIT, async || {
        for index in 0..3 {
            cluster.saturnctl(index, &["repair"])?;
        }
        Ok(Some(()))
    })
    .await?;
    ensure!(sealed(&cluster).await? == before);

    cluster.kill9(0)?;
    let answer = cluster.endpoint(2, TENANT).query("count(late == 2)", time + 2000).await?;
    ensure!(answer.complete()?.single()? == SERIES.to_string());
    cluster.finish().await
}
