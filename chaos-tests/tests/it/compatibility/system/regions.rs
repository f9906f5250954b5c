//! A replicated tenant while one of its regions runs the last release, and after the upgrade.

use anyhow::{Result, ensure};
use saturn_chaos_tests::eventually;

use super::upgrade::old_server;
use crate::regions::pair::{
    Pair, Region, SPIKY_TOTALS, day, spiky_day, spiky_totals, wait_until_downsampled,
};
use crate::regions::{LIMIT, options};

/// Replicates a downsampled day while the region `old` runs the last release, and then upgrades it.
async fn upgrade(old: &str) -> Result<()> {
    let server = old_server()?;
    let start = |name| Region::start(name, options(), Some(server.as_path()).filter(|_| name == old));
    let (eu, us) = tokio::try_join!(start("eu"), start("us"))?;
    let mut pair = Pair::connect(eu, us).await?;
    let downsampled = day(10);
    for region in [&pair.eu, &pair.us] {
        region.set("retention=3d retention_30m=90d").await?;
    }
    let key = pair.eu.run("key create prometheus --scope=read --tenant=shop").await?;
    pair.eu.write(spiky_day(downsampled)).await?;
    wait_until_downsampled(&pair.eu.cluster, &pair.eu.endpoint(), downsampled).await?;
    pair.eu.write_now("load").await?;

    pair.replicate().await?;
    pair.us.cluster.flush_and_compact().await?;
    ensure!(pair.us.count("load").await? == 1);
    ensure!(
        spiky_totals(&pair.us.endpoint(), downsampled).await.ok().is_none_or(|totals| totals != SPIKY_TOTALS)
    );

    let upgraded = if old == "eu" { &mut pair.eu } else { &mut pair.us };
    upgraded.cluster.terminate(0).await?;
    upgraded.cluster.set_binary(0, None);
    upgraded.cluster.restart(0).await?;
    eventually("the day is corrected", LIMIT, async || {
        Ok((spiky_totals(&pair.us.endpoint(), downsampled).await? == SPIKY_TOTALS).then_some(()))
    })
    .await?;

    eventually("the copies are verified", LIMIT, async || pair.us.verify().await.map(Some)).await?;
    ensure!(
        spiky_totals(&pair.eu.endpoint(), downsampled).await? == SPIKY_TOTALS,
        "the wrong copy has spread"
    );
    let status = pair.us.endpoint().with_key(key.trim()).get("/api/v1/labels", &[]).await?.status;
    ensure!(status == 401, "the upgrade has copied a key");
    pair.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_day_that_an_old_primary_has_copied_wrongly_is_corrected() -> Result<()> {
    upgrade("eu").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_standby_gets_the_downsampled_days_after_its_upgrade() -> Result<()> {
    upgrade("us").await
}
