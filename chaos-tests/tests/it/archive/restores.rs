//! Tests restore drills, restores with damaged objects, and restores after `ring recover`.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, eventually};

use super::bucket::Bucket;
use super::{DAY, DAYS, INTERVALS, JOBS, MINUTE, fill, first_day, wait_archived};

const WITHIN: Duration = Duration::from_secs(90);

async fn start(nodes: usize, bucket: &Bucket) -> Result<Cluster> {
    start_with(nodes, bucket, &[]).await
}

async fn start_with(
    nodes: usize,
    bucket: &Bucket,
    intervals: &[(&'static str, Duration)],
) -> Result<Cluster> {
    let flags = ["--web.enable-admin-api", "--cluster.shards=2", "--archive.release-above=100"];
    let extra_args =
        flags.map(str::to_owned).into_iter().chain([format!("--archive.url={}", bucket.url())]).collect();
    let mut cluster = Cluster::start_with(ClusterOptions {
        nodes,
        extra_args,
        environment: bucket.environment(),
        intervals: [&INTERVALS, intervals].concat(),
        ..ClusterOptions::default()
    })
    .await?;
    cluster.tolerate(LogTolerance::Errors);
    Ok(cluster)
}

async fn count(cluster: &Cluster) -> Result<u64> {
    let result = cluster
        .endpoint(0, "old")
        .query("sum(count_over_time(load[5d]))", first_day() + (DAYS + 1) * DAY)
        .await?;
    Ok(if result.is_empty() { 0 } else { result.single()?.parse()? })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drill_changes_nothing_in_the_archive_and_names_damaged_objects() -> Result<()> {
    let bucket = Bucket::new().await?;
    let production = start(1, &bucket).await?;
    let samples = fill(&production.endpoint(0, "old")).await?;
    wait_archived(&production, 0, samples).await?;
    // Restoring samples that the cluster already has changes no count.
    production.saturnctl(0, &["archive", "restore", "--yes"])?;
    ensure!(count(&production).await? == samples);
    production.finish().await?;

    let before = bucket.contents().await?;
    let drill = start(1, &bucket).await?;
    drill.saturnctl(0, &["archive", "restore", "--yes", "--read-only"])?;
    ensure!(count(&drill).await? == samples);
    eventually("the drill says why it archives nothing", WITHIN, async || {
        Ok(format!("{:?}", drill.saturnctl(0, &["archive", "save"]))
            .contains("with --read-only")
            .then_some(()))
    })
    .await?;
    drill.finish().await?;
    ensure!(bucket.contents().await? == before, "the drill has written to the archive");

    // All objects of the first day are truncated, or replaced by a file of another program.
    let day = jiff::Timestamp::from_millisecond(first_day())?.strftime("day/%F").to_string();
    for (number, (name, bytes)) in before.iter().filter(|(name, _)| name.contains(&day)).enumerate() {
        let damaged =
            if number % 2 == 0 { &bytes[..bytes.len() / 2] } else { b"PAR1 and no object of Saturn" };
        bucket.overwrite(name, damaged).await?;
    }
    let (damaged, drill) = (bucket.contents().await?, start(1, &bucket).await?);
    let failed = drill
        .saturnctl(0, &["archive", "restore", "--yes", "--read-only"])
        .err()
        .context("the damage went unnoticed")?;
    let failed = format!("{failed:#}");
    ensure!(failed.contains("err-saturn-archive-object-lost") && failed.contains(&day), "{failed}");
    let result = drill
        .endpoint(0, "old")
        .query("sum(count_over_time(load[2d]))", first_day() + DAYS * DAY - 1)
        .await?;
    ensure!(
        result.single()? == (2 * 1440 * JOBS.len()).to_string(),
        "the other days are restored: {result:?}"
    );
    drill.finish().await?;
    ensure!(bucket.contents().await? == damaged);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovered_cluster_gets_what_was_archived_while_its_last_node_was_down() -> Result<()> {
    let bucket = Bucket::new().await?;
    let mut cluster = start(3, &bucket).await?;
    cluster.saturnctl(0, &["archive", "save"])?;
    cluster.kill9(0)?;
    let samples = eventually("two replicas take writes", WITHIN, async || {
        fill(&cluster.endpoint(1, "old")).await.map(Some)
    })
    .await?;
    wait_archived(&cluster, 1, samples).await?;
    cluster.kill9(1)?;
    cluster.kill9(2)?;
    cluster.spawn(0)?;
    eventually("the last node recovers", WITHIN, async || {
        cluster.saturnctl(0, &["ring", "recover", "--yes"]).map(Some)
    })
    .await?;
    ensure!(count(&cluster).await? == 0);
    cluster.saturnctl(0, &["archive", "restore", "--yes"])?;
    ensure!(count(&cluster).await? == samples);
    wait_archived(&cluster, 0, samples).await?;
    let text = cluster.saturnctl(0, &["archive", "verify", &bucket.url()])?;
    ensure!(text.contains(&format!("{samples} samples")) && text.contains("the archive is intact"), "{text}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_that_pauses_often_gets_through_a_day_with_late_samples() -> Result<()> {
    let bucket = Bucket::new().await?;
    let production = start(1, &bucket).await?;
    let samples = fill(&production.endpoint(0, "old")).await?;
    wait_archived(&production, 0, samples).await?;

    let last_day = first_day() + (DAYS - 1) * DAY;
    let late = Vec::from_iter((0..12).map(|window| (last_day + window * 120 * MINUTE + 1, 1.0)));
    let series = Series::new(&[("__name__", "load"), ("job", JOBS[0])], &late);
    production.endpoint(0, "old").write(&[series]).await?.check(204, "")?;
    production.saturnctl(0, &["archive", "save", "--all"])?;
    production.finish().await?;
    let late_objects = bucket.contents().await?.into_keys().filter(|name| name.contains("/window/"));
    ensure!(late_objects.count() >= late.len());

    let drill = start_with(1, &bucket, &[("healing_commit", Duration::from_millis(1))]).await?;
    drill.saturnctl(0, &["archive", "restore", "--yes", "--read-only"])?;
    ensure!(count(&drill).await? == samples + late.len() as u64);
    drill.finish().await
}
