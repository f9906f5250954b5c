//! Restores that are drills, that meet damaged objects, or that follow a recovery.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::{Cluster, ClusterOptions, Tolerance, eventually};

use super::{DAY, DAYS, INTERVALS, JOBS, archived, fill, first_day};

const WITHIN: Duration = Duration::from_secs(90);

async fn start(nodes: usize, bucket: &Path) -> Result<Cluster> {
    let flags = ["--web.enable-admin-api", "--cluster.shards=2", "--archive.release-above=100"];
    let extra_args =
        flags.map(str::to_owned).into_iter().chain([format!("--archive.url={}", bucket.display())]).collect();
    let mut cluster = Cluster::start_with(ClusterOptions {
        nodes,
        extra_args,
        intervals: INTERVALS.into(),
        ..ClusterOptions::default()
    })
    .await?;
    cluster.tolerate(Tolerance::Errors);
    Ok(cluster)
}

async fn count(cluster: &Cluster) -> Result<u64> {
    let answer = cluster
        .endpoint(0, "old")
        .query("sum(count_over_time(load[5d]))", first_day() + (DAYS + 1) * DAY)
        .await?;
    Ok(if answer.is_empty() { 0 } else { answer.single()?.parse()? })
}

fn contents(folder: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(contents(&path)?);
        } else {
            files.insert(path.clone(), std::fs::read(path)?);
        }
    }
    Ok(files)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drill_changes_nothing_in_the_archive_and_names_damaged_objects() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let bucket = folder.path().join("bucket");
    let production = start(1, &bucket).await?;
    let samples = fill(&production.endpoint(0, "old")).await?;
    archived(&production, 0, samples).await?;
    // Restoring what the cluster has changes no count.
    production.saturnctl(0, &["archive", "restore", "--yes"])?;
    ensure!(count(&production).await? == samples);
    production.finish().await?;

    let before = contents(&bucket)?;
    let drill = start(1, &bucket).await?;
    drill.saturnctl(0, &["archive", "restore", "--yes", "--read-only"])?;
    ensure!(count(&drill).await? == samples);
    drill.finish().await?;
    ensure!(contents(&bucket)? == before, "the drill has written to the archive");

    // All objects of the first day are cut short, or replaced by a file of another program.
    let day = jiff::Timestamp::from_millisecond(first_day())?.strftime("day/%F").to_string();
    let of_day = before.iter().filter(|(path, _)| path.to_string_lossy().contains(&day));
    for (number, (path, bytes)) in of_day.enumerate() {
        std::fs::write(
            path,
            if number % 2 == 0 { &bytes[..bytes.len() / 2] } else { b"PAR1 and no object of Saturn" },
        )?;
    }
    let (damaged, drill) = (contents(&bucket)?, start(1, &bucket).await?);
    let failed = drill
        .saturnctl(0, &["archive", "restore", "--yes", "--read-only"])
        .err()
        .context("the damage went unnoticed")?;
    let failed = format!("{failed:#}");
    ensure!(failed.contains("lost or damaged objects") && failed.contains(&day), "{failed}");
    let answer = drill
        .endpoint(0, "old")
        .query("sum(count_over_time(load[2d]))", first_day() + DAYS * DAY - 1)
        .await?;
    ensure!(
        answer.single()? == (2 * 1440 * JOBS.len()).to_string(),
        "the other days are restored: {answer:?}"
    );
    drill.finish().await?;
    ensure!(contents(&bucket)? == damaged);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovered_cluster_gets_what_was_archived_while_its_last_node_was_down() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let bucket = folder.path().join("bucket");
    let mut cluster = start(3, &bucket).await?;
    cluster.saturnctl(0, &["archive", "save"])?;
    cluster.kill9(0)?;
    let samples = eventually("two replicas take writes", WITHIN, async || {
        fill(&cluster.endpoint(1, "old")).await.map(Some)
    })
    .await?;
    archived(&cluster, 1, samples).await?;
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
    archived(&cluster, 0, samples).await?;
    let text = cluster.saturnctl(0, &["archive", "verify", &bucket.display().to_string()])?;
    ensure!(text.contains(&format!("{samples} samples")) && text.contains("everything is intact"), "{text}");
    cluster.finish().await
}
